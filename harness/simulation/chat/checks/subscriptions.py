"""Checks every subscription against the committed log while it runs.

*Safety.* Whatever a node sends must be what ``telegraft.spec.chat.subscriptions`` gives in some committed state in
which the subscriber has access. These states begin with the last one before the request, and never go back.

*Timeliness.* A node *owes* a subscriber the messages that it has applied, the end of a stream that may not continue,
and keep-alives. It must send something within ``PATIENCE_TICKS`` and a few latencies, unless it is paused, waits for a
read of its state or cannot reach the client, or the client is not reading.
"""

import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec
import trio

from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS
from telegraft.harness.chat.workloads.subscribers import CONNECTION_ERRORS, TRANSPORTS, connect_to
from telegraft.harness.chat.workloads.subscription import End, Notice, Page, Subscription
from telegraft.harness.chat.workloads.users import ChatUsers
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.checks.idle import RELEASE_S
from telegraft.harness.simulation.chat.faults.service_errors import is_delaying
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine, ChatProcess
from telegraft.harness.simulation.cluster.machines import client_host
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.api.error_mapping import REJECTIONS
from telegraft.impl.api.quotas import quota_key
from telegraft.impl.chat.commands import Message
from telegraft.impl.chat.subscriptions import presence
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.dispatcher import IDLE_CHECK_S
from telegraft.impl.chat.subscriptions.subscriber import Gap
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.raft import Core
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.model_checks.conformance.chat_lockstep import to_spec
from telegraft.spec.chat import State as ChatState
from telegraft.spec.chat import affected_members, chat_of, id_ahead_ms, is_deleted, user_exists
from telegraft.spec.chat import subscriptions as spec
from telegraft.spec.chat.account_rules.sessions import open_session
from telegraft.spec.chat.account_types import State
from telegraft.spec.chat.bots import DEFAULT_LABEL

TICK_S: Final = 0.04
"""The interval at which the timeliness of open subscriptions is checked, unless the nodes tick more slowly."""

PATIENCE_TICKS: Final = 1.25

STEP_GAP_S: Final = 0.3
"""More than the time between two steps of a node that is not paused."""

JOINING_REASONS: Final = ("not-leader", "no-leader")
"""How a node that is waiting to be added refuses a read and a write."""

COVERAGE = (
    *(f"message delivered by /v1/{transport}" for transport in TRANSPORTS),
    "message delivered by the client library",
    "subscriber fell behind",
    "subscriber served across a snapshot",
    "subscription ended: session-ended",
    "subscription ended: not-a-member",
    "subscriber told of invitations",
)


@dataclass(eq=False)
class _Watch:
    """What is known about one open subscription."""

    subscription: Subscription
    machine: ChatMachine | None  # None for the client library, which changes nodes
    process: ChatProcess | None
    first_index: int  # the highest log index that any node had applied before the request
    position: int
    requested_s: float
    index: int = 0  # the log index of the earliest state that explains everything received so far
    settled_index: int = 0  # a log index that the node had applied before it read the next message
    expected: deque[spec.Event] = field(default_factory=deque)  # in the state at ``index``
    has_position: bool = False
    has_begun: bool = False  # the node's first, linearizable read is over
    was_joining: bool = False  # at the request, the node had not learned yet that it is a member
    owed_since_s: float | None = None
    led_at_s: float = 0.0  # when the node last may have known a leader
    restores: int = 0
    polled_at_s: float = 0.0  # a time by which the node had begun the wait of a poll
    is_accepted: bool = False
    notified_index: int = 0  # what the node had applied when the last notice of invitations arrived
    expired_s: float = math.inf  # since when the node has been able to notice that the session has expired
    keep_alives: int = 0
    old_messages: int = 0  # those that it has received although they were posted before its request
    evidence: deque[Event] = field(default_factory=lambda: deque(maxlen=2))

    def has_access(self, state: State) -> bool:
        token = self.subscription.client.token
        if not token:
            return not state.needs_sessions
        return session_of(token) in (session.session_id for session in state.sessions)

    def events_after(self, state: State, position: int) -> tuple[spec.Event, ...]:
        """Return what the specification delivers. To save time, it is shown only the chats with later messages."""
        chats = tuple(chat for chat in state.chat.chats if chat.messages and chat.messages[-1].message_id > position)
        return spec.events_after(ChatState(chats=chats), self.user_id, position, self.subscription.only_chat or None)

    @property
    def user_id(self) -> int:
        return self.subscription.client.user_id or 0

    @property
    def next_expected(self) -> spec.Event | None:
        return self.expected[0] if self.expected else None


class _Leaderless:
    """Tracks when a node may end its streams because it is out of service or has had no leader for too long.

    The node checks for a leader only every ``IDLE_CHECK_S``, so it can miss a leader that it had only briefly.
    """

    def __init__(self, process: ChatProcess, journal: Journal) -> None:
        self._clock = process.clock
        self._limit_s = process.node.raft.limits.leaderless_s
        self._leader_id = 0
        self._last_step_s = self._clock.now
        self._led_since_s = self._clock.now  # since when it has known a leader without being paused
        self._leader_noticed_s = self._clock.now  # its periodic check has certainly found a leader since then
        self._may_end_streams_s = -1.0  # when it last had a reason to end its streams

        journal.observe(process.node.raft.driver.on_step, self._step)
        self._alarms = process.node.raft.alarms
        journal.observe(self._alarms.on_change, self._alarms_changed)

    def _alarms_changed(self) -> None:
        if self._alarms.blocking is not None:
            self._may_end_streams_s = self._clock.now

    def _step(self, core: Core, *_: object) -> None:
        self._catch_up()
        self._leader_id = core.leader_id

    def _catch_up(self) -> None:
        """Update the timestamps for the time since the node's last step, during which its leader did not change."""
        now = self._clock.now
        if not self._leader_id and now - self._leader_noticed_s >= self._limit_s:
            self._may_end_streams_s = now

        # The node checks for a leader only periodically. It has certainly noticed one only if it has had a leader for a
        # whole period without being paused.
        was_paused = now - self._last_step_s > STEP_GAP_S
        if not self._leader_id or was_paused:
            self._led_since_s = now
        elif now - self._led_since_s > IDLE_CHECK_S + STEP_GAP_S:
            self._leader_noticed_s = now - IDLE_CHECK_S - STEP_GAP_S
        self._last_step_s = now

    def was_due_since(self, time_s: float) -> bool:
        self._catch_up()
        return self._may_end_streams_s >= time_s


class SubscriptionChecks:
    """The observer of all subscriptions of a run."""

    def __init__(self, cluster: ChatCluster, log: CommittedLog, journal: Journal, *, is_calm: bool) -> None:
        self._cluster = cluster
        self._log = log
        self._journal = journal
        self._is_calm = is_calm
        self._tick_s: float = max(TICK_S, cluster.options.get("tick_ms", 0) / 1000)
        self._leaderless: dict[ChatProcess, _Leaderless] = {}
        self._watches: dict[Subscription, _Watch] = {}
        self._applied: dict[ChatProcess, int] = {}
        self._slow_until_s = 0.0  # when the last segment on a slow link will have arrived
        self.observe = journal.guarded(self._observe)
        """The ``Observer`` for every ``Subscription``."""
        journal.observe(cluster.network.on_send, self._observe_segment)
        journal.observe(cluster.on_start, self._observe_node)

    def _observe_node(self, process: ChatProcess) -> None:
        self._applied[process] = 0
        self._leaderless[process] = _Leaderless(process, self._journal)
        self._journal.observe(
            process.node.raft.on_applied, lambda entries, _: self._applied.update({process: entries[-1].index})
        )

    def _observe_segment(self, sock: Socket, _: bytes) -> None:
        extra_s = self._cluster.network.extra_latency_s
        bottleneck = self._cluster.network.bottleneck(sock.route)
        if (extra_s or bottleneck) and client_host(0) in sock.route:
            arrival_s = self._cluster.clock.now + sum(extra_s.get(host, 0.0) for host in sock.route)
            if bottleneck:
                link = bottleneck.link
                arrival_s += link.round_trip_s / 2 + link.queue_s + sock.unread_bytes / link.bytes_per_s
            self._slow_until_s = max(self._slow_until_s, arrival_s)

    def _note(self, watch: _Watch, text: str) -> Event:
        """Return an event that says what the subscriber does now, as evidence."""
        nodes = () if watch.machine is None else (watch.machine.node_id,)
        users = self._log.states[watch.first_index].chat.users
        name = next((user.username for user in users if user.user_id == watch.user_id), "a user")
        return Event(self._cluster.clock.now, "client", f"{name} {text}", nodes, name, self._cluster.clock.now)

    def _fail(self, watch: _Watch, name: str, text: str) -> None:
        subscription = watch.subscription
        last = self._note(watch, text)
        start = "from now" if subscription.since is None else f"after position {shortened(subscription.since)}"
        request = self._note(watch, f"subscribes to /v1/{subscription.transport} {start}")
        request = msgspec.structs.replace(request, time_s=watch.requested_s, end_s=watch.requested_s)
        self._journal.fail(name, last.text, (request, *watch.evidence, last))

    # --- safety ------------------------------------------------------------------------------------------------------

    def _observe(self, subscription: Subscription, notice: Notice) -> None:
        """Check something that has happened to a subscription, such as its acceptance, a page or its end."""
        if notice == "requested":
            self._begin(subscription)
            return

        watch = self._watches[subscription]
        if notice == "closed":
            if watch.process is not None and watch.has_begun and not watch.process.has_ended:
                self._sample_node(watch, watch.process)  # a gap may close it right after a snapshot
            del self._watches[subscription]
        elif notice == "invitations":
            self._note_invitations(watch)
        elif notice == "keep-alive":
            watch.keep_alives += 1
            open_s = self._cluster.clock.now - watch.requested_s
            if watch.keep_alives * self._cluster.limits.stream_keep_alive_s > open_s:
                self._fail(watch, "wrong-delivery", f"has received {watch.keep_alives} keep-alives, more than were due")
        elif notice == "accepted":
            watch.is_accepted = True
            self._journal.coverage[f"route: GET /v1/{subscription.transport}"] += 1
            if not watch.has_access(self._log.states[watch.first_index]) and subscription.transport != "socket":
                self._fail(watch, "wrong-delivery", "can subscribe although its session has ended")
            if not watch.has_position:  # a subscription "from now" starts no later than the newest id
                watch.position = self._log.states[-1].chat.last_id
        elif isinstance(notice, Page):
            self._check_page(watch, notice)
        elif isinstance(notice, Gap):
            self._journal.coverage["subscriber got a gap"] += 1
            if notice.after < watch.position or notice.position < notice.after:
                self._fail(watch, "wrong-delivery", f"is told of {notice} at position {watch.position}")
            self._check_page(watch, Page((), notice.after))
        elif isinstance(notice, ChatPresence):
            self._check_presence(watch, notice)
        elif isinstance(notice, End):
            self._check_end(watch, notice)

    def _note_invitations(self, watch: _Watch) -> None:
        self._journal.coverage["subscriber told of invitations"] += 1
        if not watch.subscription.wants_invitations:
            self._fail(watch, "wrong-delivery", "is told of invitations, for which it has not asked")
        if watch.process is not None and not watch.process.has_ended:
            watch.notified_index = max(watch.process.node.raft.machine.applied_index, watch.first_index)

    def _begin(self, subscription: Subscription) -> None:
        """Start tracking a subscription that a client has just requested, and schedule its timeliness checks."""
        machines = {machine.url: machine for machine in self._cluster.machines.values()}
        machine = machines.get(subscription.url)
        process = machine.process if machine else None
        now = self._cluster.clock.now
        watch = _Watch(
            subscription,
            machine,
            process,
            first_index=self._log.last_index,
            position=subscription.since or 0,
            has_position=subscription.since is not None,
            requested_s=now,
            led_at_s=now,
        )
        if process is not None and process.server is not None:
            watch.restores = process.node.raft.applier.statistics().restored
            watch.was_joining = process.node.status().membership == "waiting"

        self._watches[subscription] = watch
        self._move_to(watch, watch.first_index)
        self._cluster.clock.call_later(self._tick_s, self._journal.guarded(self._tick), watch)

    def _move_to(self, watch: _Watch, index: int) -> None:
        """Expect the messages of the state at ``index``. They are computed anew only if a chat has changed."""
        state = self._log.states[index]
        if index == watch.first_index or state.chat.chats is not self._log.states[watch.index].chat.chats:
            watch.expected = deque(watch.events_after(state, watch.position))
        watch.index = index

    def _advance(self, watch: _Watch, explains: Callable[[spec.Event | None, State], bool]) -> bool:
        """Move a watch forward through the committed states until ``explains(next message, state)`` is true.

        Return False if the log or the subscriber's access ends first.
        """
        while True:
            state = self._log.states[watch.index]
            if not watch.has_access(state):
                return False
            if explains(watch.next_expected, state):
                return True
            if watch.index == self._log.last_index:
                return False
            self._move_to(watch, watch.index + 1)

    def _infer_start(self, watch: _Watch, first_page: Page) -> None:
        """Work out where a subscription without a start position began, from the first page that it received."""
        start = first_page.position
        if first_page.events:
            start = first_page.events[0].message.message_id - 1
        if watch.subscription.transport == "socket":
            start = min(start, watch.position)

        watch.has_position = True
        watch.position = max(start, self._log.states[watch.first_index].chat.last_id)
        self._move_to(watch, watch.first_index)

    def _check_page(self, watch: _Watch, page: Page) -> None:
        """Check that a page has the right messages and skips none, and that a long poll does not end empty too soon."""
        subscription = watch.subscription
        watch.has_begun = True
        if not watch.has_position:
            self._infer_start(watch, page)

        for event in page.events:
            self._check_message(watch, spec.Event(event.chat_id, to_spec(event.message)))
            if event.message.id_ahead_ms != id_ahead_ms(self._log.states[-1].chat, event.message.message_id):
                self._fail(watch, "wrong-delivery", f"receives message {event.message.seq} with the wrong time")
            if not self._has_right_files(event.message):
                self._fail(watch, "wrong-delivery", f"receives message {event.message.seq} with the wrong files")
            if event.message.bot != self._label_of(event.message):
                self._fail(watch, "wrong-delivery", f"receives message {event.message.seq} with the wrong bot")

        if page.is_all or page.position != watch.position:
            self._check_nothing_skipped(watch, page)
        watch.position = page.position

        waited_s = self._cluster.clock.now - watch.requested_s
        if not page.events and subscription.since is not None and waited_s < subscription.wait_s:
            self._fail(watch, "wrong-delivery", f"gets an empty response before its wait of {subscription.wait_s} s")

    def _check_nothing_skipped(self, watch: _Watch, page: Page) -> None:
        """Check that, in some committed state, the subscriber has received every message up to ``page.position``.

        If the page claims to be the last (``is_all``), that state must have no later message for the subscriber either.
        """

        def is_complete(next_event: spec.Event | None, state: State) -> bool:
            is_skipped = next_event is not None and (page.is_all or next_event.message.message_id <= page.position)
            return not is_skipped and watch.position <= page.position <= state.chat.last_id

        if not self._advance(watch, is_complete):
            claim = f"is told that nothing is left {'after' if page.is_all else 'up to'} {shortened(page.position)}"
            self._fail(watch, "wrong-delivery", f"{claim}, which is wrong at {shortened(watch.position)}")

    def _has_right_files(self, message: Message) -> bool:
        """Return whether a message lists the files that it was sent with, or none if it is deleted."""
        sent = () if is_deleted(to_spec(message)) else self._log.sent_files.get(message.message_id, ())
        return bool(to_spec(message.files) == sent)

    def _label_of(self, message: Message) -> str:
        """Return the label that a message must have, which is empty unless a bot sent it."""
        label = self._log.bot_labels.get(message.message_id, "")
        return DEFAULT_LABEL if label and is_deleted(to_spec(message)) else label

    def _check_message(self, watch: _Watch, event: spec.Event) -> None:
        """Check that a delivered message is the next one that the subscriber should get, and move past it."""
        received = f"receives {_describe(event)}"
        problem = self._advance_to_message(watch, event)
        if not problem:
            expected = watch.expected.popleft()
            problem = self._delivery_problem(watch, event, expected)
        if problem:
            self._fail(watch, "wrong-delivery", f"{received} {problem}")

        watch.position = event.message.message_id
        watch.evidence.append(self._note(watch, received))
        source = f"/v1/{watch.subscription.transport}" if watch.machine else "the client library"
        self._journal.coverage[f"message delivered by {source}"] += 1

    def _advance_to_message(self, watch: _Watch, event: spec.Event) -> str:
        """Advance ``watch`` to the earliest committed state in which ``event`` is the subscriber's next message.

        Return "" on success. Otherwise return the problem, as a phrase that continues "receives message N ...".
        """
        message_id = event.message.message_id
        if message_id <= watch.position:
            return "twice or out of order"

        def is_next(next_event: spec.Event | None, _: State) -> bool:
            return next_event is not None and next_event.message.message_id == message_id

        due_before = watch.next_expected
        if self._advance(watch, is_next):
            return ""

        due = due_before or watch.next_expected
        if due is not None and due.message.message_id < message_id:
            return f"without {_describe(due)}"
        if not watch.has_access(self._log.states[watch.index]):
            return "which was posted after its session had ended"
        return "although it is not a member, or the message is not committed"

    def _delivery_problem(self, watch: _Watch, event: spec.Event, expected: spec.Event) -> str:
        """Check a delivered message's content, the subscriber's right to see it, and flow control.

        Return "" if all is correct. Otherwise return the problem, as a phrase that continues "receives message N ...".
        """
        message = event.message

        def is_in(state: State) -> bool:
            return message in chat_of(state.chat, event.chat_id).messages[message.seq - 1 : message.seq]

        # An erasure changes a message, so any version since the request is right.
        if event != expected and not any(map(is_in, self._log.states.since(watch.first_index))):
            return f"with the text {message.text[:30]!r}, which was erased before it subscribed or never posted"

        # The node had applied this state before it read the message, so it knew if the user had left the chat.
        settled = self._log.states[watch.settled_index].chat
        if message.message_id <= settled.last_id and not affected_members(message):
            visible = spec.visible(chat_of(settled, event.chat_id), watch.user_id)
            if all(other.seq != message.seq for other in visible):
                return "although the node had applied its departure from that chat before"

        if watch.machine is not None and watch.subscription.transport == "events":
            limits = self._cluster.limits
            if message.message_id <= self._log.states[watch.first_index].chat.last_id:
                watch.old_messages += 1
            if watch.old_messages >= limits.skip_events + limits.read_events:
                return f"as old message number {watch.old_messages}, instead of a gap"

        if watch.subscription.credits < 0:
            return "in a frame with more messages than it had credits for"
        return ""

    def _check_presence(self, watch: _Watch, update: ChatPresence) -> None:
        """Check that a presence update was requested, and that it names only members of the chat.

        An update that names nobody means that the subscriber has left the chat.
        """
        subscription = watch.subscription
        named = {*update.here, *update.typing}
        states = [state for state in self._log.states.since(watch.first_index) if watch.has_access(state)]
        memberships = [chat_of(state.chat, update.chat_id).members for state in states]
        if named:
            is_true = watch.user_id in update.here and any(named <= members for members in memberships)
        else:
            is_true = any(watch.user_id not in members for members in memberships)

        is_requested = subscription.wants_presence and subscription.only_chat in (0, update.chat_id)
        if not is_true or not is_requested:
            self._fail(watch, "wrong-presence", f"receives {shortened(update)}, which contradicts the members")

    def _check_end(self, watch: _Watch, end: End) -> None:
        """Check that a subscription was refused or ended for a true reason.

        In a run without faults, also check that a healthy member does not drop the stream.
        """
        reason = end.reason
        self._journal.coverage[f"subscription ended: {reason}"] += 1
        is_needless_refusal = 400 <= end.status < 500 and end.status != 429
        if is_needless_refusal or not self._is_true_reason(watch, reason):
            self._fail(watch, "wrong-refusal", f"loses its subscription with the reason {reason!r}, which is false")
            return
        if watch.was_joining and not watch.has_begun and reason in JOINING_REASONS:
            return  # clients can learn of a new member before that node knows that it was added

        is_refusal = reason in REJECTIONS or end.status != 0
        if self._is_calm and not is_refusal and self._is_on_healthy_member(watch):
            self._fail(watch, "calm-request-failed", f"loses its stream on a healthy member: {reason}")

    def _is_true_reason(self, watch: _Watch, reason: str) -> bool:
        """Return whether the reason that a node gave for ending a subscription could be true.

        It need only have held at some time since the request. Reasons that cannot be checked count as true.
        """
        states = self._log.states.since(watch.first_index)
        if reason in ("session-ended", "session-needed", "unknown-user"):
            token = watch.subscription.client.token
            if token:
                return open_session(states[-1], session_of(token)) is None
            return not watch.has_access(states[-1]) or not user_exists(states[-1].chat, watch.user_id)
        if reason == "not-a-member":
            chat_id = watch.subscription.only_chat
            return chat_id > 0 and any(watch.user_id not in chat_of(state.chat, chat_id).members for state in states)

        # A subscription's first read needs the leader, and can fail with "no-leader" at any time.
        if reason == "no-leader" and watch.process is not None and watch.has_begun:
            return self._leaderless[watch.process].was_due_since(watch.requested_s)
        if reason == "stopping" and watch.process is not None:
            return watch.process.signals.has_delivered
        return True

    def _is_on_healthy_member(self, watch: _Watch) -> bool:
        """Return whether a subscription's node is a member that has not been told to stop."""
        process = watch.process
        leader = self._cluster.leader()
        if process is None or leader is None or process.has_ended or process.signals.has_delivered:
            return False
        member = leader.raft.driver.core.configuration.member(process.node_id)
        return member is not None and is_same_directory(member.incarnation, process.machine.incarnation)

    # --- timeliness --------------------------------------------------------------------------------------------------

    def _tick(self, watch: _Watch) -> None:
        """Check that an open subscription is served in time, and repeat every ``TICK_S`` until it closes.

        The clock calls this only while all tasks are blocked, so the node is not in the middle of a dispatch.
        """
        process = watch.process
        if watch.subscription not in self._watches or process is None or process.has_ended:
            return

        self._cluster.clock.call_later(self._tick_s, self._journal.guarded(self._tick), watch)
        if process.server is not None:
            self._sample_node(watch, process)
            self._check_timeliness(watch, process)

    def _sample_node(self, watch: _Watch, process: ChatProcess) -> None:
        """Record when a subscription's node last had a leader, what it has applied, and any restored snapshot."""
        raft = process.node.raft
        # Time without a leader counts only while the node is running and the stream has begun.
        if process.is_paused or raft.driver.core.leader_id or not watch.has_begun:
            watch.led_at_s = self._cluster.clock.now
        if watch.subscription.credits == 0 and not process.is_paused:
            # Flow control blocks the next message, so the node will read it from this state or a later one.
            watch.settled_index = self._applied[process]

        restores = raft.applier.statistics().restored
        if restores > watch.restores and watch.has_begun:
            watch.restores = restores
            self._journal.coverage["subscriber served across a snapshot"] += 1

    def _check_timeliness(self, watch: _Watch, process: ChatProcess) -> None:
        """Fail the run if a node has had something to send to a subscriber for too long, without a valid excuse."""
        is_excused = self._is_excused(watch, process)
        self._check_expiry(watch, process, is_excused=is_excused)
        if is_excused or not watch.polled_at_s:
            watch.polled_at_s = self._cluster.clock.now + self._tick_s
        owed = "" if is_excused else self._pending_delivery(watch, process)
        if not owed:
            watch.owed_since_s = None
            return

        now = self._cluster.clock.now
        _, max_latency_s = self._cluster.network.conditions.latency_s
        if watch.owed_since_s is None or watch.owed_since_s < watch.subscription.reading_since:
            # The wait starts now, or starts over because the client has begun a new read.
            watch.owed_since_s = now
        elif now - watch.owed_since_s > PATIENCE_TICKS * self._tick_s + 4 * max_latency_s:
            self._fail(watch, "late-delivery", f"is still waiting for {owed}")

    def _check_expiry(self, watch: _Watch, process: ChatProcess, *, is_excused: bool) -> None:
        """Check that a stream ends soon after its session has expired, however busy it is."""
        token = watch.subscription.client.token
        index = self._applied[process]
        may_have_noticed = token and not is_excused and index >= watch.first_index
        if not may_have_noticed or open_session(self._log.states[index], session_of(token)) is not None:
            watch.expired_s = math.inf
            return

        now = self._cluster.clock.now
        watch.expired_s = min(watch.expired_s, now)
        if now - watch.expired_s > self._cluster.limits.session_recheck_s + 2 * IDLE_CHECK_S:
            self._fail(watch, "late-delivery", f"is served {now - watch.expired_s:.1f} s after its session has expired")

    def _is_excused(self, watch: _Watch, process: ChatProcess) -> bool:
        """Return whether the network, the client or the node's other work may delay a correct delivery now."""
        network = self._cluster.network
        now = self._cluster.clock.now
        client = client_host(0)
        if network.is_cut((process.host, client)) or network.is_cut((client, process.host)):
            return True
        if now <= self._slow_until_s or watch.subscription.reading_since > now:
            return True

        if process.is_paused or is_delaying(process) or self._is_paced(watch, process):
            return True
        if process.node.raft.applier.statistics().open_requests:  # a query may be stuck on a hung disk
            return True
        return not watch.has_begun and self._may_not_have_begun(process)

    def _is_paced(self, watch: _Watch, process: ChatProcess) -> bool:
        """Return whether a read of the subscriber's user waits for its turn or for the rate limit."""
        assert process.server is not None
        quota = process.server.quotas.reads
        keys = (quota_key(watch.user_id, has_token=True), quota_key(watch.user_id, has_token=False))
        return any(map(quota.is_waiting, keys))

    def _may_not_have_begun(self, process: ChatProcess) -> bool:
        """Return whether a request to subscribe may still be waiting, for the leader or for a connection slot."""
        if process.node.raft.requests.open or not process.node.subscriptions.has_subscribers():
            return True
        connections = self._cluster.network.connections_of(client_host(0))
        return any(sock.unread_bytes and sock.route[1] == process.host for sock in connections)

    def _pending_delivery(self, watch: _Watch, process: ChatProcess) -> str:
        """Describe what a node should send to a subscriber now, or return "" if nothing is due.

        The description continues the sentence "the subscriber is still waiting for ...".
        """
        subscription = watch.subscription
        dispatcher = process.node.subscriptions
        now = self._cluster.clock.now
        index = self._applied[process]
        node = f"node {process.node_id}"
        state = self._log.states[index]

        if subscription.transport == "sync" and now > watch.polled_at_s + subscription.wait_s:
            return f"the response to its poll, although its wait of {subscription.wait_s} s is over"
        if index > watch.first_index and not watch.has_access(state):
            return f"the end of its stream, although {node} has applied the end of its session"
        if dispatcher.close_reason and watch.has_begun:
            return f"the end of its stream, although {node} is stopping"
        if now - watch.led_at_s > dispatcher.limits.leaderless_s + IDLE_CHECK_S:
            return f"the end of its stream, although {node} has had no leader for {now - watch.led_at_s:.1f} s"
        if watch.has_begun and now - subscription.reading_since > dispatcher.limits.stream_keep_alive_s + IDLE_CHECK_S:
            return f"a keep-alive from {node}"

        if subscription.wants_invitations and watch.is_accepted and index > watch.notified_index:
            known = _invitations_of(watch.user_id, self._log.states[watch.notified_index])
            if not watch.notified_index or known != _invitations_of(watch.user_id, state):
                return f"a notice that its invitations have changed, which {node} has applied"

        is_start_known = watch.has_position or watch.position != 0
        may_receive = subscription.credits > 0 and is_start_known
        if may_receive and index >= watch.first_index and state.chat.last_id > watch.position:
            undelivered = watch.events_after(state, watch.position)
            if undelivered:
                return f"{_describe(undelivered[0])}, which {node} has applied"

        follows_one_chat = subscription.only_chat and watch.has_begun and index >= watch.first_index
        has_left = follows_one_chat and watch.user_id not in chat_of(state.chat, subscription.only_chat).members
        if has_left and may_receive:
            return f"the end of its stream, although {node} has applied its departure from the chat"
        return ""

    # --- after the faults --------------------------------------------------------------------------------------------

    async def check_recovery(self, users: ChatUsers) -> None:
        """After the faults have healed, check that presence is reported correctly, and record coverage events."""
        if users.subscribers.wants_presence:
            await self._check_eventual_presence(users)

        for process in self._applied:
            if fallen_behind := process.node.subscriptions.statistics().fallen_behind:
                self._journal.coverage["subscriber fell behind"] += fallen_behind

    async def _check_eventual_presence(self, users: ChatUsers) -> None:
        """Check that one member of a chat eventually sees another as online and typing.

        In some runs, also check that both indicators clear after the other member disconnects.
        """
        service = users.service
        rng = substream(self._cluster.seed, "presence")
        people = users.workload.people[:2]
        chat_id = int(people[0].homes[0])
        tokens = users.accounts.tokens if users.accounts else {}
        ids = [int(person.user_id) for person in people]
        members = chat_of(self._log.states[-1].chat, chat_id).members
        if len(members.intersection(ids)) < 2:
            return  # both users must still be in the chat

        watcher, typist = (service.client(0).in_session(tokens.get(user_id, ""), user_id) for user_id in ids)
        seen: list[ChatPresence] = [ChatPresence(chat_id, (), ())]

        def observe(subscription: Subscription, notice: Notice) -> None:
            self.observe(subscription, notice)
            if isinstance(notice, ChatPresence):
                seen.append(notice)

        async def stay_online(client: Client) -> None:
            while True:
                url = rng.choice([*service.urls.values()])
                transport = rng.choice(("events", "socket"))
                subscription = Subscription(
                    client, transport, url, None, rng, observe, only_chat=chat_id, wants_presence=client is watcher
                )
                with suppress(*CONNECTION_ERRORS):
                    async with await connect_to(url, service.tls) as stream:
                        await subscription.run(stream)
                await trio.sleep(presence.ROUND_S)

        async def keep_typing() -> None:
            while True:
                with suppress(*CLIENT_ERRORS):
                    await typist.say_typing(chat_id)
                await trio.sleep(presence.TYPING_S / 2)

        async def expect(description: str, is_active: bool, timeout_s: float) -> None:
            def is_shown() -> bool:
                is_online = typist.user_id in seen[-1].here
                is_typing = typist.user_id in seen[-1].typing
                return is_online == is_active and is_typing == is_active

            if await wait_out(lambda: not is_shown(), timeout_s):
                self._journal.fail("wrong-presence", f"after {timeout_s:g} s, a member is not shown as {description}")

        async with trio.open_nursery() as watching:
            watching.start_soon(stay_online, watcher)
            async with trio.open_nursery() as active:
                active.start_soon(stay_online, typist)
                active.start_soon(keep_typing)
                await expect("online and typing", True, 2 * presence.REPEAT_S + 5 * presence.ROUND_S)
                active.cancel_scope.cancel()
            if rng.random() < 0.2:  # seldom, because the heartbeats of this long wait cost CPU time
                await expect("offline and no longer typing", False, RELEASE_S + presence.REPORT_EXPIRY_S)
            watching.cancel_scope.cancel()
        self._journal.coverage["presence confirmed"] += 1


def _invitations_of(user_id: int, state: State) -> list[int]:
    return [chat.chat_id for chat in state.chat.chats if chat.invitations and user_id in chat.invited]


def _describe(event: spec.Event) -> str:
    return f"message {event.message.seq} ({event.message.kind}) of chat {shortened(event.chat_id)}"
