"""Defines the actions of operators, which run the code of ``telegraft member``, ``transfer`` and ``backup`` over HTTP.

Faults may interrupt an action at any point. ``Operator.enroll`` can finish from every such state, so that all machines
are members again at the end of a run.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

import httpx2
import trio
from msgspec import structs

from harness.simulation.checks.operator_responses import OperatorResponses
from harness.simulation.cluster.damaged_node import damaged_node
from harness.simulation.cluster.faults import FAULT_KINDS, Injection
from harness.simulation.cluster.machines import Machine, SimulatedCluster
from harness.simulation.cluster.supervisor import Supervisor
from impl.cli.backup import BackupDamaged, download
from impl.cli.members import ClusterAdmin, member_of, members_except, voters_of
from impl.client.operator import NodeApi, OperatorError

MAX_MACHINES = 7


class Operator:
    """The administrator of a simulated cluster. Methods raise ``OperatorError``."""

    def __init__(
        self, cluster: SimulatedCluster, supervisor: Supervisor, responses: OperatorResponses, http: httpx2.AsyncClient
    ) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self.responses = responses
        self.http = http
        self.is_calm = False
        """Whether nothing but one action at a time disturbs the cluster."""
        self.settle: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Called between the steps of an action. A careful operator waits in it until all members have caught up."""

    def is_member(self, machine: Machine) -> bool:
        """Return whether the committed configuration lists a machine with its current data directory."""
        member = self.responses.configuration.member(machine.node_id)
        return member is not None and member.incarnation == machine.incarnation

    def admin(self, it: Injection | None = None, *, force: bool = False) -> ClusterAdmin:
        """Return the commands of a random running member, or of the leader if there is no action to draw from."""
        machines = self._cluster.machines
        members = [machine for machine in machines.values() if self.is_member(machine) and machine.process]
        machine = machines[self._cluster.leader_id() or 1]
        if it and members:
            machine = it.random.choice(members)
        return ClusterAdmin(NodeApi(machine.url, self.http), lambda _: None, force=force)

    async def start_anew(self, machine: Machine) -> None:
        """Start a machine that is not a member, with a new disk if it has been one, and wait until it listens."""
        with self._supervisor.holding(machine):
            node = self._cluster.nodes.get(machine.node_id)
            is_waiting_to_join = node is not None and node.status().membership == "waiting"
            if not self.is_member(machine) and not is_waiting_to_join:
                machine.kill()
                machine.format(joins=True)
        await trio.sleep(0.01)

    async def enroll(self, machine: Machine, it: Injection | None = None, *, learner: bool = True) -> None:
        """Make a machine a member, first removing the member that has its id with another disk."""
        if not self.is_member(machine) and self.responses.configuration.member(machine.node_id):
            await self.admin(it).remove(machine.node_id)
        await self.start_anew(machine)
        await self.admin(it).add(machine.url, learner=learner)

    def may_lose_vote(self, machine: Machine) -> bool:
        """Return whether enough voters remain without a machine."""
        remaining = set(self.responses.configuration.voters) - {machine.node_id}
        needed = 2 if self.is_calm else 1
        return len(remaining) >= needed


def _begin(it: Injection, text: str) -> None:
    it.journal.note("operator", f"the operator {text}{it.occasion}", it.target.node_id)


async def _terminate(it: Injection, machine: Machine) -> None:
    fault = structs.replace(it.fault, kind="terminate")
    await FAULT_KINDS[fault.kind](replace(it, target=machine, fault=fault))


async def _transfer(it: Injection, operator: Operator) -> None:
    followers = [voter for voter in operator.responses.configuration.voters if voter != it.cluster.leader_id()]
    if not followers:
        return

    target = it.random.choice((0, *followers))
    successor = f"node {target}" if target else "any node"
    _begin(it, f"transfers leadership to {successor}")
    await operator.admin(it).transfer(target)
    it.count()

    if operator.is_calm and target not in (0, it.cluster.leader_id()):
        it.journal.fail("operator-response", f"a transfer to node {target} succeeded, but another node leads")


async def _join(it: Injection, operator: Operator, *, replaces: bool = False) -> None:
    """Add a new machine. If it replaces the target, that comes back as a learner."""
    if len(it.cluster.machines) >= MAX_MACHINES:
        return

    new = it.cluster.add_machine()
    if replaces:
        _begin(it, f"adds node {new.node_id} in place of {it.name}")
        await operator.start_anew(new)
        await operator.admin(it).replace(it.target.node_id, new.url)
        await operator.enroll(it.target, it, learner=True)
    else:
        _begin(it, f"adds node {new.node_id}")
        await operator.enroll(new, it, learner=it.random.random() < 0.3)
    it.count()


async def _change_role(it: Injection, operator: Operator) -> None:
    """Promote the target if it is a learner. Otherwise demote it, and promote it after the action's duration."""
    admin = operator.admin(it, force=it.random.random() < 0.2)
    node_id = it.target.node_id
    group = await admin.look()
    if node_id in voters_of(group) and operator.may_lose_vote(it.target):
        _begin(it, f"demotes {it.name}")
        await admin.change(group, group["members"], [voter for voter in voters_of(group) if voter != node_id])
        it.count()
        await trio.sleep(it.fault.duration_s)

    if node_id not in operator.responses.configuration.voters:
        _begin(it, f"promotes {it.name}")
        await operator.admin(it).promote(node_id)
        it.count()


async def _replace_disk(it: Injection, operator: Operator) -> None:
    """Remove the target and leave it running for the action's duration, then add it again with a new disk."""
    if operator.may_lose_vote(it.target):
        _begin(it, f"removes {it.name}")
        await operator.admin(it).remove(it.target.node_id)
        it.count()
        await trio.sleep(it.fault.duration_s)
        _begin(it, f"adds {it.name} with a new disk")
        await operator.enroll(it.target, it, learner=False)


async def _change_concurrently(it: Injection, operator: Operator) -> None:
    """Request several changes of the same configuration at once. Each may be invalid, and at most one can succeed."""
    group = await operator.admin(it).look()
    ids = [member["node_id"] for member in group["members"]]

    async def change(voters: list[int]) -> None:
        members = group["members"]
        is_removable = it.target.node_id not in voters and member_of(group, it.target.node_id)
        if is_removable and it.random.random() < 0.2:
            members = members_except(group, it.target.node_id)
        with suppress(OperatorError):
            await operator.admin(it).change(group, members, voters)

    def draw_voters() -> list[int]:
        left_out = it.random.choice((0, 0, 1, 1, len(ids) // 2))
        return sorted(it.random.sample(ids, len(ids) - left_out))

    requests = [draw_voters() for _ in range(3)]
    _begin(it, f"requests the voters {', '.join(map(str, requests))} at once")
    it.count()
    async with trio.open_nursery() as nursery:
        for voters in requests:
            nursery.start_soon(change, voters)


async def _make_mistakes(it: Injection, operator: Operator) -> None:
    """Make two requests that must be refused: a transfer to an unknown node, and voters without a running quorum."""

    async def expect_refusal(mistake: str, request: Awaitable[object], reason: str) -> None:
        _begin(it, f"requests {mistake}")
        try:
            await request
        except OperatorError as error:
            if operator.is_calm and error.reason != reason:
                it.journal.fail("operator-response", f"{mistake} is refused for a wrong reason: {error}")
        else:
            it.journal.fail("operator-response", f"{mistake} is reported as done")

    unknown = operator.admin(it).api.post("/v1/cluster/transfer", {"target": MAX_MACHINES + 1})
    await expect_refusal("a transfer to an unknown node", unknown, "unknown-member")
    it.count()

    leader_id = it.cluster.leader_id()
    voters = operator.responses.configuration.voters
    if operator.is_calm and len(voters) > 2:  # otherwise, a delayed request may find the follower running again
        followers = [voter for voter in voters if voter != leader_id]
        follower = it.cluster.machines[it.random.choice(followers)]
        with it.supervisor.holding(follower):
            await _terminate(it, follower)
            admin = operator.admin()
            group = await admin.look()
            change = admin.change(group, group["members"], sorted((leader_id, follower.node_id)))
            await expect_refusal("voters that have no running quorum", change, "no-quorum")


async def _inspect(it: Injection, operator: Operator) -> None:
    api = NodeApi(it.target.url, operator.http)
    await api.status()
    await api.cluster()
    await api.request("GET", "/v1/cluster/health", None)
    it.count()

    verdict = (await api.request("POST", "/v1/cluster/comparisons", None))["verdict"]
    is_false_alarm = verdict == "different" and not it.cluster.has_wrong_row
    is_needlessly_unknown = verdict == "unknown" and operator.is_calm
    if is_false_alarm or is_needlessly_unknown:
        it.journal.fail("operator-response", f"a comparison of intact states has the verdict {verdict!r}")


async def _back_up(it: Injection, operator: Operator) -> None:
    is_fresh = it.random.random() < 0.6
    file = it.cluster.folder / f"backup-{it.fault.seed}-{it.fault.at_s}"
    kind = "fresh backup" if is_fresh else "backup"
    _begin(it, f"takes a {kind} from {it.name}")
    operator.responses.download_pause_s = it.random.choice((0.0, it.fault.duration_s))

    # A fresh backup must hold all that the node has applied by now, unless it restarts meanwhile.
    process = it.target.process
    node = it.cluster.nodes.get(it.target.node_id)
    applied_index = node.raft.applier.applied_index if node and is_fresh else 0
    try:
        index, _, is_confirmed = await download(NodeApi(it.target.url, operator.http), file, fresh=is_fresh)
    except BackupDamaged as error:
        it.journal.fail("operator-response", f"{it.name} sends a backup that does not verify: {error}")
        raise
    if it.target.process is not process:
        applied_index = 0

    if operator.is_calm and is_fresh and not is_confirmed:
        it.journal.fail("operator-response", f"a fresh backup from {it.name} of a healthy cluster is not confirmed")
    may_be_wrong = it.cluster.has_wrong_row and it.target.node_id == damaged_node(it.cluster)
    if is_confirmed or not may_be_wrong:
        operator.responses.check_backup(file, index, applied_index)
    it.count()


async def _restart(it: Injection, operator: Operator, *, rolling: bool) -> None:
    """Restart the target gracefully and, if ``rolling``, then each other node."""
    machines = [it.target]
    if rolling:
        machines += it.others()

    for machine in machines:
        await _terminate(it, machine)
        it.count()
        it.occasion = ""  # only the first restart coincides with the trigger
        await trio.sleep(it.fault.duration_s)
        await operator.settle()


OPERATOR_ACTIONS: dict[str, Callable[[Injection, Operator], Awaitable[None]]] = {
    "transfer": _transfer,
    "join": _join,
    "replace-node": partial(_join, replaces=True),
    "replace-disk": _replace_disk,
    "change-role": _change_role,
    "concurrent-changes": _change_concurrently,
    "mistakes": _make_mistakes,
    "inspect": _inspect,
    "backup": _back_up,
    "restart": partial(_restart, rolling=False),
    "rolling-restart": partial(_restart, rolling=True),
}
