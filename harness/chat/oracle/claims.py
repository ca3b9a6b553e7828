"""Derives claims: what the reply to one operation proves about a log.

Theory of operation
-------------------
The state of an append-only log is a function of its length, and nearly every reply reports that length. A claim has
three parts:

* A *window*: the log had at most ``most`` entries when the operation took effect, and at least ``least`` afterwards. A
  read as of n claims (n, n); a send acknowledged at position p claims (p - 1, p). The reply to a *repeated* transaction
  may be a stored response from any earlier time, so it claims no ``most``.
* The entries that the reply shows.
* A *flaw*, if the request cannot get this reply in any state.

Replies and entries also imply *memberships*: "user u was a member at length n". These refer to lengths, not to
instants, so they hold for a stored response too.

A transaction is repeated if any other operation of the history has the same scope (actor, chat, transaction id). So
claims are derived from a complete history, but any subset of them can be checked.
"""

from __future__ import annotations

import bisect
import functools
import itertools
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.chat.oracle.commands import (
    BY_TYPE,
    CREATIONS,
    DIRECTORY,
    MEMBERSHIP,
    MESSAGE_KINDS,
    Target,
    acknowledged_entry,
    entry_of,
    is_rejected,
    is_reuse,
    log_of,
)
from harness.chat.oracle.directory_size import ANY_SIZE
from harness.chat.oracle.history_records import Call, reply_record
from spec import chat as spec


class Flaw(NamedTuple):
    """Describes a reply that is impossible in every state: the kind of anomaly, and the reason."""

    anomaly: str
    reason: str


class Membership(NamedTuple):
    """States whether a user was a member when the chat had ``length`` messages."""

    user: int
    length: int
    member: bool


class Claim(NamedTuple):
    """What a reply proves about a chat's log or the user directory: length bounds and entries, or an impossibility."""

    most: int | None = None  # None: no upper bound
    least: int = 0
    entries: tuple[spec.Message, ...] = ()
    flaw: Flaw | None = None


NO_CLAIM = Claim()


class Claimed(NamedTuple):
    """An operation, paired with what its reply proves about one log."""

    call: Call
    claim: Claim


def memberships_of(message: spec.Message) -> tuple[Membership, ...]:
    """Return what a message proves about who was a member just before and just after it was appended."""
    before, after = MEMBERSHIP.get(message.kind, (True, None))
    users = (message.author,) if message.kind == "decline" else spec.affected_members(message)
    facts = [(user, message.seq + n, member) for user in users for n, member in ((-1, before), (0, after))]
    if message.author not in users:
        facts.append((message.author, message.seq - 1, True))
    return tuple(Membership(user, length, member) for user, length, member in facts if member is not None)


def claims_of(call: Call, repeated: bool) -> dict[int, Claim]:
    """Return what an operation's reply proves about each log, leaving out the chats that a chat list omits."""
    command, reply = call.command, call.reply
    assert reply is not None
    flaw = _flaw(command, reply, repeated)
    flawed = None if flaw is None else Claim(flaw=flaw)
    length = reply.as_of
    if isinstance(reply, spec.Chats) and call.target is Target.OWN_CHATS:
        claims = {} if length == ANY_SIZE else {DIRECTORY: flawed or _exactly(length)}
        for item in reply.items:
            claims[item.chat_id] = flawed or _exactly(item.as_of)
        return claims
    entry = acknowledged_entry(command, reply)
    if entry is not None:
        log, seq, message_id = entry
        claim = flawed or Claim(None if repeated else seq - 1, seq, (entry_of(command, seq, message_id),))
        if not (isinstance(reply, spec.ChatCreated) and call.target is Target.NEW_CHAT):
            return {log_of(command): claim}
        return {log: claim, DIRECTORY: flawed or NO_CLAIM} if repeated else {log: claim}  # the directory stores it
    may_be_stored = repeated and not is_reuse(reply)  # ``transaction-reused`` is never stored
    entries = reply.items if isinstance(reply, spec.Messages) else ()
    return {log_of(command): flawed or Claim(None if may_be_stored else length, length, entries)}


@functools.lru_cache(maxsize=1 << 14)
def _exactly(length: int) -> Claim:
    """Return a ``Claim`` that a log had exactly ``length`` entries. Cached, since a chat list needs one per chat."""
    return Claim(length, length)


def memberships_in(call: Call, claim: Claim) -> tuple[tuple[Membership, ...], frozenset[int] | None]:
    """Return the memberships that a reply proves, and the chat's full member set if the reply lists it (else None)."""
    reply, length = call.reply, claim.least
    if length == 0:  # the reply is flawed or missing, or does not show this chat
        return (), None
    actor = getattr(call.command, "actor", 0)
    if isinstance(reply, spec.Members):
        return tuple(Membership(user, length, True) for user in reply.user_ids), frozenset(reply.user_ids)
    if isinstance(reply, (spec.Messages, spec.Chats, spec.Unchanged)) and not isinstance(call.command, spec.Decline):
        return (Membership(actor, length, not isinstance(call.command, spec.Leave)),), None
    return ((Membership(actor, length, False),) if is_rejected(reply, "not-a-member") else ()), None


def _flaw(command: spec.Command, reply: spec.Reply, repeated: bool) -> Flaw | None:
    """Return why the command cannot get this reply in any state, or None if it can."""
    info = BY_TYPE[type(command)]
    if isinstance(reply, spec.Rejected):
        return _rejection_flaw(command, reply, repeated)
    if not isinstance(reply, info.replies):
        return Flaw("impossible-reply", f"{info.name} cannot return a reply of type {reply_record(reply)['type']}")
    if isinstance(reply, spec.Chats):
        ids = [item.chat_id for item in reply.items]
        if ids != sorted(set(ids)) or min([item.as_of for item in reply.items], default=1) < 1:
            return Flaw("impossible-reply", "the chat list is unsorted, has duplicates or shows an empty chat")
    elif isinstance(reply, spec.Messages):
        assert isinstance(command, spec.ReadMessages)
        return _page_flaw(command, reply)
    elif isinstance(reply, spec.Posted):
        if reply.seq < 2 or reply.as_of != reply.seq:
            rule = "a new message is always the last one, and message 1 is the creation"
            return Flaw("impossible-reply", f"message {reply.seq} was acknowledged as of {reply.as_of}: {rule}")
    elif isinstance(reply, spec.ChatCreated) and reply.as_of != 1:
        return Flaw("impossible-reply", f"a new chat has 1 message, not {reply.as_of}")
    elif isinstance(reply, spec.Unchanged | spec.UserCreated | spec.Members) and reply.as_of < 1:
        return Flaw("impossible-reply", "this reply is impossible as of 0, when the log is empty")
    elif isinstance(reply, spec.Members):
        assert isinstance(command, spec.ListMembers)
        if list(reply.user_ids) != sorted(set(reply.user_ids)) or command.actor not in reply.user_ids:
            return Flaw("impossible-reply", "the member list is unsorted, has duplicates or omits the caller")
    return None


def _rejection_flaw(command: spec.Command, reply: spec.Rejected, repeated: bool) -> Flaw | None:
    info = BY_TYPE[type(command)]
    if reply.reason not in info.rejections:
        return Flaw("wrong-rejection", f"{info.name} is never rejected with {reply.reason}")
    if is_reuse(reply) and not repeated:
        return Flaw("wrong-rejection", "it was rejected with transaction-reused, but no other operation used that id")
    if (reply.reason == "unknown-chat" and reply.as_of > 0) or (
        reply.reason in ("not-a-member", "username-taken") and reply.as_of < 1
    ):
        return Flaw("wrong-rejection", f"{reply.reason} cannot be decided as of {reply.as_of}")
    return None


def _page_flaw(command: spec.ReadMessages, reply: spec.Messages) -> Flaw | None:
    seqs = [m.seq for m in reply.items]
    first = command.after + 1
    wanted = min(command.limit, max(reply.as_of - command.after, 0))
    if reply.as_of < 1 or len(seqs) > wanted:
        page = f"{len(seqs)} messages after {command.after}, limit {command.limit}, as of {reply.as_of}"
        return Flaw("impossible-reply", f"{page}: too many")
    if seqs != list(range(first, first + wanted)):
        missing = next(s for s in range(first, first + wanted) if s not in seqs) if len(seqs) < wanted else 0
        what = f"message {missing} is missing" if missing else f"the order is {seqs}"
        return Flaw("gap", f"asked for {command.limit} messages after {command.after}, as of {reply.as_of}: {what}")
    for message in reply.items:
        if (message.seq == 1) != (message.kind in CREATIONS) or message.kind not in MESSAGE_KINDS:
            return Flaw("impossible-reply", f"message {message.seq} cannot be of kind {message.kind!r}")
        if message.kind in MEMBERSHIP:
            try:
                spec.affected_members(message)
            except ValueError:
                return Flaw("impossible-reply", f"the text of message {message.seq} is not a user id")
    return None


def first_window_conflict(claimed: Sequence[Claimed]) -> tuple[Claimed, Claimed] | None:
    """Return the earliest-ending pair of operations of which the later saw a shorter log, or None if there is none.

    Checking pairs is enough. A log only grows, so the write times of its entries form a chain, and bounds on a chain
    are consistent if and only if each pair is.
    """
    return min(window_conflicts(claimed), key=lambda pair: (pair[1].call.end_ns, pair[1].call.index), default=None)


def window_conflicts(claimed: Sequence[Claimed]) -> Iterator[tuple[Claimed, Claimed]]:
    """Yield each pair (earlier, later) in which ``later`` began after ``earlier`` returned, yet saw a shorter log."""
    calls = sorted((c for c in claimed if c.claim.most is not None), key=lambda c: c.call.operation.call)
    returns = sorted(
        (c for c in claimed if c.claim.least > 0 and c.call.operation.ret is not None),
        key=lambda c: c.call.operation.ret or 0,
    )
    floors = list(itertools.accumulate((c.claim.least for c in returns), max))
    for later in calls:
        first = bisect.bisect_right(floors, later.claim.most or 0)  # the first return that reported a longer log
        if first < len(returns) and returns[first].call.operation.precedes(later.call.operation):
            yield returns[first], later
