"""Executes the faults and operator actions of a plan on chat nodes, and then leads the cluster back to health."""

from collections.abc import Collection
from functools import partial
from random import Random

import trio

from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.calm import CalmChecks
from telegraft.harness.simulation.chat.checks.operator_responses import OperatorResponses
from telegraft.harness.simulation.chat.checks.serving import check_serving
from telegraft.harness.simulation.chat.clients import Clients
from telegraft.harness.simulation.chat.dense_actions import ALL_ACTIONS
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.chat.faults.state_damage import StateDamage
from telegraft.harness.simulation.chat.http_transport import new_transport
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.chat.operators import OPERATOR_ACTIONS, Operator
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import BURST_MARGIN_S, Fault, Plan
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.nemesis import Nemesis
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S, OperatorError
from telegraft.impl.http.limits import CHANGE_TIMEOUT_S
from telegraft.impl.transport.tcp import RECONNECT_MAX_S

LASTING_FAULTS = ("isolate", "one-way", "kill", "power-loss", "pause", "hung-disk", "full-disk")
"""The ways in which the minority stays broken while the majority must serve."""

REPAIR_ATTEMPTS = 5
"""Attempts to add a machine after healing. A delayed request of an earlier action can defeat one."""

COVERAGE = (
    *(f"operator: {kind}" for kind in OPERATOR_ACTIONS),
    *(f"aimed: {moment}" for moment in MOMENTS),
    "majority served alone",
    "calm run",
)


class ChatNemesis(Nemesis):
    """A nemesis whose operator uses the HTTP API.

    Call ``set_up``, then ``run`` while the clients work, and then ``recover``.
    """

    _cluster: ChatCluster

    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal) -> None:
        super().__init__(plan, cluster, journal)
        self._state_damage = StateDamage(cluster, journal)
        self._calm = CalmChecks(cluster, journal) if plan.mode == "calm" else None
        responses = OperatorResponses(cluster, journal, new_transport(plan, journal, cluster.tls))
        self._operator = Operator(cluster, self.supervisor, responses, open_http(REQUEST_TIMEOUT_S, responses))

    def _members(self) -> list[int]:
        return [node_id for node_id, machine in self._cluster.machines.items() if self._operator.is_member(machine)]

    async def set_up(self) -> None:
        """Wait for the first leader, and add the plan's learners."""
        await self._enroll_all()

    async def run(self, clients: Clients) -> None:
        """Inject each fault at its time. At the plan's end, heal them all and stop the clients."""
        if self._plan.auth == "required":
            await self._log_in()

        if self._calm is not None:
            await self._run_calmly(self._calm)
        else:
            await self._run_faults(partial(self._send_burst, clients))
        clients.stop()

        await self._state_damage.wait_for_repair()
        if self._plan.mode == "majority":
            await self._check_majority()

    async def _log_in(self) -> None:
        """Give the operator an administrator's session."""
        transport = new_transport(self._plan, self._journal, self._cluster.tls)
        random = substream(self._plan.seed, "operator")
        async with Client([self._cluster.machines[1].url], transport=transport, rng=random) as client:
            session = await client.log_in(ADMINISTRATOR, PASSWORD)
        self._operator.http.headers["Authorization"] = f"Bearer {session.token}"

    async def _send_burst(self, clients: Clients, fault: Fault) -> None:
        """Make the clients start a burst of calls just before ``fault`` strikes."""
        await trio.sleep(max(fault.at_s - BURST_MARGIN_S, 0.0))
        await clients.burst(fault, self._target_of(fault, Random(fault.seed)))

    async def _execute(self, injection: Injection) -> None:
        fault = injection.fault
        injection.is_action = fault.kind in ALL_ACTIONS
        try:
            if fault.kind in FAULT_KINDS:
                await FAULT_KINDS[fault.kind](injection)
            elif self._state_damage.permits(fault.kind):
                await ALL_ACTIONS[fault.kind](injection, self._operator)
        except OperatorError as error:
            if self._calm is not None:
                self._journal.fail("calm-request-failed", f"the operator's {fault.kind} fails without a fault: {error}")

    async def _run_calmly(self, calm: CalmChecks) -> None:
        """Execute all actions one at a time, even past the plan's end, and let the cluster settle after each."""

        async def settle() -> None:
            await self._liveness.wait_until_settled(self._members)
            await trio.sleep(RECONNECT_MAX_S)  # until the followers are connected with each other, too

        self._operator.is_calm = True
        self._operator.settle = settle
        calm.has_begun = True
        self._journal.coverage["calm run"] += 1

        started_s = trio.current_time()
        for fault in self._plan.faults:
            calm.may_hand_over = fault.kind not in ("join", "inspect", "backup")
            await self._inject(fault, started_s)
            await settle()
        await trio.sleep_until(started_s + self._plan.duration_s)

    def _draw_minority(self, random: Random, configurations: list[tuple[int, ...]]) -> set[int]:
        """Return a random set of nodes whose loss leaves a quorum in every set of voters in ``configurations``.

        No further node could be added to the set. Half of the time, the leader is the first candidate.
        """
        candidates = random.sample(list(self._cluster.machines), len(self._cluster.machines))
        leader_id = self._cluster.leader_id()
        prefers_leader = random.randrange(2) == 0
        if prefers_leader and leader_id:
            candidates.insert(0, leader_id)

        minority: set[int] = set()
        for node_id in candidates:
            lost = minority | {node_id}
            keeps_quorums = all(2 * len(set(voters) - lost) > len(voters) for voters in configurations)
            if keeps_quorums:
                minority = lost
        return minority

    async def _check_majority(self) -> None:
        """Break as many nodes as the cluster can tolerate, and check that the remaining voters still serve requests."""
        if self._cluster.fault_model.impaired():  # a repair changes the voters
            await self.supervisor.wait_until_undisturbed([*self._cluster.machines])
            await self._liveness.wait_until_settled(self._members)

        random = substream(self._plan.seed, "minority")
        # A pending membership change may still commit, so its voters must keep a quorum too.
        configurations = self._operator.responses.possible_voters()
        broken = self._draw_minority(random, configurations)
        healthy = [node_id for node_id in self._cluster.machines if node_id not in broken]
        await self.supervisor.wait_until_undisturbed(healthy)

        async with trio.open_nursery() as nursery:
            for node_id in sorted(broken):
                kind = random.choice(LASTING_FAULTS)
                seed = random.getrandbits(16)
                fault = Fault(kind, 0.0, self._liveness.limit_s, node_id, seed=seed)
                nursery.start_soon(self._inject, fault, trio.current_time())

            certain_voters = sorted(set(healthy).intersection(*configurations))
            await check_serving(self._cluster, self._journal, certain_voters, "majority-liveness")
            self._journal.cover_if("majority served alone", bool(broken and certain_voters))
            nursery.cancel_scope.cancel()

    async def recover(self, history: bytes, revoked_transactions: Collection[str] = ()) -> None:
        """Check that the cluster settles by itself, and make every machine a member again."""
        if self._calm is not None:
            self._calm.check_history(history, revoked_transactions)
        await self.supervisor.wait_until_undisturbed([*self._cluster.machines])
        await self._liveness.wait_until_settled(self._members)
        await wait_out(self._has_abandoned_change, CHANGE_TIMEOUT_S)
        await self._enroll_all()

    def _has_abandoned_change(self) -> bool:
        """Return whether a node may still be retrying a change that the operator gave up on."""
        is_busy = any(node.raft.requests.statistics().open for node in self._cluster.nodes.values())
        return is_busy and bool(self._operator.responses.pending_changes())

    async def _enroll_all(self) -> None:
        """Make every machine a member, or fail the run."""
        problem = ""
        for _ in range(REPAIR_ATTEMPTS):
            await self._liveness.wait_until_settled(self._members)
            non_members = [
                machine for machine in self._cluster.machines.values() if not self._operator.is_member(machine)
            ]
            if not non_members:
                return

            for machine in non_members:
                self._journal.note("operator", f"the operator adds node {machine.node_id}", machine.node_id)
                try:
                    await self._operator.enroll(machine)
                except OperatorError as error:
                    problem = f": {error}"
                    # Retry on new connections, because an earlier fault may have broken the pooled ones.
                    await self._operator.responses.aclose()
        self._journal.fail("liveness", f"node {non_members[0].node_id} cannot be added to a healthy cluster{problem}")
