"""Checks each node's dispatcher at its own interface, whether or not a client ever sees the result.

Dispatching takes no virtual time. So whenever the node is idle, its subscribers must reflect exactly what it has
applied, and every later read must agree with the specification in that state or a later one.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from harness.chat.replay.differences import shortened
from harness.chat.replay.specified_log import CommittedWrite
from harness.simulation.checks.committed_log import CommittedLog
from harness.simulation.checks.node.watch import Watch, intercept
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Event, Journal
from impl.chat.subscriptions.dispatcher import IDLE_CHECK_S
from impl.chat.subscriptions.subscriber import Ended, Gap, SharedMessage, Subscriber
from impl.runtime.limits import DEFAULT_LIMITS
from spec import chat
from spec.chat import subscriptions as spec
from spec.chat.account_types import DeleteChat, State
from spec.chat.sessions import open_session

COVERAGE = (
    "dispatcher: read from the queue",
    "dispatcher: read from the state",
    "dispatcher: read without waiting",
    "dispatcher: gap",
    "dispatcher: not-a-member",
    "dispatcher: session expired",
)


def events_after(state: State, user_id: int, position: int, only_chat: int) -> tuple[spec.Event, ...]:
    """Return what the specification delivers. To save time, it is shown only the chats that have later messages."""
    chats = [one for one in state.chat.chats if one.messages and one.messages[-1].message_id > position]
    return spec.events_after(chat.State(chats=tuple(chats)), user_id, position, only_chat or None)


@dataclass(eq=False, kw_only=True)
class _Tracked:
    """One subscriber, with what it asked for and what it has been given."""

    subscriber: Subscriber
    user_id: int
    session_id: int
    only_chat: int
    skips: bool
    position: int
    first_index: int  # the highest that any node had applied when it subscribed
    behind: int = 0  # the messages that it has read from the state without catching up
    expired_s: float = math.inf  # since when its node has known that its session has expired

    def is_revoked(self, state: State) -> bool:
        if not chat.user_exists(state.chat, self.user_id):
            return True
        if not self.session_id:
            return state.needs_sessions
        return all(session.session_id != self.session_id for session in state.sessions)

    def is_expired(self, state: State) -> bool:
        return self.session_id != 0 and open_session(state, self.session_id) is None

    def chats(self, state: State) -> set[int]:
        joined = [one.chat_id for one in state.chat.chats if self.user_id in one.members]
        return {chat_id for chat_id in joined if self.only_chat in (0, chat_id)}


def check_dispatchers(cluster: SimulatedCluster, log: CommittedLog, journal: Journal) -> None:
    """Observe the dispatcher of every node that starts from now on."""
    deleted: set[int] = set()

    def note_deletion(write: CommittedWrite) -> None:
        if isinstance(write.command, DeleteChat) and not isinstance(write.reply, chat.Rejected):
            deleted.add(write.command.chat_id)

    def observe(process: NodeProcess) -> None:
        _DispatcherCheck(process, log, journal, deleted)

    log.on_write.append(note_deletion)
    cluster.on_start.append(observe)


class _DispatcherCheck:
    def __init__(self, process: NodeProcess, log: CommittedLog, journal: Journal, deleted: set[int]) -> None:
        self._process = process
        self._log = log
        self._journal = journal
        self._deleted = deleted
        self._dispatcher = process.node.subscriptions
        self._limits = process.machine.cluster.limits
        self._tracked: dict[Subscriber, _Tracked] = {}
        self._applied = 0  # the last entry that the node has reported as applied
        self._settled = 0  # the same when the node was last idle
        self._read_from_queues = 0
        self._fallen_behind = 0

        self._watch = Watch(f"the dispatcher of node {process.node_id}", process, journal)
        self._watch.inspections.append(self._check_idle)
        intercept(self._dispatcher, "subscribe", self._subscribe)
        intercept(self._dispatcher, "fall_behind", self._fall_behind)
        intercept(process.node.raft.driver, "applied", self._note_applied)  # follows entries and snapshots

    def _fail(self, text: str, tracked: _Tracked | None = None) -> None:
        process = self._process
        is_damaged = process.machine.cluster.has_wrong_row or process.node.raft.applier.statistics().rebuilds
        if process.has_ended or is_damaged:
            return
        subject = "the dispatcher"
        if tracked is not None:
            subject = f"a subscriber of user {tracked.user_id} at position {tracked.position}"
        detail = f"on node {process.node_id}, which has applied entry {self._applied}, {subject} {text}"
        requests = self._log.requests_for(self._log.writes_at(self._applied)[:1])
        progress = f"node {process.node_id} has applied entry {self._applied}"
        last = Event(process.clock.now, "node", progress, (process.node_id,))
        self._journal.fail("dispatcher", shortened(detail, 400), (*requests, last))

    def _subscribe(self, subscribe: Callable[..., Subscriber], user_id: int, **options: Any) -> Subscriber:
        subscriber = subscribe(user_id, **options)
        tracked = _Tracked(
            subscriber=subscriber,
            user_id=user_id,
            session_id=options.get("session_id", 0),
            only_chat=options.get("only_chat", 0),
            skips=options.get("skips", False),
            position=options["position"],
            first_index=self._log.last_index,
        )
        self._tracked[subscriber] = tracked
        intercept(subscriber, "read", partial(self._read, tracked))
        intercept(subscriber, "read_all_now", partial(self._read_all_now, tracked))
        intercept(subscriber, "close", partial(self._close, tracked))
        if self._dispatcher.close_reason and not subscriber.end_reason:
            self._fail("is accepted although the node is stopping", tracked)
        return subscriber

    def _close(self, tracked: _Tracked, close: Callable[[], None]) -> None:
        close()
        self._tracked.pop(tracked.subscriber, None)
        self._watch.touch()

    def _fall_behind(self, fall_behind: Callable[[Subscriber], None], subscriber: Subscriber) -> None:
        if subscriber.is_live:
            self._fallen_behind += 1
            is_full = subscriber.queued_messages > self._limits.queue_events
            may_be_evicted = self._limits.recent_bytes < DEFAULT_LIMITS.recent_bytes
            if not (is_full or may_be_evicted or subscriber.needs_auth_check):
                self._fail("loses its queue, which has room", self._tracked.get(subscriber))
        fall_behind(subscriber)

    # --- reads -------------------------------------------------------------------------------------------------------

    async def _read(
        self, tracked: _Tracked, read: Callable[..., Awaitable[Sequence[SharedMessage] | Gap]], *limit: int
    ) -> Sequence[SharedMessage] | Gap:
        subscriber = tracked.subscriber
        lowest = max(self._settled, tracked.first_index)
        was_live = subscriber.is_live
        try:
            result = await read(*limit)
        except Ended as end:
            self._check_end(tracked, end.reason, lowest)
            raise

        is_gap_due = tracked.skips and tracked.behind >= self._limits.skip_events
        if is_gap_due != isinstance(result, Gap):
            self._fail(f"gets {'no' if is_gap_due else 'a'} gap after {tracked.behind} old messages", tracked)
        if isinstance(result, Gap):
            self._check_gap(tracked, result, lowest)
        else:
            if len(result) > min([*limit, self._limits.read_events]):
                self._fail(f"reads {len(result)} messages at once, which is more than it asked for", tracked)
            self._check_messages(tracked, result, lowest)
            tracked.behind = 0 if subscriber.is_live else tracked.behind + len(result)
            self._journal.cover_if(f"dispatcher: read from the {'queue' if was_live else 'state'}", bool(result))
            if was_live and result:
                self._read_from_queues += 1

        tracked.position = subscriber.position
        if not was_live:
            self._watch.touch()
        return result

    def _read_all_now(
        self, tracked: _Tracked, read_all_now: Callable[[int], Sequence[SharedMessage]], limit: int
    ) -> Sequence[SharedMessage]:
        subscriber = tracked.subscriber
        queued = subscriber.queued_messages
        messages = read_all_now(limit)
        if not messages:
            if subscriber.queued_messages != queued:
                self._fail("loses messages in a read that returns none", tracked)
            return messages

        if len(messages) > min(limit, self._limits.read_events):
            self._fail(f"reads {len(messages)} messages at once, which is more than it asked for", tracked)
        if subscriber.is_readable:
            self._fail("is told that it has read everything, although it is behind or has ended", tracked)
        self._check_messages(tracked, messages, max(self._settled, tracked.first_index))

        self._journal.coverage["dispatcher: read without waiting"] += 1
        self._read_from_queues += 1
        tracked.position = subscriber.position
        return messages

    def _states_from(self, lowest: int) -> Iterator[State]:
        """Yield the states that the node may have read, the newest first."""
        highest = min(self._process.node.raft.machine.applied_index, self._log.last_index)
        return (self._log.states[index] for index in range(highest, lowest - 1, -1))

    def _is_certain(self, chat_id: int, kind: str) -> bool:
        """Return False for a departure from a deleted chat. It may stay in a queue after it has left the state."""
        return chat_id not in self._deleted or kind not in ("leave", "remove")

    def _due(self, tracked: _Tracked, state: State) -> list[int]:
        events = events_after(state, tracked.user_id, tracked.position, tracked.only_chat)
        return [message.message_id for chat_id, message in events if self._is_certain(chat_id, message.kind)]

    def _check_messages(self, tracked: _Tracked, messages: Sequence[SharedMessage], lowest: int) -> None:
        subscriber = tracked.subscriber
        given = [one.message_id for one in messages if one.message and self._is_certain(one.chat_id, one.message.kind)]
        least_position = min(tracked.position, self._log.states[lowest].chat.last_id)

        truth = ""
        for state in self._states_from(lowest):
            if tracked.is_revoked(state):
                continue
            due = self._due(tracked, state)
            passed = [message_id for message_id in due if message_id <= subscriber.position]
            is_complete = subscriber.has_more or passed == due
            if given == passed and is_complete and least_position <= subscriber.position <= state.chat.last_id:
                return
            truth = truth or f"{due[:6]} are due"

        claim = f"{given[:6]} up to {subscriber.position}, {'with' if subscriber.has_more else 'and no'} more to come"
        self._fail(f"reads {claim}, but {truth or 'no current state of the node gives it access'}", tracked)

    def _check_gap(self, tracked: _Tracked, gap: Gap, lowest: int) -> None:
        self._journal.coverage["dispatcher: gap"] += 1
        tracked.behind = 0
        is_current = gap.position >= self._log.states[lowest].chat.last_id
        if gap != (tracked.position, tracked.subscriber.position) or not is_current:
            self._fail(f"gets {gap}, and continues at {tracked.subscriber.position}", tracked)

    def _check_end(self, tracked: _Tracked, reason: str, lowest: int) -> None:
        """Check the reasons that depend on the state. ``subscriptions`` checks those that depend on the node."""
        states = list(self._states_from(lowest))
        self._journal.coverage[f"dispatcher: {reason}"] += 1
        is_true = True
        if reason == "not-a-member":
            is_true = any(not tracked.chats(state) and not self._due(tracked, state) for state in states)
            is_true &= tracked.only_chat != 0
        elif reason in ("session-ended", "session-needed", "unknown-user"):
            is_revoked = any(map(tracked.is_revoked, states))
            is_true = is_revoked or any(map(tracked.is_expired, states))
            self._journal.cover_if("dispatcher: session expired", not is_revoked)
        if not is_true:
            self._fail(f"is ended as {reason}, which is false", tracked)

    # --- while the node is idle --------------------------------------------------------------------------------------

    def _note_applied(self, applied: Callable[[int], None], index: int) -> None:
        self._applied = index
        if self._tracked:
            self._watch.touch()
        applied(index)

    def _check_idle(self) -> None:
        if self._applied > self._log.last_index:
            return  # the log stops at the first failure
        self._settled = self._applied
        self._check_accounting()
        if self._applied != self._process.node.raft.machine.applied_index:
            return  # a thread has applied more, and is about to report that

        state = self._log.states[self._settled]
        for subscriber, tracked in self._tracked.items():
            if subscriber.is_live and not subscriber.end_reason:
                self._check_live(tracked, state)

    def _check_live(self, tracked: _Tracked, state: State) -> None:
        """Check a subscriber that reads from its queue, so that the state machine no longer vouches for it."""
        subscriber = tracked.subscriber
        chats = tracked.chats(state)
        if tracked.is_revoked(state):
            self._fail("is still served, although it has lost its session", tracked)
        if tracked.only_chat and not chats:
            self._fail("is left waiting, although its user is no longer in the one chat that it follows", tracked)
        if subscriber.chats != chats or any(subscriber not in self._dispatcher.followers_of(one) for one in chats):
            self._fail(f"follows the chats {sorted(subscriber.chats)}, but its user is in {sorted(chats)}", tracked)

        due = len(self._due(tracked, state))
        queued = subscriber.queued_messages
        if not due <= queued <= due + len(self._deleted):
            self._fail(f"has {queued} messages in its queue, while {due} are due", tracked)
        if subscriber.is_readable != (queued > 0) or subscriber.has_more != (queued > 0):
            self._fail(f"has {queued} messages in its queue, but misreports whether it can read", tracked)

        if tracked.is_expired(state):
            now_s = self._process.clock.now
            tracked.expired_s = min(tracked.expired_s, now_s)
            if now_s - tracked.expired_s > self._limits.session_recheck_s + 2 * IDLE_CHECK_S:
                self._fail(f"is still served {now_s - tracked.expired_s:.1f} s after its session has expired", tracked)

    def _check_accounting(self) -> None:
        counters = self._dispatcher.statistics()
        queues = self._dispatcher.queue_statistics()
        users = sorted({tracked.user_id for tracked in self._tracked.values()})
        longest = max((subscriber.queued_messages for subscriber in self._tracked), default=0)
        facts: dict[str, tuple[object, object]] = {
            "subscribers": (counters.subscribers, len(self._tracked)),
            "users": (sorted(self._dispatcher.users()), users),
            "subscribers that fell behind": (counters.fallen_behind, self._fallen_behind),
            "deliveries": (counters.delivered, max(counters.delivered, self._read_from_queues)),
            "undispatched changes": (queues.pending_changes, 0),
            "longest queue": (queues.longest_queue, longest),
            "followed chats": (queues.followed_chats, len({one for sub in self._tracked for one in sub.chats})),
            "need for changes": (self._process.node.raft.machine.changes.is_enabled, bool(self._tracked)),
        }
        for name, (reported, truth) in facts.items():
            if reported != truth:
                self._fail(f"has {reported} as its {name} instead of {truth}")
