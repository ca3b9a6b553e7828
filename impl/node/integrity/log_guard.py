"""Keeps a node that has forgotten votes or entries from doing harm, and contains the harm if nobody could tell.

*Noticing.* Nodes send each other a ``Mark`` of their progress and store the marks of their peers. A handshake returns
the stored mark, so a node learns that its directory was rolled back before it gets any other message of that peer. A
leader also tells a member that rejects entries which it had acknowledged. ``impl.node.integrity.log_repair`` notices
damage.

*Fencing.* Such a node is out of service, and collects the reports with which its core rejoins (``impl.raft.fence``).
The fence is stored before the first report is requested, and stays until the core lifts it.

*Diverging.* If a leader contradicts this node's history (``impl.raft.divergence``), this node may have the only copy of
acknowledged writes. It is then fenced for good: it never rejoins, so its log and its state stay as they are.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import msgspec
import trio
from msgspec.structs import replace

from impl.node.alarms import AlarmKind, Alarms
from impl.node.disk_io import RunBlocking
from impl.node.driver import Driver
from impl.raft.configuration import all_voters
from impl.raft.divergence import Landmark, Landmarks, conflict, contradiction
from impl.raft.events import Forgot
from impl.raft.fence import LogReport, awaited_voters, is_alone, rejoin_event
from impl.raft.messages import NOBODY, AppendEntries, HardState, InstallSnapshot, Message, NodeId
from impl.runtime.event_loop import current_time
from impl.storage.errors import DiskFull, StorageFailed
from impl.storage.integrity_file import Integrity, IntegrityFile, Mark
from impl.transport.framing import Hello

MARK_KIND = 113
LOSS_KIND = 114
LOG_REQUEST_KIND = 115
LOG_REPORT_KIND = 116
"""Kinds of messages between nodes. The numbers are part of the wire format."""

MARK_PERIOD_S = 1.0
"""How often a mark that has changed is sent and stored. The first mark of a process is not delayed."""

FENCED_PERIOD_S = 0.1
"""How often a fenced node asks for reports, and looks whether the fence is lifted."""

FENCED = AlarmKind("fenced", stops_service=True)
LOG_DIVERGED = AlarmKind("log-diverged", stops_service=True)
LOG_END_LOST = AlarmKind("log-end-lost", stops_service=False)

T = TypeVar("T")


class _History(msgspec.Struct, frozen=True, array_like=True):
    """The content of ``Hello.history``."""

    landmarks: tuple[Landmark, ...] = ()  # the sender's
    mark: Mark | None = None  # the latest that the sender has of the target


def _decode(body: bytes, kind: type[T]) -> T | None:
    """Decode a peer's message as type ``kind``. Return None if it is malformed."""
    with suppress(msgspec.MsgspecError, ValueError, RecursionError):
        return msgspec.msgpack.decode(body, type=kind)
    return None


class LogGuard:
    """Fences one node when necessary, and is a witness for its peers."""

    def __init__(
        self,
        file: IntegrityFile,
        run_id: str,
        driver: Driver,
        alarms: Alarms,
        notify: Callable[[NodeId, int, bytes], None],
        run_blocking: RunBlocking,
    ) -> None:
        self._file = file
        self._driver = driver
        core = driver.core
        self._core = core
        self._alarms = alarms
        self._notify = notify
        self._run_blocking = run_blocking
        self._wake = trio.Event()
        self._next_check_s = -math.inf
        self.handlers: dict[int, Callable[[NodeId, bytes], None]] = {
            MARK_KIND: self._receive_mark,
            LOSS_KIND: self._receive_loss,
            LOG_REQUEST_KIND: self._receive_request,
            LOG_REPORT_KIND: self._receive_report,
        }

        stored = file.stored
        self._at_start = Mark(core.settings.incarnation, run_id, stored.runs, core.term, core.log.last_index)
        self._runs = stored.runs + 1  # the starts of this node, including this one
        self._peer_marks = dict(stored.marks)
        self._sent_marks: dict[NodeId, Mark | None] = {}  # the last to each peer whose handshake was checked
        self._conflicts: dict[NodeId, str] = {}  # the peers with another history

        # A landmark is the checksum of a committed entry, so one beyond the end of the log proves a loss.
        kept = [landmark for landmark in stored.landmarks if landmark.log_index <= core.log.last_index]
        has_lost_entries = len(kept) < len(stored.landmarks)
        self.landmarks = Landmarks(kept)
        self.landmarks.committed(core.log.slice(1, core.commit_index))

        # The core starts from the applied index, which is far behind if the state is kept in memory.
        in_log = [landmark.log_index for landmark in kept if core.log.matches(landmark.log_index, landmark.term)]
        self._committed_index = max(in_log, default=0)

        self._fence_reason = ""  # empty unless the node is fenced
        self._fence_count = 0  # in this process
        self._has_rejoined = False
        self._shared_index = stored.shared_index  # of the last configuration that is known to have other voters
        self._reports: dict[NodeId, LogReport] = {}
        self._divergence = ""  # how a peer has contradicted this node's history

        if stored.diverged:
            self._diverge(stored.diverged)
        elif stored.fenced:
            self._fence(stored.fenced)
        elif has_lost_entries:
            self._fence("its log had lost committed entries")
        if stored.unrepaired:
            alarms.activate(
                LOG_END_LOST,
                "the end of the log was damaged and no other voter has a copy, so the last writes may be lost. Check "
                f"them, move {stored.unrepaired} out of the data directory, and restart the node",
            )

    @property
    def stored(self) -> Integrity:
        return self._file.stored

    async def run(self) -> None:
        """Background task: keep the integrity file current, send progress marks, and help a fenced node rejoin.

        Raises ``StorageFailed`` if the file cannot be written.
        """
        while True:
            self._wake = trio.Event()
            if self._has_rejoined and self._core.fence is None:
                self._fence_reason = ""
            integrity = self._to_store()
            if integrity != self.stored:
                await self._try_to_store(integrity)

            # Act only on a change that is stored, so that a crash cannot undo it.
            if self._fence_reason and self.stored.fenced:
                self._request_reports()
            elif not self._fence_reason and not self.stored.fenced:
                self._alarms.clear(FENCED)
                self._send_marks()

            with trio.move_on_after(FENCED_PERIOD_S if self._fence_reason else math.inf):
                await self._wake.wait()

    async def _try_to_store(self, integrity: Integrity) -> None:
        """Write the integrity file. If the disk is full or the directory is gone, leave it to a later attempt."""
        try:
            await self._run_blocking(self._file.save, integrity)
        except DiskFull:
            pass
        except StorageFailed as failure:
            # A node whose directory was deleted must keep running: its open files may be the only copy of the data.
            if not isinstance(failure.error, FileNotFoundError):
                raise

    def check(self) -> None:
        """Send progress marks, notify followers that have lost entries, and schedule a save if one is needed.

        Runs at most once per ``MARK_PERIOD_S``. The node calls it on Raft ticks, so it needs no timer of its own.
        """
        now_s = current_time()
        if now_s < self._next_check_s:
            return
        self._next_check_s = now_s + MARK_PERIOD_S

        self._send_marks()
        for peer, progress in self._core.progress.items():
            if progress.has_lost:
                self._notify(peer, LOSS_KIND, msgspec.msgpack.encode(self._core.term))
        if self._to_store() != self.stored:
            self._wake.set()

    def _to_store(self) -> Integrity:
        """Return what the integrity file should hold now."""
        integrity = replace(self.stored, fenced=self._fence_reason, diverged=self._divergence)
        if self._fence_reason:
            integrity = replace(integrity, shared_index=self._shared_index)
        else:
            integrity = replace(integrity, damaged_end=(0, 0), shared_index=0)
        if self._sent_marks or self.stored.landmarks:  # a node without peers writes nothing
            integrity = replace(integrity, landmarks=self.landmarks.all(), marks=dict(self._peer_marks))
        # Count this start only once a peer has connected. Otherwise a rolled-back node could hide the rollback by
        # restarting until its count reaches the one that its peers remember.
        if self._sent_marks:
            integrity = replace(integrity, runs=self._runs)
        return integrity

    # --- noticing ----------------------------------------------------------------------------------------------------

    def introduce(self, peer: NodeId) -> bytes:
        """Return the ``history`` for the handshake of a new connection to a peer."""
        if peer in self._sent_marks:
            self._sent_marks[peer] = None  # the last mark may not have arrived
            self._wake.set()
        return msgspec.msgpack.encode(_History(self.landmarks.all(), self._peer_marks.get(peer)))

    def admit(self, hello: Hello) -> None:
        """Check a peer's handshake for signs that this node has lost data, or that their histories conflict.

        Must be called before any message from the peer is delivered.
        """
        peer = hello.source
        self._conflicts.pop(peer, None)
        history = _decode(hello.history, _History)
        if history is None:  # the peer runs an earlier release, which sends no history
            self._sent_marks.pop(peer, None)
            return

        if problem := conflict(self.landmarks.all(), history.landmarks):
            self._conflicts[peer] = problem
        if history.mark is not None and history.mark.incarnation == self._at_start.incarnation:
            self._check_mark(peer, history.mark)
        if hello.lineage is not None and hello.lineage.voters != (self._core.node_id,):
            self._check_growth(peer, hello.configuration_index)

        self._sent_marks[peer] = None
        self._wake.set()

    def _check_growth(self, peer: NodeId, index: int) -> None:
        """Fence this node if its log makes it the only voter, but it has forgotten that others were added.

        ``index`` is the log index of a committed configuration with other voters, which ``peer`` has reported.
        """
        core = self._core
        self._shared_index = max(self._shared_index, index)
        is_sole_voter = core.is_voter and len(all_voters(core.configuration)) == 1
        if not is_sole_voter or index <= core.configuration_index or self._divergence:
            return
        if peer in self._conflicts:
            self._diverge(f"this node has led alone, but node {peer} knows more voters: {self._conflicts[peer]}")
        else:
            self._fence(f"node {peer} knows more voters")

    def _check_mark(self, peer: NodeId, mark: Mark) -> None:
        """Fence this node if it is behind ``mark``, the progress that it once reported to ``peer``."""
        start = self._at_start
        if mark.run_id == start.run_id:  # a virtual machine can be rolled back with its memory
            is_rolled_back = mark.term > self._core.term or mark.index > self._core.log.last_index
        else:
            self._runs = max(self._runs, mark.runs + 1)
            started_behind_mark = mark.runs > start.runs or mark.term > start.term or mark.index > start.index
            # If this process has been fenced before, that fence already covers what was lost before it started.
            is_rolled_back = started_behind_mark and not self._fence_count
        if is_rolled_back:
            self._fence(f"its data directory is older than node {peer} has seen it")

    def _send_marks(self) -> None:
        """Send this node's durable progress (its mark) to each peer that has not been sent the current one."""
        core = self._core
        if self._fence_reason or self.stored.runs != self._runs:
            return  # a new mark would overwrite the evidence of a rollback

        # A mark claims only what a crash cannot undo, or the crash would look like a rollback.
        is_term_durable = core.durability.holds(HardState(core.term, core.voted_for))
        term = core.term if is_term_durable else self._at_start.term
        mark = replace(self._at_start, runs=self._runs, term=term, index=core.released_index)
        for peer, sent in self._sent_marks.items():
            if sent != mark:
                self._sent_marks[peer] = mark
                self._notify(peer, MARK_KIND, msgspec.msgpack.encode(mark))

    def _receive_mark(self, source: NodeId, body: bytes) -> None:
        """Remember a peer's progress mark. The first mark after the peer has started is stored without delay."""
        mark = _decode(body, Mark)
        if mark is None:
            return
        if source not in self._peer_marks or self._peer_marks[source].run_id != mark.run_id:
            self._wake.set()
        self._peer_marks[source] = mark

    def _receive_loss(self, source: NodeId, body: bytes) -> None:
        """Fence this node, because the leader reports that it lacks entries that it had acknowledged."""
        if _decode(body, int) == self._core.term:  # a notice from an earlier term may predate the repair
            self._fence(f"it lacks entries that it had acknowledged to node {source}")

    # --- fencing -----------------------------------------------------------------------------------------------------

    def _fence(self, reason: str) -> None:
        """Take the node out of service and make its core stop voting, until it has rejoined."""
        if self._fence_reason or self._divergence:
            return
        self._fence_reason = reason
        self._fence_count += 1
        self._has_rejoined = False
        self._reports = {}
        self._driver.post(Forgot())
        self._update_fence_alarm()
        self._wake.set()

    def _update_fence_alarm(self) -> None:
        awaited = ", ".join(map(str, awaited_voters(self._own_report(), self._reports.values())))
        if awaited:
            remedy = f"It waits for every other voter to run this release and answer; missing: {awaited}"
        else:
            remedy = "It waits for a leader with a complete log to repair it (docs/log_repair.md)"
        self._alarms.activate(FENCED, f"the node may have forgotten votes or entries: {self._fence_reason}. {remedy}")

    @property
    def _fence_id(self) -> bytes:
        """A unique id of the current fence. Peers echo it, so that replies to an earlier fence can be ignored."""
        return f"{self._at_start.run_id}-{self._fence_count}".encode()

    @property
    def _needs_reports(self) -> bool:
        """Whether this node is fenced and should keep asking its peers where their logs end."""
        if not self._fence_reason:
            return False
        # Without a leader, the best log may have lost an unsynced end since its report. Under a leader, new reports
        # would keep raising the floor that this node is catching up to.
        return not self._has_rejoined or self._core.leader_id == NOBODY

    def _request_reports(self) -> None:
        if self._needs_reports:
            for peer in self._sent_marks:
                self._notify(peer, LOG_REQUEST_KIND, self._fence_id)
            self._try_to_rejoin()

    def _own_report(self) -> LogReport:
        """Return a report of this node's log for a fenced node. A diverged log is reported as empty."""
        core = self._core
        position = (0, 0) if self._divergence else (core.log.last_term, core.log.last_index)
        return LogReport(
            core.node_id, core.settings.incarnation, core.term, position, core.configuration, self.stored.damaged_end
        )

    def _receive_request(self, source: NodeId, request: bytes) -> None:
        self._notify(source, LOG_REPORT_KIND, msgspec.msgpack.encode((request, self._own_report())))

    def _receive_report(self, source: NodeId, body: bytes) -> None:
        """Record a peer's report of where its log ends, and rejoin the cluster if enough peers have reported."""
        answer = _decode(body, tuple[bytes, LogReport])
        if answer is None:
            return
        request, report = answer
        if request != self._fence_id or not self._needs_reports:
            return

        if source in self._conflicts:  # this node can never get the entries of another history
            report = replace(report, position=(0, 0))
        self._reports[source] = report
        self._try_to_rejoin()

    def _try_to_rejoin(self) -> None:
        """Let the core rejoin if the reports that have arrived are sufficient."""
        self._update_fence_alarm()
        own_report = self._own_report()
        if self._core.configuration_index < self._shared_index and is_alone(own_report, self._reports.values()):
            return  # no report names the forgotten voters yet
        event = rejoin_event(own_report, self._reports.values())
        if event is not None and self._core.fence is not None:  # ``Forgot`` may still be queued
            self._driver.take(event)
            self._has_rejoined = True

    # --- diverging ---------------------------------------------------------------------------------------------------

    def accepts(self, message: Message) -> bool:
        """Return whether a peer's message may be passed to the Raft core.

        If the message shows that the current leader's history contradicts this node's, also fence the node for good.
        """
        if self._divergence:
            return False
        # Only messages that change the log can contradict this node's history.
        if type(message) is not AppendEntries and type(message) is not InstallSnapshot:
            return message.source not in self._conflicts

        core = self._core
        if core.fence is not None and core.fence.floor is None:
            return False  # without the voters' reports, a fenced node cannot tell whether that leader is current

        if message.source in self._conflicts:
            problem = self._conflicts[message.source]
        else:
            problem = contradiction(core, message, self._committed_index)
        if problem and message.term >= core.term:  # a deposed leader is only ignored
            self._diverge(f"the leader, node {message.source}, has another history: {problem}")
        return not problem

    def _diverge(self, reason: str) -> None:
        """Fence the node for good, which preserves its log and its state."""
        self._divergence = reason
        self._fence_reason = ""
        self._driver.post(Forgot())
        self._alarms.activate(
            LOG_DIVERGED,
            f"{reason}. A data directory was probably rolled back, and this node may have the only copy of "
            "acknowledged writes. Stop it and save them (telegraft backup --config); then restore that backup, or "
            "replace this node",
        )
        self._wake.set()
