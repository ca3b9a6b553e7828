"""The results of edge cover: counts for each model and action, and why some edges are never taken.

Theory of operation
-------------------
There are three numbers for each action: its *edges* in the graph; the edges *in reach*, which leave a state that cores
have reached; and the *covered* edges. An edge that is in reach and not covered was tried in vain. Such edges are
grouped by what happened instead; each group has its reason in ``design``, or is unexplained.

The verdict is *invalid* if a step of a core was no edge. It is *unknown* if an uncovered edge is unexplained, if an
action of the model is never taken and the model does not say why, or if fewer than half of the edges in reach are
covered. Otherwise it is *valid*.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from impl.raft.core import Core
from model_checks.conformance.edge_cover.driver import Failure, cover
from model_checks.conformance.edge_cover.excluded_edges import BY_DESIGN
from model_checks.conformance.edge_cover.graph import walk
from model_checks.conformance.edge_cover.models import Model
from spec.raft.server import RULES

NETWORK = ("DropMessage", "DuplicateMessage")
"""Actions of the network alone: they are carried out and not counted."""

UNEXPLAINED = "UNEXPLAINED"

LEAST_SHARE = 0.5
"""The share of the edges in reach that has to be covered. Any single edge may be uncovered for a reason, but not
most."""


@dataclass(frozen=True, slots=True)
class Row:
    """One action in one model."""

    action: str
    edges: int
    in_reach: int
    covered: int
    instead: tuple[tuple[str, int], ...]  # what happened when an edge was tried in vain, and how often
    unexplained: tuple[tuple[str, int], ...] = ()  # those of them that have no reason


@dataclass(frozen=True, slots=True)
class Report:
    """One model."""

    model: Model
    states: int
    stood: int  # states that cores have reached
    cut: int  # steps that lead out of the bounds
    steps: int  # of cores
    rows: tuple[Row, ...]
    failure: Failure | None

    @property
    def edges(self) -> int:
        return sum(row.edges for row in self.rows)

    @property
    def in_reach(self) -> int:
        return sum(row.in_reach for row in self.rows)

    @property
    def covered(self) -> int:
        return sum(row.covered for row in self.rows)

    @property
    def unexplained(self) -> tuple[tuple[str, str], ...]:
        return tuple((row.action, instead) for row in self.rows for instead, _ in row.unexplained)

    @property
    def untaken(self) -> tuple[str, ...]:
        """Actions that no core takes in this model, without a reason in ``Model.never``."""
        exempt = dict(self.model.never)
        return tuple(row.action for row in self.rows if not row.covered and row.action not in exempt)

    @property
    def below(self) -> tuple[tuple[str, int, int], ...]:
        """Empty if enough edges are covered; else ("all", covered edges, required edges)."""
        floor = int(self.in_reach * LEAST_SHARE)
        return (("all", self.covered, floor),) if self.covered < floor else ()

    @property
    def verdict(self) -> str:
        if self.failure is not None:
            return "invalid"
        return "unknown" if self.unexplained or self.untaken or self.below else "valid"


def report_on(model: Model, core_class: type[Core] = Core) -> Report:
    """Drive cores over the edges of a model."""
    graph = walk(model.constants, model.changes)
    reached = cover(graph, core_class)
    edges: Counter[str] = Counter()
    in_reach: Counter[str] = Counter()
    covered: Counter[str] = Counter()
    instead: dict[str, Counter[str]] = {}
    unexplained: dict[str, Counter[str]] = {}
    for s, outgoing in enumerate(graph.edges):
        seen = set()
        for action, t in outgoing.items():
            edge = (s, action.name, t)
            if action.name in NETWORK or edge in seen:
                continue
            seen.add(edge)
            edges[action.name] += 1
            in_reach[action.name] += s in reached.clusters
            covered[action.name] += edge in reached.covered
            if edge not in reached.covered and (s, action) in reached.instead:
                happened = reached.instead[s, action]
                instead.setdefault(action.name, Counter())[happened] += 1
                if (s, action) in reached.unmeant:
                    unexplained.setdefault(action.name, Counter())[happened] += 1
    rows = tuple(
        Row(name, edges[name], in_reach[name], covered[name], _sorted(instead, name), _sorted(unexplained, name))
        for name in RULES
        if edges[name]
    )
    return Report(model, len(graph.keys), len(reached.clusters), graph.cut, reached.steps, rows, reached.failure)


def _sorted(counts: dict[str, Counter[str]], name: str) -> tuple[tuple[str, int], ...]:
    return tuple(sorted(counts.get(name, Counter()).items()))


def why(action: str, instead: str) -> str:
    """The reason for an outcome."""
    reason = BY_DESIGN.get((action, instead))
    return UNEXPLAINED if reason is None else reason.why


def verdict(reports: Sequence[Report]) -> str:
    """The verdict on all models together."""
    found = {report.verdict for report in reports}
    return next((word for word in ("invalid", "unknown") if word in found), "valid")


def never_taken(reports: Sequence[Report]) -> dict[str, str]:
    """Actions of the specification that no core took in any of these models, and why."""
    taken = {row.action for report in reports for row in report.rows if row.covered}
    there = {row.action for report in reports for row in report.rows}
    reasons = {
        row.action: UNEXPLAINED if instead in dict(row.unexplained) else why(row.action, instead)
        for report in reports
        for row in report.rows
        for instead, _ in row.instead
    }
    return {
        name: reasons.get(name, "no core comes to where it is enabled") if name in there else "not in these models"
        for name in RULES
        if name not in taken
    }


def record(reports: Sequence[Report]) -> dict[str, Any]:
    """The object of ``--json``."""
    return {
        "verdict": verdict(reports),
        "models": [
            {
                "model": report.model.name,
                "verdict": report.verdict,
                "states": report.states,
                "stood": report.stood,
                "cut": report.cut,
                "edges": report.edges,
                "in_reach": report.in_reach,
                "covered": report.covered,
                "core_steps": report.steps,
                "actions": {
                    row.action: {
                        "edges": row.edges,
                        "in_reach": row.in_reach,
                        "covered": row.covered,
                        "instead": dict(row.instead),
                        "unexplained": dict(row.unexplained),
                    }
                    for row in report.rows
                },
                "untaken": list(report.untaken),
                "below": {action: {"covered": now, "floor": floor} for action, now, floor in report.below},
                "failure": None if report.failure is None else failed(report.failure),
            }
            for report in reports
        ],
        "never_taken": never_taken(reports),
    }


def failed(failure: Failure) -> dict[str, Any]:
    return {
        "path": [repr(action) for action in failure.path],
        "action": repr(failure.action),
        "way": failure.way,
        "problem": failure.problem,
    }


def words(report: Report) -> list[str]:
    """The report on one model as lines of text."""
    model = report.model
    lines = [
        f"{model.name}: {model.about}",
        f"  {report.verdict}: {report.states:,} states, cores stood in {report.stood:,}; "
        f"{report.edges:,} edges, {report.covered:,} covered ({share(report.covered, report.edges)}), "
        f"of {report.in_reach:,} in reach {share(report.covered, report.in_reach)}; {report.steps:,} trials",
        f"  {'action':15}{'edges':>8}{'in reach':>10}{'covered':>9}",
    ]
    for row in report.rows:
        exempt = dict(model.never).get(row.action)
        note = "" if row.covered else f"  never taken: {exempt}" if exempt else "  NEVER TAKEN"
        lines.append(f"  {row.action:15}{row.edges:8,}{row.in_reach:10,}{row.covered:9,}{note}")
        unexplained = dict(row.unexplained)
        for instead, count in row.instead:
            if count > unexplained.get(instead, 0):
                lines.append(f"      {count - unexplained.get(instead, 0):,}: {instead}: {why(row.action, instead)}")
            if instead in unexplained:
                lines.append(
                    f"      {unexplained[instead]:,}: {instead}: {UNEXPLAINED}{_not_here(row.action, instead)}"
                )
    lines += [f"  only {now:,} edges are covered, and have to be {floor:,} at least" for _, now, floor in report.below]
    if report.failure is not None:
        lines += ["  A step of the core is no edge. After:"]
        lines += [f"  {number:4}  {action!r}" for number, action in enumerate(report.failure.path, 1)]
        lines += [
            f"  for {report.failure.action!r} the core was driven by: {report.failure.way}",
            f"  {report.failure.problem}",
        ]
    return lines


def _not_here(action: str, instead: str) -> str:
    reason = BY_DESIGN.get((action, instead))
    return "" if reason is None else f", for this is not so here: {reason.why}"


def last_words(reports: Sequence[Report]) -> list[str]:
    """The summary of all models."""
    edges, covered = sum(report.edges for report in reports), sum(report.covered for report in reports)
    in_reach = sum(report.in_reach for report in reports)
    lines = [
        f"{verdict(reports)}: {covered:,} of {edges:,} edges covered ({share(covered, edges)}; "
        f"{share(covered, in_reach)} of those in reach)"
    ]
    lines += [f"never taken: {name}: {why}" for name, why in never_taken(reports).items()]
    return lines


def share(part: int, whole: int) -> str:
    return f"{100 * part / whole:.1f} %" if whole else "none"
