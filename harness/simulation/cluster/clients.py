"""Runs the chat's clients and subscribers against a simulated cluster, and reports what their checks find."""

from __future__ import annotations

from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path

from harness.chat.workloads.chat import ChatWorkload
from harness.chat.workloads.client_calls import Service
from harness.chat.workloads.revoked_subscribers import subscribers_of
from harness.chat.workloads.subscribers import Subscribers
from harness.recorder import Recorder
from harness.run.checker_process import check_history
from harness.run.params import RunParams
from harness.simulation.cluster.machines import START_MS, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Plan


class ChatClients:
    """The client side of one run. Call ``set_up``, ``run`` and ``stop``, ``check_recovery``, then ``check_history``."""

    def __init__(self, plan: Plan, cluster: SimulatedCluster, journal: Journal) -> None:
        self._plan, self._cluster, self._journal = plan, cluster, journal
        clock = cluster.clock
        self.history = BytesIO()
        self.recorder = Recorder(
            self.history,
            lanes=plan.clients,
            clock_ns=lambda: int(clock.now * 1e9),
            wall_clock=lambda: datetime.fromtimestamp(START_MS / 1000 + clock.now, UTC),
        )
        self._urls = {node_id: machine.url for node_id, machine in cluster.machines.items()}
        self._service = Service(self._urls, plan.clients, plan.attempt_timeout_s, seed=plan.seed)
        params = RunParams(
            seed=plan.seed,
            nodes=plan.voters,
            clients=plan.clients,
            chats=2,
            rate_per_client=plan.rate_per_client,
            operation_timeout_s=plan.operation_timeout_s,
        )
        self._workload = ChatWorkload(params, self.recorder, self._service.caller_of)
        self._subscribers = Subscribers(())

    async def set_up(self) -> None:
        """Create the users and chats, and start the subscribers."""
        await self._workload.set_up()
        people, urls = self._workload.people[: self._plan.subscribers], [*self._urls.values()]
        self._subscribers = Subscribers(subscribers_of(people, self._service, urls, self._plan.seed, in_sessions=False))
        self._cluster.nursery.start_soon(self._subscribers.run)

    async def run(self) -> None:
        """Make requests until ``stop`` is called."""
        await self._workload.run()

    def stop(self) -> None:
        self._workload.stop()

    async def check_recovery(self) -> None:
        """After all faults have healed, check that every node serves and that the subscribers catch up."""
        workload = self._workload
        missing = await workload.wait_for_progress() or await workload.read_everything()
        members = {int(chat): self._service.client_of(one.lane, one.user_id) for chat, one in workload.owners.items()}
        missing = missing or await self._subscribers.compare(members)
        if self._subscribers.violation:
            self._journal.fail("wrong-delivery", self._subscribers.violation)
        if missing:
            self._journal.fail("liveness", missing)

    def check_history(self, file: Path) -> None:
        """Write the history to ``file`` and check it for linearizability."""
        file.write_bytes(self.history.getvalue())
        result = check_history(file, 60.0, "chat")
        if result.verdict != "valid":
            self._journal.fail("linearizability", result.reason)
