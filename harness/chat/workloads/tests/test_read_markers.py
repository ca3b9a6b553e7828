"""Clients that move read markers: the rule that none goes back, and a service that breaks it."""

import random

import pytest

from harness.chat.workloads.read_markers import MarkerCaller, MarkerLog
from harness.run.recorded_calls import Completion
from impl.chat import commands


class Service:
    """Stands for ``ServiceCaller``, which reads a chat, and for its clients: markers in memory."""

    def __init__(self, forgets_after):
        self.forgets_after = forgets_after
        self.length = 0
        self.moves = 0
        self.markers = {}
        self.user_id = 0

    def random_node(self, rng):
        return 1, self

    def as_user(self, user_id):
        self.user_id = user_id
        return self

    async def mark_read(self, chat_id, seq):
        self.moves += 1
        if self.moves == self.forgets_after:
            self.markers.clear()
        key = self.user_id, chat_id
        self.markers[key] = max(seq, self.markers.get(key, 0))
        return commands.MarkerMoved(self.markers[key], self.length)

    async def own_chats(self, after, limit):
        read = self.markers.get((self.user_id, 9), 0)
        items = () if after else (commands.OwnChat(9, "tea", self.length, read, 0, 0),)
        return commands.OwnChats(items, 1)

    async def call(self, f, request, *, node, timeout_s):
        self.length += 1
        reply = {"type": "messages", "items": [{"seq": request["after"] + 1}], "as_of": self.length}
        return Completion("ok", {"request": request, "reply": reply, "node": 1})


@pytest.mark.parametrize("forgets_after", [0, 12])
async def test_a_marker_that_went_back_is_found(forgets_after):
    log, service = MarkerLog(), Service(forgets_after)
    lane = MarkerCaller(service, service, log, random.Random(1))
    for step in range(200):
        request = {"actor": "7", "chat": "9", "after": 100 if step < 20 else step % 20}
        await lane.call("read", request, node=None, timeout_s=1.0)
    assert log.moves == service.moves > 20
    assert bool(log.violation) is bool(forgets_after)


@pytest.mark.parametrize("forgets", [False, True])
async def test_every_node_is_asked_in_the_end(forgets):
    log, services = MarkerLog(), {node: Service(0) for node in (1, 2)}
    for service in services.values():
        await log.move(service, 7, 9, 5)
    if forgets:
        services[2].markers.clear()
    await log.check_all_nodes(services)
    assert log.violation == (
        "the read marker of user 7 in chat 9 went back: it is at message 0, after a move to message 5 had been "
        "acknowledged"
        if forgets
        else ""
    )
