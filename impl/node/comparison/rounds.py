"""Compares the states of the replicas: periodically, after a start, for each snapshot, and on request.

*A round.* The leader announces its commit index. The announcement precedes any later commit on the same stream, so each
member can stop there and open a view of its state. It exports the view on a thread, hashes the bytes, and sends the
digest to the leader, which passes the digests on. Each member then draws its own conclusion
(``telegraft.impl.node.comparison.tally``). Nothing is logged or resent: a member that misses a round asks for another.

*Snapshots.* A member that needs a snapshot writes the bytes that it hashes, so comparing it costs no second export.
Other rounds are *full*: they also verify what snapshots omit, such as indexes.

*Bulk.* If the state has much ``Bulk``, the periodic rounds and those after a start are *abridged*, and have their own
pace. Snapshots, rebuilds and operators still compare everything.

*Pace.* The pause after a full round is a multiple of the time that an export has taken, which bounds the share of the
time spent on them. An export also seems slow if the process was frozen, so a long pause needs several slow rounds.
"""

import hashlib
import math
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

import msgspec
import structlog
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import DISPUTED, DIVERGED, FENCED, Alarms
from telegraft.impl.node.comparison.tally import TRUSTED, Reading, Round, Tally
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.captures import Captures
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.service import ComparisonResult, ComparisonView, LastComparison, NotDone
from telegraft.impl.node.state_machine import Application, SnapshotAbandoned, SnapshotSource, StateMachine
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import NOBODY, Configuration, NodeId
from telegraft.impl.raft.progress import Progress
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.stall import run_until_stalled

COMPARISON_KIND = 105
"""The kind of the messages between nodes. The number is part of the wire format."""

PAUSE_RATIO = 50
"""The pause between periodic rounds, as a multiple of the duration of an export."""

IDLE_PAUSE_RATIO = 200
"""The same if nothing was written since the last round."""

MIN_PAUSE_RATIO = 20
"""The same before a round for a node that has started, and before failed work is repeated."""

MIN_PAUSE_S = 1.0

MAX_WAIT_S = 3600.0
"""The longest pause or timeout that is derived from the duration of exports."""

MAX_OUTLIER_WAIT_S = 300.0
PACE_ROUNDS = 5
"""A wait is longer than that only if this many full rounds in a row were slow enough for it."""

MAX_BACKOFF_S = 60.0
"""The longer a cluster is idle, the longer it pauses, up to this."""

ASK_S = 0.25
"""The time after which a member repeats its request for a round."""

MIN_PEER_TIMEOUT_S = 2.0
PEER_TIMEOUT_RATIO = 10
"""A member waits for peers that are this many times slower than itself, and longer if they have been late."""

MIN_BULK_BYTES_PER_S = 10 * 1024 * 1024
"""A member waits for peers that export their bulk this slowly. It may never have exported its own."""

MAX_RUNNING_ROUNDS = 2
"""The rounds that a member works on at a time. The next may be announced before it has finished the last."""

OPERATOR_ATTEMPTS = 5
"""The rounds for an operator's request while members are busy, or abandon their exports under heavy writes."""

KEPT_ROUNDS = 16
"""The rounds for which late digests are still accepted."""


ReadState = Callable[[Callable[[bytes], object] | None], Awaitable[None]]
"""Exports the state of a round, passes each block to the argument, and returns once the round has its result."""

log = structlog.get_logger()


class _Request(msgspec.Struct, frozen=True, array_like=True, tag=0):
    is_full: bool
    is_paced: bool = False
    is_abridged: bool = False


class _Announcement(msgspec.Struct, frozen=True, array_like=True, tag=1):
    round: Round


class _Readings(msgspec.Struct, frozen=True, array_like=True, tag=2):
    round_id: str
    readings: dict[NodeId, Reading]


_Message = _Request | _Announcement | _Readings
_decoder: msgspec.msgpack.Decoder[_Message] = msgspec.msgpack.Decoder(_Message)


class ComparisonStatistics(msgspec.Struct):
    """Counters since process start, and the current pace."""

    rounds: int = 0  # in which this node read its state
    seconds: float = 0.0  # spent on exports that wrote no snapshot
    interval_s: float = 0.0  # between periodic rounds (gauge)
    age_s: float = 0.0  # since the last round, or else since the start (gauge)


class _Pace:
    """Derives pauses and timeouts from the durations of exports."""

    def __init__(self) -> None:
        self._export_s = 0.0  # the longest export since, and including, the last full round
        self._full_exports_s = deque([0.0], maxlen=PACE_ROUNDS)  # the exports of the last full rounds

    def note(self, duration_s: float, *, is_full: bool) -> None:
        if is_full:
            self._export_s = 0.0  # the state may have shrunk
            self._full_exports_s.append(duration_s)
        self._export_s = max(self._export_s, duration_s)

    def wait_s(self, ratio: int) -> float:
        """Return a bounded multiple of the duration of an export."""
        limit_s = max(MAX_OUTLIER_WAIT_S, ratio * min(self._full_exports_s))
        return min(ratio * self._export_s, limit_s, MAX_WAIT_S)

    @property
    def min_pause_s(self) -> float:
        return max(MIN_PAUSE_S, self.wait_s(MIN_PAUSE_RATIO))


@dataclass(eq=False)
class Participation:
    """This node's part in one round."""

    round: Round
    leader_id: NodeId
    number: int  # counts the rounds of this process
    tally: Tally
    state: SnapshotSource | None = None
    damage: Exception | None = None  # why the state is unreadable
    reported_s: float = math.inf  # when this node had its own reading
    was_read: bool = False
    result: ComparisonResult = "unconfirmed"
    duration_s: float = 0.0
    done: trio.Event = field(default_factory=trio.Event)

    @property
    def is_complete(self) -> bool:
        return all(member in self.tally.readings for member in self.round.invited)

    def is_final(self, member: NodeId) -> bool:
        return self.is_complete or self.tally.is_final(member)


@dataclass(eq=False, repr=False, kw_only=True)
class Comparisons:
    """Takes part in the comparisons of states and, on the leader, begins them."""

    run_id: str
    driver: Driver
    applier: Applier[Any]
    captures: Captures
    application: Application
    alarms: Alarms
    environment: Environment
    run_blocking: RunBlocking
    notify: Callable[[NodeId, int, bytes], None]
    start_task: Callable[..., None]
    export: Callable[[Participation, ReadState], Awaitable[None]]
    """Reads the state in a round that could confirm a snapshot, with or without writing one."""
    on_diverged: Callable[[Participation], None]

    def __post_init__(self) -> None:
        self._node_id = self.driver.core.node_id
        self._rounds: dict[str, Participation] = {}  # oldest first
        self._running: list[Participation] = []
        self._last_begun = 0  # this and the next two hold a ``Participation.number``
        self._last_concluded = 0
        self._last_concluded_full = 0
        self._changed = trio.Event()

        self._peer_delay_s = 0.0  # how long after this node's reading a majority last agreed
        self._pace = _Pace()
        self._periodic_pace = _Pace()  # ignores the exports that include much bulk
        self._sample_turns = count(self.applier.applied_index)  # so that each process begins elsewhere
        self._full_round_ended_s = -math.inf  # when the last full round ended
        self._full_round_index = 0
        self._idle_since_s = 0.0  # when the first round at that index ended
        self._started_s = math.inf
        self._next_check_s = -math.inf
        self._needs_check = self.driver.core.term > 0  # a new node has no state to check

        self._last: LastComparison | None = None
        self._last_s = self.environment.timer_s()
        self._counters = ComparisonStatistics()
        self.progress_bytes = 0
        """A count that grows while a state is exported."""

    def check_invariants(self) -> None:
        assert len(self._running) <= MAX_RUNNING_ROUNDS, "the views of the state are bounded"
        assert not any(part.done.is_set() for part in self._running), "a finished round is not running"
        assert self._last_concluded_full <= self._last_concluded <= self._last_begun, "only begun rounds conclude"
        assert self._counters.rounds <= self._last_begun, "a round is counted once"
        assert (self._last is None) == (self._last_concluded == 0), "each conclusion is reported"
        assert self._peer_delay_s >= 0, "fast peers do not shorten the timeout"

        finished = [part for part in self._rounds.values() if part.done.is_set()]
        assert len(finished) <= KEPT_ROUNDS + MAX_RUNNING_ROUNDS + 1, "old rounds are forgotten"
        for part in finished:
            assert part.state is None, "a finished round holds no view of the state"
            assert part.was_read or part.result == "unconfirmed", "only a state that was read has a result"

    @property
    def is_possible(self) -> bool:
        """Whether this node is a member, and so takes part in comparisons."""
        return self.driver.core.configuration.member(self._node_id) is not None

    @property
    def needs_peers(self) -> bool:
        """Whether a snapshot needs the confirmation of other members."""
        return self.is_possible and bool(self.driver.core.peers)

    @property
    def must_abstain(self) -> bool:
        """Whether this node must stay out of comparisons, because of an alarm that stops service.

        If its log has diverged or its files are gone, its state proves nothing, and may be the only copy of writes.
        """
        return any(kind not in (DIVERGED, FENCED) for kind in self.alarms.all_blocking())

    @property
    def peer_timeout_s(self) -> float:
        """How long to wait for a peer to export its state."""
        return self._peer_timeout_s(is_abridged=False)

    def _peer_timeout_s(self, *, is_abridged: bool) -> float:
        pace = self._periodic_pace if is_abridged else self._pace
        export_s = pace.wait_s(PEER_TIMEOUT_RATIO)
        if self.application.bulk is not None and not is_abridged:
            export_s = max(export_s, self.application.bulk.size_bytes() / MIN_BULK_BYTES_PER_S)
        return MIN_PEER_TIMEOUT_S + export_s + 2 * self._peer_delay_s

    @property
    def min_pause_s(self) -> float:
        """How long to wait before repeating work that makes all members export their states."""
        return self._pace.min_pause_s

    @property
    def _interval_s(self) -> float:
        """The pause between periodic rounds. It is longer if nothing was written since the last one."""
        interval_s = max(self.environment.limits.comparison_period_s, self._periodic_pace.wait_s(PAUSE_RATIO))
        if self.driver.core.commit_index > self._full_round_index:
            return interval_s
        idle_s = self._full_round_ended_s - self._idle_since_s
        return max(interval_s, self._periodic_pace.wait_s(IDLE_PAUSE_RATIO), min(idle_s, MAX_BACKOFF_S))

    def note_export(self, duration_s: float, *, is_full: bool = False, is_abridged: bool = False) -> None:
        """Adapt the pace to the duration of an export: the state may have grown since the last full round."""
        self._pace.note(duration_s, is_full=is_full and not is_abridged)
        if is_abridged or not self.application.has_bulk:
            self._periodic_pace.note(duration_s, is_full=is_full)

    # --- asking for a round ------------------------------------------------------------------------------------------

    def check(self) -> None:
        """Request a comparison round if one is due. Called on Raft ticks.

        The leader requests rounds periodically. Any node requests one while its own state needs confirmation, as it
        does after a restart.
        """
        now_s = current_time()
        if now_s < self._next_check_s:
            return
        self._next_check_s = now_s + ASK_S
        self._started_s = min(self._started_s, now_s)

        due_s = max(self._full_round_ended_s, self._started_s) + self._interval_s
        if self.captures.postpones(due_s):
            return
        if self.driver.core.leader is not None and now_s >= due_s:
            self._ask(_Request(is_full=True, is_abridged=self.application.has_bulk))
        elif self._needs_check and not self.driver.catch_up.backlog and not self._running and self._is_pause_over():
            self._ask(_Request(is_full=True, is_paced=True, is_abridged=self.application.has_bulk))

    async def end_exports_on_exit(self) -> None:
        """Background task: abort the running exports when the node stops, so that they do not delay shutdown."""
        try:
            await trio.sleep_forever()
        finally:
            for part in self._running:
                _close(part.state)

    def _is_pause_over(self) -> bool:
        return current_time() >= self._full_round_ended_s + self._periodic_pace.min_pause_s

    async def compare(self, *, is_full: bool, unless: Callable[[], bool] = lambda: False) -> Participation | None:
        """Request a new comparison round, wait until this node has finished it, and return its ``Participation``.

        Return None if no round begins in time, or if ``unless()`` becomes true before one does.
        """
        begun = self._last_begun
        deadline = current_time() + self.peer_timeout_s
        while True:
            for part in self._rounds.values():
                if part.number > begun and part.round.satisfies(is_full=is_full):
                    await part.done.wait()
                    return part
            if unless():
                return None

            changed = self._changed
            if self._running:  # waiting for an earlier round does not count toward the timeout
                deadline = current_time() + self.peer_timeout_s
            if not self._running or is_full:  # only a full round may begin beside another
                is_asked = self._ask(_Request(is_full))
                if not is_asked or current_time() >= deadline:
                    return None
            with trio.move_on_after(ASK_S):
                await changed.wait()

    async def compare_all(self) -> ComparisonView:
        """Run a full round, and return the result of every member. Raises ``NotDone``."""
        for attempt in range(OPERATOR_ATTEMPTS):
            if attempt:
                await trio.sleep(ASK_S)
            part = await self._complete_round()
            results = {part.tally.result(member) for member in part.round.invited}
            was_abandoned = any(reading.was_abandoned for reading in part.tally.readings.values())
            if "diverged" in results or "disputed" in results or not was_abandoned:
                break

        members = [member.node_id for member in self.driver.core.configuration.members]
        return ComparisonView(part.round.index, {member: part.tally.result(member) for member in members})

    async def _complete_round(self) -> Participation:
        """Run a full round, and wait a limited time for the readings of all members. Raises ``NotDone``."""
        if self.must_abstain:
            self.alarms.check_in_service()
        part = await self.compare(is_full=True)
        if part is None:
            raise NotDone(reasons.NO_LEADER, f"node {self._node_id} found no leader to begin a comparison")
        await self._wait_until(lambda: part.is_complete)
        return part

    def _ask(self, request: _Request) -> bool:
        """Ask the leader for a round. Return False if there is no leader, or this node cannot take part."""
        leader_id = self.driver.core.leader_id
        if leader_id == NOBODY or not self.is_possible or self.must_abstain:
            return False
        self._send(leader_id, request)
        return True

    # --- messages ----------------------------------------------------------------------------------------------------

    def _send(self, target: NodeId, message: _Message) -> None:
        if target == self._node_id:
            self._handle(target, message)
        else:
            self.notify(target, COMPARISON_KIND, msgspec.msgpack.encode(message))

    def receive(self, source: NodeId, body: bytes) -> None:
        try:
            message = _decoder.decode(body)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        self._handle(source, message)

    def _handle(self, source: NodeId, message: _Message) -> None:
        """Handle a request for a comparison round, the announcement of a round, or the members' digests."""
        match message:
            case _Request():
                if self._may_announce(source, message):
                    self._announce(source, message)
            case _Announcement():
                if source == self.driver.core.leader_id:
                    self._join(source, message.round)
                else:  # an empty reading, so that the sender does not wait for this node
                    self._send(source, _Readings(message.round.round_id, {self._node_id: Reading()}))
            case _Readings():
                part = self._rounds.get(message.round_id)
                if part is not None:
                    self._add_readings(part, message.readings)

    def _may_announce(self, source: NodeId, request: _Request) -> bool:
        """Return whether this node is the leader and may now begin the comparison round that ``source`` requests."""
        core = self.driver.core
        if core.leader is None or not self.is_possible or core.configuration.member(source) is None:
            return False
        if core.log.term_at(core.commit_index) != core.term:
            return False  # a follower may have applied more than this leader knows to be committed
        if request.is_paced and not self._is_pause_over():
            return False
        # A full round may overlap a snapshot's round. Otherwise back-to-back snapshots could starve it.
        is_busy = any(
            part.round.satisfies(is_full=request.is_full, is_abridged=request.is_abridged) for part in self._running
        )
        return not is_busy and len(self._running) < MAX_RUNNING_ROUNDS

    def _announce(self, requester: NodeId, request: _Request) -> None:
        """Begin a comparison round at the commit index, inviting the requester and all members that can take part."""
        core = self.driver.core
        assert core.leader is not None, "only the leader begins a round"
        peers = [peer for peer, progress in core.progress.items() if _can_take_part(progress)]
        announced = Round(
            round_id=f"{self.run_id}-{self._last_begun}",
            index=core.commit_index,
            is_full=request.is_full,
            is_abridged=request.is_abridged,
            configuration=Configuration(voters=core.configuration.voters, outgoing=core.configuration.outgoing),
            invited=tuple(sorted({self._node_id, requester, *peers})),
        )
        for member in announced.invited:
            self._send(member, _Announcement(announced))

    def _add_readings(self, part: Participation, readings: dict[NodeId, Reading]) -> None:
        """Record members' digests for a round. The round's leader also relays them to the members that need them."""
        tally = part.tally
        # A member that has its result needs no more readings, unless the round is full: an operator may want them all.
        served = [member for member in tally.readings if not part.round.is_full and part.is_final(member)]

        was_agreed = bool(tally.agreeing())
        tally.readings.update(readings)
        if tally.agreeing() and not was_agreed:
            delay_s = max(current_time() - part.reported_s, 0.0)
            self._peer_delay_s = min(delay_s, self.peer_timeout_s)  # or a paused peer would inflate the timeout
        self._notify_waiters()

        if part.leader_id == self._node_id and len(tally.readings) > 1:
            for member in sorted(tally.readings.keys() - {self._node_id, *served}):
                self._send(member, _Readings(part.round.round_id, tally.readings))

    def _notify_waiters(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def _wait_until(self, condition: Callable[[], bool], *, is_abridged: bool = False) -> None:
        with trio.move_on_after(self._peer_timeout_s(is_abridged=is_abridged)):
            while not condition():
                await self._changed.wait()

    # --- taking part -------------------------------------------------------------------------------------------------

    def _join(self, leader_id: NodeId, announced: Round) -> None:
        """Record an announced round and start reading the state. If that is not possible, report an empty reading."""
        self._last_begun += 1
        part = Participation(announced, leader_id, self._last_begun, Tally(announced.configuration))
        self._rounds[announced.round_id] = part
        finished = [earlier for earlier in self._rounds.values() if earlier.done.is_set()]
        for oldest in finished[:-KEPT_ROUNDS]:
            del self._rounds[oldest.round.round_id]

        if len(self._running) >= MAX_RUNNING_ROUNDS or self.must_abstain:
            self._report(part, Reading(was_abandoned=not self.must_abstain))  # if only busy, it can join the next
            part.done.set()
            return

        self._running.append(part)
        # The job is scheduled before the next message, which may commit later entries.
        opened = self.applier.schedule(partial(self._open, part), _close, announced.index)
        self.start_task(self._take_part, part, opened)
        self._notify_waiters()

    def _open(self, part: Participation, machine: StateMachine) -> SnapshotSource | None:
        """On the state machine's thread, open a view of the state if it is still at the round's index."""
        if machine.applied_index != part.round.index:
            return None
        started_s = self.environment.timer_s()
        try:
            if part.round.is_abridged and self.application.bulk is not None:
                return self.application.bulk.open_abridged(machine, next(self._sample_turns))
            return machine.open_snapshot(verify=part.round.is_full)
        except self.application.storage_errors as error:
            if self.application.is_damage(error):
                part.damage = error
            else:
                log.warning("the state cannot be opened for a comparison", error=str(error))
            return None
        finally:
            part.duration_s = self.environment.timer_s() - started_s

    async def _take_part(self, part: Participation, opened: Callable[[], Awaitable[SnapshotSource | None]]) -> None:
        """Do this node's work in a comparison round, and then set ``part.done``.

        ``opened`` waits for a view of the state at the round's index. It returns None if that view is unavailable.
        """

        async def progress() -> object:
            """Return a value that changes for as long as the state is worth waiting for."""
            index = self.applier.applied_index
            if index == part.round.index and not self.driver.core.durability.disk_full:
                return current_time()  # opening the state may take long
            return index, self.captures.progress()

        try:
            part.state = await run_until_stalled(opened, progress, MIN_PEER_TIMEOUT_S)
            if part.state is None or part.round.is_abridged or not self.needs_peers:
                await self._read(part)
            else:
                await self.export(part, partial(self._read, part))
        finally:
            _close(part.state)
            part.state = None
            self._running.remove(part)

        if part.round.is_full:
            self._full_round_ended_s = current_time()
            if part.round.index != self._full_round_index:
                self._idle_since_s = self._full_round_ended_s
            self._full_round_index = part.round.index
            self._needs_check = part.result not in TRUSTED
        part.done.set()
        self._notify_waiters()

    async def _read(self, part: Participation, write: Callable[[bytes], object] | None = None) -> None:
        """Export the state, compare its digest with those of the other members, and set ``part.result``.

        If ``write`` is given, it receives each exported block, so that the same export can serve as a snapshot.
        """
        reading = Reading(is_damaged=part.damage is not None)
        if part.state is not None:
            reading = await self.run_blocking(self._digest, part, part.state, write)
            is_full = part.round.is_full and reading.digest is not None
            self.note_export(part.duration_s, is_full=is_full, is_abridged=part.round.is_abridged)
            if write is None:
                self._counters.seconds += part.duration_s

        self._report(part, reading)
        if reading.digest is None and not reading.is_damaged:
            return

        await self._wait_until(partial(part.is_final, self._node_id), is_abridged=part.round.is_abridged)
        part.was_read = True
        part.result = part.tally.result(self._node_id)
        self._counters.rounds += 1

        # Ignore this result if a later round has already concluded. If this round found damage, only a later full
        # round overrides it, because other rounds do not look for every kind of damage.
        concluded = self._last_concluded if part.damage is None else self._last_concluded_full
        if part.number > concluded:
            self._last_concluded = max(self._last_concluded, part.number)
            if part.round.is_full and not part.round.is_abridged:
                self._last_concluded_full = part.number
            self._conclude(part)

    def _digest(self, part: Participation, state: SnapshotSource, write: Callable[[bytes], object] | None) -> Reading:
        """On a thread, export the state and hash it. Each block also goes to ``write``."""
        exported = hashlib.sha256()

        def consume(block: bytes) -> None:
            exported.update(block)
            self.progress_bytes += len(block)
            if write is not None:
                write(block)

        started_s = self.environment.timer_s()
        try:
            state.write_to(consume)
            return Reading(self.application.digest(state, exported.digest()))
        except SnapshotAbandoned:
            return Reading(was_abandoned=True)
        except self.application.storage_errors as error:
            if not self.application.is_damage(error):
                raise
            part.damage = error
            return Reading(is_damaged=True)
        finally:
            part.duration_s += self.environment.timer_s() - started_s

    def _report(self, part: Participation, reading: Reading) -> None:
        part.reported_s = current_time()
        readings = {self._node_id: reading}
        self._add_readings(part, readings)
        if part.leader_id != self._node_id:
            self._send(part.leader_id, _Readings(part.round.round_id, readings))

    def _conclude(self, part: Participation) -> None:
        """Act on this node's result: rebuild a diverged state, and update the alarms."""
        assert part.was_read, "a node concludes only from a state that it has read"
        index = part.round.index
        self._last = LastComparison(part.result, index, age_ms=0)
        self._last_s = self.environment.timer_s()

        if part.result == "diverged":
            self.on_diverged(part)
            assert DIVERGED in self.alarms, "a wrong state is out of service"
        if part.result == "disputed":
            self._needs_check = True
            groups = " against ".join("+".join(map(str, group)) for group in part.tally.groups())
            self.alarms.activate(
                DISPUTED,
                f"the states differ at entry {index} (node {groups}) and no majority agrees, so none is replaced and "
                "no snapshot is taken",
            )
        elif part.result != "unconfirmed":
            self.alarms.clear(DISPUTED)

    # --- status ------------------------------------------------------------------------------------------------------

    def last(self) -> LastComparison | None:
        """Return the last round in which this process read its state."""
        if self._last is None:
            return None
        return self._last.after(self.environment.timer_s() - self._last_s)

    def statistics(self) -> ComparisonStatistics:
        age_s = self.environment.timer_s() - self._last_s
        return msgspec.structs.replace(self._counters, interval_s=self._interval_s, age_s=age_s)


def _can_take_part(progress: Progress) -> bool:
    has_answered = progress.silent_ticks is not None
    return has_answered and progress.reachable and progress.snapshot is None


def _close(state: SnapshotSource | None) -> None:
    if state is not None:
        state.close()
