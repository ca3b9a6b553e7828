"""Nobody may see a chat or a user after the deletion was acknowledged: a node that still shows one is named."""

import random

import httpx2
import pytest

from harness.chat.workloads.deletions import PROBES, DeletionLog, Deletions
from impl.api.app import create_app
from impl.api.auth import passwords
from impl.api.tests.in_memory_service import InMemoryService
from impl.chat.commands import CloseAccount, DeleteChat, Done
from impl.chat.rules import dispatch
from impl.client.client import Client


class Nodes:
    """Two nodes with one state machine; stands for ``ServiceCaller``."""

    def __init__(self, service):
        transport = httpx2.ASGITransport(create_app(service))
        self.clients = {node: Client([f"http://{node}"], transport=transport) for node in (1, 2)}

    def random_node(self, rng, token=""):
        return self.pinned_to(rng.choice((1, 2)))

    def pinned_to(self, node):
        return node, self.clients[node]


class Node:
    """Notes that it is paused while the account is closed."""

    node_id = 2

    def __init__(self):
        self.moves = []

    def pause(self):
        self.moves.append("paused")

    def resume(self):
        self.moves.append("resumed")


@pytest.fixture
def service(monkeypatch):
    monkeypatch.setattr(passwords, "MEMORY_KIB", 8)
    monkeypatch.setattr(passwords, "TIME_COST", 1)
    passwords._hasher.cache_clear()
    yield InMemoryService()
    passwords._hasher.cache_clear()


async def deleted(service):
    """The log of a chat that is deleted, and that of an account that is closed."""
    nodes, logs = Nodes(service), (DeletionLog(), DeletionLog())
    owner = await nodes.clients[1].create_user("ann")
    await Deletions(nodes, logs[0], random.Random(1)).delete_chat(owner.user_id)
    node = Node()
    await Deletions(nodes, logs[1], random.Random(1)).close_account("bob", nodes.clients[1], node)
    assert node.moves == ["paused", "resumed"]
    assert [log.probes for log in logs] == [PROBES, PROBES]
    return logs


async def test_what_is_deleted_is_not_shown(service, autojump_clock):
    assert [log.violation for log in await deleted(service)] == ["", ""]


async def test_a_node_that_still_shows_it_is_named(service, monkeypatch, autojump_clock):
    """It acknowledges deletions, and deletes nothing."""
    for command in (DeleteChat, CloseAccount):
        monkeypatch.setitem(dispatch.HANDLERS, command, lambda *_: Done())
    chat, user = [log.violation for log in await deleted(service)]
    assert " showed chat " in chat
    assert chat.startswith("node ")
    assert " after its deletion was acknowledged by node " in chat
    assert user.startswith("node 2 showed user ")
