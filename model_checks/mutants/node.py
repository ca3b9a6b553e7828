"""Bugs injected into running nodes and their subscriptions, most of them for ``telegraft demo --bug``.

``impl/node/tests/test_campaign.py`` and ``harness/chat/workloads/tests/test_subscribers.py`` show their effects.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import msgspec

from impl.api.auth.sessions import SessionService
from impl.chat.commands import Command, DeleteChat, Done, Rejected, Reply
from impl.chat.node.node import ChatNode
from impl.chat.rules import accounts, chats, dispatch, idempotency
from impl.chat.state_machine import ChatStateMachine, EntryReply
from impl.chat.store.cache import TableCache
from impl.chat.store.change_log import Change
from impl.chat.store.snapshots import StateSnapshot
from impl.chat.subscriptions.dispatcher import Dispatcher
from impl.chat.subscriptions.subscriber import Gap, SharedMessage, Subscriber
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.writes import Writes
from impl.raft import Core
from impl.raft.events import Accepted
from impl.raft.messages import Base, Entry, HardState
from impl.storage.wal import Recovered, Wal
from model_checks.mutants import Bug, Replacement
from model_checks.mutants.demo_bugs import DEMONSTRATED

Read = Callable[..., Any]


def _skipping_one_message(catch_up: Read) -> Read:
    """Skip the first message after a reconnecting subscriber's position."""

    async def wrong(self: Subscriber, limit: int) -> Sequence[SharedMessage] | Gap:
        reconnects = self.position > 0 and not self._has_begun
        found: Sequence[SharedMessage] | Gap = await catch_up(self, limit)
        return found[1:] if reconnects and not isinstance(found, Gap) else found

    return wrong


_snapshotted: WeakSet[ChatStateMachine] = WeakSet()
"""State machines of which a snapshot was taken."""


def _recording_snapshots(
    open_snapshot: Callable[[ChatStateMachine], StateSnapshot],
) -> Callable[[ChatStateMachine], StateSnapshot]:
    def wrong(self: ChatStateMachine) -> StateSnapshot:
        _snapshotted.add(self)
        return open_snapshot(self)

    return wrong


def _repeating_one_message(listen: Callable[..., Subscriber]) -> Callable[..., Subscriber]:
    def wrong(self: Dispatcher, user_id: int, *, position: int, **options: Any) -> Subscriber:
        return listen(self, user_id, position=max(position - (self._machine in _snapshotted), 0), **options)

    return wrong


def _ignoring_limit(read: Read) -> Read:
    async def wrong(self: Subscriber, limit: int = 0) -> Sequence[SharedMessage] | Gap:
        found: Sequence[SharedMessage] | Gap = await read(self)
        return found

    return wrong


def _without_logouts(dispatch_change: Callable[..., None]) -> Callable[..., None]:
    def wrong(self: Dispatcher, change: Change, to_wake: dict[Subscriber, None]) -> None:
        dispatch_change(self, msgspec.structs.replace(change, logged_out=[]), to_wake)

    return wrong


def _demo_bug(name: str, *replaces: Replacement, source: str = "") -> Bug:
    return Bug(name, DEMONSTRATED[name], replaces, source)


def _by_name(*bugs: Bug) -> dict[str, Bug]:
    return {bug.name: bug for bug in bugs}


SUBSCRIPTION_BUGS = _by_name(
    _demo_bug("lost-at-reconnect", Replacement(Subscriber, "_catch_up", _skipping_one_message)),
    _demo_bug(
        "doubled-after-snapshot",
        Replacement(ChatStateMachine, "open_snapshot", _recording_snapshots),
        Replacement(Dispatcher, "subscribe", _repeating_one_message),
    ),
    _demo_bug("shown-after-removal", Replacement(Dispatcher, "_leave", lambda _: lambda self, listener, chat_id: None)),
    _demo_bug("heard-after-log-out", Replacement(Dispatcher, "_dispatch_change", _without_logouts)),
    _demo_bug("credits-ignored", Replacement(Subscriber, "read", _ignoring_limit)),
)


def _without_confirmation(execute: Callable[..., Any]) -> Callable[..., Any]:
    """Serve every query from local state, which is stale on followers and on a partitioned leader."""

    async def wrong(self: ChatNode, command: Command, **options: Any) -> Reply:
        reply: Reply = await execute(self, command, **options | {"consistency": "stale"})
        return reply

    return wrong


class _SpeculativeStateMachine:
    """A state machine that applies uncommitted entries too, to predict their responses."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._machine = ChatStateMachine.open(":memory:")

    def catch_up(self) -> tuple[Sequence[Entry], Sequence[EntryReply]]:
        """Apply the new entries and return them with their responses, or nothing if a snapshot replaced some."""
        log, machine = self._core.log, self._machine
        if log.base.index > machine.applied_index:
            return (), ()
        if log.term_at(machine.applied_index) != machine.applied_term:  # what it had applied was replaced
            machine.close()
            self._machine = ChatStateMachine.open(":memory:")
            return self.catch_up()
        entries = log.slice(machine.applied_index + 1, log.last_index)
        return entries, machine.apply(entries)


def _acknowledged_before_commit(accepted: Callable[..., None]) -> Callable[..., None]:
    """Acknowledge a write once it is in the leader's log, so that it is lost if it never commits."""
    speculative: WeakKeyDictionary[Writes, _SpeculativeStateMachine] = WeakKeyDictionary()

    def wrong(self: Writes, write: Accepted) -> None:
        accepted(self, write)
        if self not in speculative:
            speculative[self] = _SpeculativeStateMachine(self._driver.core)
        self.applied(*speculative[self].catch_up())

    return wrong


def _without_hard_state(append: Callable[..., None]) -> Callable[..., None]:
    def wrong(self: Wal, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None = None) -> None:
        append(self, None, entries, base)

    return wrong


def _without_recovered_vote(open_log: Any) -> Any:
    """Recover the last entry's term and no vote, so that a node may vote twice in a term.

    This needs a restart between two candidates' requests, which the fault schedule does not aim for.
    """

    def wrong(wal_class: type[Wal], *arguments: Any, **options: Any) -> tuple[Wal, Recovered]:
        wal, found = open_log.__func__(wal_class, *arguments, **options)
        term = found.entries[-1].term if found.entries else found.base.term if found.base is not None else 0
        return wal, msgspec.structs.replace(found, hard_state=HardState(term=term))

    return classmethod(wrong)


def _session_optional(check_caller: Callable[..., Rejected | None]) -> Callable[..., Rejected | None]:
    """Accept commands without a session, which a cluster that requires login would reject."""

    def wrong(state: ChatStateMachine, now_ms: int, session_id: int, *arguments: Any) -> Rejected | None:
        return check_caller(state, now_ms, session_id, *arguments) if session_id else None

    return wrong


def _timeout_as_failure(late: Callable[..., Reply | Exception]) -> Callable[..., Reply | Exception]:
    def wrong(self: Writes, *arguments: Any) -> Reply | Exception:
        outcome = late(self, *arguments)
        return NotDone("overloaded", outcome.detail) if isinstance(outcome, OutcomeUnknown) else outcome

    return wrong


BUGS = SUBSCRIPTION_BUGS | _by_name(
    _demo_bug("stale-read", Replacement(ChatNode, "execute", _without_confirmation), source="C1"),
    _demo_bug("early-ack", Replacement(Writes, "accepted", _acknowledged_before_commit), source="D1"),
    _demo_bug("no-dedupe", Replacement(idempotency, "stored_response", lambda _: lambda *_: None), source="C8"),
    _demo_bug(
        "lost-vote",
        Replacement(Wal, "append", _without_hard_state),
        Replacement(Wal, "open", _without_recovered_vote),
        source="V1",
    ),
    _demo_bug("open-door", Replacement(chats, "may_join", lambda _: lambda state, chat_id, user_id: True)),
    _demo_bug("kept-key", Replacement(TableCache, "forget_member", lambda _: lambda self, chat_id, user_id: None)),
    _demo_bug(
        "late-log-out",
        Replacement(SessionService, "_wrap", lambda _: lambda self, command: command),
        Replacement(accounts, "check_caller", _session_optional),
    ),
    _demo_bug("kept-chat", Replacement(dispatch, "HANDLERS", lambda table: table | {DeleteChat: lambda *_: Done()})),
    Bug(
        "definite-failure-of-a-write-in-the-log",
        "a write reported as definitely failed is committed later",
        (Replacement(Writes, "_late", _timeout_as_failure),),
        source="C6",
    ),
)
