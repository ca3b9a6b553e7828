"""Defines the actions of operators, which run the code of ``telegraft member``, ``transfer`` and ``backup`` over HTTP.

Faults may interrupt an action at any point. ``Operator.enroll`` can finish from every such state, so that all machines
are members again at the end of a run.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

import httpx2
import trio
from msgspec import structs

from telegraft.harness.simulation.chat.checks.operator_responses import OperatorResponses
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.cluster.machines import MAX_MACHINES, Machine
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.faults.damaged_node import damaged_node
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.faults.snapshots import SPOILED
from telegraft.impl.cli.backups.backup import BackupDamaged, download
from telegraft.impl.cli.cluster.members import ClusterAdmin, member_of, members_except, voters_of
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.storage.incarnation_file import is_same_directory


class Operator:
    """The administrator of a simulated cluster. Methods raise ``OperatorError``."""

    def __init__(
        self, cluster: ChatCluster, supervisor: Supervisor, responses: OperatorResponses, http: httpx2.AsyncClient
    ) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self.responses = responses
        self.http = http
        self.turn = trio.Lock()
        """Held by dense actions that wait for each other. Most would otherwise be refused as outdated."""
        self.is_calm = False
        """Whether nothing but one action at a time disturbs the cluster."""
        self.settle: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Called between the steps of an action. A careful operator waits in it until all members have caught up."""

    def is_member(self, machine: Machine) -> bool:
        """Return whether the committed configuration lists a machine with its current data directory."""
        member = self.responses.configuration.member(machine.node_id)
        return member is not None and is_same_directory(member.incarnation, machine.incarnation)

    def admin(self, injection: Injection | None = None, *, force: bool = False) -> ClusterAdmin:
        """Return a ``ClusterAdmin`` that talks to a running member, chosen with the generator of ``injection``.

        Without an injection or a running member, it talks to the leader, or else to node 1.
        """
        machines = self._cluster.machines
        members = [machine for machine in machines.values() if self.is_member(machine) and machine.process]
        machine = machines[self._cluster.leader_id() or 1]
        if injection and members:
            machine = injection.random.choice(members)
        return ClusterAdmin(NodeApi(machine.url, self.http), lambda _: None, force=force)

    async def start_anew(self, machine: Machine) -> None:
        """Start a machine so that it can be added to the cluster, and give it time to listen.

        The machine gets an empty disk first, unless it is a member or is already waiting to join.
        """
        with self._supervisor.holding(machine):
            node = self._cluster.nodes.get(machine.node_id)
            is_waiting_to_join = (
                node is not None and node.status().membership == "waiting" and not machine.may_be_fenced
            )
            if not self.is_member(machine) and not is_waiting_to_join:
                machine.kill()
                machine.format(joins=True)
        await trio.sleep(0.01)

    async def enroll(self, machine: Machine, injection: Injection | None = None, *, learner: bool = True) -> None:
        """Add a machine to the cluster. If its id is still a member with an earlier disk, remove that member first."""
        if not self.is_member(machine) and self.responses.configuration.member(machine.node_id):
            await self.admin(injection).remove(machine.node_id)
        await self.start_anew(machine)
        await self.admin(injection).add(machine.url, learner=learner)

    def may_lose_vote(self, machine: Machine) -> bool:
        """Return whether enough voters remain without a machine."""
        remaining = set(self.responses.configuration.voters) - {machine.node_id}
        needed = 2 if self.is_calm else 1
        return len(remaining) >= needed


def note_action(injection: Injection, text: str) -> None:
    injection.journal.note("operator", f"the operator {text}{injection.occasion}", injection.target.node_id)


async def _terminate(injection: Injection, machine: Machine) -> None:
    fault = structs.replace(injection.fault, kind="terminate")
    await FAULT_KINDS[fault.kind](replace(injection, target=machine, fault=fault, is_action=False))


async def _transfer(injection: Injection, operator: Operator) -> None:
    """Transfer leadership to a random voter. In a run without faults, check that this voter then leads."""
    followers = [voter for voter in operator.responses.configuration.voters if voter != injection.cluster.leader_id()]
    if not followers:
        return

    target = injection.random.choice((0, *followers))  # 0 lets the leader choose
    successor = f"node {target}" if target else "any node"
    note_action(injection, f"transfers leadership to {successor}")
    await operator.admin(injection).transfer(target)
    injection.count()

    if operator.is_calm and target not in (0, injection.cluster.leader_id()):
        injection.journal.fail("operator-response", f"a transfer to node {target} succeeded, but another node leads")


async def _join(injection: Injection, operator: Operator, *, replaces: bool = False) -> None:
    """Add a new machine to the cluster. With ``replaces``, it replaces the target, which then rejoins as a learner."""
    if len(injection.cluster.machines) >= MAX_MACHINES:
        return

    machine = injection.cluster.add_machine()
    if replaces:
        note_action(injection, f"adds node {machine.node_id} in place of {injection.target_name}")
        await operator.start_anew(machine)
        await operator.admin(injection).replace(injection.target.node_id, machine.url)
        await operator.enroll(injection.target, injection, learner=True)
    else:
        note_action(injection, f"adds node {machine.node_id}")
        await operator.enroll(machine, injection, learner=injection.random.random() < 0.3)
    injection.count()


async def _change_role(injection: Injection, operator: Operator) -> None:
    """Promote the target if it is a learner. Otherwise demote it, and promote it after the action's duration."""
    admin = operator.admin(injection, force=injection.random.random() < 0.2)
    node_id = injection.target.node_id
    membership = await admin.look()
    if node_id in voters_of(membership) and operator.may_lose_vote(injection.target):
        note_action(injection, f"demotes {injection.target_name}")
        other_voters = [voter for voter in voters_of(membership) if voter != node_id]
        await admin.change(membership, membership["members"], other_voters)
        injection.count()
        await trio.sleep(injection.fault.duration_s)

    if node_id not in operator.responses.configuration.voters:
        note_action(injection, f"promotes {injection.target_name}")
        await operator.admin(injection).promote(node_id)
        injection.count()


async def _replace_disk(injection: Injection, operator: Operator) -> None:
    """Remove the target and leave it running for the action's duration, then add it again with a new disk."""
    if operator.may_lose_vote(injection.target):
        note_action(injection, f"removes {injection.target_name}")
        await operator.admin(injection).remove(injection.target.node_id)
        injection.count()
        await trio.sleep(injection.fault.duration_s)
        note_action(injection, f"adds {injection.target_name} with a new disk")
        await operator.enroll(injection.target, injection, learner=False)


async def _change_concurrently(injection: Injection, operator: Operator) -> None:
    """Request several changes of the same configuration at once. Each may be invalid, and at most one can succeed."""
    membership = await operator.admin(injection).look()
    ids = [member["node_id"] for member in membership["members"]]

    async def change(voters: list[int]) -> None:
        members = membership["members"]
        is_removable = injection.target.node_id not in voters and member_of(membership, injection.target.node_id)
        if is_removable and injection.random.random() < 0.2:
            members = members_except(membership, injection.target.node_id)
        with suppress(OperatorError):
            await operator.admin(injection).change(membership, members, voters)

    def draw_voters() -> list[int]:
        left_out = injection.random.choice((0, 0, 1, 1, len(ids) // 2))
        return sorted(injection.random.sample(ids, len(ids) - left_out))

    requests = [draw_voters() for _ in range(3)]
    note_action(injection, f"requests the voters {', '.join(map(str, requests))} at once")
    injection.count()
    async with trio.open_nursery() as nursery:
        for voters in requests:
            nursery.start_soon(change, voters)


async def _make_mistakes(injection: Injection, operator: Operator) -> None:
    """Make two requests that must be refused: a transfer to an unknown node, and voters without a running quorum."""

    async def expect_refusal(mistake: str, request: Awaitable[object], reason: str) -> None:
        note_action(injection, f"requests {mistake}")
        try:
            await request
        except OperatorError as error:
            if operator.is_calm and error.reason != reason:
                injection.journal.fail("operator-response", f"{mistake} is refused for a wrong reason: {error}")
        else:
            injection.journal.fail("operator-response", f"{mistake} is reported as done")

    transfer = operator.admin(injection).api.post("/v1/cluster/transfer", {"target": MAX_MACHINES + 1})
    await expect_refusal("a transfer to an unknown node", transfer, "unknown-member")
    injection.count()

    leader_id = injection.cluster.leader_id()
    voters = operator.responses.configuration.voters
    # Under faults, the request could be delayed until the follower runs again, and would then rightly succeed.
    if operator.is_calm and len(voters) > 2:
        followers = [voter for voter in voters if voter != leader_id]
        follower = injection.cluster.machines[injection.random.choice(followers)]
        with injection.supervisor.holding(follower):
            await _terminate(injection, follower)
            admin = operator.admin()
            membership = await admin.look()
            change = admin.change(membership, membership["members"], sorted((leader_id, follower.node_id)))
            await expect_refusal("voters that have no running quorum", change, "no-quorum")


async def _inspect(injection: Injection, operator: Operator) -> None:
    """Call the target's status routes, request a comparison of the nodes' states, and check its verdict."""
    api = NodeApi(injection.target.url, operator.http)
    await api.status()
    await api.cluster()
    await api.request("GET", "/v1/cluster/health", None)
    injection.count()

    verdict = (await api.request("POST", "/v1/cluster/comparisons", None))["verdict"]
    is_false_alarm = verdict == "different" and not injection.cluster.has_wrong_row
    is_needlessly_unknown = verdict == "unknown" and operator.is_calm
    if is_false_alarm or is_needlessly_unknown:
        injection.journal.fail("operator-response", f"a comparison of intact states has the verdict {verdict!r}")


async def _back_up(injection: Injection, operator: Operator) -> None:
    """Download a backup from the target, and check it against the committed log."""
    target = injection.target
    target_name = injection.target_name
    journal = injection.journal

    is_fresh = injection.random.random() < 0.6
    file = injection.cluster.folder / f"backup-{injection.fault.seed}-{injection.fault.at_s}"
    kind = "fresh backup" if is_fresh else "backup"
    note_action(injection, f"takes a {kind} from {target_name}")
    operator.responses.download_pause_s = injection.random.choice((0.0, injection.fault.duration_s))

    # A fresh backup must hold all that the node has applied by now, unless it restarts meanwhile.
    process = target.process
    node = injection.cluster.nodes.get(target.node_id)
    min_index = node.raft.applier.applied_index if node and is_fresh else 0
    try:
        index, _, is_confirmed = await download(NodeApi(target.url, operator.http), file, fresh=is_fresh)
    except BackupDamaged as error:
        may_be_spoiled = journal.faults[SPOILED] and target.may_have_forgotten  # after the node has verified it
        if not may_be_spoiled:
            journal.fail("operator-response", f"{target_name} sends a backup that does not verify: {error}")
        raise
    if target.process is not process:
        min_index = 0

    if operator.is_calm and is_fresh and not is_confirmed:
        journal.fail("operator-response", f"a fresh backup from {target_name} of a healthy cluster is not confirmed")

    # An unconfirmed backup of a deliberately damaged database need not match the log.
    may_be_wrong = injection.cluster.has_wrong_row and target.node_id == damaged_node(injection.cluster)
    if is_confirmed or not may_be_wrong:
        operator.responses.check_backup(file, index, min_index)
    injection.count()


async def _restart(injection: Injection, operator: Operator, *, rolling: bool) -> None:
    """Restart the target gracefully and, if ``rolling``, then each other node."""
    machines = [injection.target]
    if rolling:
        machines += injection.others()

    for machine in machines:
        await _terminate(injection, machine)
        injection.count()
        injection.occasion = ""  # only the first restart coincides with the trigger
        await trio.sleep(injection.fault.duration_s)
        await operator.settle()


Actions = dict[str, Callable[[Injection, Operator], Awaitable[None]]]

OPERATOR_ACTIONS: Actions = {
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
