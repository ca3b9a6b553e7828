"""The findings as a table, and as an object for JSON."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from model_checks.contracts.contract import NO_COUNTEREXAMPLE, Explored, Numbers
from model_checks.contracts.run import Finding, overall
from telegraft.compat import released_name


def heading(width: int) -> str:
    return f"{'contract':{width}}  {'verdict':8}  {'exploration':17}  {'paths':>6}  {'CPU s':>6}  planted bugs refuted"


def lines(finding: Finding, width: int) -> list[str]:
    """One line for the contract, followed by lines with details."""
    explored = finding.explored
    refuted = len(finding.bugs) - len(finding.survivors)
    told = [
        f"{finding.contract.name:{width}}  {finding.verdict:8}  {explored.outcome:17}  {explored.paths:6,}  "
        f"{finding.seconds:6.1f}  {refuted} of {len(finding.bugs)}"
    ]
    told += [f"    {line}" for line in _about(explored)]
    if explored.outcome == NO_COUNTEREXAMPLE:
        told.append("    the budget ended first: explore it with a larger --budget")
    if not finding.bugs:
        told.append("    it has no planted bug, so nothing shows that it could be refuted")
    for name, bug in finding.bugs:
        about = "; ".join(_about(bug)) or f"{bug.outcome} with the bug in place: the contract does not see it"
        told.append(f"    {name}: {about}")
    return told


def _about(explored: Explored) -> list[str]:
    if explored.counterexample is not None and not explored.reason:
        return [f"{numbers(explored.counterexample)} {explored.answer}"]
    return [explored.reason] if explored.reason else []


def numbers(counterexample: Numbers) -> str:
    return f"({', '.join(f'{name}={value}' for name, value in counterexample.items())})"


def summary(findings: Sequence[Finding]) -> str:
    """The last line: the overall verdict, with counts."""
    bugs = sum(len(finding.bugs) for finding in findings)
    survivors = sum(len(finding.survivors) for finding in findings)
    confirmed = sum(finding.explored.outcome == "confirmed" for finding in findings)
    seconds = sum(finding.seconds for finding in findings)
    return (
        f"{overall(findings)}: {confirmed} of {len(findings)} contracts confirmed over all paths, "
        f"{bugs - survivors} of {bugs} planted bugs refuted, {seconds:.0f} s of processor time"
    )


def record(findings: Sequence[Finding]) -> dict[str, Any]:
    return {
        "verdict": overall(findings),
        "seconds": round(sum(finding.seconds for finding in findings), 3),
        "contracts": [
            {
                "name": finding.contract.name,
                "module": released_name(finding.contract.predicate.__module__),
                "claim": finding.contract.claim,
                "source": finding.contract.source,
                "verdict": finding.verdict,
                **_explored(finding.explored),
                "planted": [{"name": name, **_explored(bug)} for name, bug in finding.bugs],
            }
            for finding in findings
        ],
    }


def _explored(explored: Explored) -> dict[str, Any]:
    return explored._asdict() | {"seconds": round(explored.seconds, 3)}
