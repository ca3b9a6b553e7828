"""Runs the chat workload against Telegraft: clients send, read, subscribe and move read markers, optionally in
sessions.

The oracle checks the history. Four side checks cover the rest: ended sessions are unusable, deleted data is never
shown, read markers never move back, and subscribers receive each message once and in order. A *secured* run uses TLS
everywhere and requires a token for every request.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import httpx2
import trio

from harness.chat.cluster import Cluster
from harness.chat.demo.guest_accounts import TooManyAccounts, add_accounts
from harness.chat.demo.guest_chat import HOST_CREATION, open_chat
from harness.chat.demo.web_access import FaultFeed, RedirectServer
from harness.chat.system import prepare
from harness.chat.workloads.chat import KINDS, SET_UP_TIMEOUT_S, ChatWorkload
from harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, CLIENT_ERRORS, Service
from harness.chat.workloads.deletions import DeletionLog, Deletions
from harness.chat.workloads.read_markers import MarkerCaller, MarkerLog
from harness.chat.workloads.revoked_subscribers import subscribers_of
from harness.chat.workloads.sessions import Accounts, SessionCaller, SessionLog, require_login
from harness.chat.workloads.subscribers import Subscribers
from harness.faults.family import FaultPlan
from harness.faults.schedule import Schedule
from harness.randomness import substream
from harness.recorder import Recorder, Tally
from harness.run.checker_process import HistoryCheck
from harness.run.display import Display
from harness.run.node_status import NodeView, StatusObserver
from harness.run.params import RunParams
from harness.run.recorded_calls import Caller, SetUpFailed
from harness.run.run_folder import RunFolder
from harness.run.runner import Run
from harness.run.verdict import Findings, SanityRow
from impl.cli.connection_hints import cluster_view_instructions, connection_instructions
from impl.client.connections import open_http, status_of
from impl.client.credentials import user_header
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from impl.node.service import NodeStatus
from impl.runtime.config import NodeConfig

POLL_INTERVAL_S = 0.15
"""A shorter leadership may be missed, but faster polling costs too much CPU on two cores."""

POLL_TIMEOUT_S = 0.5
"""A healthy node answers in milliseconds."""


TICK_MS: int = NodeConfig.model_fields["tick_ms"].default

INVITE_S = 5.0
"""Timeout for creating the guest chat on a healthy cluster."""

SUBSCRIBERS = 3
"""The number of clients that also subscribe; each costs as much CPU as several plain clients."""

CLOSED_ACCOUNTS = 3
"""Accounts closed at the end of a run: enough to pause different followers."""


MIN_DELIVERED = 50
"""Messages delivered to subscribers: enough for each to have received some and to have changed nodes."""


class Observer(StatusObserver):
    """Polls each node's status, bypassing the proxies. Each response reports the node's role and term atomically."""

    def __init__(self, cluster: Cluster, recorder: Recorder, time_scale: float = 1.0) -> None:
        """Scale the poll interval and timeout by ``time_scale``."""
        super().__init__(cluster.node_ids, recorder)
        self._time_scale = time_scale
        self._cluster = cluster

    async def run(self) -> None:
        timeout_s = POLL_TIMEOUT_S * self._time_scale
        async with open_http(timeout_s, tls=self._cluster.tls) as http, trio.open_nursery() as nursery:
            for node in self._cluster.node_ids:
                nursery.start_soon(self._poll, http, node)

    async def _poll(self, http: httpx2.AsyncClient, node: int) -> None:
        url = self._cluster.direct_url(node)
        while True:
            is_up = self._cluster.nodes[node].state == "up"
            status = await status_of(http, url) if is_up else None
            if status is None:
                self.views[node].responsive = False
            else:
                self.note(node, status)
            await trio.sleep(POLL_INTERVAL_S * self._time_scale)

    def note(self, node: int, status: NodeStatus) -> None:
        """Record a node's status."""
        self.views[node] = NodeView(True, status.role, status.term, status.commit_index, status.applied_index)
        if status.role == "leader":
            self.record_leader(node, status.term)


def chat_sanity_rows(markers_moved: int, delivered: Mapping[str, int]) -> list[SanityRow]:
    """Return the required and actual numbers of read marker moves and deliveries (``delivered``, by endpoint)."""
    return [
        SanityRow("read marker moves", 1, markers_moved),
        SanityRow("messages delivered to subscribers", MIN_DELIVERED, sum(delivered.values())),
        *(SanityRow(f"messages delivered by /v1/{endpoint}", 1, count) for endpoint, count in delivered.items()),
    ]


class ChatRun(Run[Cluster]):
    """A fault-injection run of the chat workload."""

    activity = "chatting"

    def __init__(
        self, params: RunParams, schedule: Schedule, folder: RunFolder, recorder: Recorder, display: Display
    ) -> None:
        super().__init__(params, schedule, folder, recorder, display)
        self.accounts = Accounts() if params.secured else None
        self.sessions = SessionLog()
        self.deletions = DeletionLog()
        self.markers = MarkerLog()
        self.subscribers = Subscribers(())
        self.fault_feed = FaultFeed()

    async def prepare_cluster(self) -> Cluster:
        params = self.params
        # The last node runs its state machine in a child process that the run can kill. An injected bug would patch
        # only the node's own process, and disk-full faults do not reach the child's database.
        has_child = not params.bug and params.model_name == "chat" and "kill" in params.faults
        return await prepare(
            self.folder.path,
            nodes=params.nodes,
            name=params.name,
            bug=params.bug,
            options=self.node_options,
            secured=params.secured,
            out_of_process_node=params.nodes if has_child else 0,
            **self.cluster_options,
        )

    def create_observer(self, cluster: Cluster) -> Observer:
        return Observer(cluster, self.recorder, self.time_scale)

    @property
    def node_options(self) -> dict[str, Any]:
        """The config keys shared by all nodes."""
        return {"tick_ms": round(TICK_MS * self.time_scale)}

    async def run_clients(self, cluster: Cluster, params: RunParams) -> None:
        credentials = user_header if self.accounts is None else self.accounts.headers
        urls, timeout_s = cluster.client_urls(), ATTEMPT_TIMEOUT_S * self.time_scale
        async with Service(urls, params.clients, timeout_s, tls=cluster.tls, credentials=credentials) as service:
            workload = ChatWorkload(params, self.recorder, partial(self._caller, service), self.machine.move_on_after)
            self.enter("setting up users and chats")
            await workload.set_up()
            if self.accounts is not None:
                await self._require_login(workload, service, self.accounts)
            async with self._open_to_guests(workload, cluster), self._subscribing(workload, service, [*urls.values()]):
                await self.work(workload, cluster)
                self.enter("healed; waiting for progress")
                self.liveness = await workload.wait_for_progress()
                self.enter("reading every chat to its end")
                unread = await workload.read_everything()
                self.liveness = self.liveness or unread or await self._check_markers(service, cluster)
            if self.params.sessions:
                self.enter("closing accounts")
                await self._close_accounts(service, cluster, int(workload.people[0].user_id))
            await self.after_workload()

    async def _require_login(self, workload: ChatWorkload, service: Service, accounts: Accounts) -> None:
        self.enter("enabling authentication")
        caller = workload.people[0].caller
        with self.machine.move_on_after(SET_UP_TIMEOUT_S) as scope:
            self.deletions.idle_users += await require_login(caller, service.client(0), service.through, accounts)
        if scope.cancelled_caught:
            raise SetUpFailed(f"the nodes did not enable authentication within {SET_UP_TIMEOUT_S:g} s")

    @asynccontextmanager
    async def serving_web_ui(self, cluster: Cluster) -> AsyncIterator[str]:
        """Make the web UI and a live fault list available, and yield the URL; "" with TLS or without proxies."""
        if self.params.secured or not cluster.links.client:
            yield ""
            return
        assert self.observer is not None
        cluster.links.intercept_clients(self.fault_feed.answer_to)
        redirect = RedirectServer(cluster, self.observer)
        host, port = await redirect.open()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(redirect.serve)
            url = f"http://{host}:{port}"
            self.view.status_page = cluster_view_instructions(url)
            yield url
            self.fault_feed.note_unscheduled("all nodes are stopped, because the run is over", lasts=True)
            nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def _open_to_guests(self, workload: ChatWorkload, cluster: Cluster) -> AsyncIterator[None]:
        """In a demo, create the guest chat and display how to join it. The run continues if that fails."""
        async with self.serving_web_ui(cluster) as url:
            if url and self.params.is_demo and not self.params.bug:
                with self.machine.move_on_after(INVITE_S), suppress(NotDone, OutcomeUnknown):
                    await workload.people[0].caller.call("create_user", HOST_CREATION, timeout_s=INVITE_S)
                    chat_id = await open_chat(list(cluster.client_urls().values()))
                    instructions = connection_instructions(f"{url}/#{chat_id}")
                    self.view.invitation = f"You can join the chat during the run. {instructions}"
            yield

    def _announce(self, plan: FaultPlan, description: str, started: bool) -> None:
        self.fault_feed.note(plan.index, description, started=started)
        super()._announce(plan, description, started)

    async def after_workload(self) -> None:
        """Hook for extra checks after all faults have healed and all chats have been read."""

    async def check(self) -> HistoryCheck:
        self.subscribers.write(self.folder.path / "listeners.jsonl")
        if self.params.sessions:
            self.sessions.write(self.folder.path / "sessions.jsonl")
        if self.cluster is not None and self.params.model_name == "chat":
            try:
                data_dirs = [node.data_dir for node in self.cluster.nodes.values()]
                guests = add_accounts(self.folder.history, data_dirs, self.deletions.closed_names)
            except TooManyAccounts as error:
                return HistoryCheck("unknown", str(error))
            self.recorder.tallies.setdefault("create_user", Tally()).pending += guests
        return await super().check()

    def findings(self, history_check: HistoryCheck) -> Findings:
        found = super().findings(history_check)
        found.workload_violations = {
            "authentication-bypass": self.sessions.violation(),
            "read-after-deletion": self.deletions.violation,
            "read-marker-regression": self.markers.violation,
            "wrong-delivery": self.subscribers.violation,
        }
        if not self.params.kinds:
            found.kinds, found.workload_rows = KINDS, chat_sanity_rows(self.markers.moves, self.subscribers.received_by)
        if self.params.sessions:
            found.workload_rows += [
                SanityRow("attempts to use a revoked session", 1, self.sessions.probes),
                SanityRow("sessions revoked during a subscription", 1, self.subscribers.sessions_ended),
                SanityRow("probes for deleted data", 1, self.deletions.probes),
            ]
        if self.params.secured:
            found.workload_rows.append(SanityRow("requests without a token", 1, self.sessions.without_token))
        return found

    @asynccontextmanager
    async def _subscribing(self, workload: ChatWorkload, service: Service, urls: list[str]) -> AsyncIterator[None]:
        """Run subscribers during the block, then compare what they received with the chat logs."""
        clients, params = workload.people[:SUBSCRIBERS], self.params
        created = subscribers_of(clients, service, urls, params.seed, in_sessions=params.sessions)
        self.subscribers = subscribers = Subscribers(created, self.machine.move_on_after)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(subscribers.run)
            yield
            if not self.liveness:
                self.enter("checking delivered messages")
                members = {int(chat): service.client_of(one.lane, one.user_id) for chat, one in workload.owners.items()}
                self.liveness = await subscribers.compare(members)
            nursery.cancel_scope.cancel()

    def _caller(self, service: Service, lane: int) -> Caller:
        """Return the object that makes one client's calls, moves its read markers and, if enabled, logs it in."""
        seed, plain = self.params.seed, service.caller_of(lane)
        caller: Caller = plain
        if self.params.sessions:
            rng = substream(seed, "sessions", lane)
            caller = SessionCaller(plain, self.sessions, rng, self.deletions, self.accounts)
        return MarkerCaller(caller, plain, self.markers, substream(seed, "markers", lane))

    async def _close_accounts(self, service: Service, cluster: Cluster, witness: int) -> None:
        """Close some accounts, each while a follower is paused (if that leaves a quorum), and verify as user
        ``witness`` that they are gone."""
        rng = substream(self.params.seed, "closing accounts")
        token = "" if self.accounts is None else self.accounts.tokens[witness]
        deletions = Deletions(service.caller_of(0), self.deletions, rng, token)
        assert self.observer is not None
        views = self.observer.views
        followers = [node for node_id, node in cluster.nodes.items() if views[node_id].role == "follower"]
        for number in range(CLOSED_ACCOUNTS):
            paused = rng.choice(followers) if len(cluster.nodes) > 2 and followers else None
            with suppress(*CLIENT_ERRORS):
                await deletions.close_account(f"closed-{number}", service.client(0), paused)

    async def _check_markers(self, service: Service, cluster: Cluster) -> str:
        """Check all read markers on every member. Return an error message, or an empty string."""
        try:
            await self.markers.check_all_nodes({node: service.through[node] for node in sorted(cluster.members)})
        except (NotDone, RequestInvalid, RequestRejected) as error:
            return f"could not fetch the read markers: {error}"
        return ""
