"""The probes that follow a deletion."""

import random

import httpx2
import pytest

from telegraft.harness.chat.workloads.deletions import PROBES, DeletionLog, Deletions
from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import CatchUp, DeleteChat, Done
from telegraft.impl.chat.rules import dispatch
from telegraft.impl.client.client import Client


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


async def test_deletions_on_a_correct_service_cause_no_violation(service, autojump_clock):
    assert [log.violation for log in await deleted(service)] == ["", ""]


async def test_delivery_from_a_deleted_chat_is_a_violation(service, monkeypatch, autojump_clock):
    execute = Client.execute

    async def with_catch_up(client, command, **options):  # this server has no subscription endpoints
        if isinstance(command, CatchUp):
            return service.machine.query(CatchUp(command.actor, command.position, 100))
        return await execute(client, command, **options)

    monkeypatch.setattr(Client, "execute", with_catch_up)
    monkeypatch.setitem(dispatch.HANDLERS, DeleteChat, lambda *_: Done())
    chat, _ = await deleted(service)
    assert "had acknowledged its deletion" in chat.violation
    assert "the reply had these messages of that chat" in chat.evidence[-1].text
