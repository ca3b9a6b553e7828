"""Keeps a node that has forgotten votes or entries from doing harm, and contains the harm if nobody could tell.

*Noticing.* Nodes send each other a ``Mark`` of their progress and store the marks of their peers. A handshake returns
the stored mark, so a node learns that its directory was rolled back before it gets any other message of that peer. A
leader also tells a member that rejects entries which it had acknowledged. ``telegraft.impl.node.disk.log_repair``
notices damage.

*Fencing.* Such a node goes out of service and takes a new incarnation. It handles no Raft message until that is stored.
``telegraft.impl.node.integrity.rejoin`` lifts the fence.

*Diverging.* If a leader contradicts this node's history (``telegraft.impl.raft.divergence``), this node may have the
only copy of acknowledged writes. It is then fenced for good: it never rejoins, so its log and its state stay as they
are.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from random import Random

import msgspec
import trio
from msgspec.structs import replace

from telegraft.impl.node.alarms import FENCED, LOG_DIVERGED, LOG_END_LOST, Alarms
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.configuration import all_voters
from telegraft.impl.raft.divergence import Landmark, Landmarks, conflict, contradiction
from telegraft.impl.raft.events import Forgot
from telegraft.impl.raft.messages import NOBODY, AppendEntries, HardState, InstallSnapshot, Member, Message, NodeId
from telegraft.impl.raft.quorum import has_quorum
from telegraft.impl.runtime.event_loop import Wakeup, current_time
from telegraft.impl.storage.errors import DiskFull, StorageFailed
from telegraft.impl.storage.incarnation_file import IncarnationFile, is_same_directory
from telegraft.impl.storage.repair.integrity_file import Integrity, IntegrityFile, Mark
from telegraft.impl.transport.framing import Hello

MARK_KIND = 113
LOSS_KIND = 114
"""Kinds of messages between nodes. The numbers are part of the wire format, in which 115 and 116 are retired."""

MARK_PERIOD_S = 1.0
"""How often a mark that has changed is sent and stored. The first mark of a process is not delayed."""


WAITING = "It waits for the leader to repair it"


class _History(msgspec.Struct, frozen=True, array_like=True):
    """The content of ``Hello.history``."""

    landmarks: tuple[Landmark, ...] = ()  # the sender's
    mark: Mark | None = None  # the latest that the sender has of the target


def _decode[T](body: bytes, kind: type[T]) -> T | None:
    """Decode a peer's message as type ``kind``. Return None if it is malformed."""
    with suppress(msgspec.MsgspecError, ValueError, RecursionError):
        return msgspec.msgpack.decode(body, type=kind)
    return None


class LogGuard:
    """Fences one node when necessary, and is a witness for its peers."""

    def __init__(
        self,
        file: IntegrityFile,
        incarnation_file: IncarnationFile,
        entropy: Random,
        run_id: str,
        driver: Driver,
        alarms: Alarms,
        notify: Callable[[NodeId, int, bytes], None],
        run_blocking: RunBlocking,
    ) -> None:
        self._file = file
        self._incarnation_file = incarnation_file
        self._entropy = entropy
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
        }

        stored = file.stored
        self._at_start = Mark(core.incarnation, run_id, stored.runs, core.term, core.log.last_index)
        self._runs = stored.runs + 1  # the starts of this node, including this one
        self._peer_marks = dict(stored.marks)
        self._sent_marks: dict[NodeId, Mark | None] = {}  # the last to each peer whose handshake was checked
        self._conflicts: dict[NodeId, str] = {}  # the peers with another history

        self.landmarks = Landmarks(stored.landmarks)
        self.landmarks.committed(core.log.slice(1, core.commit_index))

        # The core starts from the applied index, which is far behind if the state is kept in memory.
        in_log = [index for index, term, _ in stored.landmarks if core.log.matches(index, term)]
        self._committed_index = max(in_log, default=0)

        self.incarnations = incarnation_file.stored
        """What the incarnation file should hold."""
        self._is_listed = not self.incarnations.fenced  # whether a leader has been seen to count this incarnation
        self._incarnations_stored = Wakeup()
        self._last_sender: NodeId = NOBODY  # of an append or a snapshot
        self._divergence = ""  # how a peer has contradicted this node's history

        if stored.diverged:
            self._diverge(stored.diverged)
        self.report(WAITING)
        if stored.unrepaired:
            alarms.activate(
                LOG_END_LOST,
                f"the end of the log was damaged and no other voter has a copy, so {stored.unrepaired_loss}. Check "
                f"them, move {stored.unrepaired} out of the data directory, and restart the node",
            )

    def check_invariants(self) -> None:
        assert self.incarnations.current not in self.incarnations.retired, "a retired incarnation never returns"
        assert self.stored.runs <= self._runs, "the count of starts never falls"
        if self._divergence:
            assert LOG_DIVERGED in self._alarms, "a node with another history is out of service"
            assert FENCED not in self._alarms, "a node with another history awaits no repair"
        elif self.incarnations.fenced:
            assert FENCED in self._alarms, "a fenced node is out of service"

    @property
    def stored(self) -> Integrity:
        return self._file.stored

    async def run(self) -> None:
        """Background task: keep both files current, and send progress marks. Raises ``StorageFailed``."""
        while True:
            self._wake = trio.Event()
            if self.incarnations != self._incarnation_file.stored:
                await self._try_to_store(self._incarnation_file.save, self.incarnations)
                self._incarnations_stored.notify()
            integrity = self._to_store()
            if integrity != self.stored or self._file.was_damaged:
                await self._try_to_store(self._file.save, integrity)

            # Act only on a change that is stored, so that a crash cannot undo it.
            if not self.incarnations.fenced and not self._incarnation_file.stored.fenced:
                self._alarms.clear(FENCED)
            self._send_marks()
            await self._wake.wait()

    async def _try_to_store[T](self, save: Callable[[T], None], content: T) -> None:
        """Write a file. If the disk is full or the directory is gone, leave it to a later attempt."""
        try:
            await self._run_blocking(save, content)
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
        if self._to_store() != self.stored or self.incarnations != self._incarnation_file.stored:
            self._wake.set()

    def _to_store(self) -> Integrity:
        """Return what the integrity file should hold now."""
        if not self._is_incarnation_stored:
            return self.stored  # a later count of starts would hide the rollback from the next process

        integrity = replace(self.stored, diverged=self._divergence)
        if self.incarnations.retired:
            integrity = replace(integrity, incarnation=self.incarnations.current)
        if not self.incarnations.fenced:
            integrity = replace(integrity, damaged_end=(0, 0))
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
        self._check_incarnation(hello.expects)
        history = _decode(hello.history, _History)
        if history is None:  # it is malformed
            self._sent_marks.pop(peer, None)
            return

        if problem := conflict(self.landmarks.all(), history.landmarks):
            self._conflicts[peer] = problem  # a fence would come too late, and that peer could not help to end it
        elif history.mark is not None:
            self._check_incarnation(history.mark.incarnation)
            self._check_mark(peer, history.mark)
            if self.incarnations.fenced and history.mark.reclaims_vote:  # it was rolled back in the midst of a repair
                self.reclaim_vote()
        if hello.lineage is not None and hello.lineage.voters != (self._core.node_id,):
            self._check_growth(peer, hello.configuration_index)

        self._sent_marks[peer] = None
        self._wake.set()

    def _check_growth(self, peer: NodeId, index: int) -> None:
        """Fence this node if its log makes it the only voter, but it has forgotten that others were added.

        ``index`` is the log index of a committed configuration with other voters, which ``peer`` has reported.
        """
        core = self._core
        is_sole_voter = all_voters(core.configuration) == {core.node_id}
        if not is_sole_voter or index <= core.configuration_index or self._divergence:
            return
        if peer in self._conflicts:
            self._diverge(f"this node has led alone, but node {peer} knows more voters: {self._conflicts[peer]}")
        elif not self.incarnations.fenced:
            self._fence(f"node {peer} knows more voters")

    def _check_incarnation(self, incarnation: int) -> None:
        """Fence this node if a peer knows an incarnation of its directory that the directory itself does not."""
        known = self.incarnations
        if is_same_directory(incarnation, known.current) and incarnation not in (known.current, *known.retired):
            self._fence("its data directory is from before an earlier repair", incarnation)

    def _check_mark(self, peer: NodeId, mark: Mark) -> None:
        """Fence this node if it is behind ``mark``, the progress that it once reported to ``peer``."""
        if mark.incarnation != self.incarnations.current:
            return

        start = self._at_start
        if mark.run_id == start.run_id:  # a virtual machine can be rolled back with its memory
            is_rolled_back = mark.term > self._core.term or mark.index > self._core.log.last_index
        else:
            self._runs = max(self._runs, mark.runs + 1)
            has_lost_count = start.term > 0 and not start.runs  # with the integrity file, which holds no promise
            has_missed_runs = mark.runs > start.runs and not has_lost_count
            is_rolled_back = has_missed_runs or mark.term > start.term or mark.index > start.index
        if is_rolled_back:
            self._fence(f"its data directory is older than node {peer} has seen it")

    def _send_marks(self) -> None:
        """Send this node's durable progress (its mark) to each peer that has not been sent the current one."""
        core = self._core
        if not self._is_incarnation_stored or self.stored.runs != self._runs:
            return  # a new mark would overwrite the evidence of a rollback

        # A mark claims only what a crash cannot undo, or the crash would look like a rollback.
        is_term_durable = core.durability.holds(HardState(core.term, core.voted_for))
        term = core.term if is_term_durable else self._at_start.term
        mark = Mark(
            self.incarnations.current,
            self._at_start.run_id,
            self._runs,
            term,
            core.released_index,
            self.incarnations.reclaims_vote,
        )
        for peer, sent in self._sent_marks.items():
            if sent != mark:
                self._sent_marks[peer] = mark
                self._notify(peer, MARK_KIND, msgspec.msgpack.encode(mark))

    def _receive_mark(self, source: NodeId, body: bytes) -> None:
        """Remember a peer's progress mark. Only a change of its term or index is stored with a delay."""
        mark = _decode(body, Mark)
        if mark is None:
            return
        known = self._peer_marks.get(source)
        if known is None or replace(known, term=mark.term, index=mark.index) != mark:
            self._wake.set()
        self._peer_marks[source] = mark

    def _receive_loss(self, source: NodeId, body: bytes) -> None:
        """Fence this node, because the leader reports that it lacks entries that it had acknowledged."""
        # Any other notice may be about a retired incarnation.
        if self._is_listed and _decode(body, int) == self._core.term:
            self._fence(f"it lacks entries that it had acknowledged to node {source}")

    # --- fencing -----------------------------------------------------------------------------------------------------

    def _fence(self, reason: str, *forgotten: int) -> None:
        """Take the node out of service, and retire its incarnation and any ``forgotten`` one."""
        if not self._divergence:
            self._renew(reason, *forgotten)
            self.report(WAITING)

    def _renew(self, reason: str, *forgotten: int) -> None:
        self.incarnations = self.incarnations.renewed(reason, self._entropy, forgotten)
        self._is_listed = False
        self._driver.post(Forgot(self.incarnations.current))
        self._wake.set()

    @property
    def _is_incarnation_stored(self) -> bool:
        return self.incarnations.current == self._incarnation_file.stored.current

    @property
    def may_rejoin(self) -> bool:
        """Whether the node is fenced, has stored all about that, and has the cluster's history."""
        is_stored = self.incarnations == self._incarnation_file.stored
        return bool(self.incarnations.fenced) and is_stored and not self._divergence

    @property
    def leader_id(self) -> NodeId:
        """The leader, or else the last node that acted as one.

        A fenced node may be in a later term than the leader, and cannot make it step down, because it does not count.
        """
        return self._core.leader_id or self._last_sender

    async def until_may_rejoin(self) -> None:
        while not self.may_rejoin:
            await self._incarnations_stored.wait()

    def report(self, stage: str) -> None:
        """Raise or update the alarm of a fenced node."""
        reason = self.incarnations.fenced
        if reason and not self._divergence:
            self._alarms.activate(FENCED, f"the node may have forgotten votes or entries: {reason}. {stage}")

    def note_listed(self, incarnation: int) -> None:
        """Record the incarnation that the leader lists for this directory."""
        self._check_incarnation(incarnation)
        self._is_listed = incarnation == self.incarnations.current

    def reclaim_vote(self) -> bool:
        """Record that the fence lasts until the node is a voter again.

        Return whether that is stored, and was sent to the peers, who must know it even if this node dies.
        """
        self.incarnations = replace(self.incarnations, reclaims_vote=True)
        self._wake.set()

        is_sent = all(mark is not None and mark.reclaims_vote for mark in self._sent_marks.values())
        return is_sent and self._incarnation_file.stored.reclaims_vote

    def claims_vote(self, member: Member) -> bool:
        """Return whether a peer has last reported that its repair must return its vote."""
        mark = self._peer_marks.get(member.node_id)
        return mark is not None and mark.reclaims_vote and is_same_directory(mark.incarnation, member.incarnation)

    def lift_fence(self) -> None:
        assert not self._divergence, "a node with another history stays fenced"
        self.incarnations = replace(self.incarnations, fenced="", reclaims_vote=False)
        self._is_listed = True
        self._wake.set()

    # --- diverging ---------------------------------------------------------------------------------------------------

    def accepts(self, message: Message) -> bool:
        """Return whether a peer's message may be passed to the Raft core.

        If the message shows that the current leader's history contradicts this node's, also fence the node for good.
        """
        if self._divergence or not self._is_incarnation_stored:
            return False
        # Only messages that change the log can contradict this node's history.
        if type(message) is not AppendEntries and type(message) is not InstallSnapshot:
            return message.source not in self._conflicts

        core = self._core
        self._last_sender = message.source
        if message.source in self._conflicts:
            problem = self._conflicts[message.source]
        else:
            problem = contradiction(core, message, self._committed_index)

        # A deposed leader is only ignored. But this node's later term deposes nobody if a quorum has another history.
        if problem and (message.term >= core.term or has_quorum(core.configuration, set(self._conflicts))):
            self._diverge(f"the leader, node {message.source}, has another history: {problem}")
        return not problem

    def _diverge(self, reason: str) -> None:
        """Fence the node for good, which preserves its log and its state."""
        self._divergence = reason
        if self._is_listed or self._core.is_voter:
            self._renew(reason)
        self._alarms.activate(
            LOG_DIVERGED,
            f"{reason}. A data directory was probably rolled back, and this node may have the only copy of "
            "acknowledged writes",
        )
        self._alarms.clear(FENCED)
        self._wake.set()
