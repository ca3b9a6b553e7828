"""The checks of a chat run besides its history. ``SideChecks`` reports those of ``workloads/users.py``."""

import sqlite3
from collections.abc import Mapping
from functools import partial

import trio

from linearizability.report.headline import faults_during
from linearizability.shared_output.formatting import NS_PER_S, plural, visible
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.nodes import check_deadline_s
from telegraft.harness.chat.oracle.commands import COMMANDS
from telegraft.harness.chat.params import NodeParams
from telegraft.harness.chat.replay.coverage import ADMINISTRATIVE, accepted_counts, required_names
from telegraft.harness.chat.replay.recording import Recording
from telegraft.harness.chat.replicas import unexplained_divergence, wait_until_purged
from telegraft.harness.chat.workloads.chat import KINDS
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS
from telegraft.harness.chat.workloads.scenarios import ADMIN
from telegraft.harness.chat.workloads.users import ChatUsers
from telegraft.harness.checks.check import Check, Found
from telegraft.harness.checks.history_calls import recorded_faults
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.saved_runs.run_folder import saving_evidence
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import CheckIncomplete
from telegraft.harness.verdict.findings import Comment, NotChecked, SanityRow, success_row
from telegraft.harness.verdict.violations import DIVERGED_REPLICA, KEPT_BYTES, OtherViolation
from telegraft.harness.workloads.recorder import Recorder, Tally
from telegraft.impl.chat.store.logical_state import UnusableEntry

MIN_DELIVERED = 50
"""Messages delivered to subscribers: enough for each to have received some and to have changed nodes."""


type ChatView = RunView[NodeParams, Cluster]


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


class RequestLog(Check[NodeParams, Cluster]):
    """Stores the requests and the nodes' log, which the check of the history replays."""

    def __init__(self, run: ChatView, recorder: Recorder) -> None:
        super().__init__(run)
        self.recording: Recording | None = None
        self._recorder = recorder
        self._problem = ""

    def begin(self) -> Recording:
        recording = self.recording = Recording(self.run.folder.path, self._recorder)
        for link in self.cluster.guest_links.values():
            link.on_connection = recording.note_guest_connection
            if link.counts.connections_accepted:  # while the nodes were starting
                recording.note_guest_connection()
        return recording

    def has_guests(self) -> bool:
        return self.recording is not None and self.recording.has_seen_guests

    async def after_stop(self) -> None:
        if self.recording is None:
            return
        try:
            self.recording.finish()
        except (OSError, UnusableEntry) as error:
            self._problem = f"the requests and the log could not be stored: {error}"
            return

        # The history may later be checked without the log, so it must say what guests have changed.
        if self.has_guests() and not self.run.is_interrupted:
            self.run.progress.enter("finding what guests have changed")
            find = partial(self.recording.find_influence, check_deadline_s(self.run))
            if influence := await trio.to_thread.run_sync(find, abandon_on_cancel=True):
                self.recording.note_influence(influence)

    def judge(self, history: HistoryCheck) -> Found:
        if self._problem:
            yield CheckIncomplete(detail=self._problem)


class SideChecks(Check[NodeParams, Cluster]):
    def __init__(self, run: ChatView, users: ChatUsers, requests: RequestLog) -> None:
        super().__init__(run)
        self._users = users
        self._requests = requests
        self._origin_s = 0.0  # the start of the history, by trio's clock

    async def after_stop(self) -> None:
        self._origin_s = trio.current_time() - self.run.recorder.now_ns() / NS_PER_S
        folder = self.run.folder.path
        with saving_evidence(folder):
            self._users.subscribers.write(folder / "listeners.jsonl")
            if self.params.sessions:
                self._users.sessions.write(folder / "sessions.jsonl")

    def judge(self, history: HistoryCheck) -> Found:
        yield from (self._violation(anomaly, detail) for anomaly, detail in self._users.violations().items() if detail)
        yield from self._sanity_rows(history)
        if self._requests.has_guests() and (unread := self._users.subscribers.unread_chats):
            gap = f"the deliveries in {plural(len(unread), 'chat')} that guests made unreadable"
            yield Comment(after=f" (not checked: {gap})")
            if history.verdict == "valid":
                yield NotChecked(gap)

    def _violation(self, anomaly: str, detail: str) -> OtherViolation:
        """Return what a side check has found, with any evidence, and the faults during that."""
        if not (sightings := self._users.evidence().get(anomaly)):
            return OtherViolation(anomaly=anomaly, detail=detail)
        times_s = [sighting.at_s - self._origin_s for sighting in sightings]
        span_ns = (round(times_s[0] * NS_PER_S), round(times_s[-1] * NS_PER_S))
        active, context = faults_during(recorded_faults(self.run.folder.history), [span_ns])
        lines = [f"at {at_s:.3f} s, {visible(each.text)}" for at_s, each in zip(times_s, sightings, strict=True)]
        return OtherViolation(
            anomaly=anomaly, detail=detail, at_s=times_s[-1], evidence=lines, faults=active, fault_context=context
        )

    def _sanity_rows(self, history: HistoryCheck) -> Found:
        users = self._users
        for kind in () if history.coverage else KINDS:
            tally = self.run.recorder.tallies.get(kind, Tally())
            yield success_row(kind, tally.ok - tally.rejected)
        yield from chat_sanity_rows(users.markers.moves, users.subscribers.received_by)
        if history.coverage:
            yield from coverage_rows(history.coverage, is_secured=self.params.secured)
        if users.scenarios is not None:
            yield SanityRow("files read back at the end", 1, len(users.scenarios.files_read))
        if self.params.sessions:
            yield SanityRow("attempts to use a revoked session", 1, users.sessions.probes)
            yield SanityRow("sessions revoked during a subscription", 1, users.subscribers.sessions_ended)
            yield SanityRow("probes for deleted data", 1, users.deletions.probes)
        if self.params.secured:
            yield SanityRow("requests without a token", 1, users.sessions.without_token)


class Replicas(Check[NodeParams, Cluster]):
    """Checks that no intact node has diverged, and that the bytes of deleted files leave every database."""

    def __init__(self, run: ChatView, users: ChatUsers) -> None:
        super().__init__(run)
        self._users = users
        self._divergence = ""
        self._kept_bytes = ""
        self._problem = ""

    async def after_final_reads(self) -> None:
        if self.run.course.liveness:
            return
        assert self._users.scenarios is not None
        identity = self._users.scenarios.cast[ADMIN]
        administrator = self._users.service.client(0).in_session(identity.token, identity.user_id)
        nodes = [self.cluster.nodes[node_id] for node_id in sorted(self.cluster.serving)]
        try:
            self._kept_bytes = await wait_until_purged(nodes, administrator, self.run.machine.move_on_after)
        except (sqlite3.Error, OSError, *CLIENT_ERRORS) as error:
            self._problem = f"the databases could not be searched for deleted files: {error}"

    async def before_stop(self) -> None:
        self._divergence = unexplained_divergence(self.cluster.nodes.values())

    def judge(self, history: HistoryCheck) -> Found:
        if self._divergence:
            yield OtherViolation(anomaly=DIVERGED_REPLICA, detail=self._divergence)
        if self._kept_bytes:
            yield OtherViolation(anomaly=KEPT_BYTES, detail=self._kept_bytes)
        if self._problem:
            yield CheckIncomplete(detail=self._problem)
