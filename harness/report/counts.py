"""Totals the operations and faults in a verdict.json of any release, for every output that shows them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from linearizability.report.formatting import plural

OPERATION_LABELS = {"ok": "ok", "rejected": "ok, rejected", "fail": "fail", "unknown": "unknown"}
"""By key in verdict.json. Rejected operations are among those that are ok."""


def operation_totals(record: Mapping[str, Any]) -> Counter[str]:
    """Return the number of operations by outcome, and under ``all`` their sum."""
    totals: Counter[str] = Counter()
    for row in record.get("operations", {}).values():
        totals.update(row)
    totals["all"] = totals["ok"] + totals["fail"] + totals["unknown"]
    return totals


def fault_totals(record: Mapping[str, Any]) -> Counter[str]:
    """Return the number of faults by outcome (see ``harness.faults.ledger``), and under ``all`` their sum."""
    started = record.get("faults", {})
    totals = Counter(all=sum(started.values()))
    if outcomes := record.get("fault_outcomes"):
        for row in outcomes.values():
            totals.update(row)
        return totals

    # Earlier releases recorded only notes on missed faults, and the families whose faults were all missed.
    noted = sum("(missed: " in note for note in record.get("fault_notes", []))
    totals["missed"] = max(noted, sum(started.get(family, 0) for family in record.get("faults_missed", [])))
    totals["tested"] = totals["all"] - totals["missed"]
    return totals


def with_outcomes(text: str, outcomes: Mapping[str, int]) -> str:
    """Append to a count of faults how many of them were tested, unless all were: ``3 (1 tested, 2 missed)``."""
    others = [f"{outcomes[name]:,} {name}" for name in ("untested", "missed") if outcomes.get(name)]
    return f"{text} ({outcomes.get('tested', 0):,} tested, {', '.join(others)})" if others else text


def not_tried_sentence(families: Sequence[str]) -> str:
    """Return the sentence that limits a valid verdict to the faults that were requested, or "" if all were."""
    if not families:
        return ""
    text = f"Faults that were not tried: {', '.join(families)}."
    if "power-loss" in families:
        text += " A missing fsync shows only in a power loss, which `all` omits; use --faults all,power-loss."
    return text


def operation_outcomes(totals: Mapping[str, int]) -> str:
    return ", ".join(f"{totals[name]:,} {name}" for name in ("ok", "fail", "unknown"))


def totals_sentence(record: Mapping[str, Any]) -> str:
    """Return both totals as a sentence, for CI reports."""
    operations = operation_totals(record)
    faults = fault_totals(record)
    started = with_outcomes(plural(faults["all"], "fault"), faults)
    return f"{plural(operations['all'], 'operation')} ({operation_outcomes(operations)}) and {started}."
