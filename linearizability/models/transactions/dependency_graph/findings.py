"""Finds the anomalies of a history of transactions, with a few small examples of each.

Most need no order of writes beyond what the reads show: they are in single reads, or are cycles of the dependency
graph. If none of those violates a level, and the unknown order still could, ``version_order`` decides.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache, partial
from math import inf
from typing import NamedTuple, Protocol

from linearizability.history import OK
from linearizability.limits import Exhausted
from linearizability.message import sentences, without_period
from linearizability.models.transactions.dependency_graph.accesses import Schedule
from linearizability.models.transactions.dependency_graph.cycles import Cycle, classify, find_cycles
from linearizability.models.transactions.dependency_graph.examples import Argument, Finding, evident_argument
from linearizability.models.transactions.dependency_graph.graph import peel
from linearizability.models.transactions.dependency_graph.inference import Inference
from linearizability.models.transactions.dependency_graph.refutation import explain_refutation
from linearizability.models.transactions.dependency_graph.shortcuts import short_cycles
from linearizability.models.transactions.dependency_graph.version_order import Refutation, search
from linearizability.models.transactions.levels import (
    PLAIN,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT_ISOLATION,
    Anomaly,
    Level,
    level_of,
    searched_levels,
    weakest_form,
)

MAX_TRANSACTIONS_FOR_WEAKER = 10_000
"""Longer invalid histories are not searched for violations of weaker levels than those already found."""

MAX_WORK_FOR_WEAKER = 150_000
"""The limit of each such search: under a second."""

MAX_TRANSACTIONS_FOR_ALLOWED = 40
"""In an invalid history, a larger example of an allowed class is not worth the check that it is really allowed."""


class Infer(Protocol):
    def __call__(self, *, rolls_back: bool) -> Inference: ...


class Analysis(NamedTuple):
    """The ``findings`` of a history. ``schedule`` is a witness for the level, if it needs one and one was found.

    ``is_replayed`` is false if the witness is wrong.
    """

    inference: Inference
    findings: dict[Anomaly, Finding]
    schedule: Schedule | None = None
    is_replayed: bool = True


def analyze(infer: Infer, level: Level, *, finds_weakest: bool = True) -> Analysis:
    """Find enough anomalies to decide ``level`` and, with ``finds_weakest``, to name the weakest level violated."""
    inference = infer(rolls_back=False)
    findings, order = _evident_anomalies(inference, level)
    if any(map(_is_read_uncommitted, findings)) and any(op.outcome is not OK for op in inference.operations):
        findings = _allowing_rollbacks(findings, infer(rolls_back=True))

    analysis = Analysis(inference, findings)
    if not _is_violated(level, findings):
        analysis = _confirm(analysis, level, order)
    if finds_weakest and _is_violated(level, findings) and len(inference.committed) <= MAX_TRANSACTIONS_FOR_WEAKER:
        with suppress(Exhausted):  # the verdict stands
            _search_weaker_levels(inference, level, findings)
    return analysis


def allowed_argument(
    inference: Inference, finding: Finding, level: Level, violations: Iterable[Argument]
) -> Argument | None:
    """Return the smallest argument for an allowed class whose transactions are no violation under another name.

    Every lost update is also a G2-item, for example. Snapshot isolation allows that class, but not these transactions.
    """
    shown = [violation.transactions for violation in violations]
    if not shown:
        return finding.smallest

    with suppress(Exhausted):
        for argument in sorted(finding.arguments, key=Argument.size):
            involved = argument.transactions
            is_shown = any(involved <= other or other <= involved for other in shown)
            if is_shown or len(involved) > MAX_TRANSACTIONS_FOR_ALLOWED:
                continue
            alone = analyze(partial(inference.only, sorted(involved)), level, finds_weakest=False)
            if not _is_violated(level, alone.findings):
                return argument
    return None


def _is_violated(level: Level, anomalies: Iterable[Anomaly]) -> bool:
    return any(level.implies(anomaly.level) for anomaly in anomalies)


def _is_read_uncommitted(anomaly: Anomaly) -> bool:
    return anomaly.level.strength == READ_UNCOMMITTED


def _evident_anomalies(
    inference: Inference, level: Level | None = None
) -> tuple[dict[Anomaly, Finding], list[int] | None]:
    """Return the anomalies that need no search, and a topological order of the graph if it has one.

    If single reads violate ``level``, the deadline only ends the work on cycles.
    """
    inference.examine_final_reads()
    try:
        cycles, order = _cycles(inference)
        findings = {anomaly: _cycle_finding(inference, anomaly, of_class) for anomaly, of_class in cycles.items()}
    except Exhausted:
        if level is None or not _is_violated(level, map(weakest_form, inference.examples)):
            raise
        cycles = {}
        findings = {}
        order = None

    for name, examples in inference.examples.items():
        anomaly = weakest_form(name)
        occurrences, arguments = findings.get(anomaly, Finding(0, ()))
        direct = [Argument((example,), example.sentence) for example in examples]
        findings[anomaly] = Finding(inference.counts[name] + occurrences, [*direct, *arguments])

    if level is not None and _is_violated(level, cycles):
        with suppress(Exhausted):
            findings |= _smaller_in_stronger_form(inference, level, cycles, findings)
    return findings, order


def _cycle_finding(inference: Inference, anomaly: Anomaly, cycles: set[Cycle]) -> Finding:
    shortened = short_cycles(inference, cycles, anomaly.form)
    return Finding(len(cycles), [evident_argument(inference, cycle) for cycle in shortened])


def _smaller_in_stronger_form(
    inference: Inference, level: Level, cycles: Mapping[Anomaly, set[Cycle]], findings: Mapping[Anomaly, Finding]
) -> dict[Anomaly, Finding]:
    """Return a violation smaller than all ``findings``, if a process or real-time edge shortens a cycle that much."""
    size = min(len(each.smallest.transactions) for anomaly, each in findings.items() if level.implies(anomaly.level))
    smaller = {}
    for anomaly, of_class in cycles.items():
        # The level of a G0 depends on rollbacks, which only the class that the graph gives is checked for.
        if size <= 2 or anomaly.form == level.form or not level.implies(anomaly.level) or _is_read_uncommitted(anomaly):
            continue
        for cycle in short_cycles(inference, of_class, level.form):
            argument = evident_argument(inference, cycle)
            if len(argument.transactions) < size and classify(cycle) not in findings:
                size = len(argument.transactions)
                smaller = {classify(cycle): Finding(1, [argument])}
    return smaller


def _cycles(inference: Inference) -> tuple[dict[Anomaly, set[Cycle]], list[int] | None]:
    """Return cycles of each kind in the graph, and a topological order if there is none."""
    graph = inference.graph
    operations = inference.operations
    graph.link_order(sorted(inference.committed), inference.form, has_sessions=inference.has_sessions)
    order, graph.cyclic = peel(graph.nodes, graph.edges, inference.tick)
    is_cyclic = len(order) < graph.nodes

    cycles = {}
    if is_cyclic:
        cycles = find_cycles(graph.cyclic, len(operations), inference.form, inference.tick)

        # Every breach of read atomic puts its reader on a cycle that snapshot isolation forbids.
        suspects = {source for pairs in graph.cyclic.values() for source, _ in pairs}
        suspects |= inference.unlinked_readers.difference(order)
        if _is_violated(level_of(SNAPSHOT_ISOLATION, PLAIN), cycles):
            inference.examine_atomicity(suspects)
        if inference.form >= SESSION and _is_violated(level_of(SNAPSHOT_ISOLATION, SESSION), cycles):
            inference.examine_sessions(suspects)
    return cycles, None if is_cyclic else order


def _allowing_rollbacks(findings: dict[Anomaly, Finding], rolled_back: Inference) -> dict[Anomaly, Finding]:
    """Return the findings, but forbid at read uncommitted only what remains if doubtful transactions rolled back.

    That level lets a transaction read a write that never commits, so being read proves no commit.
    """
    remaining, _ = _evident_anomalies(rolled_back)
    merged = {anomaly: finding for anomaly, finding in remaining.items() if _is_read_uncommitted(anomaly)}
    for anomaly, finding in findings.items():
        if not _is_read_uncommitted(anomaly):
            merged[anomaly] = finding
        elif anomaly not in merged:
            remark = "Only a read of a write that was then rolled back explains this"
            arguments = [
                each._replace(sentence=sentences(without_period(each.sentence), remark)) for each in finding.arguments
            ]
            merged[anomaly._replace(min_strength=READ_COMMITTED)] = Finding(finding.occurrences, arguments)
    return merged


def _confirm(analysis: Analysis, level: Level, order: list[int] | None) -> Analysis:
    """Find and replay a witness for a level that no evident anomaly violates, or add the finding that there is none."""
    inference = analysis.inference
    if inference.needs_search(level.strength):
        accesses = inference.accesses()
        try:
            outcome = search(accesses, level.strength, level.form, inf, inference.tick)
        except Exhausted as limit:
            raise limit.suffixed(f" in the search for an order of the {inference.writes_noun}") from None
        assert outcome is not None, "the work is not limited"
        if isinstance(outcome, Refutation):
            analysis.findings.update(explain_refutation(inference, accesses, outcome, level))
            return analysis
        is_replayed = _is_witness(inference, outcome) and accesses.is_ordered_by(outcome, level.form)
        return analysis._replace(schedule=outcome, is_replayed=is_replayed)

    if level.strength < SERIALIZABLE:
        return analysis
    turns = {node: turn for turn, node in enumerate(order or ()) if node in inference.committed}
    serial = Schedule(turns, turns)
    return analysis._replace(schedule=serial, is_replayed=order is not None and _is_witness(inference, serial))


def _is_witness(inference: Inference, schedule: Schedule) -> bool:
    """A replay sees only the transactions of its schedule, so that must have every one that was acknowledged."""
    acknowledged = (number for number, op in enumerate(inference.operations) if op.outcome is OK)
    return all(number in schedule.starts for number in acknowledged) and inference.replays(schedule)


def _search_weaker_levels(inference: Inference, violated: Level, findings: dict[Anomaly, Finding]) -> None:
    """Add the findings that show weaker levels to be violated too."""
    accesses = cache(inference.accesses)
    satisfied: list[Level] = []
    for level in reversed(searched_levels(violated)):
        is_known = _is_violated(level, findings) or any(other.implies(level) for other in satisfied)
        if is_known or not inference.needs_search(level.strength):
            continue
        outcome = search(accesses(), level.strength, level.form, MAX_WORK_FOR_WEAKER, inference.tick)
        if isinstance(outcome, Refutation):
            findings.update(explain_refutation(inference, accesses(), outcome, level))
        elif outcome is not None:
            satisfied.append(level)
