"""The applier with the chat's state machine: SQLite's errors, batches, fairness among queries, and idle time."""

import errno
import os
import resource
import sqlite3
from dataclasses import replace
from itertools import pairwise
from unittest.mock import Mock

import pytest
import trio
import trio.testing
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.chat.commands import (
    CatchUp,
    CreateUser,
    Cursor,
    FindUser,
    ListChats,
    ListCustomDigests,
    ListMembers,
    ListRoles,
    LookUpUsers,
    Page,
    ReadMessages,
    Send,
    User,
    UserCreated,
    Users,
    encode_command,
)
from telegraft.impl.chat.node.data_directory import is_disk_full
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened, served
from telegraft.impl.chat.rules.dispatch import is_short
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import cache
from telegraft.impl.node.replication.futures import Future
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.applier_task import ANN, FullDiskStateMachine, Task, in_memory, sqlite_error
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.node.tests.scripted_cluster import ask
from telegraft.impl.raft.events import DiskSpace
from telegraft.impl.raft.messages import NO_OP, NORMAL, Entry
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


@pytest.fixture(params=["in the node", "apart"])
def places(request, tmp_path):
    """Opens the state machine in this process, or as if it were in another one."""
    if request.param == "in the node":
        yield in_memory
        return
    path = tmp_path / "chat.db"
    machine = opened(InThread(path, machine_class=FullDiskStateMachine), path)
    yield lambda: machine
    machine.close()


async def test_entries_stay_visible_while_their_commit_waits_for_disk_space(places, autojump_clock):
    """Their replies have been given. Entries behind them wait for room."""
    task = Task(places=places)
    served(task.machine).full_commits = 3
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        task.applier.take([ANN])
        await trio.sleep(DEFAULT_LIMITS.commit_period_s * 2)
        assert task.posted == [DiskSpace(True)]
        (ann,) = task.replies
        assert await task.applier.query(FindUser("ann"), 1) == Users((User(ann.user_id, "ann"),), 1)
        assert not task.applier.is_blocked_by_full_disk, "nothing waits for it"
        task.applier.take([Entry(2, 1, encode_command(CreateUser("t", "bob", proposed_id=2 << 22)), NORMAL)])
        with pytest.raises(NotDone):
            await task.applier.query(FindUser("bob"), 2)
        assert task.applier.is_blocked_by_full_disk
        await trio.sleep(10.0)
        assert task.posted == [DiskSpace(True), DiskSpace(False)]
        assert [reply.as_of for reply in task.replies] == [1, 2]
        assert (task.machine.applied_index, task.machine.uncommitted) == (2, 0)
        nursery.cancel_scope.cancel()


async def test_many_entries_are_applied_in_full_batches(autojump_clock):
    task = Task()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        task.applier.take(
            [ANN, *(Entry(index, 1, NO_OP, NORMAL) for index in range(2, 3 * DEFAULT_LIMITS.max_apply_entries + 1))]
        )
        await task.applier.query(FindUser("ann"), 3 * DEFAULT_LIMITS.max_apply_entries)
        assert task.machine.statistics().batches == 3
        nursery.cancel_scope.cancel()


async def test_a_few_entries_are_applied_at_once_and_more_when_the_task_has_its_turn(autojump_clock):
    task = Task()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        await trio.testing.wait_all_tasks_blocked()
        task.applier.take(no_ops(1, DEFAULT_LIMITS.max_inline_entries))
        assert len(task.replies) == task.applier.applied_index == DEFAULT_LIMITS.max_inline_entries
        task.applier.take(no_ops(DEFAULT_LIMITS.max_inline_entries + 1, 2 * DEFAULT_LIMITS.max_inline_entries + 1))
        assert task.applier.statistics().backlog == DEFAULT_LIMITS.max_inline_entries + 1
        await trio.testing.wait_all_tasks_blocked()
        assert len(task.replies) == task.applier.applied_index == 2 * DEFAULT_LIMITS.max_inline_entries + 1
        nursery.cancel_scope.cancel()


async def test_entries_without_waiting_clients_are_applied_in_one_batch(autojump_clock):
    """After a moment, when there are many, when a query asks for them, or before others that somebody waits for."""
    task = Task()
    log = [ANN, *(Entry(index, 1, NO_OP, NORMAL) for index in range(2, DEFAULT_LIMITS.max_apply_entries + 10))]

    async def applied_after(seconds):
        await trio.sleep(seconds)
        await trio.testing.wait_all_tasks_blocked()
        return task.machine.applied_index

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        await trio.testing.wait_all_tasks_blocked()
        task.applier.take(log[:1], may_delay=True)
        task.applier.take(log[1:2], may_delay=True)
        assert [
            await applied_after(0.9 * DEFAULT_LIMITS.max_batch_delay_s),
            await applied_after(0.2 * DEFAULT_LIMITS.max_batch_delay_s),
        ] == [0, 2]
        task.applier.take(log[2:3], may_delay=True)
        assert await task.applier.query(FindUser("ann"), 3)
        assert task.machine.applied_index == 3
        task.applier.take(log[3:4], may_delay=True)
        task.applier.take(log[4:5])
        assert await applied_after(0) == 5
        task.applier.take(log[5 : 5 + DEFAULT_LIMITS.max_apply_entries], may_delay=True)
        assert await applied_after(0) == 5 + DEFAULT_LIMITS.max_apply_entries
        assert task.machine.statistics().batches == 4
        task.applier.take([Entry(6 + DEFAULT_LIMITS.max_apply_entries, 1, NO_OP, NORMAL)], may_delay=True)
        assert await task.applier.query(FindUser("ann"), 0)
        assert task.machine.applied_index == 6 + DEFAULT_LIMITS.max_apply_entries, (
            "a stale read ends the wait for a batch"
        )
        nursery.cancel_scope.cancel()


def no_ops(first, last):
    return [Entry(index, 1, NO_OP, NORMAL) for index in range(first, last + 1)]


async def until_answered(task, query, index, answered):
    await task.applier.query(query, index)
    answered.append((index, trio.current_time()))


async def test_an_entry_or_a_short_query_waits_for_at_most_one_long_query(autojump_clock):
    step_s, answered = 0.01, []
    task = Task(InlineRunner(step_s))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        for _ in range(20):
            nursery.start_soon(until_answered, task, ListChats(1), 0, answered)
        await trio.sleep(2.5 * step_s)
        task.applier.take([ANN])
        await task.applier.query(FindUser("ann"), 1)
        assert len(answered) <= 3
        await task.applier.query(ListChats(1), 1)
        assert len(answered) == 20, "long queries are answered in order"
        nursery.cancel_scope.cancel()


async def test_stale_long_queries_do_not_starve_a_linearizable_one(autojump_clock):
    task = Task(InlineRunner(0.01))

    async def keep_asking():
        while True:
            await task.applier.query(ListChats(1), 0)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        task.applier.take([ANN])
        for _ in range(3):
            nursery.start_soon(keep_asking)
        await trio.sleep(0.1)
        with trio.fail_after(0.1):
            await task.applier.query(ListChats(1), 1)
        nursery.cancel_scope.cancel()


async def test_queries_that_become_due_together_are_answered_over_several_turns(autojump_clock):
    task, count, totals = Task(), 4 * DEFAULT_LIMITS.max_turn_queries, [0]

    class Totals(trio.abc.Instrument):
        def after_task_step(self, _):
            totals.append(task.applier.statistics().queries)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.applier.run)
        for _ in range(count):
            nursery.start_soon(task.applier.query, FindUser("ann"), 1)
        await trio.testing.wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(Totals())
        task.applier.take([ANN])
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert totals[-1] == count
    assert max(after - before for before, after in pairwise(totals)) == DEFAULT_LIMITS.max_turn_queries


@pytest.mark.long
async def test_abandoned_queries_are_dropped_in_linear_time(autojump_clock, monkeypatch):
    task, count, looks, is_open = Task(), 500, [], Future.is_open.fget
    monkeypatch.setattr(Future, "is_open", property(lambda future: looks.append(1) or is_open(future)))
    with trio.move_on_after(1):
        async with trio.open_nursery() as clients:
            for index in range(count):
                clients.start_soon(task.applier.query, FindUser("ann"), 1 + index)
    assert task.applier._queries == []
    assert len(looks) <= 3 * count


@pytest.mark.long
async def test_a_node_tells_its_applier_what_the_log_has_evicted(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1, limits=replace(DEFAULT_LIMITS, max_log_memory_bytes=1)) as chat:
        raft = chat.leader.raft
        monkeypatch.setattr(raft.applier, "take", Mock(wraps=raft.applier.take))
        await chat.send(chat.leader, "a")
        assert raft.driver.core.log.evicted
        assert raft.applier.take.call_args.kwargs == {"may_delay": False, "evicted": raft.driver.core.log.evicted}


MANY = DEFAULT_LIMITS.max_items_in_place + 1


@pytest.mark.parametrize(
    ("short", "long"),
    [
        (ReadMessages(1, 1, 0, MANY - 1), ReadMessages(1, 1, 0, MANY)),
        (ListMembers(1, 1, Page(0, MANY - 1)), ListMembers(1, 1, Page(0, MANY))),
        (ListChats(1, Page(0, MANY - 1)), ListChats(1, Page(0, MANY))),
        (ListChats(1, Page(0, 1)), ListChats(1)),
        (ListRoles(1, 1, Page(0, 1)), ListRoles(1, 1)),
        (CatchUp(1, 0, 1), CatchUp(1, 0, 1, cursor=Cursor())),
        (FindUser("ann"), ListCustomDigests()),
        (LookUpUsers(1, tuple(range(1, MANY))), LookUpUsers(1, tuple(range(1, MANY + 1)))),
    ],
    ids=lambda query: type(query).__name__,
)
def test_only_short_queries_run_inline(short, long):
    assert is_short(short)
    assert not is_short(long)


@pytest.mark.parametrize(
    ("error", "full"),
    [
        (sqlite_error(sqlite3.SQLITE_FULL), True),
        (sqlite_error(sqlite3.SQLITE_IOERR_SHMSIZE), True),
        (sqlite_error(sqlite3.SQLITE_IOERR), False),
        (sqlite_error(sqlite3.SQLITE_IOERR_WRITE), False),
        (sqlite3.OperationalError("no such table: users"), False),
        (OSError(errno.ENOSPC, "No space left on device"), True),
        (OSError(errno.EDQUOT, "Disk quota exceeded"), True),
        (OSError(errno.EFBIG, "File too large"), True),
        (OSError(errno.EIO, "Input/output error"), False),
    ],
    ids=str,
)
def test_a_full_disk_is_distinguished_from_a_broken_one(error, full):
    assert is_disk_full(error) is full


def test_a_file_that_may_not_grow_is_distinguished_from_a_broken_disk(tmp_path, monkeypatch):
    """SQLite says the same of both, and of an exhausted quota."""
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, ((tmp_path / "chat.db-wal").stat().st_size, hard))
    try:
        with pytest.raises(sqlite3.OperationalError) as failed:
            machine.apply([ANN])
        assert failed.value.sqlite_errorcode == sqlite3.SQLITE_IOERR_WRITE
        assert is_disk_full(failed.value, machine.path)
        assert is_disk_full(sqlite_error(sqlite3.SQLITE_CANTOPEN), machine.path)
        assert not is_disk_full(sqlite_error(sqlite3.SQLITE_CORRUPT), machine.path), "room would not help"
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert not is_disk_full(failed.value, machine.path), "there is room, so the disk is broken"
    assert not list(tmp_path.glob("*.probe"))

    def sync(_):
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    with monkeypatch.context() as late:
        late.setattr(os, "fsync", sync)
        assert is_disk_full(failed.value, machine.path), "some file systems say so at the sync"
    assert isinstance(machine.apply([ANN])[0], UserCreated)
    machine.close()


@pytest.fixture
async def task(nursery, monkeypatch, autojump_clock):
    """An applier with a buffered response."""
    monkeypatch.setattr(cache, "EARLY_FLUSH_SHARE", 0)
    task = Task()
    nursery.start_soon(task.applier.run)
    task.applier.take([ANN])
    await wait_all_tasks_blocked()
    return task


@pytest.mark.long
async def test_a_proposal_flushes_the_buffer_unless_it_is_nearly_empty(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        machine = chat.leader.raft.machine
        machine.commit()
        buffered = []
        for text in ("a", "b", "c" * 3000, "d"):
            await ask(chat.leader, Send(chat.user, chat.chat, text[0], text))
            buffered.append(len(machine.cache._new_responses))
    assert buffered == [1, 2, 3, 1]


async def test_idle_time_is_not_used_while_the_disk_may_hang(task):
    task.room.log_writes_since_s = -60.0
    task.applier.use_idle_time()
    assert task.machine.cache.is_worth_flushing


async def test_idle_time_is_not_used_while_the_applier_has_work(task):
    wait_for_job = task.applier.schedule(id, id, 0)
    task.applier.use_idle_time()
    assert task.machine.cache.is_worth_flushing
    await wait_for_job()


async def test_a_failed_early_flush_is_repeated_by_a_commit_and_loses_nothing(task, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(cache.TableCache, "flush", Mock(side_effect=sqlite_error(sqlite3.SQLITE_FULL)))
        task.applier.use_idle_time()
    assert task.machine.uncommitted

    await wait_all_tasks_blocked()
    assert not task.machine.uncommitted
    assert task.machine.query(FindUser("ann")).items
