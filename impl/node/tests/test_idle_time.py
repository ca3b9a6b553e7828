"""A leader writes its buffered rows while it waits for a commit."""

import sqlite3
from unittest.mock import Mock

import pytest
from trio.testing import wait_all_tasks_blocked

from impl.chat.commands import FindUser, Send
from impl.chat.store import cache
from impl.node.tests.applier_task import ANN, Task, sqlite_error
from impl.node.tests.chatting import chatting
from impl.node.tests.scripted_cluster import ask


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
