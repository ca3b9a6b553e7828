"""Gives one member at a time a lasting fault, and checks what the cluster tells its operator.

The fault must show in time in the leader's metrics, its log, the cluster's health and the member's readiness, and no
other member may be blamed. Requests that need the member must be refused. All of that must end with the fault.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, NamedTuple

import trio

from harness.simulation.checks.operator_responses import overall_health
from harness.simulation.workloads.operations.monitoring import Metrics, check_readiness
from harness.simulation.workloads.operations.operated_cluster import Account, OperatedCluster, OperatedMachine, dealt
from harness.simulation.workloads.workload import Workload
from impl.node.member_health import REPORT_REQUEST_KIND
from impl.node.node import MEMBERSHIP_LOST_MESSAGES
from impl.node.reasons import NO_PLACE
from impl.node.service import OutcomeUnknown
from impl.raft.messages import Member
from impl.runtime.version import version

NODE_IDS = (11, 12, 13)

NOTICE_S = 5.0
"""The time in which a fault must show: a member has a second to answer, and two checks, a second apart, confirm it."""

CHECK_S = 1.5
"""The time in which a leader sees that the peers it once logged as unreachable are back. It logs none twice."""

VIEW_S = 1.8
"""The time for a view of the cluster: the second that a member has to answer, two heartbeats, and some latency."""

HANG_S = 6.0

UNREACHABLE = "peer is unreachable"
REACHABLE = "peer is reachable again"

COVERAGE = tuple(f"member shown as {state}" for state in ("unreachable", "lagging", "disk-full", "out-of-service"))


@contextmanager
def _wrong_clock(machine: OperatedMachine) -> Iterator[None]:
    machine.cluster.journal.note("fault", f"the clock of {machine} is a minute ahead", machine.node_id)
    machine.set_clock(60_000)
    yield
    machine.set_clock(0)


@contextmanager
def _hung_disk(machine: OperatedMachine) -> Iterator[None]:
    machine.cluster.journal.note("fault", f"the disk of {machine} hangs for {HANG_S:g} s", machine.node_id)
    machine.disk_hangs_until_s = machine.cluster.clock.now + HANG_S
    yield


class Condition(NamedTuple):
    """A fault of one member, and how the manual says that it shows."""

    fault: Callable[[OperatedMachine], AbstractContextManager[None]]
    state: str
    alarm: str = ""


CONDITIONS = (
    Condition(OperatedMachine.down, "unreachable"),
    Condition(OperatedMachine.isolated, "unreachable"),
    Condition(_hung_disk, "lagging"),
    Condition(OperatedMachine.without_database_space, "disk-full"),
    Condition(_wrong_clock, "alarm", "clock-skew"),
    Condition(OperatedMachine.without_identity, "out-of-service", "files-missing"),
)


def _states_at(leader: OperatedMachine) -> dict[int, str]:
    """Return the members' states that a leader exports as metrics, without making it ask them."""
    return {node_id: health.public_state for node_id, health in leader.node.raft.statistics().members.items()}


def _applied_at(leader: OperatedMachine) -> set[int | None]:
    return {health.applied_index for health in leader.node.raft.statistics().members.values()}


def _peers_logged(machine: OperatedMachine, message: str) -> list[int]:
    return sorted(fields["peer"] for fields in machine.logged(message))


async def _change(
    leader: OperatedMachine, *, timeout_s: float = 10.0, force: bool = False, **changed: tuple[Any, ...]
) -> object:
    """Request the present configuration, with other ``members`` or ``voters`` if they are given."""
    core = leader.node.raft.driver.core
    members = changed.get("members", core.configuration.members)
    voters = changed.get("voters", core.configuration.voters)
    return await leader.call(
        lambda node: node.reconfigure(core.configuration_index, 0, members, voters, timeout_s=timeout_s, force=force)
    )


class _Drill:
    def __init__(self, cluster: OperatedCluster, metrics: Metrics, account: Account) -> None:
        self._cluster = cluster
        self._metrics = metrics
        self._account = account
        self._healthy = dict.fromkeys(NODE_IDS, "healthy")

    async def recovered(self) -> list[OperatedMachine]:
        """Wait until the leader shows all members as healthy. Return it, and then the others."""
        cluster = self._cluster
        machines = await cluster.settled()
        await self._expect_states(machines[0], self._healthy)
        return machines

    async def _expect_states(self, leader: OperatedMachine, states: dict[int, str]) -> None:
        subject = f"the health of the members on {leader}"
        await self._cluster.expect_soon("wrong-health", subject, partial(_states_at, leader), states, NOTICE_S)

    async def _expect_logged(self, leader: OperatedMachine, message: str, peers: list[int]) -> None:
        read = partial(_peers_logged, leader, message)
        await self._cluster.expect_soon("wrong-health", f"the peers of {message!r} on {leader}", read, peers, NOTICE_S)

    async def _check_view(self, via: OperatedMachine, states: dict[int, str], alarm: str = "") -> dict[str, Any]:
        """Ask a node for the cluster's health, compare it with the members, and return it."""
        expect = partial(self._cluster.expect, "wrong-health")
        before = {node_id: node.status() for node_id, node in self._cluster.nodes.items()}
        asked_s = trio.current_time()
        view: dict[str, Any] = (await via.request("GET", "/v1/cluster/health")).json()
        expect(f"whether {via} returns the health in {VIEW_S:g} s", trio.current_time() - asked_s <= VIEW_S, True)

        shown = {member["node_id"]: member["state"] for member in view["members"]}
        expect(f"the health of the members that {via} returns", shown, states)
        expect("the status of the cluster", view["status"], overall_health(view))

        for member in view["members"]:
            machine = self._cluster.machines[member["node_id"]]
            expect(f"the URL of {machine}", member["url"], machine.url)
            if member["state"] == "unreachable":
                continue

            alarms = [alarm] if member["state"] in ("alarm", "out-of-service") else []
            expect(f"the alarms of {machine}", list(member["alarms"]), alarms)
            expect(f"the version of {machine}", member["version"], version())
            earlier = before[machine.node_id]
            later = self._cluster.nodes[machine.node_id].status()
            if earlier.applied_index == later.applied_index:
                expect(f"the applied index of {machine}", member["applied_index"], later.applied_index)
            if earlier.comparison and later.comparison and later.comparison.age_ms > 3000:
                age_ms = (member["comparison"] or {}).get("age_ms", 0)
                if abs(age_ms - later.comparison.age_ms) > 20:  # more than the messages have taken
                    expect(f"the age of the last comparison of {machine}", age_ms, later.comparison.age_ms)
        return view

    async def suffer(self, condition: Condition) -> None:
        cluster = self._cluster
        leader, target, other = await self.recovered()
        states = self._healthy | {target.node_id: condition.state}
        is_unreachable = condition.state == "unreachable"

        if is_unreachable:
            await trio.sleep(CHECK_S)
            subject = f"the applied indexes of the idle members on {leader}"
            read = partial(_applied_at, leader)
            await cluster.expect_soon("wrong-health", subject, read, {cluster.history.last_index}, NOTICE_S)
        leader.lines.clear()
        with condition.fault(target):
            if is_unreachable:
                await self._check_view(other, states)  # a member that has only just failed must not look healthy
            if not condition.alarm:  # an alarm must show in an idle cluster too
                await cluster.send(self._account)
                await trio.sleep(0.7)  # until each member has tried to commit that to its database
                await cluster.send(self._account)

            await self._expect_states(leader, states)
            view = await self._check_view(other, states, condition.alarm)
            cluster.journal.coverage[f"member shown as {condition.state}"] += 1
            await self._metrics.check(target if condition.state in ("alarm", "disk-full") else leader)
            if target.process is not None:
                await check_readiness(target)

            if is_unreachable:
                await self._check_quorum(leader, target, other, view)
                await self._expect_logged(leader, UNREACHABLE, [target.node_id])
            if is_unreachable or condition.state == "out-of-service":
                response = await other.request("POST", "/v1/cluster/transfer", json={"target": target.node_id})
                cluster.expect_refusal(f"a transfer to the {condition.state} {target}", response, "transfer-failed")
            leader.lines.clear()

        await self.recovered()
        if is_unreachable:
            await self._expect_logged(leader, REACHABLE, [target.node_id])
        await self._expect_logged(leader, UNREACHABLE, [])

    async def transfer(self) -> None:
        """Request transfers through each kind of node. Each must succeed, and cause exactly one election."""
        cluster = self._cluster
        await self.recovered()  # a node whose disk still hangs, or was just full, can have applied the whole log
        for position, names_target in ((0, True), (1, True), (2, True), (1, False), (2, False)):
            machines = await cluster.settled()
            term = machines[0].node.status().term
            target = machines[1].node_id if names_target else 0
            cluster.journal.note("operator", f"the operator asks {machines[position]} for a transfer to node {target}")
            response = await machines[position].request("POST", "/v1/cluster/transfer", json={"target": target})
            cluster.expect("operator-response", "the response to a transfer", response.json(), {"target": target})

            leader, *_ = await cluster.settled()
            cluster.expect("operator-response", "the term after a transfer", leader.node.status().term, term + 1)
            cluster.expect("operator-response", "the leader after a transfer", leader.node_id, target or leader.node_id)

    async def resign(self) -> None:
        """Take the leader out of service. It must hand over, also when it has done that before."""
        cluster = self._cluster
        leader, *_ = await self.recovered()
        subject = f"the role of {leader}, which is out of service,"
        for _attempt in range(2):
            if cluster.leader_id() != leader.node_id:
                await leader.call(lambda node: node.transfer(leader.node_id, timeout_s=2.0))
                await self.recovered()
            with leader.without_identity():
                await cluster.expect_soon("wrong-health", subject, lambda: leader.node.status().role, "follower")
                await cluster.send(self._account)
            await self.recovered()

    async def _check_quorum(
        self, leader: OperatedMachine, failed: OperatedMachine, other: OperatedMachine, view: dict[str, Any]
    ) -> None:
        """Request voters that need the failed member, and voters that do not, also with no time for a heartbeat."""
        cluster = self._cluster
        voters = (leader.node_id, failed.node_id)
        subject = f"a change to the voters {voters}"
        request = {
            "expected_index": view["configuration_index"],
            "expected_term": view["configuration_term"],
            "members": [{name: member[name] for name in ("node_id", "incarnation")} for member in view["members"]],
            "voters": voters,
        }
        cluster.expect_refusal(subject, await other.request("POST", "/v1/cluster/changes", json=request), "no-quorum")
        cluster.expect_refusal(subject, await _change(leader, voters=voters, timeout_s=0.06), "no-quorum")

        # A forced change skips that check. Its wrong term keeps this one from stopping the cluster.
        request |= {"force": True, "expected_term": view["term"] + 1}
        response = await other.request("POST", "/v1/cluster/changes", json=request)
        cluster.expect_refusal("a forced change with a wrong term", response, "configuration-changed")

        outcome = await _change(leader, timeout_s=0.06)
        cluster.expect("needless-refusal", "the outcome of a harmless change", outcome, cluster.history.last_index)

    async def lag_silently(self) -> None:
        """Let a member fall behind that sends no reports, as one of an earlier release. Heartbeats must show that."""
        leader, target, _ = await self.recovered()
        target.lose_messages(REPORT_REQUEST_KIND, HANG_S)
        with _hung_disk(target):
            await self._cluster.send(self._account)
            await self._expect_states(leader, self._healthy | {target.node_id: "lagging"})

    async def lose_space(self) -> None:
        """Fill the disks of both followers, so that nothing can be committed."""
        cluster = self._cluster
        leader, first, second = await self.recovered()
        with first.without_space(), second.without_space():
            outcome = await _change(leader, timeout_s=0.5, force=True)
            cluster.expect("operator-response", "the outcome of an uncommitted change", type(outcome), OutcomeUnknown)
            cluster.expect_refusal("a second change", await _change(leader, force=True), "change-in-progress")
            await self._check_view(first, self._healthy | dict.fromkeys((first.node_id, second.node_id), "disk-full"))

    async def lose_quorum(self) -> None:
        """Cut the leader off while it has requests of each kind. It must step down, and say which peers are silent."""
        cluster = self._cluster
        leader, *followers = await self.recovered()
        await trio.sleep(CHECK_S)
        leader.lines.clear()
        with leader.isolated():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(_change, leader, timeout_s=2.2, force=True))
                nursery.start_soon(leader.call, lambda node: node.cluster(timeout_s=2.2, confirm=True))
            await self._expect_logged(leader, UNREACHABLE, sorted(follower.node_id for follower in followers))
            await check_readiness(leader)
            await cluster.send(self._account)

    async def _check_outsider(self, machine: OperatedMachine, membership: str) -> None:
        cluster = self._cluster
        subject = f"the membership of {machine}"
        await cluster.expect_soon("wrong-status", subject, lambda: machine.node.status().membership, membership)
        outcomes = {
            "a list of the members": await machine.call(lambda node: node.cluster(timeout_s=1.0)),
            "a change": await _change(machine),
            "a transfer": await machine.call(lambda node: node.transfer(0, timeout_s=1.0)),
            "a comparison": await machine.call(lambda node: node.compare()),
        }
        for request, outcome in outcomes.items():
            cluster.expect_refusal(f"{request} on {machine}, which is {membership},", outcome, NO_PLACE)
        await check_readiness(machine)

    async def add_and_remove(self) -> None:
        """Add a learner, try to promote it while it cannot serve, and remove it while it is down."""
        cluster = self._cluster
        leader, *_ = await self.recovered()
        members = leader.node.raft.driver.core.configuration.members
        learner = OperatedMachine(cluster, max(cluster.machines) + 1)
        cluster.machines[learner.node_id] = learner
        learner.start()
        await trio.sleep(0.05)
        await self._check_outsider(learner, "waiting")
        outcome = await _change(leader, voters=(*NODE_IDS, learner.node_id))
        cluster.expect_refusal(f"the promotion of {learner}, which is not a member,", outcome, "bad-change")

        cluster.journal.note("operator", f"the operator adds {learner}", learner.node_id)
        added = Member(learner.node_id, learner.incarnation, learner.config().reply_to, learner.url)
        cluster.network.extra_latency_s[learner.host] = 0.05
        await _change(leader, members=(*members, added))
        view = (await leader.request("GET", "/v1/cluster")).json()
        del cluster.network.extra_latency_s[learner.host]
        cluster.expect(
            "wrong-health", f"whether the new {learner} is reachable", view["members"][-1]["reachable"], True
        )
        await self._check_view_after(leader, learner, "healthy")
        await self._metrics.check(learner)
        is_guarded = learner.node.refuses_users(is_forwarded=True)
        cluster.expect("exposed-cluster", f"whether {learner} refuses proxied requests", is_guarded, True)

        with learner.without_identity():
            await self._check_view_after(leader, learner, "out-of-service")
            outcome = await _change(leader, voters=(*NODE_IDS, learner.node_id))
            cluster.expect_refusal(f"the promotion of {learner}, which is out of service,", outcome, "not-caught-up")

        with learner.down():
            outcome = await _change(leader, voters=(leader.node_id, learner.node_id), timeout_s=0.2)
            cluster.expect_refusal(f"the promotion of {learner}, which is down,", outcome, "not-caught-up")
            cluster.journal.note("operator", f"the operator removes {learner}", learner.node_id)
            await _change(leader, members=members)

        await trio.sleep(2.0)  # its peers tell it when they answer its connections
        await self._check_outsider(learner, "removed")
        count = len(learner.logged(MEMBERSHIP_LOST_MESSAGES["removed"]))
        cluster.expect("wrong-status", f"how often {learner} logs its removal", count, 1)
        learner.kill()

    async def _check_view_after(self, leader: OperatedMachine, learner: OperatedMachine, state: str) -> None:
        states = self._healthy | {learner.node_id: state}
        await self._expect_states(leader, states)
        await self._check_view(learner, states, "files-missing")


async def run_health(workload: Workload) -> None:
    """Each step is one condition; twelve steps have all."""
    with OperatedCluster(workload, NODE_IDS) as cluster:
        cluster.expected_errors += ["alarm raised clock-skew", MEMBERSHIP_LOST_MESSAGES["removed"]]
        cluster.watch_files()
        metrics = Metrics(cluster)
        cluster.start()
        drill = _Drill(cluster, metrics, await cluster.create_user())

        steps: list[Callable[[], Awaitable[None]]] = [
            drill.lag_silently,
            drill.transfer,
            drill.resign,
            drill.lose_space,
            drill.lose_quorum,
            drill.add_and_remove,
        ]
        steps += [partial(drill.suffer, condition) for condition in CONDITIONS]
        for step in dealt(workload, steps):
            await step()
        await drill.recovered()
