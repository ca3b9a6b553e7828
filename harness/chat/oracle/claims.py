"""Claims: the facts about one log that follow from one answered operation alone.

Theory of operation
-------------------
A chat is an append-only log, and so is the directory (its entries are the users, in the order of their creation). The
state of a log is a function of its length, and nearly every reply tells that length. So each operation makes a claim
of four parts:

* a *window*: at its instant the log had at most ``most`` entries, and afterwards it has at least ``least``. A read
  with ``as_of = n`` says (n, n); a send acknowledged at ``seq = p`` says (p - 1, p). The answer to a *repeated*
  transaction may be the first answer given again, any time later: it says only that the log had reached the length of
  that answer (no ``most``).
* entries that it *shows*: position and content;
* *facts* about members: "user u was a member when the log had n entries". A user who may read at length n is a member
  there; an entry ``join`` says non-member before and member after it; and so on. Facts are about lengths, not about
  instants: they hold for a repeated answer too.
* a *flaw*, if the reply is one that its request can never have, whatever the state.

A transaction is called repeated if another operation of the history, whatever its outcome, has the same scope (actor,
chat, transaction id): only then can an answer be an old one. This is why claims are made from a whole history, while
any subset of them may be judged.
"""

from __future__ import annotations

from typing import NamedTuple

from harness.chat.oracle.commands import (
    BY_TYPE,
    CREATIONS,
    DIRECTORY,
    MEMBERSHIP,
    MESSAGE_KINDS,
    About,
    entry_of,
    is_refused,
    is_reuse,
    made_by,
)
from harness.chat.oracle.history_records import Call, reply_record
from spec import chat as spec


class Flaw(NamedTuple):
    """The reason why a reply is impossible by itself: a class of anomaly and a sentence about the operation."""

    anomaly: str
    words: str


class Fact(NamedTuple):
    """``user`` was (or was not) a member when the chat had ``length`` messages."""

    user: int
    length: int
    member: bool


class Claim(NamedTuple):
    """An operation's claim about one log; see the module's theory of operation. ``most`` None: no upper bound."""

    most: int | None = None
    least: int = 0
    shows: tuple[spec.Message, ...] = ()
    facts: tuple[Fact, ...] = ()
    all_members: frozenset[int] | None = None  # every other user was no member at length ``least``
    flaw: Flaw | None = None


NOTHING = Claim()
"""The claim of an operation of unknown outcome that left no trace."""


def facts_shown(message: spec.Message) -> tuple[Fact, ...]:
    """The facts about members before and after an entry of a chat that follow from it."""
    before, after = MEMBERSHIP.get(message.kind, (True, None))
    users = spec.moved_by(message)
    facts = [(user, message.seq + n, member) for user in users for n, member in ((-1, before), (0, after))]
    if message.author not in users:
        facts.append((message.author, message.seq - 1, True))
    return tuple(Fact(user, length, member) for user, length, member in facts if member is not None)


def claim_about(call: Call, log: int, repeated: bool) -> Claim:
    """The claim of ``call``, which was answered, about the log ``log`` (a chat's id, or ``DIRECTORY``)."""
    command, reply = call.command, call.reply
    assert reply is not None
    flaw = flaw_of(command, reply, repeated)
    if flaw is not None:
        return Claim(flaw=flaw)
    about = BY_TYPE[type(command)].about
    made = made_by(command, reply)
    if made is not None:
        if made.log != log:  # the directory keeps the first answer to the creation of a chat
            return NOTHING
        return Claim(None if repeated else made.seq - 1, made.seq, (entry_of(command, made.seq, made.message_id),))
    length = reply.as_of
    actor = getattr(command, "actor", 0)
    facts: tuple[Fact, ...] = ()
    members: frozenset[int] | None = None
    if about is About.OWN_CHATS and log != DIRECTORY:
        assert isinstance(reply, spec.Chats)
        length = next(item.as_of for item in reply.items if item.chat_id == log)
        facts = (Fact(actor, length, True),)
    elif isinstance(reply, spec.Messages):
        return Claim(length, length, reply.items, (Fact(actor, length, True),))
    elif isinstance(reply, spec.Members):
        members = frozenset(reply.user_ids)
        facts = tuple(Fact(user, length, True) for user in reply.user_ids)
    elif isinstance(reply, spec.Unchanged):
        facts = (Fact(actor, length, not isinstance(command, spec.Leave)),)
    elif is_refused(reply, "not-a-member"):
        facts = (Fact(actor, length, False),)
    # A refusal for reuse is never kept as an answer: it is always fresh.
    is_old = repeated and not call.is_query and not is_reuse(reply)
    return Claim(None if is_old else length, length, facts=facts, all_members=members)


def flaw_of(command: spec.Command, reply: spec.Reply, repeated: bool) -> Flaw | None:
    """The reason why ``command`` cannot have ``reply`` in any state; None if it can."""
    kind = BY_TYPE[type(command)]
    if isinstance(reply, spec.Rejected):
        return _flaw_of_refusal(command, reply, repeated)
    if not isinstance(reply, kind.replies):
        return Flaw("impossible-reply", f"a {kind.name} cannot be answered with {reply_record(reply)['type']}")
    if isinstance(reply, spec.Posted) and (reply.seq < 2 or reply.as_of != reply.seq):
        return Flaw(
            "impossible-reply",
            f"message {reply.seq} was acknowledged as of {reply.as_of}: a message is the last one when it is posted, "
            "and message 1 is the creation",
        )
    if isinstance(reply, spec.ChatCreated) and reply.as_of != 1:
        return Flaw("impossible-reply", f"a new chat has 1 message, not {reply.as_of}")
    if isinstance(reply, spec.Unchanged | spec.UserCreated | spec.Members) and reply.as_of < 1:
        return Flaw("impossible-reply", "as of 0 there is nothing that could be answered like this")
    if isinstance(reply, spec.Messages):
        assert isinstance(command, spec.ReadMessages)
        return _flaw_of_messages(command, reply)
    if isinstance(reply, spec.Members):
        assert isinstance(command, spec.ListMembers)
        if list(reply.user_ids) != sorted(set(reply.user_ids)) or command.actor not in reply.user_ids:
            return Flaw("impossible-reply", "the members are not in ascending order, each once, with the asker")
    if isinstance(reply, spec.Chats):
        ids = [item.chat_id for item in reply.items]
        if ids != sorted(set(ids)) or any(item.as_of < 1 for item in reply.items):
            return Flaw("impossible-reply", "the chats are not in ascending order, each once, with a message at least")
    return None


def _flaw_of_refusal(command: spec.Command, reply: spec.Rejected, repeated: bool) -> Flaw | None:
    kind = BY_TYPE[type(command)]
    if reply.reason not in kind.refusals:
        return Flaw("wrong-rejection", f"a {kind.name} is never refused with {reply.reason}")
    if reply.reason == "transaction-reused" and not repeated:
        return Flaw("wrong-rejection", "it was refused with transaction-reused, yet no other operation used that")
    if (reply.reason == "unknown-chat" and reply.as_of > 0) or (
        reply.reason in ("not-a-member", "username-taken") and reply.as_of < 1
    ):
        return Flaw("wrong-rejection", f"{reply.reason} cannot be decided as of {reply.as_of}")
    return None


def _flaw_of_messages(command: spec.ReadMessages, reply: spec.Messages) -> Flaw | None:
    seqs = [m.seq for m in reply.items]
    first = command.after + 1
    wanted = min(command.limit, max(reply.as_of - command.after, 0))
    if reply.as_of < 1 or len(seqs) > wanted:
        return Flaw(
            "impossible-reply",
            f"{len(seqs)} messages after {command.after}, limit {command.limit}, as of {reply.as_of}: too many",
        )
    if seqs != list(range(first, first + wanted)):
        missing = next(s for s in range(first, first + wanted) if s not in seqs) if len(seqs) < wanted else 0
        what = f"message {missing} is missing" if missing else f"the order is {seqs}"
        return Flaw("gap", f"asked for {command.limit} messages after {command.after}, as of {reply.as_of}: {what}")
    for message in reply.items:
        if (message.seq == 1) != (message.kind in CREATIONS) or message.kind not in MESSAGE_KINDS:
            return Flaw("impossible-reply", f"message {message.seq} cannot be of kind {message.kind!r}")
    return None
