"""Runs clients, by default the chat's users, against a simulated cluster, and reports what their checks find."""

from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

import trio

from linearizability.formats import jsonl
from linearizability.history import Operation
from linearizability.report.history_view import HistoryView
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.chat.workloads.chat import ChatWorkload
from telegraft.harness.chat.workloads.client_calls import Service
from telegraft.harness.chat.workloads.subscribers import CONNECTION_ERRORS, connect_to
from telegraft.harness.chat.workloads.subscription import Subscription
from telegraft.harness.chat.workloads.users import ChatUsers
from telegraft.harness.message import joined
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.client_conclusions import checked_client_class
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.checks.subscriptions import SubscriptionChecks
from telegraft.harness.simulation.chat.claims import first_claim, recover_administrator, request_claim
from telegraft.harness.simulation.chat.http_transport import new_transport
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.chat.probes import send_probes
from telegraft.harness.simulation.cluster.machines import START_MS, client_host
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.cluster.plan import BURST_MARGIN_S, Fault, Plan
from telegraft.harness.simulation.retired import current_calls
from telegraft.harness.simulation.runtime.scheduler import Process, wait_out
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.client.credentials import Credentials, user_header


class Timeouts(NamedTuple):
    """A client's time limits for one attempt, and for an operation with all its retries."""

    attempt_s: float
    operation_s: float


HEALTHY_TIMEOUTS_S = Timeouts(attempt_s=5.0, operation_s=10.0)
"""The attempt and operation timeouts before and after the faults, because a plan's may be too short to succeed."""

SCENARIO_STEPS = 100
"""About the most steps that a scenario takes during a plan, however long that is."""

FILES_READ = "file read back at the end"


class Clients:
    """The client side of one run. Call ``set_up``, ``run`` and ``stop``, ``check_recovery``, then ``check_history``."""

    model: str
    """The name of the model against which the history is checked."""
    service: Service
    workload: ChatWorkload | KeyedWorkload

    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal) -> None:
        self._plan = plan
        self._cluster = cluster
        self._journal = journal
        clock = cluster.clock
        self.history = BytesIO()
        self.recorder = Recorder(
            self.history,
            lanes=plan.clients,
            clock_ns=lambda: int(clock.now * 1e9),
            wall_clock=lambda: datetime.fromtimestamp(START_MS / 1000 + clock.now, UTC),
        )
        self._params = ChatParams(
            seed=plan.seed,
            nodes=plan.voters,
            clients=plan.clients,
            chats=2,
            rate_per_client=plan.rate_per_client,
            operation_timeout_s=HEALTHY_TIMEOUTS_S.operation_s,
            sessions=plan.auth != "header",
            secured=plan.auth == "required",
        )
        self._timeouts_s = HEALTHY_TIMEOUTS_S
        self._history_bytes: int | None = None

    def _new_service(self, credentials: Credentials = user_header) -> Service:
        """Return the clients' connection to the initial members. Each client runs on its own simulated host."""
        plan = self._plan
        cluster = self._cluster
        clock = self._cluster.clock
        return Service(
            {node_id: cluster.machines[node_id].url for node_id in cluster.initial_members},
            plan.clients,
            *HEALTHY_TIMEOUTS_S,
            tls=cluster.tls,
            credentials=credentials,
            seed=plan.seed,
            new_client=checked_client_class(self._journal),
            transports=[
                new_transport(plan, self._journal, cluster.tls, Process(clock, client_host(lane)))
                for lane in range(plan.clients)
            ],
        )

    def _connect(self, nodes: Iterable[int], timeouts_s: Timeouts) -> None:
        """Make the clients call these nodes, with these timeouts."""
        urls = {node_id: self._cluster.machines[node_id].url for node_id in sorted(nodes)}
        self._timeouts_s = timeouts_s
        self.service.connect(urls, timeouts_s.attempt_s, timeouts_s.operation_s)
        self.workload.nodes = list(urls)
        self.workload.timeout_s = timeouts_s.operation_s

    def _use_planned_timeouts(self) -> None:
        self._connect(self.service.urls, Timeouts(self._plan.attempt_timeout_s, self._plan.operation_timeout_s))

    def _add_node(self, process: ChatProcess) -> None:
        if process.node_id not in self.service.urls:
            self._connect([*self.service.urls, process.node_id], self._timeouts_s)

    def _members(self) -> list[int]:
        """Return the members in the configuration of the node that has committed the most."""
        cores = [node.raft.driver.core for node in self._cluster.nodes.values()]
        if not cores:
            return [*self.service.urls]
        latest = max(cores, key=lambda core: core.commit_index)
        return [member.node_id for member in latest.configuration.members]

    async def _wait_for_leader(self) -> None:
        """Wait for the first election, before which requests would only cost CPU time."""
        await wait_out(lambda: not self._cluster.leader_id(), HEALTHY_TIMEOUTS_S.operation_s)

    def _follow_nodes(self) -> None:
        """Make the clients call the running nodes, and every node that starts later."""
        self._connect({*self.service.urls, *self._cluster.nodes}, HEALTHY_TIMEOUTS_S)
        self._journal.observe(self._cluster.on_start, self._add_node)

    def stop(self) -> None:
        self.workload.stop()

    async def burst(self, fault: Fault, node_id: int) -> None:
        """Make ``fault.load`` extra calls around the time at which ``fault`` hits a node. By default, do nothing."""

    def check_history(self, file: Path) -> None:
        """Write the history to ``file``, and fail the run unless the checker finds it linearizable."""
        file.write_bytes(self.history.getvalue()[: self._history_bytes])
        result = check_history(file, 60.0, self.model)
        if result.verdict == "valid":
            return
        if result.verdict == "unknown":
            raise RuntimeError(f"the history could not be checked: {result.reason}")

        view = HistoryView(jsonl.read(file))
        conflicting = [operation for operation in view.operations if operation.index in result.core]
        remark, shown = self._with_context(conflicting, view.operations)
        sources = [op for op in view.operations if op.index in result.sources and op not in shown]  # what they saw
        evidence = tuple(_event_of(operation, view) for operation in (*shown, *sources))
        self._journal.fail("linearizability", joined(result.message, remark), evidence)

    def _with_context(self, core: list[Operation], _all: list[Operation]) -> tuple[str, list[Operation]]:
        """Return a remark for the verdict and the operations to show, given the conflicting operations in ``core``."""
        return "", core


def _event_of(operation: Operation, view: HistoryView) -> Event:
    """Describe an operation of the history as evidence of a failure."""
    text = f"#{operation.index} {shortened(view.request_text(operation))} -> {shortened(view.response_text(operation))}"
    end_s = (operation.ret or 0) / 1e9
    return Event(operation.call / 1e9, "client", text, client=f"process {operation.process}", end_s=end_s)


class ChatClients(Clients):
    """The chat's users and subscribers."""

    model = "telegraft.harness.chat.oracle.model:ExcusingChatModel"

    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal, log: CommittedLog) -> None:
        super().__init__(plan, cluster, journal)
        self._log = log
        self.subscriptions = SubscriptionChecks(cluster, log, journal, is_calm=plan.mode == "calm")
        self.users = ChatUsers(self._params, self.recorder)
        self.service = self._new_service(self.users.credentials)

    def end_history(self) -> None:
        """Leave what follows out of the history's check. Each HTTP attempt is still checked against the log."""
        self._history_bytes = self._history_bytes or self.history.tell()

    async def set_up(self) -> None:
        """Create the users and chats, and start the subscribers."""
        await self._wait_for_leader()
        initial = [self._cluster.machines[node_id] for node_id in self._cluster.initial_members]
        claim = ""
        if self._plan.options.get("proxies"):
            # Behind a proxy, creating the first user takes a claim secret from a node's disk.
            claim = await first_claim(initial, self._log, self._journal)

        def before_login() -> None:
            if any(behavior.before_login for behavior in self._plan.subscribers):
                for machine in initial:
                    self._cluster.nursery.start_soon(self._subscribe_without_token, machine.url)

        await self.users.set_up(self.service, claim=claim, before_login=before_login)

        if self._plan.mix:
            self.users.workload.mix = self._plan.mix
        if self._plan.visits:
            await self.users.add_visitors(current_calls(self._plan.visits), self._plan.visit_rate, self.end_history)
        if self._plan.scenarios:
            await self.users.add_scenarios(self._plan.scenarios, self._plan.duration_s / SCENARIO_STEPS)
        self.workload = self.users.workload

        self._follow_nodes()
        behaviors = [behavior for behavior in self._plan.subscribers if not behavior.before_login]
        self.users.subscribe(self._cluster.nursery, behaviors, self.subscriptions.observe)
        if self._plan.auth == "required":
            # Do not wait for the new claim secret, so that the node creates it under faults.
            request_claim(initial[0])

    async def _subscribe_without_token(self, url: str) -> None:
        client = self.service.client(0).as_user(int(self.users.workload.people[0].user_id))
        subscription = Subscription(
            client, "events", url, 0, substream(self._plan.seed, url), self.subscriptions.observe
        )
        with suppress(*CONNECTION_ERRORS):
            async with await connect_to(url, self._cluster.tls) as stream:
                await subscription.run(stream)

    async def run(self) -> None:
        """Make requests until ``stop`` is called."""
        self._use_planned_timeouts()
        async with trio.open_nursery() as nursery:
            if self.users.visitors is not None and self._plan.tour_rounds:
                nursery.start_soon(self.users.visitors.tour, self._plan.tour_rounds)
            await self.users.run()

    def stop(self) -> None:
        self.users.stop()

    async def burst(self, fault: Fault, node_id: int) -> None:
        if self.users.visitors is not None and node_id in self.service.urls:
            random = substream(fault.seed, "burst")
            await self.users.visitors.burst(fault.load, BURST_MARGIN_S, fault.duration_s, node_id, random)

    async def check_recovery(self) -> None:
        """After all faults have healed, check that every member serves requests and that no client saw a violation.

        Also run the checks that need a healthy cluster: account deletion, request validation and administrator
        recovery.
        """
        self._report_violations()
        self._connect(self._members(), HEALTHY_TIMEOUTS_S)
        liveness_problem = await self.users.check_recovery(self.service.urls)
        if self.users.scenarios is not None:
            self._journal.coverage[FILES_READ] += len(self.users.scenarios.files_read)
        if self._plan.auth != "header" and not liveness_problem:
            await self.users.close_accounts(1, self._dispensable_followers())

        # Only the first failure is kept, and a wrong result says more than a lack of progress.
        self._report_violations()
        if liveness_problem:
            self._journal.fail("liveness", liveness_problem)
        if self._plan.mode == "calm" and self.users.visitors and self.users.visitors.not_done:
            self._journal.fail("calm-request-failed", self.users.visitors.not_done)

        await self.subscriptions.check_recovery(self.users)
        await send_probes(self._plan, self.service, self._log.states[-1], self._journal)
        if self._plan.auth == "required" and not liveness_problem:
            members = [self._cluster.machines[node_id] for node_id in self.service.urls]
            is_proxied = bool(self._plan.options.get("proxies"))  # a second secret takes time, so few plans use one
            client = self.service.client(0)
            await recover_administrator(members, client, self._log, self._journal, claims_in_session=is_proxied)

    def _dispensable_followers(self) -> list[ChatProcess]:
        """Return the running followers, if the cluster is large enough to go on without one."""
        if len(self.service.urls) <= 2:
            return []
        leader_id = self._cluster.leader_id()
        followers = [self._cluster.machines[node_id] for node_id in self.service.urls if node_id != leader_id]
        return [machine.process for machine in followers if machine.process]

    def _report_violations(self) -> None:
        for name, violation in self.users.violations().items():
            if violation:
                self._journal.fail(name, violation)
