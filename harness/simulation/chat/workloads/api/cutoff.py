"""Cuts a follower off while it has subscribers, changes what they depend on, and lets it return by a snapshot.

Random faults seldom do all that in the seconds before the follower ends its streams.
"""

import math
from contextlib import suppress
from dataclasses import replace

import trio

from telegraft.harness.simulation.chat.workloads.api.caller import PAUSE_S, Caller, Draft, Interrupted, User
from telegraft.harness.simulation.cluster.plan import Fault
from telegraft.harness.simulation.faults import network
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.client.credentials import session_of

CUTOFF_S = 3.0
"""About the time that it takes without other faults."""


async def cut_off_follower(caller: Caller, owner: User, user: User, chat_id: int) -> None:
    """Do that once, if the cluster can spare a follower. Both users must be in the chat."""
    cluster = caller.cluster
    leader = cluster.leader_id()
    followers = [node for node in cluster.initial_members if node != leader]
    if not leader or len(followers) < 2 or caller.workload.plan.mode != "faults":
        return

    follower = caller.random.choice(followers)
    program = await caller.new_token(user, "read")
    missed = (
        caller.message(owner, chat_id),
        Draft(user, "DELETE", f"/v1/sessions/{session_of(program.token)}"),
        caller.write(owner, "PUT", f"/v1/users/{user.user_id}/chat"),
        Draft(await caller.administrator(), "HEAD", "/v1/cluster/snapshot?fresh=true"),
    )

    async with caller.listening(*(caller.subscription(reader, "events", follower) for reader in (owner, program))):
        async with trio.open_nursery() as cut:
            cut.start_soon(_sever, caller, follower)
            for draft in missed:
                with suppress(Interrupted):
                    await caller.attempt(replace(draft, node=leader))
            await trio.sleep(PAUSE_S)  # the leader compacts its log
            cut.cancel_scope.cancel()

        index = caller.workload.log.last_index
        await wait_out(lambda: any(node.raft.machine.applied_index < index for node in cluster.nodes.values()), 1.5)
        await caller.attempt(replace(caller.message(owner, chat_id), node=leader))  # it must follow what they missed


async def _sever(caller: Caller, node: int) -> None:
    """Keep a node cut off until canceled."""
    workload = caller.workload
    fault = Fault("sever", 0.0, math.inf, node)
    target = caller.cluster.machines[node]
    injection = Injection(fault, caller.cluster, workload.supervisor, workload.journal, target, caller.random)
    await network.KINDS[fault.kind](injection)
