"""Decides which seeds of a campaign are unknown for the same cause, so that the cause is shown once."""

import json
import re
from collections.abc import Iterable

from telegraft.harness.campaign.campaign_verdict import SeedWithoutResult
from telegraft.harness.verdict.result import Result

_INCIDENTAL_NUMBER = re.compile(r"(?<![\d.,])\b(?![45]\d\d\b(?![.,]\d))\d+([.,]\d+)*")
"""Nodes, counts, times and ports differ between runs with one cause. What may be an HTTP error status is kept."""


def cause_of(result: Result) -> str:
    """Return what is equal for runs with one cause: the code and the fields of the first doubt."""
    if not result.coded_doubts:
        return without_numbers(result.reason)
    doubt = result.coded_doubts[0]
    fields = {name: 0 if isinstance(value, int | float) and name != "status" else value for name, value in doubt}
    return without_numbers(json.dumps([doubt.code, fields], default=repr).replace("\\n", " "))


def without_numbers(text: str) -> str:
    return _INCIDENTAL_NUMBER.sub("0", text)


def grouped(seeds: Iterable[SeedWithoutResult]) -> list[list[SeedWithoutResult]]:
    groups: dict[int | None, list[SeedWithoutResult]] = {}
    for lost in seeds:
        groups.setdefault(lost.like, []).append(lost)
    return list(groups.values())
