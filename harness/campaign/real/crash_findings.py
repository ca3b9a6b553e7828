"""Collects the findings of crash images from a campaign's runs, each once."""

import re
from typing import NamedTuple

from telegraft.harness.campaign.real.processes import RunOutcome
from telegraft.harness.report.crash_findings import ShownFinding, findings_of, shown_findings, shows_anywhere
from telegraft.harness.verdict.result_keys import CrashFinding
from telegraft.harness.verdict.violations import FAILED_RESTART

_PARTICULARS = re.compile(r"[0-9a-f-]{32,}|[^\W_]*\d[^\W_]*")


class Kind(NamedTuple):
    """What the findings of one bug have in common. It has no number, such as that of a member or a file."""

    symptom: tuple[object, ...]
    calls: tuple[str, ...] | None  # None if the place says nothing about the bug

    def matches(self, other: Kind) -> bool:
        return self.symptom == other.symptom and (self.calls == other.calls or None in (self.calls, other.calls))


def add_findings(known: dict[Kind, list[ShownFinding]], outcome: RunOutcome, seed: int) -> list[ShownFinding]:
    """Add a run's findings to those ``known`` by kind, and return the new ones. One run's are all distinct."""
    result = outcome.result
    new = []
    for finding, shown in zip(findings_of(result), shown_findings(result, outcome.folder), strict=True):
        kind = _kind(finding)
        known.setdefault(kind, [])
        similar = (old for other, findings in known.items() if kind.matches(other) for old in findings)
        alike = [*known[kind], *similar]
        first = next((old for old in alike if seed not in old.seeds), shown)
        first.seeds.append(seed)
        if first is shown:
            known[kind].append(shown)
            new.append(shown)
    return new


def _kind(finding: CrashFinding) -> Kind:
    signs = [finding.cannot, finding.error] if finding.anomaly == FAILED_RESTART else []
    symptom = (finding.state == "kill", finding.start_fault, finding.anomaly, bool(finding.node), *_general(signs))
    calls = _telling_calls(finding)
    return Kind(symptom, None if calls is None else _general(calls))


def _telling_calls(finding: CrashFinding) -> list[str] | None:
    if finding.violation.has_failed_call:
        return [finding.next_call]
    if shows_anywhere(finding.state, finding.anomaly):
        return None
    if not finding.is_of_cluster:
        return [finding.last_call, finding.next_call]

    # The broken member may have been at its fatal place by chance, when the call of another member gave the image.
    if finding.node not in (0, finding.place_node):
        return None
    return [finding.last_call]  # in a cluster, the next call is no part of a place


def _general(texts: list[str]) -> tuple[str, ...]:
    return tuple(_PARTICULARS.sub("", text) for text in texts)
