"""Lists that exceed the budget of a query are read from a fixed view, on a thread."""

import sqlite3
import threading

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.out_of_process import protocol
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened
from telegraft.impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from telegraft.impl.chat.search_index import IndexStatus, SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.limits import Limits

TINY_BUDGET = Limits(max_query_instructions=8)


@pytest.mark.long
async def test_a_list_beyond_the_budget_is_complete_and_current(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=TINY_BUDGET) as chat:
        node, ann, page = chat.leader, chat.user, commands.Page(0, 9)
        bob = (await ask(node, commands.CreateUser("t", "bob"))).user_id
        await ask(node, commands.Join(bob, chat.chat, "t"))
        for number, query in enumerate(
            (
                commands.ListChats(ann),
                commands.ListOwnChats(ann, page),
                commands.ListMembers(ann, chat.chat),
                commands.ListRoles(ann, chat.chat),
                commands.ListMentions(ann, 1 << 62, 9),
            )
        ):
            await ask(node, commands.Send(bob, chat.chat, f"m{number}", "@ann"))
            assert node.raft.machine.query(WithinBudget(query, 8)) == OVER_BUDGET
            assert node.raft.machine.uncommitted, "the interruption keeps the open transaction"
            assert await node.execute(query, timeout_s=3) == node.raft.machine.query(query)


@pytest.mark.long
async def test_a_view_that_cannot_be_opened_fails_the_query_and_not_the_node(tmp_path, virtual_clock, monkeypatch):
    def failing(_):
        raise sqlite3.OperationalError("unable to open database file")

    async with chatting(tmp_path, 1, limits=TINY_BUDGET) as chat:
        monkeypatch.setattr(ChatStateMachine, "open_reader", failing)
        with pytest.raises(NotDone):
            await chat.leader.execute(commands.ListChats(chat.user), timeout_s=3)
        await chat.send(chat.leader, "still there")


def test_a_view_that_outlives_its_database_leaves_the_next_wal_file_alone(tmp_path):
    machine, wal = ChatStateMachine.open(tmp_path / "chat.db"), tmp_path / "chat.db-wal"
    reader = machine.open_reader()
    machine.close()  # as ``install`` does
    wal.unlink()
    wal.write_bytes(b"of the next database")
    reader.close()
    assert wal.read_bytes() == b"of the next database"
    assert not (tmp_path / "chat.db-shm").exists()


@pytest.mark.long
def test_views_that_follow_each_other_without_a_pause_do_not_let_the_wal_file_grow(tmp_path):
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    machine.set_limits(Limits(checkpoint_bytes=100_000, max_wal_bytes=200_000))
    machine.auto_checkpoint = False
    for index in range(1, 100, 2):
        entries = [
            Entry(n, 1, commands.encode_command(commands.CreateUser("t", f"user{n}"))) for n in (index, index + 1)
        ]
        machine.apply(entries[:1])
        reader = machine.open_reader()
        machine.apply(entries[1:])
        reader.close()
        assert machine.statistics().wal_bytes < 400_000
    machine.close()


@pytest.mark.long
def test_a_state_machine_process_keeps_the_budget_and_answers_from_a_view(tmp_path):
    path = tmp_path / "chat.db"
    machine = opened(InThread(path), path)

    def apply(command):
        entry = Entry(machine.applied_index + 1, 1, commands.encode_command(command))
        return machine.apply([entry], commit=False)[0]

    ann = apply(commands.CreateUser("t", "ann", 1 << 22)).user_id
    apply(commands.CreateChat(ann, "a", "tea"))
    query = commands.ListChats(ann)
    assert machine.query(WithinBudget(query, 8)) == OVER_BUDGET
    before = machine.query(WithinBudget(query, 8000))
    machine.commit()
    apply(commands.CreateChat(ann, "b", "cake"))
    assert machine.large_query(query) == before != machine.query(query)
    machine.close()


def test_a_state_machine_process_keeps_its_index_open_during_a_step(tmp_path, monkeypatch):
    path, was_waiting = tmp_path / "chat.db", []
    machine = opened(InThread(path), path)
    closer = threading.Thread(target=machine._call, args=[protocol.Release()])

    def step(*_):
        closer.start()
        closer.join(0.1)
        was_waiting.append(closer.is_alive())
        return None, IndexStatus()

    monkeypatch.setattr(SearchIndex, "step", step)
    machine.search_step(None, 0)
    closer.join()
    assert was_waiting == [True]
    with pytest.raises(sqlite3.OperationalError, match="closed the database"):
        machine.large_query(commands.ListChats(1))
    machine.close()
