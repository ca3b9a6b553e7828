"""Finds the anomalies of a history of transactions, with one example of each.

Most need no order of writes beyond what the reads show: they are in single reads, or are cycles of the dependency
graph. If none of those violates a level, and the unknown order still could, ``version_order`` decides.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from math import inf
from typing import NamedTuple, Protocol

from linearizability.history import OK
from linearizability.limits import Exhausted
from linearizability.transactions.accesses import Schedule
from linearizability.transactions.cycles import find_cycles
from linearizability.transactions.examples import Finding, cycle_finding, shortest_cycle
from linearizability.transactions.graph import peel
from linearizability.transactions.inference import Inference
from linearizability.transactions.levels import (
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
from linearizability.transactions.refutation import explain_refutation
from linearizability.transactions.version_order import Refutation, search

MAX_TRANSACTIONS_FOR_WEAKER = 10_000
"""Longer invalid histories are not searched for violations of weaker levels than those already found."""

MAX_WORK_FOR_WEAKER = 150_000
"""The limit of each such search: under a second."""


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
    try:
        findings, order = _cycles(inference)
    except Exhausted:
        if level is None or not _is_violated(level, map(weakest_form, inference.examples)):
            raise
        findings = {}
        order = None

    for name, ((transactions, sentence, _), *_) in inference.examples.items():
        anomaly = weakest_form(name)
        cycles_found = findings[anomaly].occurrences if anomaly in findings else 0
        findings[anomaly] = Finding(inference.counts[name] + cycles_found, transactions, sentence)
    return findings, order


def _cycles(inference: Inference) -> tuple[dict[Anomaly, Finding], list[int] | None]:
    """Return an example of each kind of cycle in the graph, and a topological order if there is none."""
    graph = inference.graph
    operations = inference.operations
    graph.link_order(sorted(inference.committed), inference.form, has_sessions=inference.has_sessions)
    order, graph.cyclic = peel(graph.nodes, graph.edges, inference.tick)
    is_cyclic = len(order) < graph.nodes

    findings = {}
    if is_cyclic:
        cycles = find_cycles(graph.cyclic, len(operations), inference.form, inference.tick)
        for anomaly, examples in cycles.items():
            cycle = shortest_cycle(examples, anomaly.form, operations)
            findings[anomaly] = cycle_finding(inference, cycle, inference.explain_edge, len(examples), inference.tick)

        # Every breach of read atomic puts its reader on a cycle that snapshot isolation forbids.
        suspects = {source for pairs in graph.cyclic.values() for source, _ in pairs}
        suspects |= inference.unlinked_readers.difference(order)
        if _is_violated(level_of(SNAPSHOT_ISOLATION, PLAIN), cycles):
            inference.examine_atomicity(suspects)
        if inference.form >= SESSION and _is_violated(level_of(SNAPSHOT_ISOLATION, SESSION), cycles):
            inference.examine_sessions(suspects)
    return findings, None if is_cyclic else order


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
            sentence = f"{finding.sentence.rstrip('.')}. Only a read of a write that was then rolled back explains this"
            merged[anomaly._replace(min_strength=READ_COMMITTED)] = finding._replace(sentence=sentence)
    return merged


def _confirm(analysis: Analysis, level: Level, order: list[int] | None) -> Analysis:
    """Find and replay a witness for a level that no evident anomaly violates, or add the finding that there is none."""
    inference = analysis.inference
    if inference.needs_search(level.strength):
        accesses = inference.accesses()
        try:
            outcome = search(accesses, level.strength, level.form, inf, inference.tick)
        except Exhausted as limit:
            raise Exhausted(f"{limit} in the search for an order of the {inference.writes_noun}") from None
        assert outcome is not None, "the work is not limited"
        if isinstance(outcome, Refutation):
            analysis.findings.update(explain_refutation(inference, accesses.only(outcome.transactions), level))
            return analysis
        is_replayed = accesses.is_ordered_by(outcome, level.form) and inference.replays(outcome)
        return analysis._replace(schedule=outcome, is_replayed=is_replayed)

    if level.strength < SERIALIZABLE:
        return analysis
    turns = {node: turn for turn, node in enumerate(order or ()) if node in inference.committed}
    serial = Schedule(turns, turns)
    return analysis._replace(schedule=serial, is_replayed=order is not None and inference.replays(serial))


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
            findings.update(explain_refutation(inference, accesses().only(outcome.transactions), level))
        elif outcome is not None:
            satisfied.append(level)
