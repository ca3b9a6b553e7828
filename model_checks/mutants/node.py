"""Bugs injected into running nodes and their subscriptions, most of them for ``telegraft demo --bug``.

``harness/simulation/tests/test_injected_bugs.py`` and ``harness/chat/workloads/tests/test_subscribers.py`` show their
effects.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, WeakSet, finalize

import msgspec

from telegraft.impl.api.auth.sessions import SessionService
from telegraft.impl.api.endpoints import base as endpoints
from telegraft.impl.chat.chunk_window import ChunkWindow
from telegraft.impl.chat.commands import (
    CHUNK_BYTES,
    Command,
    DeleteChat,
    Done,
    ForgetTexts,
    ListInvitations,
    Manage,
    ReadChunk,
    SendAsBot,
    SetMuted,
    SetPassword,
)
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.rules import accounts, chats, context, dispatch, erasure, idempotency
from telegraft.impl.chat.state_machine import ChatStateMachine, EntryReply
from telegraft.impl.chat.store import files
from telegraft.impl.chat.store.cache import TableCache
from telegraft.impl.chat.store.change_log import Change
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Gap, SharedMessage, Subscriber
from telegraft.impl.node import reasons
from telegraft.impl.node.requests.writes import Writes
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft import Core
from telegraft.impl.raft.chunk_schedule import ChunkSchedule
from telegraft.impl.raft.events import Accepted
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.raft.read_index_requests import ReadIndexRequests
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.storage.wal import Recovered, Wal
from telegraft.model_checks.mutants import Bug, Original, Replacement, Wrapper, injected, wrap
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED, FALSE_FAILURE


async def _skipping_one_message(original: Original, self: Subscriber, limit: int) -> Sequence[SharedMessage] | Gap:
    """Injected bug: wrongly skip the first message that a reconnecting subscriber should receive."""
    reconnects = self.position > 0 and not self._has_begun
    found: Sequence[SharedMessage] | Gap = await original(self, limit)
    return found[1:] if reconnects and not isinstance(found, Gap) else found


_snapshotted: WeakSet[ChatStateMachine] = WeakSet()
"""State machines of which a snapshot was taken."""


def _recording_snapshots(original: Original, self: ChatStateMachine, **options: Any) -> Any:
    _snapshotted.add(self)
    return original(self, **options)


def _repeating_one_message(original: Original, self: Dispatcher, user_id: int, *, position: int, **options: Any) -> Any:
    if self._machine in _snapshotted:
        position = max(position - 1, 0)
    return original(self, user_id, position=position, **options)


def _ignoring_limit(original: Original, self: Subscriber, limit: int = 0) -> Any:
    return original(self)


def _without_logouts(original: Original, self: Dispatcher, change: Change) -> Any:
    return original(self, msgspec.structs.replace(change, logged_out=[]))


def _demo_bug(name: str, *replaces: Replacement, source: str = "") -> Bug:
    return Bug(name, DEMONSTRATED[name], replaces, source)


def _by_name(*bugs: Bug) -> dict[str, Bug]:
    return {bug.name: bug for bug in bugs}


SUBSCRIPTION_BUGS = _by_name(
    _demo_bug("lost-at-reconnect", wrap(Subscriber, "_catch_up", _skipping_one_message)),
    _demo_bug(
        "doubled-after-snapshot",
        wrap(ChatStateMachine, "open_snapshot", _recording_snapshots),
        wrap(Dispatcher, "subscribe", _repeating_one_message),
    ),
    _demo_bug("shown-after-removal", wrap(Dispatcher, "_leave", lambda original, self, listener, chat_id: None)),
    _demo_bug("heard-after-log-out", wrap(Dispatcher, "_dispatch_change", _without_logouts)),
    _demo_bug("credits-ignored", wrap(Subscriber, "read", _ignoring_limit)),
)


def _without_confirmation(original: Original, self: ChatNode, command: Command, **options: Any) -> Any:
    """Injected bug: serve every query from local state, which may be stale on followers and partitioned leaders."""
    return original(self, command, **options | {"consistency": "stale"})


class _SpeculativeStateMachine:
    """A state machine that applies uncommitted entries too, to predict their responses."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._open()

    def _open(self) -> None:
        self._machine = ChatStateMachine.open(":memory:")
        finalize(self, self._machine.close)

    def catch_up(self) -> tuple[Sequence[Entry], Sequence[EntryReply]]:
        """Apply new log entries and return (entries, responses); both are empty if a needed entry was compacted."""
        log = self._core.log
        machine = self._machine
        if log.base.index > machine.applied_index:
            return (), ()
        if log.term_at(machine.applied_index) != machine.applied_term:  # what it had applied was replaced
            machine.close()
            self._open()
            return self.catch_up()
        entries = log.slice(machine.applied_index + 1, log.last_index)
        return entries, machine.apply(entries)


_speculative: WeakKeyDictionary[Writes, _SpeculativeStateMachine] = WeakKeyDictionary()


def _acknowledged_before_commit(original: Original, self: Writes, write: Accepted) -> None:
    """Injected bug: acknowledge a write once it is in the leader's log, although it may never be committed."""
    original(self, write)
    if self not in _speculative:
        _speculative[self] = _SpeculativeStateMachine(self._driver.core)
    self.applied(*_speculative[self].catch_up())


def _without_hard_state(
    original: Original, self: Wal, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None = None
) -> None:
    original(self, None, entries, base)


def _without_recovered_vote(open_log: Any) -> Any:
    """Injected bug: wrap ``Wal.open`` to recover the last entry's term and no vote, so a node may vote twice in a term.

    The bug shows only if a node restarts between two candidates' requests, which no injected fault is timed to cause.
    """

    def wrong(wal_class: type[Wal], *arguments: Any, **options: Any) -> tuple[Wal, Recovered]:
        wal, recovered = open_log.__func__(wal_class, *arguments, **options)
        last = recovered.entries[-1] if recovered.entries else recovered.base
        term = last.term if last is not None else 0
        return wal, msgspec.structs.replace(recovered, hard_state=HardState(term=term))

    return classmethod(wrong)


def _without_session(original: Original, self: SessionService, command: Any) -> Any:
    if isinstance(command, SendAsBot):  # it takes its label from the session
        return original(self, command)
    return command


def _session_optional(
    original: Original, state: ChatStateMachine, now_ms: int, session_id: int, *arguments: Any
) -> Any:
    """Injected bug: accept commands without a session, even in a cluster that requires login."""
    return original(state, now_ms, session_id, *arguments) if session_id else None


def _timeout_as_failure(original: Original, self: Writes, *arguments: Any) -> Any:
    outcome = original(self, *arguments)
    return NotDone(reasons.OVERLOADED, outcome.detail) if isinstance(outcome, OutcomeUnknown) else outcome


def _wrap_handler(command: type, wrapper: Wrapper) -> Replacement:
    return Replacement(dispatch, "HANDLERS", lambda table: table | {command: partial(wrapper, table[command])})


def _keeping_sessions(original: Original, *arguments: Any) -> Any:
    with injected(_demo_bug("kept-sessions", wrap(accounts, "revoke_all", lambda *_: None))):
        return original(*arguments)


def _banning_without_removal(original: Original, state: Any, progress: Any, command: Manage, *more: Any) -> Any:
    if command.kind != "ban":
        return original(state, progress, command, *more)
    with injected(_demo_bug("ignored-ban", wrap(chats, "_end_membership", lambda *_: None))):
        return original(state, progress, command, *more)


def _without_first_item(original: Original, *arguments: Any) -> Any:
    reply = original(*arguments)
    return msgspec.structs.replace(reply, items=reply.items[1:])


def _always_muting(original: Original, state: Any, command: SetMuted, membership: Any) -> Any:
    return original(state, msgspec.structs.replace(command, is_muted=True), membership)


def _erasing_only_reactions(original: Original, state: Any, progress: Any, command: ForgetTexts, *more: Any) -> Any:
    return original(state, progress, msgspec.structs.replace(command, after=progress.last_id), *more)


def _serving_former_members(original: Original, state: Any, request: Any) -> Any:
    if isinstance(request, ReadChunk):
        membership = context.membership_of(state, request.actor, request.chat_id)
        was_member = dispatch._visible_length(state, request.chat_id, request.actor, membership.as_of) > 0
        if was_member and membership.user_exists:
            return dispatch.HANDLERS[ReadChunk](state, request, membership)
    return original(state, request)


_asked_s: WeakKeyDictionary[ReadIndexRequests, dict[int, float]] = WeakKeyDictionary()
"""When a follower sent each request for a read index, by its number."""

_READ_INDEX_TIMEOUT_S = 0.3
_WHOLE_CHUNK_BYTES = 1024 * 1024


def _timing_request(original: Original, self: ReadIndexRequests) -> Any:
    number = original(self)
    _asked_s.setdefault(self, {})[number] = current_time()
    return number


def _without_late_answers(original: Original, self: ReadIndexRequests, number: int) -> Any:
    """Injected bug: discard an answer that has taken longer than the default election timeout."""
    waited_s = current_time() - _asked_s.get(self, {}).get(number, 0.0)
    return original(self, number) if waited_s < _READ_INDEX_TIMEOUT_S else []


def _resending_whole_chunks(original: Original, self: ChunkSchedule) -> Any:
    """Injected bug: keep one large chunk in flight, and send all of it again after each silence."""
    return [(self.stored_bytes, _WHOLE_CHUNK_BYTES)] if original(self) else []


def _confirming_leader(original: Original, service: Any, query: Command, **options: Any) -> Any:
    return service.execute(query, **options)


def _with_one_slot(original: Original, self: ChunkWindow, max_bytes: int, **options: Any) -> None:
    original(self, CHUNK_BYTES, **options)


def _never_stalled(original: Original, self: Leader, election_timeouts: int) -> Any:
    """Injected bug: any response or contact keeps a leader in office, as in version 0.7.0."""
    return ()


DISTANCE_BUGS = _by_name(
    Bug(
        "expired-read-index",
        "a follower that is 150 ms from its leader serves no reads",
        (wrap(ReadIndexRequests, "begin", _timing_request), wrap(ReadIndexRequests, "answered", _without_late_answers)),
    ),
    Bug(
        "resent-snapshot-chunk",
        "copies of a snapshot's chunks fill a slow link",
        (wrap(ChunkSchedule, "take_due", _resending_whole_chunks),),
    ),
    Bug(
        "confirmed-download-chunk",
        "a download asks the leader before each chunk",
        (wrap(endpoints, "read_locally", _confirming_leader),),
    ),
    Bug(
        "serial-upload",
        "an upload commits one chunk at a time",
        (wrap(ChunkWindow, "__init__", _with_one_slot),),
    ),
    Bug(
        "stuck-leader",
        "a leader whose entries reach no quorum stays in office",
        (wrap(Leader, "stalled_voters", _never_stalled),),
    ),
)
"""These show only on slow links, as in the simulator's theme ``distance``."""

BUGS = SUBSCRIPTION_BUGS | DISTANCE_BUGS
BUGS |= _by_name(
    _demo_bug("stale-read", wrap(ChatNode, "execute", _without_confirmation), source="etcd#741"),
    _demo_bug("early-ack", wrap(Writes, "accepted", _acknowledged_before_commit), source="etcd#14370"),
    _demo_bug("no-dedupe", wrap(idempotency, "stored_response", lambda *_: None)),
    _demo_bug(
        "lost-vote",
        wrap(Wal, "append", _without_hard_state),
        Replacement(Wal, "open", _without_recovered_vote),
        source="PySyncObj#84",
    ),
    _demo_bug("open-door", wrap(chats, "may_join", lambda original, state, chat_id, user_id: True)),
    _demo_bug("kept-key", wrap(TableCache, "forget_member", lambda original, self, chat_id, user_id: None)),
    _demo_bug(
        "late-log-out",
        wrap(SessionService, "_wrap", _without_session),
        wrap(accounts, "check_caller", _session_optional),
    ),
    _demo_bug("kept-chat", _wrap_handler(DeleteChat, lambda *_: Done())),
    _demo_bug("ignored-ban", _wrap_handler(Manage, _banning_without_removal)),
    _demo_bug("hidden-invitation", _wrap_handler(ListInvitations, _without_first_item)),
    _demo_bug("kept-sessions", _wrap_handler(SetPassword, _keeping_sessions)),
    _demo_bug("kept-after-erasure", _wrap_handler(ForgetTexts, _erasing_only_reactions)),
    _demo_bug("reused-name", wrap(erasure, "digest_of", lambda original, name: original(name.upper()))),
    _demo_bug("stuck-mute", _wrap_handler(SetMuted, _always_muting)),
    _demo_bug("missing-chunk", wrap(files, "is_complete", lambda *_: True)),
    _demo_bug("file-after-removal", wrap(dispatch, "_run_unstored", _serving_former_members)),
    _demo_bug("kept-bytes", wrap(files, "purge", lambda *_: None), wrap(files, "needs_purge", lambda *_: False)),
    Bug(
        FALSE_FAILURE,
        "a write reported as definitely failed is committed later",
        (wrap(Writes, "_late", _timeout_as_failure),),
        source="redisraft#23",
    ),
)
