"""Explains a violation in a log: the operations that contradict each other, the anomaly class and the reason.

Theory of operation
-------------------
Conflicting time bounds come from two operations: one proves that position p was not yet written at some instant, and
the other that a position q >= p was written earlier. Their kinds give the class:

    "not yet"      "already"      class
    append at p    append at q    order-inverted
    append at p    observation    read-from-the-future
    observation    append at q    stale-read
    observation    observation    time-travel

If a position is known only from another operation's reply, that operation joins the core, which then has up to four and
is minimal. Content conflicts involve one or two operations. Unfillable holes ("phantom", "lost-write") and false
predicates can depend on the whole history, so their cores are minimized by ``diagnosis``.

The explanation refers to the shortest invalid prefix. Later calls are used only where they explain better, as when a
message is appended after a read has shown it.
"""

from collections.abc import Sequence
from typing import TypeAlias

from linearizability.fast_check import Contradiction
from linearizability.history import Operation, by_call
from linearizability.log.claims import Append, Claims, Flaw, Predicate
from linearizability.log.content_conflicts import ContentConflict, first_to_show, shown_messages
from linearizability.log.diagnosis import (
    BoundSource,
    ClaimsOf,
    Prefix,
    clock_error,
    lower_bound_source,
    minimal_core,
    position_source,
    shortest_invalid_prefix,
    upper_bound_source,
)
from linearizability.log.operations import describe_message, is_refused, message_of
from linearizability.log.solver import Absent, BoundsConflict, Misplaced, TooLong, Unplaced, Violation
from linearizability.values import is_initial, reference

ANOMALIES = {
    "stale-read": "a reply missed an append that was acknowledged before the request was sent",
    "read-from-the-future": "a message was visible before its append was called",
    "order-inverted": "a message precedes one that was acknowledged before it was sent",
    "time-travel": "a reply showed a shorter log than an earlier reply",
    "diverged": "two operations saw different messages at one position",
    "duplicate": "one message is at two positions",
    "phantom": "the log has more entries than can have been appended",
    "lost-write": "an acknowledged message has no position in the log",
    "refused-yet-done": "an operation was rejected, but its message is in the log",
    "wrong-predicate": "a reply is false at every length that the log can have had",
    "impossible-reply": "the request cannot get this reply in any state",
}
"""The anomaly classes and their descriptions."""


def contradiction(
    operations: Sequence[Operation], claims: Claims, violation: Violation, claims_of: ClaimsOf
) -> Contradiction | None:
    """Return the contradiction in an invalid history, or None if only the general search can find it."""
    prefix = shortest_invalid_prefix(operations, claims, violation, claims_of)
    if prefix is None:
        return None
    core, anomaly, reason, is_minimal = _explain(operations, prefix, claims_of)
    error = clock_error(operations, violation, claims_of)
    return Contradiction(core, reason, anomaly, prefix.offending, is_minimal, error)


_Explanation: TypeAlias = tuple[tuple[Operation, ...], str, str, bool]
"""The core, the anomaly class, the reason, and whether the core is minimal."""


def _explain(operations: Sequence[Operation], prefix: Prefix, claims_of: ClaimsOf) -> _Explanation:
    violation = prefix.violation
    claims = prefix.claims
    if isinstance(violation, Absent):
        violation = ContentConflict("phantom", violation.op, 0, violation.message)
    if isinstance(violation, Flaw):
        reason = f"{_name(violation.op)} got an impossible reply: {violation.words}"
        return (violation.op,), "impossible-reply", reason, True
    if isinstance(violation, Misplaced):
        return _explain_misplaced(operations, claims, violation)
    if isinstance(violation, ContentConflict):
        return _explain_content(operations, claims, violation)
    if isinstance(violation, BoundsConflict):
        return explain_bounds_conflict(violation)

    later = _explain_later_append(operations, prefix, claims_of) if isinstance(violation, TooLong | Unplaced) else None
    if later is not None:
        return later
    involved, anomaly, reason = _explain_count(violation, claims)
    core = minimal_core(prefix.operations, claims_of)
    return tuple(core or involved), anomaly, reason, core is not None


def _explain_content(operations: Sequence[Operation], claims: Claims, fault: ContentConflict) -> _Explanation:
    op = fault.op
    position = fault.position
    where = f" at position {position}" if position else ""
    message = describe_message(operations, fault.message)

    if fault.kind == "diverged":
        other = first_to_show(claims, position, fault.other) or op
        second = describe_message(operations, fault.other)
        reason = f"at position {position}, {_name(op)} shows {message} but {_name(other)} shows {second}"
        return _core(op, other), "diverged", reason, True
    if fault.kind == "duplicate":
        other = first_to_show(claims, fault.elsewhere, fault.message) or op
        reason = f"{message} is at position {fault.elsewhere} for {_name(other)} and at {position}"
        return _core(op, other), "duplicate", f"{reason} for {_name(op)}, but was appended only once", True

    refused = next((o for o in operations if is_refused(o) and message_of(o) == fault.message), None)
    if refused is not None:
        reason = f"{_name(refused)} was rejected, but {_name(op)} shows its message{where}"
        return _core(op, refused), "refused-yet-done", reason, True
    later = next((o for o in operations if message_of(o) == fault.message), None)
    if later is not None and op.ret is not None and op.ret < later.call:
        reason = f"{_name(op)} shows {message}{where} but returned before {_name(later)} was called to append it"
        return _core(op, later), "read-from-the-future", reason, True
    return (op,), "phantom", f"{_name(op)} shows {message}{where}, but no operation appended it", True


def _explain_misplaced(operations: Sequence[Operation], claims: Claims, violation: Misplaced) -> _Explanation:
    append, position, expected = violation
    shown_by = first_to_show(claims, position, append.message) or append.op
    if any(op.index == append.op.index and is_refused(op) for op in operations):
        reason = f"{_name(append.op)} was rejected, but {_name(shown_by)} shows its message at position {position}"
        return _core(append.op, shown_by), "refused-yet-done", reason, True
    reason = (
        f"{_name(shown_by)} shows the message of {_name(append.op)} at position {position}, "
        f"but it can only be at {expected}"
    )
    return _core(shown_by, append.op), "impossible-reply", reason, True


def explain_bounds_conflict(violation: BoundsConflict) -> _Explanation:
    """Explain the largest conflict between time bounds: its operations, anomaly class, reason, and whether minimal."""
    claims = violation.claims
    bounds = violation.bounds
    excess = [early - late for early, late in zip(bounds.earliest, bounds.latest, strict=True)]
    position = max(range(len(excess)), key=excess.__getitem__)
    not_yet = lower_bound_source(claims, violation.position_of, position)
    already = upper_bound_source(claims, violation.position_of, position)
    assert not_yet is not None
    assert already is not None
    return _explain_pair(claims, not_yet, already)


def _explain_pair(claims: Claims, not_yet: BoundSource, already: BoundSource) -> _Explanation:
    sources = [position_source(claims, not_yet, already), position_source(claims, already, not_yet)]
    late = not_yet.op
    early = already.op
    gap = f"after {_name(early)} had returned"
    p, q = not_yet.position, already.position

    if isinstance(not_yet.claim, Append):
        if isinstance(already.claim, Append):
            anomaly = "order-inverted"
            reason = f"{_name(late)} was called {gap}, but its message is at {p}, before the earlier one at {q}"
        else:
            anomaly = "read-from-the-future"
            reason = f"{_name(late)}, whose message is at {p}, was called {gap}, which saw at least {q} entries"
    elif isinstance(already.claim, Append):
        anomaly = "stale-read"
        reason = f"{_name(late)} was called {gap} with its message at {q}, but saw at most {p - 1} entries"
    else:
        anomaly = "time-travel"
        reason = f"{_name(late)} was called {gap}, which saw at least {q} entries, but saw at most {p - 1}"

    shown_by = {t.index: reference(t) for t in sources if t is not None}
    if shown_by:
        reason += f" (the position is known from {' and '.join(shown_by[n] for n in sorted(shown_by))})"
    return _core(late, early, *sources), anomaly, reason, True


def _explain_later_append(operations: Sequence[Operation], prefix: Prefix, claims_of: ClaimsOf) -> _Explanation | None:
    """Explain a reply that counts an entry whose append was called only afterward. Return None if there is none."""
    claims = claims_of(operations)
    end = prefix.offending.ret
    if claims is None or end is None:
        return None
    counted = next((seen for seen in prefix.claims.observations if seen.op.index == prefix.offending.index), None)
    if counted is None:
        return None
    position_of = {message: p for _, p, message in reversed(list(shown_messages(claims)))}
    for append in claims.appends:
        position = position_of.get(append.message)
        if position is not None and position <= counted.least and append.op.call > end:
            return _explain_pair(claims, BoundSource(append, position), BoundSource(counted, counted.least))
    return None


def _explain_count(violation: TooLong | Predicate | Unplaced, claims: Claims) -> tuple[Sequence[Operation], str, str]:
    """Return the operations, anomaly class and reason for a log with more entries than appends, a lost append, or a
    reply that is false at every length that the log can have had."""
    if isinstance(violation, TooLong):
        op, length = violation
        reason = f"{_name(op)} saw at least {length} entries when only {len(claims.appends)} appends had been called"
        return [op], "phantom", reason
    if isinstance(violation, Predicate):
        op, words, _ = violation
        reason = f"{_name(op)} reported that {words}, which is false at every length it can have seen"
        return [op], "wrong-predicate", reason
    position, lost, claims, position_of = violation
    if lost is not None:
        acknowledged = f"{_name(lost.op)} was acknowledged, but"
        before = lower_bound_source(claims, position_of, position)
        if before is not None and isinstance(before.claim, Append):
            reason = f"no position is free for its message before that of {_name(before.op)}, which was called later"
            return _core(lost.op, before.op), "order-inverted", f"{acknowledged} {reason}"
        return [lost.op], "lost-write", f"{acknowledged} its message fits none of the free positions"
    forced = upper_bound_source(claims, position_of, position)
    assert forced is not None
    reason = (
        f"{_name(forced.op)} shows that the log had at least {forced.position} entries when it returned, but no "
        f"remaining append can have written position {position} by then"
    )
    return [forced.op], "phantom", reason


def _core(*operations: Operation | None) -> tuple[Operation, ...]:
    """Return the distinct operations in call order."""
    found = {op.index: op for op in operations if op is not None}
    return tuple(sorted(found.values(), key=by_call))


def _name(op: Operation) -> str:
    return reference(op) if is_initial(op) else f"{reference(op)} ({op.input[0]})"
