"""Contradictions: the few operations that cannot all be true, the class of the violation, and the reason in words.

Theory of operation
-------------------
Contradicting bounds always come from two operations: one says that position p was not written at an instant, the other
that a position q >= p had been written before. The kinds of the two give four classes:

    says "not yet"    says "already"    class
    append at p       append at q       order-inverted: it stands before one that had returned when it was called
    append at p       look              read-from-the-future: it was seen, or counted, before it was called
    look              append at q       stale-read: it saw less than what had been acknowledged
    look              look              time-travel: it saw less than an earlier look had seen

If a position is known only because another operation saw the message there, that operation belongs to the contradiction
too: two to four in all. They contradict each other by themselves, whatever else was appended; none can be left out.

Faults of content are one or two operations: "diverged", "duplicate", "phantom". Holes that cannot be filled are
"phantom" (more entries than can have been appended) or "lost-write" (acknowledged, and no position is left for it);
these and failing predicates depend on the whole history, so their cores are shrunk (``shrink``).

All of this is about the shortest prefix that cannot be explained (``earliest``). Later calls are used only where they
explain better, as when a message that nobody had appended was appended afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from linearizability.fast_check import Contradiction
from linearizability.history import Operation
from linearizability.log.claims import Append, Claims, Flaw, Predicate
from linearizability.log.clock_error import clock_error
from linearizability.log.content import Fault, first_to_tell, told
from linearizability.log.earliest_violation import Prefix, first_broken
from linearizability.log.evidence import Witness, behind_earliest, behind_latest, teller
from linearizability.log.operations import is_refused, message_of, spelled
from linearizability.log.shrink import irreducible
from linearizability.log.solver import Absent, Broken, Crossed, Misplaced, TooLong, Unplaced

ClaimsOf: TypeAlias = Callable[[Sequence[Operation]], Claims | None]

ANOMALIES = {
    "stale-read": "an answer knew less than had been acknowledged before it was asked for",
    "read-from-the-future": "something was visible before anybody had asked for it",
    "order-inverted": "a message stands before one that had been acknowledged when it was sent",
    "time-travel": "an answer knew less than another one that had been given before it was asked for",
    "diverged": "two operations saw different messages at one position",
    "duplicate": "one message stands at two positions",
    "phantom": "the log has more in it than can have been appended",
    "lost-write": "an acknowledged message has no place in the log",
    "refused-yet-done": "an operation was refused, and its message is in the log",
    "wrong-predicate": "something was said of the log that was true at no length it can have had",
    "impossible-reply": "a reply that its request can never have",
}
"""The classes of anomaly, each in words."""


def contradiction(
    operations: Sequence[Operation], claims: Claims, broken: Broken, claims_of: ClaimsOf
) -> Contradiction | None:
    """The contradiction in a history that is ``broken``; None if only the general search can find it."""
    prefix = first_broken(operations, claims, broken, claims_of)
    if prefix is None:
        return None
    found = _explained(operations, prefix, claims_of)
    error = clock_error(operations, broken, claims_of)
    core, anomaly, words, is_minimal = found
    return Contradiction(core, words, anomaly, prefix.offending, is_minimal, error)


_Found: TypeAlias = tuple[tuple[Operation, ...], str, str, bool]


def _explained(operations: Sequence[Operation], prefix: Prefix, claims_of: ClaimsOf) -> _Found:
    broken, claims = prefix.broken, prefix.claims
    if isinstance(broken, Absent):
        broken = Fault("phantom", broken.op, 0, broken.message)
    if isinstance(broken, Flaw):
        return (broken.op,), "impossible-reply", f"{_name(broken.op)} got an impossible reply: {broken.words}", True
    if isinstance(broken, Misplaced):
        return _misplaced(operations, claims, broken)
    if isinstance(broken, Fault):
        return _content(operations, claims, broken)
    if isinstance(broken, Crossed):
        return crossed(broken)
    if isinstance(broken, TooLong | Unplaced):
        later = _appended_later(operations, prefix, claims_of)
        if later is not None:
            return later
    return _counted(prefix, claims_of)


def _content(operations: Sequence[Operation], claims: Claims, fault: Fault) -> _Found:
    op, position = fault.op, fault.position
    where = f" at position {position}" if position else ""
    said = spelled(operations, fault.message)
    if fault.kind == "diverged":
        other = first_to_tell(claims, position, fault.other) or op
        words = (
            f"at position {position} {_name(op)} has {said}, and {_name(other)} has {spelled(operations, fault.other)}"
        )
        return _core(op, other), "diverged", words, True
    if fault.kind == "duplicate":
        other = first_to_tell(claims, fault.elsewhere, fault.message) or op
        words = f"{said} stands at {fault.elsewhere} for {_name(other)} and at {position}"
        return _core(op, other), "duplicate", f"{words} for {_name(op)}, and was appended once", True
    refused = next((o for o in operations if is_refused(o) and message_of(o) == fault.message), None)
    if refused is not None:
        words = f"{_name(refused)} was refused, and {_name(op)} has its message{where}"
        return _core(op, refused), "refused-yet-done", words, True
    later = next((o for o in operations if message_of(o) == fault.message), None)
    if later is not None and op.ret is not None and op.ret < later.call:
        words = f"{_name(op)} has {said}{where} and had returned before {_name(later)}, which appends it, was called"
        return _core(op, later), "read-from-the-future", words, True
    return (op,), "phantom", f"{_name(op)} has {said}{where}, and nobody appended it", True


def _misplaced(operations: Sequence[Operation], claims: Claims, broken: Misplaced) -> _Found:
    append, position, expected = broken
    shown_by = first_to_tell(claims, position, append.message) or append.op
    if any(op.index == append.op.index and is_refused(op) for op in operations):
        words = f"{_name(append.op)} was refused, and {_name(shown_by)} has its message at position {position}"
        return _core(append.op, shown_by), "refused-yet-done", words, True
    words = (
        f"{_name(shown_by)} has the message of {_name(append.op)} at position {position}, "
        f"where it could have been put at {expected} only"
    )
    return _core(shown_by, append.op), "impossible-reply", words, True


def crossed(broken: Crossed) -> _Found:
    """The operations behind the worst of the bounds that contradict each other: core, class, words, minimality."""
    claims, bounds = broken.claims, broken.bounds
    excess = [early - late for early, late in zip(bounds.earliest, bounds.latest, strict=True)]
    position = max(range(len(excess)), key=excess.__getitem__)
    not_yet = behind_earliest(claims, broken.position_of, position)
    already = behind_latest(claims, broken.position_of, position)
    assert not_yet is not None
    assert already is not None
    return _pair(claims, not_yet, already)


def _pair(claims: Claims, not_yet: Witness, already: Witness) -> _Found:
    tellers = [teller(claims, not_yet, already), teller(claims, already, not_yet)]
    late, early = not_yet.op, already.op
    gap = f"after {_name(early)} had returned"
    p, q = not_yet.position, already.position
    if isinstance(not_yet.claim, Append):
        if isinstance(already.claim, Append):
            anomaly = "order-inverted"
            words = f"{_name(late)} was called {gap}, yet its message stands at {p}, before that one's at {q}"
        else:
            anomaly = "read-from-the-future"
            words = f"{_name(late)}, whose message is at {p}, was called {gap}, which had met a log of at least {q}"
    elif isinstance(already.claim, Append):
        anomaly = "stale-read"
        words = f"{_name(late)} was called {gap} with its message at {q}, yet met a log of at most {p - 1}"
    else:
        anomaly = "time-travel"
        words = f"{_name(late)} was called {gap}, which had met a log of at least {q}, yet met one of at most {p - 1}"
    shown_by = sorted({t.index for t in tellers if t is not None})
    if shown_by:
        words += f" (the position is known from {' and '.join(f'operation {n}' for n in shown_by)})"
    return _core(late, early, *tellers), anomaly, words, True


def _appended_later(operations: Sequence[Operation], prefix: Prefix, claims_of: ClaimsOf) -> _Found | None:
    """The contradiction with an entry that the offending operation counted before its append was called, if such an
    entry is known."""
    claims = claims_of(operations)
    end = prefix.offending.ret
    if claims is None or end is None:
        return None
    counted = next((look for look in prefix.claims.looks if look.op.index == prefix.offending.index), None)
    if counted is None:
        return None
    position_of = {message: p for _, p, message in reversed(list(told(claims)))}
    for append in claims.appends:
        position = position_of.get(append.message)
        if position is not None and position <= counted.least and append.op.call > end:
            return _pair(claims, Witness(append, position, append.op.call), Witness(counted, counted.least, end))
    return None


def _counted(prefix: Prefix, claims_of: ClaimsOf) -> _Found:
    """A violation that is about the number of appends, or about a predicate."""
    broken = prefix.broken
    core = irreducible(prefix.operations, claims_of)
    is_minimal = core is not None
    if isinstance(broken, TooLong):
        called = len(prefix.claims.appends)
        words = f"{_name(broken.op)} met a log of at least {broken.length}, when {called} appends had been called"
        return tuple(core or [broken.op]), "phantom", words, is_minimal
    if isinstance(broken, Predicate):
        words = f"{_name(broken.op)} was told: {broken.words}, and that was true at no length that it can have met"
        return tuple(core or [broken.op]), "wrong-predicate", words, is_minimal
    assert isinstance(broken, Unplaced)
    position, lost = broken.reason
    if lost is not None:
        before = behind_earliest(broken.claims, broken.position_of, position)
        if before is not None and isinstance(before.claim, Append):
            words = (
                f"{_name(lost.op)} was acknowledged, and no position is free for its message before that of "
                f"{_name(before.op)}, which was called only after that"
            )
            return tuple(core or _core(lost.op, before.op)), "order-inverted", words, is_minimal
        words = f"{_name(lost.op)} was acknowledged, and its message can be at none of the positions that are free"
        return tuple(core or [lost.op]), "lost-write", words, is_minimal
    forced = behind_latest(broken.claims, broken.position_of, position)
    assert forced is not None
    words = (
        f"{_name(forced.op)} shows that the log had at least {forced.position} entries when it returned, and for "
        f"position {position} no append is left that can have been carried out by then"
    )
    return tuple(core or [forced.op]), "phantom", words, is_minimal


def _core(*operations: Operation | None) -> tuple[Operation, ...]:
    """Each operation once, in the order of their calls."""
    found = {op.index: op for op in operations if op is not None}
    return tuple(sorted(found.values(), key=lambda op: (op.call, op.index)))


def _name(op: Operation) -> str:
    return f"operation {op.index} ({op.input[0]})"
