"""Drives the Raft core: feeds it events and dispatches its effects. Nothing else steps the core.

In one *turn* the driver drains its inboxes, steps the core through each event, and passes the effects to
``EffectHandlers``. Messages go first, so that peers work while this node writes. Turns never await or overlap.

Peer messages and log completions are latency-critical, so they run a turn in the calling task (``take``). Other events
wait for the driver's task (``run``). Proposals and reads are queued separately and batched, so that they share one log
frame and one heartbeat round. Proposals also pass ``telegraft.impl.node.replication.admission_control``.

Each turn first delivers the elapsed ticks. The lease clock is read when reads reach the core, never earlier, because
the lease must hold after the request arrived.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random

import msgspec
import structlog
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.admission_control import PendingWrite, WriteQueue
from telegraft.impl.node.replication.catch_up import CatchUp
from telegraft.impl.raft import Core
from telegraft.impl.raft.divergence import checksum_at
from telegraft.impl.raft.events import (
    Accepted,
    Completed,
    Effects,
    Event,
    Persist,
    Propose,
    Read,
    ReadReady,
    Receive,
    Refused,
    SendChunk,
    StoreChunk,
    Tick,
    Token,
    Withdraw,
)
from telegraft.impl.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Entry,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    NodeId,
    TimeoutNow,
)
from telegraft.impl.raft.progress import Progress
from telegraft.impl.runtime.event_loop import Alarm, Wakeup, current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
lazy from telegraft.impl.node.replication.tracing import Trace

MAX_CATCH_UP_TICKS = 2
"""Extra ticks delivered after a late wake-up. Leases depend on this limit: see ``Settings.lease_ms``."""

ROUNDING = 1e-6
"""A fraction of a tick: a node that wakes up exactly in time for a tick must not miss it by a rounding error."""

SLEEPS_PER_ELECTION_TIMEOUT = 3
"""The longest sleep is the election timeout divided by this. After a pause, a node has counted at most the ticks of one
sleep too many. A follower that hears its leader sleeps from one heartbeat to the next."""

SAMPLE_INTERVAL_S = 0.05
"""Time between two samples of write latency; enough for a display that refreshes every second."""

SAMPLE_LIFETIME_S = 10.0
"""Age at which the latest latency sample is no longer reported."""

_NO_EFFECTS = Effects()


log = structlog.get_logger()


@dataclass(frozen=True)
class EffectHandlers:
    """What the driver calls, mostly for actions that the core requests. They must not block or step the core."""

    send: Callable[[Sequence[Message]], None]
    """Called once per turn with all outgoing messages."""
    persist: Callable[[Persist], None]
    accepted: Callable[[Accepted], None]
    refused: Callable[[Refused], None]
    read_ready: Callable[[ReadReady], None]
    completed: Callable[[Completed], None]
    restore: Callable[[Base], None]
    apply: Callable[[Sequence[Entry]], None]
    send_chunk: Callable[[SendChunk], None]
    store_chunk: Callable[[StoreChunk], None]
    load: Callable[[NodeId], None]
    configured: Callable[[], None]
    """Called when the active configuration changes or is committed."""
    leadership_changed: Callable[[], None]
    """Called when the leader or term changes, or the leader is lost."""
    ticked: Callable[[], None]
    """Called after a turn in which the core's clock advanced."""

    accepts: Callable[[Message], bool]
    """Decides whether the core gets a message of a peer."""
    holds_clock: Callable[[], bool]
    """Decides whether the elapsed ticks are dropped, like those of a pause."""
    take_proposals: Callable[[int, int], tuple[tuple[Token, bytes], ...]]
    """Turns queued writes into entries; see ``Writes.take_proposals``."""
    check_node: Callable[[], None] | None
    """Asserts the node's invariants after the turns of the driver's own tasks, when no other task is mid-step."""


@dataclass(frozen=True, slots=True)
class DriverStatistics:
    """Counters of proposals, reads, leader changes and sampled write latency since process start."""

    proposals: int  # entries handed to the core
    reads: int  # reads handed to the core
    leader_changes: int  # leaders seen by this node
    inbox: int  # queued events (gauge)
    measured_writes: int = 0  # see ``WriteLatencySampler``
    measured_writes_seconds: float = 0.0  # their total latency


class Ticks:
    """Converts elapsed time, in seconds, into Raft ticks and computes the next wake-up time.

    Most ticks only advance counters (``Core.quiet_ticks``), so a node sleeps until the first that may do more. On
    waking, the core first steps through all elapsed ticks, so it never handles a message with an outdated clock.

    Ticks missed while the process was paused are dropped, because a burst of them would start an election on outdated
    information. At most the ticks of the planned sleep plus ``MAX_CATCH_UP_TICKS`` are delivered. A pause may begin
    anywhere within a sleep, so no sleep exceeds a fraction of the election timeout.
    """

    def __init__(self, period_s: float, election_ticks: int, now_s: float) -> None:
        self._period_s = period_s
        self._max_sleep_ticks = election_ticks // SLEEPS_PER_ELECTION_TIMEOUT
        self._next_s = now_s + period_s
        self.planned_sleep_ticks = 0  # quiet ticks that the node sleeps through

    def passed(self, now_s: float) -> int:
        """Return how many Raft clock ticks have elapsed since the last call, omitting any missed during a pause."""
        if now_s < self._next_s:
            return 0

        count = 1 + int((now_s - self._next_s) / self._period_s + ROUNDING)
        is_late = count > self.planned_sleep_ticks + 1
        if is_late:  # the process overslept, so restart the schedule from now
            self._next_s = now_s + self._period_s
        else:
            self._next_s += count * self._period_s
        return min(count, self.planned_sleep_ticks + MAX_CATCH_UP_TICKS)

    def sleep(self, quiet: int, now_s: float) -> float:
        """Return when the node must next wake up, given that Raft has nothing to do for the next ``quiet`` ticks."""
        if now_s < self._next_s:
            self.planned_sleep_ticks = min(quiet, self._max_sleep_ticks)
        else:
            self.planned_sleep_ticks = 0  # a tick became due during the turn
        return self._next_s + self.planned_sleep_ticks * self._period_s


class WriteLatencySampler:
    """Samples write latency on the leader, from arrival until applied: one write at a time, a few per second."""

    def __init__(self) -> None:
        self.index = 0  # log index of the sampled write; 0 if none
        self.due_s = 0.0  # earliest time of the next sample
        self.measured = 0
        self.total_s = 0.0
        self._since_s = 0.0
        self._latest_s: float | None = None
        self._ended_s = -math.inf

    def begin(self, index: int, since_s: float) -> None:
        """Start measuring the latency of the write at log index ``index``, which arrived at time ``since_s``."""
        self.index = index
        self._since_s = since_s
        self.due_s = math.inf

    def end(self, now_s: float) -> None:
        """Record the latency of the write that is being measured, which was applied at time ``now_s``."""
        self._latest_s = now_s - self._since_s
        self.total_s += self._latest_s
        self.measured += 1
        self.index = 0
        self.due_s = now_s + SAMPLE_INTERVAL_S
        self._ended_s = now_s

    def forget(self) -> None:
        """Discard the samples after a leader change."""
        self.index = 0
        self.due_s = 0.0
        self._latest_s = None

    def latest_s(self, now_s: float) -> float | None:
        """Return the latest write latency in seconds, or None if this leader has no recent sample.

        If the write that is being measured has already taken longer, return its age, so that a stall is visible.
        """
        pending_s = now_s - self._since_s
        if self.index and pending_s > (self._latest_s or 0.0):
            return pending_s
        if now_s - self._ended_s < SAMPLE_LIFETIME_S:
            return self._latest_s
        return None


class Driver:
    """Feeds queued events, writes and reads to the Raft algorithm, and passes the actions it requests to handlers."""

    def __init__(
        self,
        core: Core,
        random: Random,
        tick_ms: int,
        monotonic_ms: Callable[[], int],
        trace: Trace | None = None,
        limits: Limits = DEFAULT_LIMITS,
        count_writes: Callable[[bytes], int] = lambda payload: 1,
    ) -> None:
        self._limits = limits
        self._trace = trace
        self.on_step: list[Callable[[Core, Event, Effects], None]] = [] if trace is None else [trace.step]
        """Observers of each step of the core. They run before its effects are executed, and must not step it."""
        self.core = core
        """Others may read its state. Only the driver steps it."""
        self.is_running = False
        self.leader_known = trio.Event()
        self.catch_up = CatchUp(core, max_lag=limits.max_uncommitted_entries, count_writes=count_writes)

        self._random = random
        self._tick_s = tick_ms / 1000
        self._ticks: Ticks  # set by ``run``
        self._alarm = Alarm()  # for the time when the next tick may have an effect
        self._is_alarm_stale = True  # that time may have changed
        self._monotonic_ms = monotonic_ms

        self._inbox: deque[Event] = deque()
        self.write_queue = WriteQueue(limits)
        self.write_latency = WriteLatencySampler()
        self._reads: dict[bool, list[Token]] = {False: [], True: []}  # keyed by whether a lease suffices
        self._wake = Wakeup()

        self._handlers: EffectHandlers | None = None  # None unless the core is free to be stepped
        self._failure: Exception | None = None  # of a turn in another task
        self._blocked_streams = trio.lowlevel.ParkingLot()  # peer streams blocked by a full inbox
        self._was_full = False  # since the last turn
        self._effects: list[Effects] = []  # of this turn
        self._last_batch = 0  # the sequence number of the last ``Persist`` that was dispatched

        self._leadership = (0, NOBODY)  # last seen term and leader
        self._is_change_uncommitted = False  # the latest membership change, as of the last turn
        self._refused_transfer_term = 0  # last term in which this node refused a leadership transfer
        self._logged_lost: dict[NodeId, int] = {}  # member -> term in which its lost entries were logged

        self._proposal_count = 0
        self._read_count = 0
        self._leader_changes = 0

    # --- inboxes -----------------------------------------------------------------------------------------------------

    def post(self, event: Event) -> None:
        """Queue an event, which the driver's background task will pass to the Raft core."""
        self._inbox.append(event)
        self._is_alarm_stale = True
        self._wake.notify()

    def take(self, event: Event) -> None:
        """Pass an event to the Raft core now, or queue it if the core is busy.

        Before passing a peer's message, await ``room`` to keep the queue bounded.
        """
        self._inbox.append(event)
        self._take_turn_now(with_requests=False)

    @property
    def is_full(self) -> bool:
        """Whether ``max_inbox`` events are queued, so that further peer messages must wait."""
        return len(self._inbox) >= self._limits.max_inbox

    async def room(self) -> None:
        """Wait until the inbox is no longer full."""
        while self.is_full:
            self._was_full = True
            await self._blocked_streams.park()

    def propose(self, write: PendingWrite) -> None:
        self.write_queue[write.token] = write
        self._wake.notify()

    def applied(self, index: int) -> None:
        """Record the applied index, which may make room in the log for queued proposals."""
        self.catch_up.applied_index = index
        if 0 < self.write_latency.index <= index:
            self.write_latency.end(current_time())
        if self.write_queue:
            self._wake.notify()

    def read(self, token: Token, *, lease: bool = False) -> None:
        self._reads[lease].append(token)
        self._wake.notify()

    def withdraw(self, token: Token) -> None:
        """Tell the core that nobody waits for a read any more."""
        for queued in self._reads.values():
            if token in queued:
                queued.remove(token)
                return
        self.post(Withdraw(token))

    # --- tasks -------------------------------------------------------------------------------------------------------

    async def tick(self) -> None:
        """Background task: advance the Raft core's clock whenever a timeout may be due, and sleep in between."""
        while True:
            self._alarm.set(math.inf)
            self._is_alarm_stale = True
            self._take_turn_now(with_requests=True)
            if self._handlers is not None and self._handlers.check_node is not None:  # not after a failed turn
                self._handlers.check_node()
            await self._alarm.wait()

    async def run(self, handlers: EffectHandlers) -> None:
        """Background task: feed queued input to the Raft core. Raises ``ProtocolViolation`` or a handler's error."""
        handlers.configured()  # connects to the members
        self._is_change_uncommitted = self.core.configuration_index > self.core.commit_index
        self._ticks = Ticks(self._tick_s, self.core.settings.election_ticks, current_time())
        self._handlers = handlers  # from now on, other tasks can take turns too
        self.is_running = True

        try:
            while True:
                await self._wake.wait()
                if self._failure is not None:  # left by ``_take_turn_now``, which runs in other tasks
                    raise self._failure
                self._take_turn(handlers, with_requests=True)
                if handlers.check_node is not None:
                    handlers.check_node()
        finally:
            self.is_running = False
            self._handlers = None
            if self._trace is not None:
                self._trace.close()

    # --- turns -------------------------------------------------------------------------------------------------------

    def _take_turn_now(self, *, with_requests: bool) -> None:
        """Process queued events in the calling task, unless the Raft core is busy. Errors are raised from ``run``."""
        if self._handlers is None:
            self._wake.notify()
            return
        try:
            self._take_turn(self._handlers, with_requests=with_requests)
        except Exception as failure:  # ``_handlers`` stays None, so the core is never stepped again
            self._failure = failure
            self._wake.notify()

    def _take_turn(self, handlers: EffectHandlers, *, with_requests: bool) -> None:
        """Feed the Raft core its pending input, and pass the actions that it requests to ``handlers``.

        The input is the elapsed ticks, the queued events and, if ``with_requests``, the queued writes and reads.
        """
        assert self._handlers is handlers, "turns never overlap, and none follows a failed one"
        self._handlers = None  # prevents handlers from starting a nested turn
        core = self.core
        ticks = self._ticks.passed(current_time())
        if ticks and not handlers.holds_clock():
            self._step_through_ticks(ticks)
        is_alarm_stale = self._is_alarm_stale
        self._is_alarm_stale = False  # now, because a handler may post an event for the next turn
        while self._inbox:
            event = self._inbox.popleft()
            if type(event) is not Receive or handlers.accepts(event.message):
                self._step(event)
        if with_requests:
            self._step_through_requests(handlers)
        if self._was_full:
            self._was_full = False
            self._blocked_streams.unpark_all()

        if self._trace is not None:
            self._trace.flush()  # before any effect of these steps leaves the node
        if self._effects or self._is_change_uncommitted:
            self._execute_effects(handlers)

        is_new_leader = self._leadership != (core.term, core.leader_id)
        if is_new_leader:
            self._leader_changed()
            handlers.leadership_changed()
        if ticks:
            handlers.ticked()
        if (
            with_requests
            and core.leader is None
            and core.follower.ticks_to_read_request <= self._ticks.planned_sleep_ticks
        ):
            is_alarm_stale = True
        if is_alarm_stale or ticks or is_new_leader or core.leader_id == NOBODY:
            # Under a stable leader, nothing but a follower's read makes a tick due earlier.
            self._alarm.set(self._ticks.sleep(core.quiet_ticks, current_time()))
        self._handlers = handlers

    def _execute_effects(self, handlers: EffectHandlers) -> None:
        """Pass the effects of this turn's steps to ``handlers``."""
        all_effects = self._effects
        self._effects = []
        messages: list[Message] = []
        has_new_configuration = False
        for effects in all_effects:
            messages += effects.send
            if effects.configuration is not None:
                has_new_configuration = True
        if has_new_configuration or self._is_change_uncommitted:  # before sending, so that new members have a link
            self._report_configuration(handlers, has_changed=has_new_configuration)

        # Send before writing to disk, so that the peers work in parallel with this node.
        if messages:
            core = self.core
            if core.leader is not None:
                _add_checksums(messages, core, core.leader.progress)
            backlog = self.catch_up.backlog
            if backlog:
                messages = [_with_backlog(message, backlog) for message in messages]
            handlers.send(messages)
        for effects in all_effects:
            if effects.persist is not None:
                assert effects.persist.sequence > self._last_batch, "effects are executed once, in the core's order"
                self._last_batch = effects.persist.sequence
            dispatch_effects(effects, handlers)

    def _step_through_ticks(self, ticks: int) -> None:
        """Advance the Raft core's clock by ``ticks``, in as few steps as possible."""
        while ticks:
            # Quiet ticks only advance counters, so they can share a step with the first tick that may do more.
            count = 1 if ticks == 1 else min(ticks, self.core.quiet_ticks + 1)
            self._step(Tick(self._random.getrandbits(32), self._monotonic_ms(), count))
            ticks -= count

    def _report_configuration(self, handlers: EffectHandlers, *, has_changed: bool) -> None:
        """Report a configuration when it takes effect, and again when it is committed."""
        self._is_change_uncommitted = self.core.configuration_index > self.core.commit_index
        if has_changed or not self._is_change_uncommitted:
            handlers.configured()

    def _step_through_requests(self, handlers: EffectHandlers) -> None:
        """Propose the queued writes for which the log has room, and then pass on the queued reads."""
        queue = self.write_queue
        if queue:
            now_s = current_time()
            for token in queue.expired(now_s):
                handlers.refused(Refused(token, reasons.OVERLOADED))

            # Latency is sampled on the oldest queued write. Note its arrival time and its future log index now,
            # because proposing removes it from the queue.
            is_sampled = now_s >= self.write_latency.due_s
            if is_sampled:
                arrival_s = now_s - queue.wait_s(now_s)
                next_index = self.core.log.last_index + 1

            proposals = handlers.take_proposals(*self._room_in_log())
            if proposals:
                if handlers.check_node is not None:
                    assert self._fits_log(len(proposals)), "a leader adds nothing to a full backlog"
                self._proposal_count += len(proposals)
                self._step(Propose(proposals))
                if queue:  # the room for the rest is known only once the core's answers are dispatched
                    self._wake.notify()
            if is_sampled and self.core.log.last_index >= next_index:
                self.write_latency.begin(next_index, arrival_s)

        for lease, waiting in self._reads.items():
            if waiting:
                tokens = tuple(waiting)
                self._reads[lease] = []
                self._read_count += len(tokens)
                self._step(Read(tokens, lease, self._monotonic_ms()))

    def _fits_log(self, entries: int) -> bool:
        log = self.core.log
        applied = self.catch_up.applied_index
        fits_count = log.last_index + entries - applied <= self._limits.max_unapplied_entries
        return fits_count and log.bytes_between(applied + 1, log.last_index) < self._limits.max_unapplied_bytes

    def _room_in_log(self) -> tuple[int, int]:
        """Return how many more writes, and how many more bytes, may be proposed to the Raft core now."""
        log = self.core.log
        if self.core.role != "leader":
            # These writes will be refused, so there is no reason to keep them waiting.
            return len(self.write_queue), self._limits.max_group_bytes

        applied = self.catch_up.applied_index
        room = self._limits.max_unapplied_entries - (log.last_index - applied)
        room_bytes = self._limits.max_unapplied_bytes - log.bytes_between(applied + 1, log.last_index)
        return max(room, 0), room_bytes

    def _step(self, event: Event) -> None:
        """Pass one event to the Raft core, and keep the resulting effects for the end of the turn."""
        effects = self.core.step(event)
        for observe in self.on_step:
            observe(self.core, event, effects)

        if type(event) is Receive:
            message = event.message
            if type(message) is AppendEntries:
                self.catch_up.note_append(message)
            elif type(message) is InstallSnapshot:
                self.catch_up.note_snapshot(message)
            elif type(message) is TimeoutNow:
                self._log_transfer_request(message)
            elif type(message) is AppendEntriesResponse and not message.success:
                self._log_lost_entries(message.source)
        if effects != _NO_EFFECTS:
            self._effects.append(effects)

    def _log_transfer_request(self, request: TimeoutNow) -> None:
        """Log whether the Raft core has accepted the leader's request to take over leadership.

        A refusal is logged only once per term, because a leader with a full disk keeps asking.
        """
        core = self.core
        has_started_election = core.term == request.term + 1 and core.role == "candidate"
        if has_started_election:
            log.info("leadership transfer accepted", peer=request.source, term=request.term)
        elif self._refused_transfer_term != request.term:
            self._refused_transfer_term = request.term
            cause = "its disk is full" if core.durability.disk_full else "it is not a voter, or follows another leader"
            log.info("leadership transfer refused", peer=request.source, term=request.term, why=cause)

    def _log_lost_entries(self, peer: NodeId) -> None:
        """Log, once per term, that a peer has lost acknowledged entries."""
        progress = self.core.progress.get(peer)
        if progress is None or not progress.has_lost or self._logged_lost.get(peer) == self.core.term:
            return
        self._logged_lost[peer] = self.core.term
        log.error(
            "a member has lost entries that it had acknowledged: its disk is unreliable, or was rolled back. It is "
            "fenced and repaired; if this happens again, replace it (telegraft member replace)",
            peer=peer,
            incarnation=progress.incarnation,
            acknowledged=progress.match,
            term=self.core.term,
        )

    def _leader_changed(self) -> None:
        """Record a new term or leader, and set or reset the ``leader_known`` event to match."""
        self._leadership = (self.core.term, self.core.leader_id)
        self.write_latency.forget()
        if self.core.role == "leader":
            self.catch_up.note_elected()
        self._wake.notify()  # if this node was the leader, proposals may have waited for room in its log
        log.info("leader", term=self.core.term, leader=self.core.leader_id, role=self.core.role)

        if self.core.leader_id == NOBODY:
            if self.leader_known.is_set():  # never replace an unset event: it may have waiters
                self.leader_known = trio.Event()
        else:
            self._leader_changes += 1
            self.leader_known.set()

    def check_invariants(self) -> None:
        """Assert what holds between two turns."""
        core = self.core
        assert not self._effects, "a turn executes all of its effects"
        assert self._leadership == (core.term, core.leader_id), "each new term or leader is announced"
        assert self.leader_known.is_set() == (core.leader_id != NOBODY), "requests wait only if no leader is known"
        assert self._alarm.at_s < math.inf, "the next tick is scheduled"
        assert self._was_full or not self._blocked_streams, "the next turn releases the blocked streams"
        is_uncommitted = core.configuration_index > core.commit_index
        assert self._is_change_uncommitted == is_uncommitted, "the commit of a configuration is announced"

        if self.write_latency.index:
            assert core.role == "leader", "only a leader samples writes"
            assert self.catch_up.applied_index < self.write_latency.index <= core.log.last_index, "a sample can end"
        if not self._wake.value:
            assert not self._inbox, "a queued event causes a turn"
            assert not any(self._reads.values()), "a queued read causes a turn"
            assert core.role == "leader" or not self.write_queue, "only a leader keeps writes queued"

    def statistics(self) -> DriverStatistics:
        return DriverStatistics(
            proposals=self._proposal_count,
            reads=self._read_count,
            leader_changes=self._leader_changes,
            inbox=len(self._inbox),
            measured_writes=self.write_latency.measured,
            measured_writes_seconds=self.write_latency.total_s,
        )


def _add_checksums(messages: list[Message], core: Core, progress: dict[NodeId, Progress]) -> None:
    """Add the checksum of the preceding log entry to each ``AppendEntries`` that probes a follower's log.

    The checksum lets the follower detect that its history differs from the leader's. Later appends need none, because
    they continue from the probed entry. ``messages`` is changed in place.
    """
    for position, message in enumerate(messages):
        if type(message) is AppendEntries and message.target in progress and not progress[message.target].replicating:
            checksum = checksum_at(core.log, message.prev_log_index)
            messages[position] = msgspec.structs.replace(message, prev_log_checksum=checksum)


def _with_backlog(message: Message, backlog: int) -> Message:
    """Return ``message`` with this node's backlog filled in, if it is a replication response to the leader."""
    if isinstance(message, AppendEntriesResponse | InstallSnapshotResponse):
        return msgspec.structs.replace(message, backlog=backlog)
    return message


def dispatch_effects(effects: Effects, handlers: EffectHandlers) -> None:
    """Call the handler for each action that the Raft core requested, in the order that the core requires.

    Outgoing messages are left to the caller, which sends those of a whole turn together.
    """
    if effects.persist is not None:
        handlers.persist(effects.persist)
    for accepted in effects.accepted:
        handlers.accepted(accepted)
    for refused in effects.refused:
        handlers.refused(refused)
    for ready in effects.reads:
        handlers.read_ready(ready)
    if effects.restore is not None:
        handlers.restore(effects.restore)
    if effects.apply:
        handlers.apply(effects.apply)

    if not (effects.completed or effects.store or effects.chunks or effects.load):
        return  # these are rare, and even an empty loop allocates an iterator
    for completed in effects.completed:
        handlers.completed(completed)
    for chunk in effects.store:
        handlers.store_chunk(chunk)
    for request in effects.chunks:
        handlers.send_chunk(request)
    for peer in effects.load:
        handlers.load(peer)
