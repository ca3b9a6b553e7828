"""Cuts a follower off while it has subscribers and forwarded writes, and changes what both depend on.

The follower returns by a snapshot, and repeats writes that have already committed. Random faults seldom do all that
in the seconds before it gives up its streams and its requests.
"""

from __future__ import annotations

import math
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import trio

from harness.simulation.cluster.plan import Fault
from harness.simulation.faults import network
from harness.simulation.faults.injection import Injection
from harness.simulation.runtime.scheduler import wait_out
from harness.simulation.workloads.api.caller import PAUSE_S, Caller, Draft, Interrupted, User
from impl.client.credentials import session_of

CUTOFF_S = 2.2
"""About the time that it takes without other faults."""


async def cut_off_follower(caller: Caller, owner: User, user: User, chat_id: int) -> None:
    """Do that once, if the cluster can spare a follower. Both users must be in the chat."""
    cluster = caller.cluster
    leader = cluster.leader_id()
    followers = [node for node in cluster.initial_members if node != leader]
    if not leader or len(followers) < 2 or caller.workload.plan.mode != "faults":
        return

    follower = caller.random.choice(followers)
    program = await caller.new_token(user, "write")
    muted = f"/v1/chats/{chat_id}/muted"
    forwarded = (
        caller.message(program, chat_id),
        caller.batch(program, chat_id, ["tea"] * 2),
        Draft(user, "PUT", muted),
    )
    overtaking = (
        Draft(user, "DELETE", f"/v1/sessions/{session_of(program.token)}"),
        Draft(user, "DELETE", muted),
        caller.write(owner, "PUT", f"/v1/users/{user.user_id}/chat"),
        Draft(await caller.administrator(), "HEAD", "/v1/cluster/snapshot?fresh=true"),
    )

    async with AsyncExitStack() as streams:
        for reader in (user, program):  # this also puts their tokens into the follower's cache
            response = await caller.open(Draft(reader, "GET", "/v1/events", node=follower))
            streams.push_async_callback(response.aclose)

        async with trio.open_nursery() as writes, trio.open_nursery() as cuts:
            cuts.start_soon(_inject, caller, "deaf", follower)
            for draft in forwarded:
                writes.start_soon(_send, caller, draft, follower)
            await trio.sleep(PAUSE_S)

            # The replies are lost for good, and the leader stops keeping entries for the follower.
            cuts.start_soon(_inject, caller, "sever", follower)
            for draft in overtaking:
                await _send(caller, draft, leader)
            await trio.sleep(PAUSE_S)  # the leader compacts its log
            cuts.cancel_scope.cancel()

        index = caller.workload.log.last_index
        await wait_out(lambda: any(node.raft.machine.applied_index < index for node in cluster.nodes.values()), 1.5)
        await trio.sleep(PAUSE_S)  # the subscribers read what they have missed


async def _send(caller: Caller, draft: Draft, node: int) -> None:
    with suppress(Interrupted):
        await caller.attempt(replace(draft, node=node).extended(may_break=True))


async def _inject(caller: Caller, kind: str, node: int) -> None:
    """Keep up a fault of the network until canceled."""
    workload = caller.workload
    fault = Fault(kind, 0.0, math.inf, node)
    target = caller.cluster.machines[node]
    injection = Injection(fault, caller.cluster, workload.supervisor, workload.journal, target, caller.random)
    await network.KINDS[kind](injection)
