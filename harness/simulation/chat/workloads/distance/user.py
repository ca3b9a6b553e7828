"""A user who calls single nodes through the client library, with its default timeouts."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import trio

from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.distance import (
    FIRST_REQUEST,
    HEAD_BYTES,
    MESSAGE_BESIDE_BULK,
    REQUEST,
    DistanceChecks,
    Promise,
)
from telegraft.harness.simulation.chat.clients import ChatClients
from telegraft.harness.simulation.chat.http_transport import new_transport
from telegraft.harness.simulation.chat.machines import ChatMachine
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S

NAME = "traveler"
PAUSE_S = 0.5

STEP_BYTES = 64 * 1024
"""The bulk data for each step of a workload."""


class DistantUser:
    chat_id = 0

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self.cluster = workload.cluster
        self.checks = DistanceChecks(workload.plan, self.cluster, workload.journal)
        self.transport = new_transport(workload.plan, workload.journal, self.cluster.tls)
        self.http = open_http(REQUEST_TIMEOUT_S, self.transport)
        new_client = partial(Client, transport=self.transport, rng=substream(workload.plan.seed, NAME))
        self.at = {node_id: new_client({node_id: machine.url}) for node_id, machine in self.cluster.machines.items()}
        """For each node, a client that calls no other."""

    async def set_up(self) -> None:
        """Register, log in, and create a chat."""
        leader_id = self.cluster.leader_id()
        with self.checks.within(FIRST_REQUEST, "registering"):
            await self.at[leader_id].create_user(NAME, password=PASSWORD)
        with self.checks.within(REQUEST, "logging in"):
            session = await self.at[leader_id].log_in(NAME, PASSWORD)
            self.at = {node: client.in_session(session.token, session.user_id) for node, client in self.at.items()}
            self.http.headers["Authorization"] = f"Bearer {session.token}"
        with self.checks.within(REQUEST, "creating a chat"):
            created = await self.at[leader_id].create_chat(NAME)
            self.chat_id = created.chat_id

        for node_id, client in self.at.items():  # later requests find the token in the node's cache
            with self.checks.within(FIRST_REQUEST, f"the first read at node {node_id}"):
                await client.read(self.chat_id)

    def followers(self) -> list[ChatMachine]:
        """Return the followers in random order, except that a distant node comes first."""
        followers = [each for each in self.cluster.machines.values() if each.node_id != self.cluster.leader_id()]
        self.workload.random.shuffle(followers)
        return sorted(followers, key=lambda machine: machine.node_id != self.workload.plan.distant_node)

    async def write_and_read(self, node_id: int, promise: Promise) -> None:
        with self.checks.within(promise, f"a write at node {node_id}", client_bytes=HEAD_BYTES):
            await self.at[node_id].send(self.chat_id, "tea")
        with self.checks.within(promise, f"a read at node {node_id}", client_bytes=HEAD_BYTES):
            await self.at[node_id].read(self.chat_id, limit=1)

    async def keep_chatting(self, node_ids: list[int]) -> None:
        """Write and read at these nodes beside bulk data, until canceled."""
        while True:
            await trio.sleep(PAUSE_S)
            await self.write_and_read(self.workload.random.choice(node_ids), MESSAGE_BESIDE_BULK)

    async def watch_readiness(self, machine: ChatMachine) -> None:
        """Until canceled, compare what a node says about itself with the outcomes of its reads."""
        while True:
            await trio.sleep(PAUSE_S)
            begin_s = trio.current_time()
            read = await self.http.get(f"{machine.url}/v1/chats/{self.chat_id}")
            ready = await self.http.get(f"{machine.url}/readyz")
            self.checks.check_readiness(machine.node_id, begin_s, has_read=read.is_success, is_ready=ready.is_success)


@asynccontextmanager
async def background() -> AsyncIterator[trio.Nursery]:
    """Open a nursery whose tasks are canceled at the end of the block."""
    async with trio.open_nursery() as nursery:
        yield nursery
        nursery.cancel_scope.cancel()


async def run_as_user(
    work: Callable[[DistantUser], Awaitable[None]], workload: Workload, *, keeps_leader: bool = True
) -> None:
    """Run a workload, by default one during which the leader must stay the same."""
    assert isinstance(workload.clients, ChatClients)
    workload.clients.end_history()
    user = DistantUser(workload)
    async with user.http, background() as nursery:
        if keeps_leader:
            nursery.start_soon(user.checks.forbid_elections)
        await user.set_up()
        await work(user)
