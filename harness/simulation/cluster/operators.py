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
from impl.cli.backup import download
from impl.cli.members import ClusterAdmin, member_of, members_except, voters_of
from impl.client.operator import NodeApi, OperatorError

MAX_MACHINES = 7


class Operator:
    """The administrator of a simulated cluster. Methods raise ``OperatorError``."""

    def __init__(
        self, cluster: SimulatedCluster, supervisor: Supervisor, responses: OperatorResponses, http: httpx2.AsyncClient
    ) -> None:
        self._cluster, self._supervisor = cluster, supervisor
        self.responses, self.http = responses, http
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
        machine = it.random.choice(members) if it and members else machines[self._cluster.leader_id() or 1]
        return ClusterAdmin(NodeApi(machine.url, self.http), lambda _: None, force=force)

    async def start_anew(self, machine: Machine) -> None:
        """Start a machine that is not a member, with a new disk if it has been one, and wait until it listens."""
        with self._supervisor.holding(machine):
            node = self._cluster.nodes.get(machine.node_id)
            if not self.is_member(machine) and (node is None or node.status().membership != "waiting"):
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
        return len({*self.responses.configuration.voters} - {machine.node_id}) >= (2 if self.is_calm else 1)


def _begin(it: Injection, text: str) -> None:
    it.journal.note("operator", f"the operator {text}{it.occasion}", it.target.node_id)


async def _terminate(it: Injection, machine: Machine) -> None:
    await FAULT_KINDS["terminate"](replace(it, target=machine, fault=structs.replace(it.fault, kind="terminate")))


async def _transfer(it: Injection, operator: Operator) -> None:
    if others := [voter for voter in operator.responses.configuration.voters if voter != it.cluster.leader_id()]:
        target = it.random.choice((0, *others))
        _begin(it, f"transfers leadership to {f'node {target}' if target else 'any node'}")
        await operator.admin(it).transfer(target)
        it.count()
        if operator.is_calm and target not in (0, it.cluster.leader_id()):
            it.journal.fail("operator-response", f"a transfer to node {target} succeeded, but another node leads")


async def _join(it: Injection, operator: Operator, *, replaces: bool = False) -> None:
    """Add a new machine. If it replaces the target, that comes back as a learner."""
    if len(it.cluster.machines) < MAX_MACHINES:
        new = it.cluster.add_machine()
        _begin(it, f"adds node {new.node_id}" + (f" in place of {it.name}" if replaces else ""))
        if replaces:
            await operator.start_anew(new)
            await operator.admin(it).replace(it.target.node_id, new.url)
        await operator.enroll(it.target if replaces else new, it, learner=replaces or it.random.random() < 0.3)
        it.count()


async def _change_role(it: Injection, operator: Operator) -> None:
    """Promote the target if it is a learner. Otherwise demote it, and promote it after the action's duration."""
    admin, node_id = operator.admin(it, force=it.random.random() < 0.2), it.target.node_id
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
        if it.target.node_id not in voters and member_of(group, it.target.node_id) and it.random.random() < 0.2:
            members = members_except(group, it.target.node_id)
        with suppress(OperatorError):
            await operator.admin(it).change(group, members, voters)

    wanted = [sorted(it.random.sample(ids, len(ids) - it.random.choice((0, 0, 1, 1, len(ids) // 2)))) for _ in "abc"]
    _begin(it, f"requests the voters {', '.join(map(str, wanted))} at once")
    it.count()
    async with trio.open_nursery() as nursery:
        for voters in wanted:
            nursery.start_soon(change, voters)


async def _make_mistakes(it: Injection, operator: Operator) -> None:
    """Request a transfer to an unknown node and, while a follower is stopped, voters whose quorum needs it."""

    async def expect_refusal(what: str, request: Awaitable[object], reason: str) -> None:
        _begin(it, f"requests {what}")
        try:
            await request
        except OperatorError as error:
            if operator.is_calm and error.reason != reason:
                it.journal.fail("operator-response", f"{what} is refused for a wrong reason: {error}")
        else:
            it.journal.fail("operator-response", f"{what} is reported as done")

    unknown = operator.admin(it).api.post("/v1/cluster/transfer", {"target": MAX_MACHINES + 1})
    await expect_refusal("a transfer to an unknown node", unknown, "unknown-member")
    it.count()
    leader_id, voters = it.cluster.leader_id(), operator.responses.configuration.voters
    if operator.is_calm and len(voters) > 2:  # otherwise, a delayed request may find the follower running again
        follower = it.cluster.machines[it.random.choice([voter for voter in voters if voter != leader_id])]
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
    if (verdict == "different" and not it.cluster.has_wrong_row) or (verdict == "unknown" and operator.is_calm):
        it.journal.fail("operator-response", f"a comparison of intact states has the verdict {verdict!r}")


async def _back_up(it: Injection, operator: Operator) -> None:
    is_fresh, file = it.random.random() < 0.6, it.cluster.folder / f"backup-{it.fault.seed}-{it.fault.at_s}"
    _begin(it, f"takes a {'fresh ' * is_fresh}backup from {it.name}")
    operator.responses.download_pause_s = it.random.choice((0.0, it.fault.duration_s))
    process, node = it.target.process, it.cluster.nodes.get(it.target.node_id)
    applied_index = node.raft.applier.applied_index if node and is_fresh else 0
    try:
        index, _, is_confirmed = await download(NodeApi(it.target.url, operator.http), file, fresh=is_fresh)
    except OperatorError as error:
        if "arrived damaged" in str(error):
            it.journal.fail("operator-response", f"{it.name} sends a backup that does not verify: {error}")
        raise
    if operator.is_calm and is_fresh and not is_confirmed:
        it.journal.fail("operator-response", f"a fresh backup from {it.name} of a healthy cluster is not confirmed")
    may_be_wrong = it.cluster.has_wrong_row and it.target.node_id == damaged_node(it.cluster)
    if is_confirmed or not may_be_wrong:
        operator.responses.check_backup(file, index, applied_index if it.target.process is process else 0)
    it.count()


async def _restart(it: Injection, operator: Operator, *, rolling: bool) -> None:
    """Restart the target gracefully and, if ``rolling``, then each other node."""
    for machine in [it.target, *(it.others() if rolling else ())]:
        await _terminate(it, machine)
        it.count()
        it.occasion = ""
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
