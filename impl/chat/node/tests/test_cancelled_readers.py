"""Backups and searches that are cancelled at any moment leave no read transaction open."""

import sqlite3
from contextlib import suppress

import pytest
import trio

from telegraft.impl.chat import state_machine
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.text import words_in
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.applier_task import Task
from telegraft.impl.node.tests.chatting import chatting


async def backup(chat, timeout_s):
    async with chat.leader.backup(fresh=True, timeout_s=timeout_s):
        pass


async def search(chat, timeout_s):
    await chat.leader.search(SearchQuery(chat.user, words_in("tea"), ID_MAX, 9), timeout_s=timeout_s)


@pytest.mark.long
@pytest.mark.parametrize("request_", [backup, search])
async def test_a_request_that_times_out_closes_its_connection(request_, tmp_path, virtual_clock, monkeypatch):
    opened, open_snapshot, open_reader = [], ChatStateMachine.open_snapshot, state_machine.open_reader

    def recorded(method):
        return lambda *arguments, **options: opened.append(method(*arguments, **options)) or opened[-1]

    monkeypatch.setattr(ChatStateMachine, "open_snapshot", recorded(open_snapshot))
    monkeypatch.setattr(state_machine, "open_reader", recorded(open_reader))
    async with chatting(tmp_path, 1) as chat:
        chat.cluster.machines[1].disk_delay_s = 0.1
        for step in range(8):
            await chat.send(chat.leader, f"tea {step}")
            with suppress(NotDone):
                await request_(chat, step * 0.04)
            await trio.sleep(1)
        await chat.leader.compare()  # so that no periodic comparison is reading
        assert opened
        for reader in opened:
            with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
                getattr(reader, "_connection", reader).execute("SELECT 1")


@pytest.mark.parametrize("turns", range(8))
async def test_the_result_of_a_job_is_returned_or_released_whenever_it_is_cancelled(turns):
    task, made, settled = Task(), [], []

    def job(_):
        made.append(object())
        return made[-1]

    async def ask():
        with scope:
            settled.append(await task.applier.between_batches(job, settled.append))

    async with trio.open_nursery() as nursery:
        scope = trio.CancelScope()
        nursery.start_soon(task.applier.run)
        nursery.start_soon(ask)
        for _ in range(turns):
            await trio.lowlevel.checkpoint()
        scope.cancel()
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    task.machine.close()
    assert settled == made
