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
    BY_A_MEMBER,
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
    before, after = MEMBERSHIP.get(message.kind, BY_A_MEMBER)
    users = spec.affected_members(message)
    if message.kind == "decline":  # changes no membership, but proves that its author is not a member
        users = (message.author,)

    facts = []
    for user in users:
        if before is not None:
            facts.append(Membership(user, message.seq - 1, before))
        if after is not None:
            facts.append(Membership(user, message.seq, after))
    if message.author not in users:  # only a member can write a text or act on another user
        facts.append(Membership(message.author, message.seq - 1, True))
    return tuple(facts)


def claims_of(call: Call, repeated: bool) -> dict[int, Claim]:
    """Return what an operation's reply proves about each log, by log key.

    ``repeated`` says whether another operation uses the same transaction, so that the reply may be a stored response.
    Chats that a chat list omits are not included; ``evidence`` handles those.
    """
    assert call.reply is not None
    claims = _reported_claims(call, call.reply, repeated)
    flaw = _flaw(call.command, call.reply, repeated)
    if flaw is not None:  # an impossible reply proves nothing else
        return dict.fromkeys(claims, Claim(flaw=flaw))
    return claims


def _reported_claims(call: Call, reply: spec.Reply, repeated: bool) -> dict[int, Claim]:
    """Return the lengths and entries that a reply reports for each log, without checking that they are possible.

    If ``repeated``, the reply may be a response stored earlier, which puts no upper bound on the current length.
    """
    command = call.command
    if isinstance(reply, spec.Chats) and call.target is Target.OWN_CHATS:
        claims = {}
        if reply.as_of != ANY_SIZE:
            claims[DIRECTORY] = _exactly(reply.as_of)
        for item in reply.items:
            claims[item.chat_id] = _exactly(item.as_of)
        return claims

    acknowledged = acknowledged_entry(command, reply)
    if acknowledged is None or call.is_query:  # a query has no entry, whatever its reply says
        may_be_stored = repeated and not is_reuse(reply)  # ``transaction-reused`` is never stored
        most = None if may_be_stored else reply.as_of
        entries = reply.items if isinstance(reply, spec.Messages) else ()
        return {log_of(command): Claim(most, reply.as_of, entries)}

    log, seq, message_id = acknowledged
    most = None if repeated else seq - 1  # a retry may be called after the entry was written
    claim = Claim(most, seq, (entry_of(command, seq, message_id),))
    creates_chat = isinstance(reply, spec.ChatCreated) and call.target is Target.NEW_CHAT
    if not creates_chat:
        return {log_of(command): claim}
    if repeated:
        return {log: claim, DIRECTORY: NO_CLAIM}  # the directory stores the response
    return {log: claim}


@functools.lru_cache(maxsize=1 << 14)
def _exactly(length: int) -> Claim:
    """Return a ``Claim`` that a log had exactly ``length`` entries. Cached, since a chat list needs one per chat."""
    return Claim(length, length)


def memberships_in(call: Call, claim: Claim) -> tuple[tuple[Membership, ...], frozenset[int] | None]:
    """Return the memberships that a reply proves, and the chat's full member set if the reply lists it (else None)."""
    reply = call.reply
    length = claim.least
    if length == 0:  # the reply is flawed or missing, or does not show this chat
        return (), None
    if isinstance(reply, spec.Members):
        return tuple(Membership(user, length, True) for user in reply.user_ids), frozenset(reply.user_ids)

    actor = getattr(call.command, "actor", 0)
    # A decline can be redundant for members and non-members alike, so it proves nothing.
    if isinstance(reply, (spec.Messages, spec.Chats, spec.Unchanged)) and not isinstance(call.command, spec.Decline):
        is_member = not isinstance(call.command, spec.Leave)  # only a non-member's leave changes nothing
        return (Membership(actor, length, is_member),), None
    if is_rejected(reply, "not-a-member"):
        return (Membership(actor, length, False),), None
    return (), None


def _flaw(command: spec.Command, reply: spec.Reply, repeated: bool) -> Flaw | None:
    """Return why the command cannot get this reply in any state, or None if it can."""
    info = BY_TYPE[type(command)]
    if isinstance(reply, spec.Rejected):
        return _rejection_flaw(command, reply, repeated)
    if not isinstance(reply, info.replies):
        return Flaw("impossible-reply", f"{info.name} cannot return a reply of type {reply_record(reply)['type']}")

    match reply:
        case spec.Chats():
            return _chat_list_flaw(reply)
        case spec.Messages():
            assert isinstance(command, spec.ReadMessages)
            return _page_flaw(command, reply)
        case spec.Posted() if reply.seq < 2 or reply.as_of != reply.seq:
            rule = "a new message is always the last one, and message 1 is the creation"
            return Flaw("impossible-reply", f"message {reply.seq} was acknowledged as of {reply.as_of}: {rule}")
        case spec.ChatCreated() if reply.as_of != 1:
            return Flaw("impossible-reply", f"a new chat has 1 message, not {reply.as_of}")
        case spec.Unchanged() | spec.UserCreated() | spec.Members() if reply.as_of < 1:
            return Flaw("impossible-reply", "this reply is impossible as of 0, when the log is empty")
        case spec.Members():
            assert isinstance(command, spec.ListMembers)
            if list(reply.user_ids) != sorted(set(reply.user_ids)) or command.actor not in reply.user_ids:
                return Flaw("impossible-reply", "the member list is unsorted, has duplicates or omits the caller")
    return None


def _chat_list_flaw(reply: spec.Chats) -> Flaw | None:
    """Return why no state can produce this chat list, or None if it is well-formed."""
    ids = [item.chat_id for item in reply.items]
    shortest = min([item.as_of for item in reply.items], default=1)
    if ids != sorted(set(ids)) or shortest < 1:
        return Flaw("impossible-reply", "the chat list is unsorted, has duplicates or shows an empty chat")
    return None


def _rejection_flaw(command: spec.Command, reply: spec.Rejected, repeated: bool) -> Flaw | None:
    """Return why the command cannot get this rejection in any state, or None if it can.

    ``repeated`` says whether another operation in the history uses the same transaction.
    """
    info = BY_TYPE[type(command)]
    if reply.reason not in info.rejections:
        return Flaw("wrong-rejection", f"{info.name} is never rejected with {reply.reason}")
    if is_reuse(reply) and not repeated:
        return Flaw("wrong-rejection", "it was rejected with transaction-reused, but no other operation used that id")

    is_empty = reply.as_of < 1
    must_be_empty = reply.reason == "unknown-chat"
    must_have_entries = reply.reason in ("not-a-member", "username-taken")
    if (must_be_empty and not is_empty) or (must_have_entries and is_empty):
        return Flaw("wrong-rejection", f"{reply.reason} cannot be decided as of {reply.as_of}")
    return None


def _page_flaw(command: spec.ReadMessages, reply: spec.Messages) -> Flaw | None:
    """Return why a page of messages cannot be the answer to this read, or None if it can.

    A page must hold consecutive messages, from the requested position up to the limit or the end of the chat.
    """
    seqs = [message.seq for message in reply.items]
    available = max(reply.as_of - command.after, 0)
    count = min(command.limit, available)
    if reply.as_of < 1 or len(seqs) > count:
        page = f"{len(seqs)} messages after {command.after}, limit {command.limit}, as of {reply.as_of}"
        return Flaw("impossible-reply", f"{page}: too many")

    first = command.after + 1
    expected = range(first, first + count)
    if len(seqs) < count:
        missing = next(seq for seq in expected if seq not in seqs)
        return _gap(command, reply, f"message {missing} is missing")
    if seqs != list(expected):
        return _gap(command, reply, f"the order is {seqs}")
    return _message_flaw(reply.items)


def _gap(command: spec.ReadMessages, reply: spec.Messages, problem: str) -> Flaw:
    return Flaw("gap", f"asked for {command.limit} messages after {command.after}, as of {reply.as_of}: {problem}")


def _message_flaw(messages: Sequence[spec.Message]) -> Flaw | None:
    """Return what is wrong with the first message that no chat can contain, or None if all are well-formed."""
    for message in messages:
        is_first = message.seq == 1
        creates_chat = message.kind in CREATIONS
        if is_first != creates_chat or message.kind not in MESSAGE_KINDS:
            return Flaw("impossible-reply", f"message {message.seq} cannot be of kind {message.kind!r}")
        if message.kind in MEMBERSHIP:
            try:
                spec.affected_members(message)
            except ValueError:
                return Flaw("impossible-reply", f"the text of message {message.seq} is not a user id")
    return None


class Conflict(NamedTuple):
    """``later`` began after ``earlier`` returned, yet saw a shorter log."""

    earlier: Claimed
    later: Claimed


def first_window_conflict(claimed: Sequence[Claimed]) -> Conflict | None:
    """Find an operation that saw a shorter log than another, although it began after the other had returned.

    Return the pair whose later operation ends first, or None if there is no such pair. Checking pairs is enough:
    entries are written one after another, so the bounds on their write times are consistent if every two are.
    """
    conflicts = window_conflicts(claimed)
    return min(conflicts, key=lambda conflict: (conflict.later.call.end_ns, conflict.later.call.index), default=None)


def window_conflicts(claimed: Sequence[Claimed]) -> Iterator[Conflict]:
    """Yield a conflict for each operation that saw a shorter log than a reply had reported before its call."""
    upper_bounds = [bound for bound in claimed if bound.claim.most is not None]
    upper_bounds.sort(key=lambda bound: bound.call.operation.call)

    lower_bounds = [bound for bound in claimed if bound.claim.least > 0 and bound.call.operation.ret is not None]
    lower_bounds.sort(key=lambda bound: bound.call.operation.ret or 0)
    longest_so_far = list(itertools.accumulate((bound.claim.least for bound in lower_bounds), max))

    for later in upper_bounds:
        # Of the replies that report a longer log, it is enough to check the one that returned first.
        first = bisect.bisect_right(longest_so_far, later.claim.most or 0)
        if first < len(lower_bounds) and lower_bounds[first].call.operation.precedes(later.call.operation):
            yield Conflict(lower_bounds[first], later)
