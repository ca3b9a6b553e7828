"""Collects the findings of crash images from a campaign's runs, each once."""

from __future__ import annotations

import re

from harness.campaign.real.processes import RunOutcome
from harness.report.crash_findings import ShownFinding, findings_of, shown_findings, shows_anywhere
from harness.report.result_keys import CrashFinding
from harness.report.violations import FAILED_RESTART

_PARTICULARS = re.compile(r"[0-9a-f-]{32,}|[^\W_]*\d[^\W_]*")


def add_findings(known: dict[str, list[ShownFinding]], outcome: RunOutcome, seed: int) -> list[ShownFinding]:
    """Add a run's findings to those ``known`` by kind, and return the new ones. One run's are all distinct."""
    result = outcome.result
    new = []
    for finding, shown in zip(findings_of(result), shown_findings(result, outcome.folder), strict=True):
        alike = known.setdefault(_kind(finding), [])
        first = next((old for old in alike if seed not in old.seeds), shown)
        first.seeds.append(seed)
        if first is shown:
            alike.append(shown)
            new.append(shown)
    return new


def _kind(finding: CrashFinding) -> str:
    """Return what the findings of one bug have in common."""
    signs = [finding.cannot, finding.error] if finding.anomaly == FAILED_RESTART else []
    if finding.violation.has_failed_call:
        signs.append(finding.next_call)
    elif not shows_anywhere(finding.state, finding.anomaly):
        signs += [finding.last_call, finding.next_call]
    return repr(
        [finding.state == "kill", finding.start_fault, finding.anomaly, *(_PARTICULARS.sub("", sign) for sign in signs)]
    )
