"""The workload ``distant-black-hole``: links begin to drop large writes, and a user sends a large message."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import permutations

import httpx2
import trio

from telegraft.harness.simulation.chat.checks.distance import FAILOVER, REQUEST
from telegraft.harness.simulation.chat.machines import ChatMachine
from telegraft.harness.simulation.chat.workloads.distance.user import DistantUser, background
from telegraft.harness.simulation.runtime.network import SMALL_PACKET_BYTES, Route
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import LINK_STALLED

LARGE_TEXT = "tea " * (SMALL_PACKET_BYTES // 2)
"""Too large for a black hole, even if the write is split in two."""

WATCH_S = 6.0
"""Long enough for a stalled connection to be replaced twice."""

LEADERS_PER_NODE = 2
"""A node that has given way may lead once more, to pass on entries that only it has."""

RECOVERY_S = 6.0
"""For a connection to time out, a probe, and an election."""


async def stall_leaders(user: DistantUser) -> None:
    """Break the leader's links in the first step, only their outbound direction in the second, and then all links."""
    for step in range(user.workload.steps):
        machines = list(user.cluster.machines.values())
        leader = user.cluster.machines[user.cluster.leader_id()]
        routes = list(permutations([machine.host for machine in machines], 2))
        if step == 0:
            await _replace_leader(user, leader, [route for route in routes if leader.host in route])
        elif step == 1:
            await _replace_leader(user, leader, [route for route in routes if route[0] == leader.host])
        else:
            await _exhaust_leaders(user, routes)
        await _recover(user)


@contextmanager
def _dropping(user: DistantUser, routes: Sequence[Route], links: str) -> Iterator[None]:
    journal = user.workload.journal
    journal.note("fault", f"{links} drop large writes")
    with user.cluster.network.black_hole(routes):
        yield
    journal.note("heal", f"{links} pass large writes again")


async def _send_large(user: DistantUser, machine: ChatMachine) -> None:
    """Make one attempt, whose outcome does not matter."""
    txn_id = f"large-{user.workload.random.getrandbits(32)}"
    with suppress(httpx2.HTTPError):
        await user.http.put(f"{machine.url}/v1/chats/{user.chat_id}/messages/{txn_id}", json={"text": LARGE_TEXT})


async def _replace_leader(user: DistantUser, leader: ChatMachine, routes: Sequence[Route]) -> None:
    """The other nodes must serve again soon, and keep their new leader. The old one must say what is wrong."""
    others = [node_id for node_id in user.at if node_id != leader.node_id]
    async with background() as nursery:
        with _dropping(user, routes, f"the links of node {leader.node_id}"):
            nursery.start_soon(_send_large, user, leader)
            await wait_out(lambda: not user.cluster.nodes[leader.node_id].raft.statistics().raft.uncommitted_entries, 1)
            with user.checks.within(FAILOVER, f"a write behind a large one that node {leader.node_id} cannot send"):
                await user.at[others[0]].send(user.chat_id, "tea")

            async with background() as watching:
                watching.start_soon(user.checks.forbid_elections)
                watching.start_soon(user.keep_chatting, others)
                await trio.sleep(WATCH_S)

            response = await user.http.get(f"{leader.url}/readyz")
            if response.is_success or not any(f"to node {node_id}" in response.text for node_id in others):
                user.checks.fail("wrong-readiness", f"node {leader.node_id} names no bad link: {response.text}")


async def _exhaust_leaders(user: DistantUser, routes: Sequence[Route]) -> None:
    """Send each leader a large message. There may be only a few leaders, and a node must raise the alarm."""
    cluster = user.cluster
    max_leaders = LEADERS_PER_NODE * len(user.at)
    terms: set[int] = set()
    with _dropping(user, routes, "all links"):
        async with background() as nursery:
            while not await wait_out(lambda: not _has_new_leader(user, terms), user.checks.limit_s(FAILOVER) + WATCH_S):
                leader_id = cluster.leader_id()
                terms.add(cluster.nodes[leader_id].raft.driver.core.term)
                if len(terms) > max_leaders:
                    user.checks.fail("needless-election", f"bad links cause more than {max_leaders} changes of leader")
                nursery.start_soon(_send_large, user, cluster.machines[leader_id])

        if not _alarmed(user):
            user.checks.fail("missing-alarm", "no node raises an alarm, although all links drop large writes")


def _has_new_leader(user: DistantUser, terms: set[int]) -> bool:
    leader = user.cluster.leader()
    return leader is not None and leader.raft.driver.core.term not in terms


def _alarmed(user: DistantUser) -> list[int]:
    return [node_id for node_id, node in user.cluster.nodes.items() if LINK_STALLED in node.raft.alarms]


async def _recover(user: DistantUser) -> None:
    """Without a restart, the alarms must end and every node must serve."""
    limit_s = RECOVERY_S + user.checks.limit_s(FAILOVER._replace(local_s=0))
    if await wait_out(lambda: _alarmed(user) or not user.cluster.leader_id(), limit_s):
        user.checks.fail("liveness", f"{limit_s:g} s after the links have healed, an alarm remains or no node leads")
    await trio.sleep(RECOVERY_S)
    for node_id in user.at:
        await user.write_and_read(node_id, REQUEST)
