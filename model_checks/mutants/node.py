"""Bugs of whole nodes: those of the demonstrations (with those of the feed), and one that takes clients to show.

``impl/node/tests/test_campaign.py`` shows what each does.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakKeyDictionary

import msgspec

from impl.api.auth.sessions import WithinSession
from impl.chat.commands import Command, DeleteChat, Done, Rejected, Reply
from impl.chat.node.node import ChatNode
from impl.chat.rules import accounts, chats, dispatch, idempotency
from impl.chat.state_machine import ChatStateMachine, Replied
from impl.chat.store.cache import TableCache
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.writes import Writes
from impl.raft import Core
from impl.raft.events import Accepted
from impl.raft.messages import Base, Entry, HardState
from impl.storage.wal import Recovered, Wal
from model_checks.mutants import subscriptions
from model_checks.mutants.demo_bugs import DEMONSTRATED
from model_checks.mutants.injection import Bug, Replacement


def _without_confirmation(execute: Callable[..., Any]) -> Callable[..., Any]:
    """A node answers a query from what it has applied. Followers lag behind, and an old leader that is cut off stays in
    the past."""

    async def wrong(self: ChatNode, command: Command, **options: Any) -> Reply:
        reply: Reply = await execute(self, command, **options | {"consistency": "stale"})
        return reply

    return wrong


class _Ahead:
    """A state machine that has applied all that is in the log, committed or not: it knows what the answers will be."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._machine = ChatStateMachine.open(":memory:")

    def catch_up(self) -> tuple[Sequence[Entry], Sequence[Replied]]:
        """The new entries, and their answers; none if a snapshot has replaced some of them."""
        log, machine = self._core.log, self._machine
        if log.base.index > machine.applied_index:
            return (), ()
        if log.term_at(machine.applied_index) != machine.applied_term:  # what it had applied was replaced
            machine.close()
            self._machine = ChatStateMachine.open(":memory:")
            return self.catch_up()
        entries = log.slice(machine.applied_index + 1, log.last_index)
        return entries, machine.apply(entries)


def _answered_when_accepted(accepted: Callable[..., None]) -> Callable[..., None]:
    """The leader answers a write that is in its own log. If it is never committed, an acknowledged message is lost."""
    ahead: WeakKeyDictionary[Writes, _Ahead] = WeakKeyDictionary()

    def wrong(self: Writes, write: Accepted) -> None:
        accepted(self, write)
        if self not in ahead:
            ahead[self] = _Ahead(self._driver.core)
        self.applied(*ahead[self].catch_up())

    return wrong


def _never_written(append: Callable[..., None]) -> Callable[..., None]:
    def wrong(self: Wal, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None = None) -> None:
        append(self, None, entries, base)

    return wrong


def _as_of_the_last_entry(open_log: Any) -> Any:
    """After a restart the node knows the term of its last entry, and no vote, so it may vote twice in a term. That
    takes a restart between the requests of two candidates, which the schedule of faults does not aim for."""

    def wrong(wal_class: type[Wal], *arguments: Any, **options: Any) -> tuple[Wal, Recovered]:
        wal, found = open_log.__func__(wal_class, *arguments, **options)
        term = found.entries[-1].term if found.entries else found.base.term if found.base is not None else 0
        return wal, msgspec.structs.replace(found, hard_state=HardState(term=term))

    return classmethod(wrong)


def _believed_without_session(check_caller: Callable[..., Rejected | None]) -> Callable[..., Rejected | None]:
    """Where everybody has to log in, commands of nodes that leave out the session would be refused."""

    def wrong(state: ChatStateMachine, now_ms: int, session_id: int, *asked: Any) -> Rejected | None:
        return check_caller(state, now_ms, session_id, *asked) if session_id else None

    return wrong


def _certainly_not_done(late: Callable[..., Reply | Exception]) -> Callable[..., Reply | Exception]:
    def wrong(self: Writes, *arguments: Any) -> Reply | Exception:
        answer = late(self, *arguments)
        return NotDone("overloaded", answer.detail) if isinstance(answer, OutcomeUnknown) else answer

    return wrong


BUGS: dict[str, Bug] = subscriptions.BUGS | {
    bug.name: bug
    for bug in (
        Bug(
            "stale-read",
            DEMONSTRATED["stale-read"],
            source="C1",
            replaces=(Replacement(ChatNode, "execute", _without_confirmation),),
        ),
        Bug(
            "early-ack",
            DEMONSTRATED["early-ack"],
            source="D1",
            replaces=(Replacement(Writes, "accepted", _answered_when_accepted),),
        ),
        Bug(
            "no-dedupe",
            DEMONSTRATED["no-dedupe"],
            source="C8",
            replaces=(Replacement(idempotency, "stored_response", lambda _: lambda state, scope, horizon_ms: None),),
        ),
        Bug(
            "lost-vote",
            DEMONSTRATED["lost-vote"],
            source="V1",
            replaces=(Replacement(Wal, "append", _never_written), Replacement(Wal, "open", _as_of_the_last_entry)),
        ),
        Bug(
            "open-door",
            DEMONSTRATED["open-door"],
            replaces=(Replacement(chats, "may_join", lambda _: lambda state, chat_id, user_id: True),),
        ),
        Bug(
            "kept-key",
            DEMONSTRATED["kept-key"],
            replaces=(Replacement(TableCache, "forget_member", lambda _: lambda self, chat_id, user_id: None),),
        ),
        Bug(
            "late-log-out",
            DEMONSTRATED["late-log-out"],
            replaces=(
                Replacement(WithinSession, "_asked", lambda _: lambda self, command: command),
                Replacement(accounts, "check_caller", _believed_without_session),
            ),
        ),
        Bug(
            "kept-chat",
            DEMONSTRATED["kept-chat"],
            replaces=(Replacement(dispatch, "HANDLERS", lambda table: table | {DeleteChat: lambda *_: Done()}),),
        ),
        Bug(
            "definite-failure-of-a-write-in-the-log",
            "a write that is called not done is committed later",
            source="C6",
            replaces=(Replacement(Writes, "_late", _certainly_not_done),),
        ),
    )
}
