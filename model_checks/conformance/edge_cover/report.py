"""Edge-cover reports: coverage per model and action, and the reasons for uncovered edges.

An edge is *in reach* if cores reached its source state. The verdict is *invalid* if a core took a step that is not an
edge. It is *unknown* if an uncovered edge is unexplained, an action is never taken without a stated reason, or fewer
than half of the edges in reach are covered. Otherwise it is *valid*.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from telegraft.impl.raft.core import Core
from telegraft.model_checks.conformance.edge_cover.driver import Failure, cover
from telegraft.model_checks.conformance.edge_cover.excluded_edges import BY_DESIGN
from telegraft.model_checks.conformance.edge_cover.models import Model, build_graph
from telegraft.spec.raft.server_actions import RULES

NETWORK = ("DropMessage", "DuplicateMessage")
"""Network actions, which are executed but not counted."""

UNEXPLAINED = "UNEXPLAINED"

MIN_COVERAGE = 0.5
"""Minimum covered fraction of the edges in reach. Single edges may be excused, but not most of them."""


@dataclass(slots=True)
class Row:
    """How many transitions of one specification action the Raft cores took in one model."""

    action: str
    edges: int = 0
    in_reach: int = 0
    covered: int = 0
    instead: Counter[str] = field(default_factory=Counter)  # what happened instead of uncovered edges
    unexplained: Counter[str] = field(default_factory=Counter)  # the subset without a reason


@dataclass(frozen=True, slots=True)
class Report:
    """How many of one model's transitions the Raft cores took, by action."""

    model: Model
    states: int
    reached_states: int  # states that cores have reached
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
        return tuple((row.action, instead) for row in self.rows for instead in sorted(row.unexplained))

    @property
    def untaken(self) -> tuple[str, ...]:
        """Return the actions that no Raft core took, except those that ``Model.never`` lists as expected."""
        exempt = dict(self.model.never)
        return tuple(row.action for row in self.rows if not row.covered and row.action not in exempt)

    @property
    def below(self) -> tuple[tuple[str, int, int], ...]:
        """Return ``(("all", covered, required),)`` if fewer transitions were covered than required, else ``()``."""
        floor = int(self.in_reach * MIN_COVERAGE)
        return (("all", self.covered, floor),) if self.covered < floor else ()

    @property
    def verdict(self) -> str:
        if self.failure is not None:
            return "invalid"
        return "unknown" if self.unexplained or self.untaken or self.below else "valid"


def cover_model(model: Model, core_class: type[Core] = Core) -> Report:
    """Make Raft cores take as many of a model's transitions as possible, and return the coverage report."""
    graph = build_graph(model.constants, model.changes)
    reached = cover(graph, core_class)
    by_action = {name: Row(name) for name in RULES}
    for s, outgoing in enumerate(graph.edges):
        seen = set()
        for action, t in outgoing.items():
            edge = (s, action.name, t)
            if action.name in NETWORK or edge in seen:
                continue
            seen.add(edge)
            row = by_action[action.name]
            row.edges += 1
            row.in_reach += s in reached.clusters
            row.covered += edge in reached.covered
            if edge not in reached.covered and (s, action) in reached.instead:
                happened = reached.instead[s, action]
                row.instead[happened] += 1
                if (s, action) in reached.unintended:
                    row.unexplained[happened] += 1
    rows = tuple(row for row in by_action.values() if row.edges)
    return Report(
        model=model,
        states=len(graph.keys),
        reached_states=len(reached.clusters),
        cut=graph.cut,
        steps=reached.steps,
        rows=rows,
        failure=reached.failure,
    )


def verdict(reports: Sequence[Report]) -> str:
    """Return the worst verdict of all models."""
    found = {report.verdict for report in reports}
    return next((word for word in ("invalid", "unknown") if word in found), "valid")


def never_taken(reports: Sequence[Report]) -> dict[str, str]:
    """Return the actions that no core took in any of these models, with the reasons."""
    taken = {row.action for report in reports for row in report.rows if row.covered}
    present = {row.action for report in reports for row in report.rows}
    reasons = {
        row.action: UNEXPLAINED if instead in row.unexplained else BY_DESIGN[row.action, instead].text
        for report in reports
        for row in report.rows
        for instead in sorted(row.instead)
    }
    return {
        name: reasons.get(name, "no core reaches a state where it is enabled")
        if name in present
        else "not in these models"
        for name in RULES
        if name not in taken
    }


def to_json(reports: Sequence[Report]) -> dict[str, Any]:
    """Return the object that ``--json`` prints."""
    return {
        "verdict": verdict(reports),
        "models": [_model_json(report) for report in reports],
        "never_taken": never_taken(reports),
    }


def _model_json(report: Report) -> dict[str, Any]:
    return {
        "model": report.model.name,
        "verdict": report.verdict,
        "states": report.states,
        "stood": report.reached_states,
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
                "instead": dict(sorted(row.instead.items())),
                "unexplained": dict(sorted(row.unexplained.items())),
            }
            for row in report.rows
        },
        "untaken": list(report.untaken),
        "below": {action: {"covered": now, "floor": floor} for action, now, floor in report.below},
        "failure": None if report.failure is None else _failure_json(report.failure),
    }


def _failure_json(failure: Failure) -> dict[str, Any]:
    return {
        "path": [repr(action) for action in failure.path],
        "action": repr(failure.action),
        "way": failure.way,
        "problem": failure.problem,
    }


def report_lines(report: Report) -> list[str]:
    """Return the report on one model as lines of text."""
    model = report.model
    lines = [
        f"{model.name}: {model.about}",
        f"  {report.verdict}: {report.states:,} states, cores reached {report.reached_states:,}; "
        f"{report.edges:,} edges, {report.covered:,} covered ({percent(report.covered, report.edges)}), "
        f"of {report.in_reach:,} in reach {percent(report.covered, report.in_reach)}; {report.steps:,} trials",
        f"  {'action':15}{'edges':>8}{'in reach':>10}{'covered':>9}",
    ]

    for row in report.rows:
        exempt = dict(model.never).get(row.action)
        note = ""
        if not row.covered:
            note = f"  never taken: {exempt}" if exempt else "  NEVER TAKEN"
        lines.append(f"  {row.action:15}{row.edges:8,}{row.in_reach:10,}{row.covered:9,}{note}")
        for instead, count in sorted(row.instead.items()):
            reason = BY_DESIGN.get((row.action, instead))
            unexplained = row.unexplained[instead]
            if reason is not None and count > unexplained:
                lines.append(f"      {count - unexplained:,}: {instead}: {reason.text}")
            if unexplained:
                note = "" if reason is None else f"; this reason does not apply here: {reason.text}"
                lines.append(f"      {unexplained:,}: {instead}: {UNEXPLAINED}{note}")

    lines += [f"  only {now:,} edges are covered, but {floor:,} are required" for _, now, floor in report.below]
    if report.failure is not None:
        lines += ["  A step of the core is not an edge. After:"]
        lines += [f"  {number:4}  {action!r}" for number, action in enumerate(report.failure.path, 1)]
        lines += [
            f"  for {report.failure.action!r} the core was driven by: {report.failure.way}",
            f"  {report.failure.problem}",
        ]
    return lines


def summary_lines(reports: Sequence[Report]) -> list[str]:
    """Return the summary of all models as lines of text."""
    edges = sum(report.edges for report in reports)
    covered = sum(report.covered for report in reports)
    in_reach = sum(report.in_reach for report in reports)
    lines = [
        f"{verdict(reports)}: {covered:,} of {edges:,} edges covered ({percent(covered, edges)}; "
        f"{percent(covered, in_reach)} of those in reach)"
    ]
    lines += [f"never taken: {name}: {reason}" for name, reason in never_taken(reports).items()]
    return lines


def percent(part: int, total: int) -> str:
    return f"{100 * part / total:.1f} %" if total else "none"
