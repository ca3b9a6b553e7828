"""Explanations: classes of anomaly, and reasons in words with times.

Theory of operation
-------------------
A core of assertions is judged again. If it makes a nogood, the class and the words of the nogood explain it. If instead
the order in time is broken, the kinds of the two operations decide the class. The words say what the earlier operation
showed, when it returned, and how much later the other one was called, whose answer knew less.

A core of plain requests (violations that only the search finds: a hole that no operation could fill, an answer that no
first answer explains) is named by its operations, and its class is that of the last answer.

Times are seconds from the start of the history's clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from harness.chat.oracle.commands import DIRECTORY, NEW_ID, name_of
from harness.chat.oracle.contradictions import Assertion, Contradiction, contradiction
from harness.chat.oracle.history_records import Call, reply_record
from harness.chat.oracle.spec_steps import Existence, Request
from linearizability import Operation
from spec import chat as spec

ANOMALIES: Mapping[str, str] = {
    "stale-read": "an answer knew less than had been acknowledged before it was asked for",
    "time-travel": "an answer knew less than another one that had been given before it was asked for",
    "read-from-the-future": "something was visible before a client had asked for it",
    "order-inverted": "an operation stands in the log behind one that was called only after it had returned",
    "order-across-chats": "ids of two logs show an order that contradicts time",
    "torn-read": "one answer about several logs fits no single instant",
    "lost-write": "an acknowledged entry was replaced",
    "diverged": "two operations saw different entries at one position",
    "duplicate": "one transaction was carried out twice",
    "duplicate-id": "one id was given out twice",
    "ids-out-of-order": "ids do not grow with the log",
    "gap": "an answer leaves out entries that it must show",
    "phantom-message": "an entry is there that no client can have asked for",
    "refused-yet-done": "an operation was refused, or changed nothing, and its effect is visible",
    "answer-changed": "one transaction got two different answers",
    "wrong-rejection": "an operation was refused for a reason that did not hold",
    "wrong-membership": "membership changed without a join, a leave or a removal",
    "deleted-text": "a text was shown after its deletion, or had gone before it",
    "beyond-rights": "somebody did what only a higher role allows",
    "impossible-reply": "a reply that its request can never have",
    "unknown-actor": "a user acted whom no operation can have created",
    "unexplained": "no order of the operations explains an answer",
}
"""The classes of anomaly, each in words."""

NS_PER_S = 1_000_000_000
NS_PER_MS = 1_000_000

CORE_SIZE_NAMED = 8
"""The most operations that a sentence names: a longer one is not read."""


def anomaly(core: Sequence[Operation]) -> str:
    """The class of the violation that these operations show: a key of ``ANOMALIES``."""
    found = _contradiction(core)
    if found is not None:
        return found.nogood.anomaly if found.nogood is not None else _anomaly_in_time(found)
    if any(isinstance(op.input, Existence) for op in core):
        return "unknown-actor"
    if core and isinstance(core[-1].output, spec.Rejected):
        return "wrong-rejection"
    return "unexplained"


def reason(core: Sequence[Operation]) -> str | None:
    """The reason why these operations cannot all be true, in one or two sentences; None for an empty core, and for one
    that no rule explains and that has more than ``CORE_SIZE_NAMED`` operations."""
    if not core:
        return None
    found = _contradiction(core)
    if found is None:
        if len(core) > CORE_SIZE_NAMED:
            return None
        decimals = decimals_apart(*(at for op in core for at in (op.call, op.ret) if at is not None))
        named = "; ".join(describe(op, decimals) for op in core)
        return f"no order of the operations in {_subject(core[0])} explains: {named}"
    subject = found.assertions[0].subject
    if found.nogood is not None:
        named = ", ".join(name(op.input.call) for op in core[:CORE_SIZE_NAMED])
        more = ", ..." if len(core) > CORE_SIZE_NAMED else ""
        return f"{found.nogood.anomaly} in {subject}: {found.nogood.words} ({named}{more})"
    assert found.earlier is not None
    assert found.later is not None
    return f"{_anomaly_in_time(found)} in {subject}: {_words_in_time(found.earlier, found.later)}"


def describe(operation: Operation, decimals: int = 3) -> str:
    """One operation of a partition in words: its name, user, transaction, times and reply."""
    call: Call = operation.input.call
    op = call.operation
    began = seconds(op.call, decimals)
    ended = "never answered" if op.ret is None else f"answered at {seconds(op.ret, decimals)}"
    actor = getattr(call.command, "actor", None)
    who = f" of user {actor}" if actor is not None else ""
    transaction = getattr(call.command, "txn_id", None)
    if transaction is not None:
        who += f", transaction {transaction!r}"
    return f"{name(call)}{who} (called at {began}, {ended}: {told(call.reply)})"


def name(call: Call) -> str:
    """The name of an operation in reports."""
    return f"{name_of(call.command)} #{call.index}"


def told(reply: spec.Reply | None) -> str:
    """A reply in a few words, such as "seq 5, message_id 77 as of 5" or "3 members as of 5"."""
    if reply is None:
        return "outcome unknown"
    if isinstance(reply, spec.Rejected):
        return f"rejected, {reply.reason}, as of {reply.as_of}"
    if isinstance(reply, spec.Messages) and reply.items:
        return f"messages {reply.items[0].seq} to {reply.items[-1].seq} as of {reply.as_of}"
    record = reply_record(reply)
    kind, as_of = record.pop("type"), record.pop("as_of")
    said = [f"{len(value)} {kind}" if isinstance(value, list) else f"{key} {value}" for key, value in record.items()]
    return f"{', '.join(said) or 'nothing changed'} as of {as_of}"


def seconds(time_ns: int, decimals: int = 3) -> str:
    return f"{time_ns / NS_PER_S:.{decimals}f} s"


def decimals_apart(*times_ns: int) -> int:
    """The decimals with which different instants print differently: milliseconds, microseconds or nanoseconds."""
    instants = set(times_ns)
    return next((n for n in (3, 6) if len({seconds(at, n) for at in instants}) == len(instants)), 9)


def _contradiction(core: Sequence[Operation]) -> Contradiction | None:
    asserted = [op.input for op in core if isinstance(op.input, Assertion)]
    return contradiction(asserted) if asserted and len(asserted) == len(core) else None


def _subject(operation: Operation) -> str:
    if isinstance(operation.input, Request) and operation.input.evidence.key != DIRECTORY:
        return f"chat {operation.input.evidence.key}"
    return "the directory"


def _leaves_entry(call: Call) -> bool:
    return type(call.reply) in NEW_ID


def _anomaly_in_time(found: Contradiction) -> str:
    assert found.earlier is not None
    assert found.later is not None
    return anomaly_in_time(found.earlier.call, found.later.call)


def anomaly_in_time(earlier: Call, later: Call) -> str:
    """The class of the violation if ``later`` met a shorter log than ``earlier``, which preceded it."""
    if _leaves_entry(later):
        return "order-inverted" if _leaves_entry(earlier) else "read-from-the-future"
    return "stale-read" if _leaves_entry(earlier) else "time-travel"


def _words_in_time(earlier: Assertion, later: Assertion) -> str:
    first, then = earlier.call.operation, later.call.operation
    assert first.ret is not None
    assert later.claim.most is not None
    noun = "user" if earlier.subject == "the directory" else "message"
    decimals = decimals_apart(first.ret, then.call)
    returned, began = seconds(first.ret, decimals), seconds(then.call, decimals)
    late = f"{(then.call - first.ret) / NS_PER_MS:.{max(3, decimals - 3)}f} ms"
    if _leaves_entry(earlier.call):
        known = f"{name(earlier.call)} ({noun} {earlier.claim.least}) was acknowledged at {returned}"
    else:
        known = f"{name(earlier.call)} had seen {noun} {earlier.claim.least} when it returned at {returned}"
    if _leaves_entry(later.call):
        place = f"which became {noun} {later.claim.least}"
        return f"{known}; {name(later.call)}, {place}, began only at {began}, {late} later"
    if isinstance(later.call.reply, spec.Chats) and later.claim.least == 0:
        saw = "did not list the chat"
    elif isinstance(later.call.reply, spec.Rejected):
        saw = f"was rejected ({later.call.reply.reason}) as of {noun} {later.claim.most}"
    else:
        saw = f"saw only up to {noun} {later.claim.most}"
    return f"{known}; {name(later.call)}, which began at {began}, {saw}: {late} stale"
