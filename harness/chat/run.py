"""Runs the chat workload against Telegraft: clients send, read, subscribe and move read markers, optionally in
sessions.

The oracle checks the history, ``telegraft.harness.chat.replay`` every request, and
``telegraft.harness.chat.workloads.users`` the rest. A *secured* run uses TLS everywhere, and its cluster requires a
token for every request from its start.
"""

import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any, cast

import httpx2
import msgspec
import trio

from linearizability.report.headline import faults_during
from linearizability.shared_output.formatting import NS_PER_S, plural, visible
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.demo.guest_chat import open_chat
from telegraft.harness.chat.demo.web_access import FaultFeed, RedirectServer
from telegraft.harness.chat.oracle.commands import COMMANDS
from telegraft.harness.chat.params import NodeParams
from telegraft.harness.chat.registration import claim_secret
from telegraft.harness.chat.replay.coverage import ADMINISTRATIVE, accepted_counts, required_names
from telegraft.harness.chat.replay.recording import Recording
from telegraft.harness.chat.replicas import unexplained_divergence, wait_until_equal, wait_until_purged
from telegraft.harness.chat.system import prepare
from telegraft.harness.chat.workloads.api_calls import CALLS, UNRECORDABLE
from telegraft.harness.chat.workloads.chat import KINDS
from telegraft.harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, CLIENT_ERRORS, Service
from telegraft.harness.chat.workloads.files import SMALL_QUOTA
from telegraft.harness.chat.workloads.scenarios import ADMIN
from telegraft.harness.chat.workloads.users import ChatUsers
from telegraft.harness.checks.history_calls import recorded_faults
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.ledger import Effect
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.message import suffixed
from telegraft.harness.params.base import Params
from telegraft.harness.run.display import Display
from telegraft.harness.run.node_status import NodeView, StatusObserver
from telegraft.harness.run.phases import Clients, Run
from telegraft.harness.saved_runs.run_folder import RunFolder, saving_evidence
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings, SanityRow, success_row
from telegraft.harness.verdict.doubts import CheckIncomplete
from telegraft.harness.verdict.violations import OtherViolation
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.chat.secrets import CLAIM_REQUEST_FILE
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.cli.connection_hints import cluster_view_instructions, connection_instructions
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.client.http.connections import Transport, open_http, status_of
from telegraft.impl.node.service import NodeStatus
from telegraft.impl.runtime.config import NodeConfig

POLL_INTERVAL_S = 0.15
"""A shorter leadership may be missed, but faster polling costs too much CPU on two cores."""

POLL_TIMEOUT_S = 0.5
"""A healthy node answers in milliseconds."""


TICK_MS: int = NodeConfig.model_fields["tick_ms"].default

SLOW_ROUND_TRIP_S = 0.1
"""The setup and the final checks make one request after another. Each multiple of this in the round trip between the
nodes adds their time limits once more."""

INVITE_S = 5.0
"""Timeout for creating the guest chat on a healthy cluster."""

SUBSCRIBERS = (
    Behavior(0),
    Behavior(1, uses_library=True),
    Behavior(2, stall_s=0.2, presence=True),
    Behavior(0, start="earlier", one_chat=True, token=True),
)
"""Few, because each costs as much CPU as several plain clients."""

VISITS_PER_S = 2.0
"""The rate of visitors in a run with sessions. It is low, because logins are rate limited."""

CLOSED_ACCOUNTS = 3
"""Accounts closed at the end of a run: enough to pause different followers."""

BEHIND_PROXY = {"proxies": ["127.0.3.1"], "trust_user_header": False}
"""The options of nodes that require logins from the start. No client has this address."""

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


def coverage_rows(coverage: Mapping[str, Mapping[str, int]], *, is_secured: bool) -> list[SanityRow]:
    """Require a checked success of every command and query that the cluster can accept."""
    accepted = accepted_counts(coverage)
    required = required_names(is_secured=is_secured)
    missing = [name for name in required if not accepted[name]]
    advice = f"never accepted: {', '.join(sorted(missing))}"
    rows = [SanityRow("commands and queries checked", len(required), len(required) - len(missing), advice)]
    for info in COMMANDS:
        rows.append(success_row(info.name, accepted[info.command.__name__]))

    if not is_secured:
        rejected = [kind for kind in ADMINISTRATIVE if coverage[kind.__name__]["rejected"]]
        rows.append(SanityRow("administrative commands rejected", len(ADMINISTRATIVE), len(rejected)))
    return rows


def chat_effects(f: str, request: Any, reply: Any) -> list[Effect]:
    """Return what an accepted operation did to the messages of its chat."""
    if f == "send":
        return [("add", request.get("chat"))]
    return [("read", request.get("chat"))] if f == "read" else []


class ChatRun(Run[Cluster]):
    """A fault-injection run of the chat workload."""

    params: NodeParams
    activity = "chatting"

    def __init__(
        self, params: NodeParams, schedule: Schedule, folder: RunFolder, recorder: Recorder, display: Display
    ) -> None:
        super().__init__(params, schedule, folder, recorder, display)
        self.users = ChatUsers(params, recorder, self._users_time_limit, self.enter)
        recorder.effects_of = chat_effects
        self.fault_feed = FaultFeed()
        self.recording: Recording | None = None
        self._divergence = ""
        self._origin_s = 0.0  # the start of the history, by trio's clock
        self._kept_bytes = ""
        self._setup_file = folder.path / "nodes" / "setting-up"

    def _users_time_limit(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        if distance := self.params.distance:
            seconds *= 1 + distance.round_trip_s / SLOW_ROUND_TRIP_S
        return self.machine.move_on_after(seconds)

    async def with_cluster(self, test: Callable[[Cluster], Awaitable[None]]) -> None:
        await super().with_cluster(test)
        if self.recording is not None:
            try:
                self.recording.finish()
            except (OSError, UnusableEntry) as error:
                self.add_doubt(CheckIncomplete(detail=f"the requests and the log could not be stored: {error}"))
            else:
                await self._note_influence(self.recording)

    async def _note_influence(self, recording: Recording) -> None:
        """Add what guests have changed to the history, which may later be checked without the log."""
        if not recording.has_seen_guests or self.interrupted:
            return
        self.enter("finding what guests have changed")
        with trio.CancelScope() as self._scope:
            deadline_s = self.check_deadline_s
            if influence := await trio.to_thread.run_sync(recording.find_influence, deadline_s, abandon_on_cancel=True):
                recording.note_influence(influence)

    def _has_guests(self) -> bool:
        return self.recording is not None and self.recording.has_seen_guests

    @property
    def check_deadline_s(self) -> float:
        """The replay takes longer for a longer run, and on a busy machine."""
        return max(self.params.check_deadline_s, self.duration_s) * self.time_scale

    def prepare_for_replay(self, cluster: Cluster) -> Cluster:
        """Set up the nodes of a chat run for ``telegraft.harness.chat.replay``, and return the cluster."""
        if self.params.model_name == "chat":
            self._setup_file.touch()
            for node in cluster.nodes.values():
                node.prepare_for_replay(self._setup_file, has_real_passwords=self.params.is_demo)
        return cluster

    async def prepare_cluster(self) -> Cluster:
        params = self.params
        # The last node runs its state machine in a child process that the run can kill. An injected bug would patch
        # only the node's own process, and disk-full faults do not reach the child's database.
        has_child = not params.bug and params.model_name == "chat" and "kill" in params.faults
        cluster = await prepare(
            self.folder.path,
            nodes=params.nodes,
            name=params.name,
            bug=params.bug,
            options=self.node_options,
            secured=params.secured,
            out_of_process_node=params.nodes if has_child else 0,
            has_guests=True,
            **self.cluster_options,
        )
        if distance := params.distance:  # not scaled like the ticks, because the side checks have fixed timeouts
            cluster.links.set_distance(distance)
        return self.prepare_for_replay(cluster)

    def create_observer(self, cluster: Cluster) -> Observer:
        return Observer(cluster, self.recorder, self.time_scale)

    @property
    def node_options(self) -> dict[str, Any]:
        """The config keys shared by all nodes."""
        options: dict[str, Any] = {"tick_ms": round(TICK_MS * self.time_scale)}
        if self.params.secured:
            options |= BEHIND_PROXY
        if not self.params.is_demo:  # whose guests need space
            options |= SMALL_QUOTA
        return options

    def _recorded_service(self, cluster: Cluster, recording: Recording) -> Service:
        urls = cluster.client_urls()

        def new_client(*arguments: Any, **options: Any) -> Client:
            options["transport"] = recording.recorded(Transport(cluster.tls), urls)  # each has connections of its own
            return Client(*arguments, **options)

        return Service(
            urls,
            self.params.clients,
            ATTEMPT_TIMEOUT_S * self.time_scale,
            tls=cluster.tls,
            credentials=self.users.credentials,
            new_client=new_client,
            transports=[recording.recorded(Transport(cluster.tls), urls)],
        )

    @asynccontextmanager
    async def clients(self, cluster: Cluster, params: Params) -> AsyncIterator[Clients]:
        users = self.users
        self.recording = Recording(self.folder.path, self.recorder)
        for link in cluster.guest_links.values():
            link.on_connection = self.recording.note_guest_connection
            if link.counts.connections_accepted:  # while the nodes were starting
                self.recording.note_guest_connection()

        async with self._recorded_service(cluster, self.recording) as service:
            data_dirs = [node.data_dir for node in cluster.nodes.values()]
            claim = await claim_secret(data_dirs) if self.params.secured else ""
            await users.set_up(service, cast("NodeParams", params), claim)

            data_dir = cluster.nodes[min(cluster.serving)].data_dir
            if self.params.secured:  # as ``telegraft auth new-claim`` does
                (data_dir / CLAIM_REQUEST_FILE).touch()
            await users.add_scenarios()
            if self.params.secured:
                await users.claim_again(await claim_secret([data_dir]))
            self._setup_file.unlink()

            users.workload.pinned_writers = PINNED_WRITERS if params.faults else 0
            if self.params.sessions:
                await users.add_visitors({name: 1 for name in CALLS if name not in UNRECORDABLE}, VISITS_PER_S)

            async with self._open_to_guests(self.recording, cluster), trio.open_nursery() as nursery:
                users.subscribe(nursery, SUBSCRIBERS)
                yield Clients(users, partial(self._final_reads, cluster, service))

            if self.params.sessions:
                assert self.observer is not None
                views = self.observer.views
                serving = users.workload.nodes  # those of the final reads
                followers = [cluster.nodes[node_id] for node_id in serving if views[node_id].role == "follower"]
                has_spare = len(serving) - 1 > len(cluster.nodes) // 2  # a majority remains during a pause
                await users.close_accounts(CLOSED_ACCOUNTS, followers if has_spare else [])
            await self.after_workload()
        self._divergence = unexplained_divergence(cluster.nodes.values())

    async def _final_reads(self, cluster: Cluster, service: Service) -> None:
        unequal = await self._compare_after_damage(cluster)
        serving = sorted(cluster.serving)
        self.users.workload.nodes = serving
        self.liveness = await self.users.check_recovery(serving, self._has_guests) or unequal
        if not self.liveness:
            await self._check_purge(cluster, service)

    async def _compare_after_damage(self, cluster: Cluster) -> str:
        """If a fault has changed a node's files, wait until the replicas are equal. Return why they are not, or ""."""
        if not any(node.may_exit for node in cluster.nodes.values()):
            return ""
        self.enter("comparing the replicas")
        assert self.users.scenarios is not None
        token = self.users.scenarios.cast[ADMIN].token
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return await wait_until_equal(cluster, headers, self.machine.move_on_after)

    async def _check_purge(self, cluster: Cluster, service: Service) -> None:
        """Check that the bytes of deleted files leave the database of every running node."""
        assert self.users.scenarios is not None
        identity = self.users.scenarios.cast[ADMIN]
        administrator = service.client(0).in_session(identity.token, identity.user_id)
        nodes = [cluster.nodes[node_id] for node_id in sorted(cluster.serving)]
        try:
            self._kept_bytes = await wait_until_purged(nodes, administrator, self.machine.move_on_after)
        except (sqlite3.Error, OSError, *CLIENT_ERRORS) as error:
            self.add_doubt(CheckIncomplete(detail=f"the databases could not be searched for deleted files: {error}"))

    @asynccontextmanager
    async def serving_web_ui(self, cluster: Cluster) -> AsyncIterator[str]:
        """Make the web UI and a live fault list available, and yield the URL; "" with TLS or without proxies."""
        if self.params.secured or not cluster.guest_links:
            yield ""
            return
        assert self.observer is not None
        redirect = RedirectServer(cluster, self.observer)
        for link in (redirect, *cluster.guest_links.values()):
            link.interceptor = self.fault_feed.answer_to
        if self.recording is not None:
            redirect.on_connection = self.recording.note_guest_connection
        host, port = await redirect.open()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(redirect.serve)
            url = f"http://{host}:{port}"
            self.view.status_page = cluster_view_instructions(url)
            yield url
            self.fault_feed.note_unscheduled("all nodes are stopped, because the run is over", lasts=True)
            nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def _open_to_guests(self, recording: Recording, cluster: Cluster) -> AsyncIterator[None]:
        """In a demo, create the guest chat and display how to join it. The run continues if that fails."""
        async with self.serving_web_ui(cluster) as url:
            if url and self.params.is_demo and not self.params.bug:
                with self.machine.move_on_after(INVITE_S), suppress(NotDone, OutcomeUnknown):
                    urls = cluster.client_urls()
                    chat_id = await open_chat(list(urls.values()), recording.recorded(Transport(), urls))
                    instructions = connection_instructions(f"{url}/#{chat_id}")
                    self.view.invitation = f"You can join the chat during the run. {instructions}"
            yield

    def _announce(self, plan: FaultPlan, description: str, started: bool) -> None:
        self.fault_feed.note(plan.index, description, started=started)
        super()._announce(plan, description, started)

    async def after_workload(self) -> None:
        """Hook for extra checks after all faults have healed and all chats have been read."""

    async def check(self) -> HistoryCheck:
        self._origin_s = trio.current_time() - self.recorder.now_ns() / NS_PER_S
        with saving_evidence(self.folder.path):
            self.users.subscribers.write(self.folder.path / "listeners.jsonl")
            if self.params.sessions:
                self.users.sessions.write(self.folder.path / "sessions.jsonl")
        return await super().check()

    def findings(self, history_check: HistoryCheck) -> Findings:
        found = super().findings(history_check)
        users = self.users
        if self._has_guests():
            self._add_guests(found)
        details = users.violations() | {"diverged-replica": self._divergence, "kept-bytes": self._kept_bytes}
        found.violations += [self._violation(name, detail) for name, detail in details.items() if detail]
        if not self.params.kinds:
            found.kinds = () if history_check.coverage else KINDS
            found.workload_rows = chat_sanity_rows(users.markers.moves, users.subscribers.received_by)
        if history_check.coverage:
            found.workload_rows += coverage_rows(history_check.coverage, is_secured=self.params.secured)
        if users.scenarios is not None:
            found.workload_rows.append(SanityRow("files read back at the end", 1, len(users.scenarios.files_read)))
        if self.params.sessions:
            found.workload_rows += [
                SanityRow("attempts to use a revoked session", 1, users.sessions.probes),
                SanityRow("sessions revoked during a subscription", 1, users.subscribers.sessions_ended),
                SanityRow("probes for deleted data", 1, users.deletions.probes),
            ]
        if self.params.secured:
            found.workload_rows.append(SanityRow("requests without a token", 1, users.sessions.without_token))
        return found

    def _violation(self, anomaly: str, detail: str) -> OtherViolation:
        """Return what a side check has found, with any evidence, and the faults during that."""
        if not (sightings := self.users.evidence().get(anomaly)):
            return OtherViolation(anomaly=anomaly, detail=detail)
        times_s = [sighting.at_s - self._origin_s for sighting in sightings]
        span_ns = (round(times_s[0] * NS_PER_S), round(times_s[-1] * NS_PER_S))
        active, context = faults_during(recorded_faults(self.folder.history), [span_ns])
        lines = [f"at {at_s:.3f} s, {visible(each.text)}" for at_s, each in zip(times_s, sightings, strict=True)]
        return OtherViolation(
            anomaly=anomaly, detail=detail, at_s=times_s[-1], evidence=lines, faults=active, fault_context=context
        )

    def _add_guests(self, found: Findings) -> None:
        """Say what guests may have caused, and what was left out because of them."""
        if found.liveness:
            found.liveness = suffixed(found.liveness, " (a guest may have changed the run's users, chats or nodes)")
        if unread := self.users.subscribers.unread_chats:
            gap = f"the deliveries in {plural(len(unread), 'chat')} that guests made unreadable"
            check = found.history_check.amended(after=f" (not checked: {gap})")
            found.history_check = msgspec.structs.replace(check, not_checked=[*check.not_checked, gap])
