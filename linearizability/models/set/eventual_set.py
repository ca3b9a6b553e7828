"""Checks an eventually consistent grow-only set, like Jepsen's ``set-full``.

Inputs are ``("add", element)`` or ``("broadcast", element)``, and ``("read", anything)`` or ``("final-read",
anything)``, which return all elements (see ``final_reads``). An element is *known* once an add of it is acknowledged or
a read has returned it. It is

* **lost** if a final read that was called after that lacks it;
* otherwise **stable** if a read returned it, and also **stale** if another read, called after it was known, lacked it;
* otherwise **never read**, such as after an add of unknown outcome that had no effect.

A read must not return an element twice, nor an **unexpected** one: one without an add that was called in time and did
not fail. Stale elements are allowed. So are duplicates in a history of broadcasts, which may be delivered repeatedly.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.formats.fields import NODE
from linearizability.history import FAIL, OK, Operation, by_call, by_end
from linearizability.limits import ITEMS_PER_TICK, ticking
from linearizability.model import INITIAL, WHOLE
from linearizability.models.final_reads import (
    ASSUMED_FINAL,
    EVENTUAL_CONSISTENCY,
    NO_FINAL_READ,
    NOT_CONVERGED,
    STALE,
    AddsAndReads,
    adds_and_reads,
    as_plain_read,
    returned_at,
)
from linearizability.models.set import BROADCAST, Elements, Set, normalize
from linearizability.models.set.wrong_elements import Repeated
from linearizability.vacuity import require
from linearizability.values import literal, reference, shorten, sorted_for_display
from linearizability.verdict import AnomalyExample, Decision
from linearizability.wording import holds, no_decision, refuted

ADDS = ("add", BROADCAST)

LOST = "lost-write"
UNEXPECTED = "phantom"
DUPLICATE = "duplicate-element"

ONLY_DUPLICATES = (
    "duplicates are the only violation. Jepsen's set-full and Maelstrom overlook them, so they may say valid"
)


class _Violation(NamedTuple):
    """A ``read`` that is wrong about ``element``. ``evidence`` is the other operation that shows it, if any."""

    anomaly: str
    element: Hashable
    read: Operation
    evidence: Operation | None = None


class EventualSet(Set):
    name = "eventual-set"
    guarantee = EVENTUAL_CONSISTENCY
    reads_fields = (NODE,)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_normalize(op) for op in operations]}

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        history = adds_and_reads(operations, _normalize, tick)
        missed = _absences(history, history.reads, tick)
        lost = _absences(history, history.final_reads(), tick)
        first_reads = _first_reads(history.reads, tick)
        anomalies = [*_impossible_elements(history, first_reads), *lost.values()]

        # Maelstrom requires only that each message reaches every node.
        is_broadcast = any(op.input[0] == BROADCAST for op in operations)
        repeated = [each for each in anomalies if is_broadcast and each.anomaly == DUPLICATE]
        violations = [each for each in anomalies if not is_broadcast or each.anomaly != DUPLICATE]

        added = {op.input[1] for op in history.adds if op.outcome is not FAIL}
        stable = added.intersection(first_reads) - lost.keys()
        stale = [missed[element]._replace(anomaly=STALE) for element in stable & missed.keys()]
        summary = (
            f"Elements: {len(stable):,} stable ({len(stale):,} of them stale at times), {len(lost):,} lost, "
            f"{len(added - stable - lost.keys()):,} never read"
        )
        if len(lost) > 1:
            summary += f". Lost: {shorten(literal(sorted_for_display(lost)))}"

        if violations:
            decision = self._violation(violations, summary)
        elif vacuous := require(has_update=_has_effective_add(history, stable), tried_update=bool(history.adds)):
            return vacuous
        elif not _are_all_read(history, tick):
            return no_decision(NO_FINAL_READ, summary)
        elif _absences(history, history.beside_last_read(), tick):
            return no_decision(NOT_CONVERGED, summary)
        elif silent := history.silent_nodes():
            return silent
        else:
            proof = "the final reads have every acknowledged element"
            decision = holds(self.guarantee, proof, summary, warnings=history.coverage_warnings())

        allowed = tuple(_example(min(group, key=_by_read), is_allowed=True) for group in (stale, repeated) if group)
        return replace(
            decision,
            warnings=decision.warnings + ((ASSUMED_FINAL,) if missed and not history.marked else ()),
            allowed_anomalies=tuple(example.anomaly for example in allowed),
            examples=decision.examples + allowed,
        )

    def _violation(self, violations: Sequence[_Violation], summary: str) -> Decision:
        first = min(violations, key=_by_read)
        counts = {first.anomaly: 0} | dict(sorted(Counter(violation.anomaly for violation in violations).items()))
        examples = tuple(
            _example(min((violation for violation in violations if violation.anomaly == anomaly), key=_by_read))
            for anomaly in counts
        )
        warnings = (ONLY_DUPLICATES,) if counts.keys() == {DUPLICATE} else ()
        decision = refuted(self.guarantee, examples[0], counts, summary)
        return replace(decision, offending=first.read, warnings=warnings, examples=examples)


def _by_read(violation: _Violation) -> tuple[Any, ...]:
    """Return the sort key that puts the earliest violation first."""
    return by_end(violation.read), by_call(violation.evidence or violation.read), repr(violation[:2])


def _example(violation: _Violation, *, is_allowed: bool = False) -> AnomalyExample:
    core = tuple(sorted(filter(None, (violation.evidence, violation.read)), key=by_call))
    return AnomalyExample(violation.anomaly, _sentence(violation), core, is_allowed=is_allowed)


def _has_effective_add(history: AddsAndReads, stable: set[Hashable]) -> bool:
    """Return whether a client's add was acknowledged or seen, or there is only an initial value to check."""
    if any(op.outcome is OK and op.process is not INITIAL for op in history.adds):
        return True
    initial = {op.input[1] for op in history.adds if op.process is INITIAL}
    return bool(stable - initial) or history.has_only_initial_value()


def _normalize(op: Operation) -> Operation:
    """Normalize an add or a read. An add that returned false found its element present, so it acknowledges it too."""
    op = as_plain_read(op, ADDS)
    return normalize(replace(op, output=None) if op.output is False and op.input[0] in ADDS else op)


def _are_all_read(history: AddsAndReads, tick: Callable[[], None]) -> bool:
    """Return whether the reads at the end of a history without violations show that no acknowledged add was lost."""
    closing = history.closing_reads()
    if not closing or _absences(history, closing, tick):
        return False

    # The last read may lack an element that was not yet known at its call, if a concurrent read has it.
    reads = closing if history.marked else history.reads
    seen = _first_reads(reads, tick)
    return all(op.input[1] in seen for op in history.adds if op.outcome is OK)


def _first_reads(reads: Sequence[Operation], tick: Callable[[], None]) -> dict[Hashable, Operation]:
    """Map each element that was read to the read that returned it first."""
    first: dict[Hashable, Operation] = {}
    previous: Elements = frozenset()
    for read in sorted(reads, key=returned_at):
        tick()
        first |= dict.fromkeys((read.output - previous).difference(first), read)
        previous = read.output
    return first


def _impossible_elements(history: AddsAndReads, first_reads: Mapping[Hashable, Operation]) -> Iterator[_Violation]:
    """Yield each unexpected or duplicate element once, with the first read that returned it."""
    first_add: dict[Hashable, Operation] = {}
    for op in sorted(history.adds, key=lambda op: op.outcome is FAIL):
        first_add.setdefault(op.input[1], op)
    for element, read in first_reads.items():
        add = first_add.get(element)
        if isinstance(element, Repeated):
            yield _Violation(DUPLICATE, element.element, read)
        elif add is None or add.outcome is FAIL or read.precedes(add):
            yield _Violation(UNEXPECTED, element, read, add)


def _absences(
    history: AddsAndReads, reads: Sequence[Operation], tick: Callable[[], None]
) -> dict[Hashable, _Violation]:
    """Map each element that one of ``reads`` lacks although it was known to the first such read."""
    unknown = {op.input[1] for op in history.adds if op.outcome is not FAIL}
    returns = sorted([op for op in history.adds if op.outcome is OK] + history.reads, key=returned_at)
    expected: dict[Hashable, Operation] = {}  # known and never missed, each with the operation that made it known
    absent: dict[Hashable, _Violation] = {}
    position = 0
    # Each read is compared with the one before, from which it differs little.
    last_returned: Elements = frozenset()
    last_checked: Elements = frozenset()  # it has all that was expected of it
    for read in reads:
        suspects = set(last_checked - read.output)
        while (op := returns[position]).precedes(read):  # ends at the read's own return, if not before
            if op.input[0] == "add":
                elements = unknown & {op.input[1]}
            else:
                elements = unknown & (op.output - last_returned)
                last_returned = op.output
            unknown -= elements
            suspects |= elements
            expected |= dict.fromkeys(elements, op)
            position += 1
            if position % ITEMS_PER_TICK == 0:
                tick()

        tick()
        are_many = len(suspects) >= ITEMS_PER_TICK  # then one pass over the read is faster than the lookups
        for element in ticking(list(suspects.difference(read.output)), tick) if are_many else suspects:
            if element in expected and element not in read.output:
                evidence = expected.pop(element)
                absent[element] = _Violation(LOST, element, read, evidence)
        last_checked = read.output
    return absent


def _sentence(violation: _Violation) -> str:
    element = shorten(literal(violation.element))
    other = violation.evidence
    read = f"operation {violation.read.index} of process {violation.read.process}"
    if violation.anomaly == DUPLICATE:
        return f"{read} read {element} twice"
    if other is None:
        return f"{read} read {element}, which was never added"
    name = reference(other, with_process=True)
    if violation.anomaly == UNEXPECTED:
        return f"{read} read {element}, but its add ({name}) {'failed' if other.outcome is FAIL else 'began later'}"
    verb = "added" if other.input[0] == "add" else "read"
    kind = "later" if violation.anomaly == STALE else "final"
    verb = "has" if other.process is INITIAL else verb
    return f"{name} {verb} {element}, but a {kind} read ({read}) lacks it"
