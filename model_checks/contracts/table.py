"""The findings as a table, and as an object for JSON."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from model_checks.contracts.contract import NO_COUNTEREXAMPLE, Exploration, format_arguments
from model_checks.contracts.run import Finding, overall_verdict
from telegraft.compat import released_name


def table_header(width: int) -> str:
    return f"{'contract':{width}}  {'verdict':8}  {'exploration':17}  {'paths':>6}  {'CPU s':>6}  injected bugs refuted"


def table_rows(finding: Finding, width: int) -> list[str]:
    """Return the table row of a contract, followed by detail lines."""
    explored = finding.explored
    refuted = len(finding.bugs) - len(finding.survivors)
    rows = [
        f"{finding.contract.name:{width}}  {finding.verdict:8}  {explored.outcome:17}  {explored.paths:6,}  "
        f"{finding.seconds:6.1f}  {refuted} of {len(finding.bugs)}"
    ]
    rows += [f"    {line}" for line in _details(explored)]
    if explored.outcome == NO_COUNTEREXAMPLE:
        rows.append("    the budget ran out; retry with a larger --budget")
    if not finding.bugs:
        rows.append("    it has no injected bug, so nothing shows that it could be refuted")
    for name, bug in finding.bugs:
        details = "; ".join(_details(bug)) or f"{bug.outcome} with the bug in place: the contract does not detect it"
        rows.append(f"    {name}: {details}")
    return rows


def _details(explored: Exploration) -> list[str]:
    if explored.counterexample is not None and not explored.reason:
        return [f"{format_arguments(explored.counterexample)} {explored.answer}"]
    return [explored.reason] if explored.reason else []


def summary(findings: Sequence[Finding]) -> str:
    """Return the last line of the report: the overall verdict and counts."""
    bugs = sum(len(finding.bugs) for finding in findings)
    survivors = sum(len(finding.survivors) for finding in findings)
    confirmed = sum(finding.explored.outcome == "confirmed" for finding in findings)
    seconds = sum(finding.seconds for finding in findings)
    return (
        f"{overall_verdict(findings)}: {confirmed} of {len(findings)} contracts confirmed over all paths, "
        f"{bugs - survivors} of {bugs} injected bugs refuted, {seconds:.0f} s of CPU time"
    )


def to_json(findings: Sequence[Finding]) -> dict[str, Any]:
    return {
        "verdict": overall_verdict(findings),
        "seconds": round(sum(finding.seconds for finding in findings), 3),
        "contracts": [
            {
                "name": finding.contract.name,
                "module": released_name(finding.contract.predicate.__module__),
                "claim": finding.contract.claim,
                "source": finding.contract.source,
                "verdict": finding.verdict,
                **_exploration_json(finding.explored),
                "planted": [{"name": name, **_exploration_json(bug)} for name, bug in finding.bugs],
            }
            for finding in findings
        ],
    }


def _exploration_json(explored: Exploration) -> dict[str, Any]:
    return explored._asdict() | {"seconds": round(explored.seconds, 3)}
