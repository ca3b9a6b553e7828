"""The workloads ``distant-requests`` and ``distant-readiness``: every node serves, or else says that it does not."""

import math

import trio
from msgspec.structs import replace

from telegraft.harness.chat.workloads.client_calls import Service
from telegraft.harness.chat.workloads.scenarios import SCENARIOS, Scenarios
from telegraft.harness.simulation.chat.checks.distance import DELIVERY, MESSAGE, REQUEST, UNREADY_S
from telegraft.harness.simulation.chat.workloads.api.caller import Caller, User
from telegraft.harness.simulation.chat.workloads.distance.user import NAME, DistantUser, background
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.client.timeouts import CALL_TIMEOUT_S
from telegraft.impl.node.alarms import LONG_ROUND_TRIP

STREAMS = ("events", "socket")

UNSUPPORTED_ROUND_TRIPS_S = (5.0, 1.0)
"""Both exceed the election timeout. The first also leaves a follower no time for a read."""


async def make_requests(user: DistantUser) -> None:
    """Write, read and subscribe at every node. Each step after the first also plays a scenario at every node."""
    for node_id in user.at:
        await user.write_and_read(node_id, MESSAGE)
    await _subscribe(user)

    names = user.workload.random.sample([*SCENARIOS], len(SCENARIOS))
    if user.workload.steps > 1:
        await _play(user, names[: user.workload.steps - 1])


async def _subscribe(user: DistantUser) -> None:
    """Deliver one message from every node over every stream, and then to a poll."""
    caller = Caller(user.workload, NAME)
    client = user.at[user.cluster.leader_id()]
    assert client.user_id is not None
    subscriber = User(client.user_id, NAME, client.token)
    subscriptions = [caller.subscription(subscriber, kind, node_id) for node_id in user.at for kind in STREAMS]

    async with background() as nursery:
        for subscription in subscriptions:
            nursery.start_soon(caller.listen, subscription)
        await trio.sleep(user.checks.limit_s(REQUEST))
        await client.send(user.chat_id, "tea")
        with user.checks.within(DELIVERY, "delivering a message from every node"):
            await wait_out(lambda: not all(subscription.events for subscription in subscriptions), math.inf)

    for node_id, machine in user.cluster.machines.items():
        with user.checks.within(REQUEST, f"a poll at node {node_id}"):
            response = await user.http.get(f"{machine.url}/v1/sync?since=0")
            response.raise_for_status()


async def _play(user: DistantUser, names: list[str]) -> None:
    plan = user.workload.plan
    urls = {node_id: machine.url for node_id, machine in user.cluster.machines.items()}
    service = Service(urls, 1, CALL_TIMEOUT_S, seed=user.workload.random.getrandbits(64), transports=[user.transport])
    scenarios = Scenarios(service, plan.seed, needs_login=plan.auth == "required", names=names)
    await scenarios.set_up()

    for node_id, url in urls.items():
        service.connect({node_id: url}, CALL_TIMEOUT_S, CALL_TIMEOUT_S)
        with user.checks.timing_attempts():
            await scenarios.finish()


async def move_out_of_reach(user: DistantUser) -> None:
    """In each step, move a follower further away than the timeouts allow. It must serve reads, or not be ready."""
    plan = user.workload.plan
    cluster = user.cluster
    follower = user.followers()[0]
    cluster.explanations.append(lambda _process, _message, fields: fields.get("alarm") == LONG_ROUND_TRIP.name)

    async with background() as nursery:
        nursery.start_soon(user.watch_readiness, follower)
        for round_trip_s in UNSUPPORTED_ROUND_TRIPS_S[: user.workload.steps]:
            link = replace(user.checks.peers, round_trip_s=round_trip_s)
            user.workload.journal.note("fault", f"the links of node {follower.node_id} have {link}", follower.node_id)
            cluster.set_links(link, plan.client_link, distant_node=follower.node_id)
            await trio.sleep(UNREADY_S + 2 * cluster.limits.request_timeout_s)

    user.workload.journal.note("heal", f"the links of node {follower.node_id} are as before", follower.node_id)
    cluster.set_links(plan.peer_link, plan.client_link, distant_node=plan.distant_node)
    user.workload.supervisor.allow_delay(follower, max(UNSUPPORTED_ROUND_TRIPS_S))
