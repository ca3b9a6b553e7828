"""Classifies violations and describes them in sentences.

If the violating operations report conflicting facts, the conflict supplies the class and reason. If two of them report
conflicting log lengths, the class depends on which are writes. A violation that only the search found is described by
listing its operations, and is classified by its last reply. Times are seconds on the history's clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from harness.chat.oracle.commands import DIRECTORY, NEW_ID, actor_of, log_name, name_of
from harness.chat.oracle.contradictions import Assertion, Contradiction, contradiction
from harness.chat.oracle.history_records import Call, reply_record
from harness.chat.oracle.search_step import Existence, Request
from linearizability import Operation
from spec import chat as spec

ANOMALIES: Mapping[str, str] = {
    "stale-read": "a reply missed a write that was acknowledged before the request was sent",
    "time-travel": "a reply showed an older state than an earlier reply",
    "read-from-the-future": "a write was visible before any client requested it",
    "order-inverted": "a write follows one in the log that was called only after it returned",
    "order-across-chats": "the ids in two logs contradict the real-time order",
    "torn-read": "a reply about several logs matches no single instant",
    "lost-write": "an acknowledged entry was replaced",
    "diverged": "two operations saw different entries at one position",
    "duplicate": "one transaction was applied twice",
    "duplicate-id": "one id was assigned twice",
    "ids-out-of-order": "ids do not increase along the log",
    "gap": "a reply omits entries that it must show",
    "phantom-message": "the log has an entry that no client requested",
    "refused-yet-done": "an operation was rejected or reported as unchanged, but its effect is visible",
    "answer-changed": "one transaction got two different responses",
    "wrong-rejection": "an operation was rejected for a reason that did not hold",
    "wrong-membership": "membership changed without a join, a leave or a removal",
    "deleted-text": "a text was shown after its deletion, or was missing before it",
    "beyond-rights": "a user performed an action that requires a higher role",
    "impossible-reply": "the request cannot get this reply in any state",
    "unknown-actor": "a user acted whom no operation can have created",
    "unexplained": "no order of the operations explains a reply",
}
"""The anomaly classes and their descriptions."""

NS_PER_S = 1_000_000_000
NS_PER_MS = 1_000_000

MAX_NAMED_OPERATIONS = 8
"""The maximum number of operations that a reason lists."""


def anomaly(core: Sequence[Operation]) -> str:
    """Classify a core, the few operations that show a violation, and return its key in ``ANOMALIES``."""
    violation = _contradiction(core)
    if violation is not None:
        if violation.nogood is not None:
            return violation.nogood.anomaly
        earlier, later = violation.conflict
        return order_anomaly(earlier.call, later.call)

    if any(isinstance(op.input, Existence) for op in core):
        return "unknown-actor"
    if core and isinstance(core[-1].output, spec.Rejected):
        return "wrong-rejection"
    return "unexplained"


def reason(core: Sequence[Operation]) -> str | None:
    """Return a sentence on why the operations ``core`` are a violation; None if there are none or too many to list."""
    if not core:
        return None
    violation = _contradiction(core)
    if violation is None:
        return _describe_failed_search(core)

    subject = violation.assertions[0].subject
    if violation.nogood is None:
        earlier, later = violation.conflict
        return f"{anomaly(core)} in {subject}: {_describe_conflict(earlier, later)}"

    named = ", ".join(_name(op.input.call) for op in core[:MAX_NAMED_OPERATIONS])
    if len(core) > MAX_NAMED_OPERATIONS:
        named += ", ..."
    return f"{violation.nogood.anomaly} in {subject}: {violation.nogood.reason} ({named})"


def _describe_failed_search(core: Sequence[Operation]) -> str | None:
    """Return a sentence that lists the operations for which no valid order exists, or None if there are too many."""
    if len(core) > MAX_NAMED_OPERATIONS:
        return None

    calls_ns = [op.call for op in core]
    returns_ns = [op.ret for op in core if op.ret is not None]
    decimals = _distinguishing_decimals(*calls_ns, *returns_ns)
    named = "; ".join(describe(op, decimals) for op in core)

    first = core[0].input
    log = first.observed.key if isinstance(first, Request) else DIRECTORY
    return f"no order of the operations in {log_name(log)} explains: {named}"


def describe(operation: Operation, decimals: int = 3) -> str:
    """Describe an operation of a partition in words: its name, user, transaction, times and reply."""
    call: Call = operation.input.call
    op = call.operation
    began = _seconds(op.call, decimals)
    ended = "never answered" if op.ret is None else f"answered at {_seconds(op.ret, decimals)}"

    name = _name(call)
    actor = actor_of(call.command)
    if actor is not None:
        name += f" of user {actor}"
    transaction = getattr(call.command, "txn_id", None)
    if transaction is not None:
        name += f", transaction {transaction!r}"
    return f"{name} (called at {began}, {ended}: {_describe_reply(call.reply)})"


def _name(call: Call) -> str:
    return f"{name_of(call.command)} #{call.index}"


def _describe_reply(reply: spec.Reply | None) -> str:
    """Summarize a reply, as in "seq 5, message_id 77 as of 5" or "3 members as of 5"."""
    if reply is None:
        return "outcome unknown"
    if isinstance(reply, spec.Rejected):
        return f"rejected, {reply.reason}, as of {reply.as_of}"
    if isinstance(reply, spec.Messages) and reply.items:
        return f"messages {reply.items[0].seq} to {reply.items[-1].seq} as of {reply.as_of}"

    record = reply_record(reply)
    kind = record.pop("type")
    as_of = record.pop("as_of")
    parts = []
    for key, value in record.items():
        if isinstance(value, list):
            parts.append(f"{len(value)} {kind}")
        else:
            parts.append(f"{key} {value}")
    summary = ", ".join(parts) or "nothing changed"
    return f"{summary} as of {as_of}"


def _seconds(time_ns: int, decimals: int) -> str:
    return f"{time_ns / NS_PER_S:.{decimals}f} s"


def _distinguishing_decimals(*times_ns: int) -> int:
    """Return 3, 6 or 9: the fewest decimals of a second at which different times print differently."""
    instants = set(times_ns)
    for decimals in (3, 6):
        printed = {_seconds(instant, decimals) for instant in instants}
        if len(printed) == len(instants):
            return decimals
    return 9


def _contradiction(core: Sequence[Operation]) -> Contradiction | None:
    """Return the contradiction among these operations, or None if only the search showed them to be invalid."""
    if not all(isinstance(op.input, Assertion) for op in core):
        return None
    return contradiction([op.input for op in core])


def _is_append(call: Call) -> bool:
    return type(call.reply) in NEW_ID


def order_anomaly(earlier: Call, later: Call) -> str:
    """Return the name of the anomaly in which ``later`` saw a shorter log than ``earlier``, which preceded it."""
    if _is_append(earlier) and _is_append(later):
        return "order-inverted"
    if _is_append(earlier):
        return "stale-read"
    if _is_append(later):
        return "read-from-the-future"
    return "time-travel"


def _describe_conflict(earlier: Assertion, later: Assertion) -> str:
    """Return a sentence saying that ``later`` saw a shorter log, although it began after ``earlier`` returned."""
    returned_ns = earlier.call.operation.ret
    began_ns = later.call.operation.call
    assert returned_ns is not None
    assert later.claim.most is not None

    decimals = _distinguishing_decimals(returned_ns, began_ns)
    returned = _seconds(returned_ns, decimals)
    began = _seconds(began_ns, decimals)
    gap_ms = (began_ns - returned_ns) / NS_PER_MS
    gap_decimals = max(3, decimals - 3)
    gap = f"{gap_ms:.{gap_decimals}f} ms"

    noun = "user" if earlier.subject == log_name(DIRECTORY) else "message"
    if _is_append(earlier.call):
        earlier_clause = f"{_name(earlier.call)} ({noun} {earlier.claim.least}) was acknowledged at {returned}"
    else:
        earlier_clause = f"{_name(earlier.call)} had seen {noun} {earlier.claim.least} when it returned at {returned}"

    if _is_append(later.call):
        place = f"which became {noun} {later.claim.least}"
        return f"{earlier_clause}; {_name(later.call)}, {place}, began only at {began}, {gap} later"

    if isinstance(later.call.reply, spec.Chats) and later.claim.least == 0:
        saw = "did not list the chat"
    elif isinstance(later.call.reply, spec.Rejected):
        saw = f"was rejected ({later.call.reply.reason}) as of {noun} {later.claim.most}"
    else:
        saw = f"saw only up to {noun} {later.claim.most}"
    return f"{earlier_clause}; {_name(later.call)}, which began at {began}, {saw}: {gap} stale"
