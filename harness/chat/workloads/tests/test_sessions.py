"""Clients that log in: the rule about ended sessions, and what the workload does when it is refused."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from telegraft.harness.chat.workloads import sessions
from telegraft.harness.chat.workloads.sessions import Event, SessionCaller, SessionLog
from telegraft.harness.workloads.recorded_calls import Completion
from telegraft.impl.client.credentials import session_of
from telegraft.impl.http.header_formats import token_of


@pytest.mark.parametrize(
    ("events", "is_wrong"),
    [
        ([], False),
        ([("used", 1, 0, 1), ("ended", 1, 2, 3)], False),
        ([("ended", 1, 2, 3), ("used", 1, 2.9, 9)], False),  # it was begun before the end was acknowledged
        ([("ended", 1, 2, 3), ("used", 2, 4, 5)], False),
        ([("used", 1, 4, 5), ("ended", 1, 2, 3)], True),
    ],
)
def test_a_session_may_not_be_used_after_its_end_was_acknowledged(events, is_wrong):
    log = SessionLog([Event(what, session, began, answered, 2) for what, session, began, answered in events])
    assert bool(log.violation()) is is_wrong


class Server:
    """Stands for ``ServiceCaller`` and for its clients: accounts and sessions in memory, without a network."""

    def __init__(self, believes_ended=False):
        self.live = set()
        self.opened = 0
        self.programs = 0
        self.opened_streams = 0
        self.token = ""
        self.believes_ended = believes_ended

    def random_node(self, rng, token=""):
        return 1, self.with_token(token)

    def with_token(self, token):
        other = object.__new__(Server)
        other.__dict__ = {**self.__dict__, "token": token, "server": getattr(self, "server", self)}
        return other

    def as_user(self, user_id):
        return self

    async def set_password(self, old, new):
        pass

    async def log_in(self, username, password):
        self.server.opened += 1
        self.server.live.add(self.server.opened)
        return self.with_token(token_of(self.server.opened, "x" * 43))

    async def make_token(self, label, *, scope):
        self.server.programs += 1
        return (await self.log_in("", "")).token

    async def end_session(self, session_id):
        await trio.sleep(0.01)
        self.server.live.remove(session_id)

    async def chats(self, consistency="linearizable"):
        await trio.sleep(0.01)
        if session_of(self.token) not in self.server.live and not self.believes_ended:
            raise trio.TooSlowError  # any refusal that is none of the client's own would end the run

    @asynccontextmanager
    async def events(self):
        yield self

    async def begin(self):
        self.server.opened_streams += 1
        await self.chats()

    async def call(self, f, request, *, node, timeout_s, token=""):
        if session_of(token) not in self.live:
            return Completion("ok", {"request": request, "reply": {"type": "rejected", "reason": "session-ended"}})
        return Completion("ok", {"request": request, "reply": {}, "node": 1})


@pytest.mark.parametrize("believes_ended", [False, True])
async def test_ended_sessions_are_tried_at_all_nodes(believes_ended, monkeypatch, autojump_clock):
    monkeypatch.setattr(sessions, "CHANGED_ONE_IN", 2)
    monkeypatch.setattr(sessions, "CLIENT_ERRORS", (trio.TooSlowError,))
    log = SessionLog()
    server = Server(believes_ended)
    lane = SessionCaller(server, log, random.Random(1))
    for _ in range(20):
        assert (await lane.call("list_chats", {"actor": "7"}, node=None, timeout_s=5.0)).outcome == "ok"
        await trio.sleep(0.1)
    assert log.probes >= 20
    assert 0 < server.opened_streams < log.probes
    assert 0 < server.programs < server.opened
    assert sum(event.what == "used" for event in log.events) >= 20  # each operation that was carried out
    assert bool(log.violation()) is believes_ended


async def test_a_client_whose_session_was_ended_logs_in_again(monkeypatch, autojump_clock):
    monkeypatch.setattr(sessions, "CHANGED_ONE_IN", 1000)
    server = Server()
    lane = SessionCaller(server, SessionLog(), random.Random(1))
    outcomes = []
    for _ in range(3):
        outcomes.append((await lane.call("list_chats", {"actor": "7"}, node=None, timeout_s=5.0)).outcome)
        if len(outcomes) == 1:
            server.live.clear()
    assert outcomes == ["ok", "fail", "ok"]


async def test_a_call_is_repeated_if_a_concurrent_one_replaces_its_session(monkeypatch, autojump_clock):
    monkeypatch.setattr(sessions, "CHANGED_ONE_IN", 1000)
    monkeypatch.setattr(sessions, "CLIENT_ERRORS", (trio.TooSlowError,))
    server, log = Server(), SessionLog()
    lane, call = SessionCaller(server, log, random.Random(1)), server.call

    async def overtaken(*arguments, **options):
        server.call = call
        with monkeypatch.context() as patch:
            patch.setattr(sessions, "LOGGED_IN_ONE_IN", 1)
            await lane.call("list_chats", {"actor": "7"}, node=None, timeout_s=5.0)
        return await call(*arguments, **options)

    server.call = overtaken
    assert (await lane.call("list_chats", {"actor": "7"}, node=None, timeout_s=60.0)).outcome == "ok"
    assert [event.what for event in log.events] == ["ended", "used", "used"]
