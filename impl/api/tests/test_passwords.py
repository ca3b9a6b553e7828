"""Passwords are hashed one at a time, with a bounded queue."""

import os
import sys
import threading

import pytest
import trio
import trio.testing

from impl.api.auth import passwords
from impl.api.auth.passwords import MAX_WAITING, Passwords
from impl.node.environment import Environment
from impl.node.low_priority_thread import NICENESS
from impl.node.service import NotDone


@pytest.mark.parametrize("ask", [lambda room: room.hashed("x"), lambda room: room.is_right("x", "")])
async def test_hashes_run_one_at_a_time_and_excess_requests_are_refused(monkeypatch, ask):
    go_on, at_work, together = threading.Event(), set(), []

    def work(*_arguments):
        at_work.add(threading.get_ident())
        go_on.wait()
        together.append(len(at_work))
        at_work.remove(threading.get_ident())

    monkeypatch.setattr(passwords, "_hash", work)
    monkeypatch.setattr(passwords, "_verify", work)
    room = Passwords(Environment())
    async with trio.open_nursery() as nursery:
        try:
            for _ in range(MAX_WAITING + 1):
                nursery.start_soon(ask, room)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(NotDone, match="too many concurrent logins"), trio.fail_after(5):
                await ask(room)
        finally:
            go_on.set()
    assert together == [1] * (MAX_WAITING + 1)


async def test_hashes_are_made_with_a_lower_priority(monkeypatch):
    def priority(*_arguments):
        return os.getpriority(os.PRIO_PROCESS, threading.get_native_id() if sys.platform == "linux" else 0)

    monkeypatch.setattr(passwords, "_hash", priority)
    usual = priority()
    assert await Passwords(Environment()).hashed("x") == (
        min(usual + NICENESS, 19) if sys.platform == "linux" else usual
    )
    assert await trio.to_thread.run_sync(priority) == usual  # threads that do other work keep theirs
