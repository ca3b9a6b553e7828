"""The headline of a violation: its name, a brief reason, the counts by kind, and the faults at that time.

Terminal summaries, verdict.json and HTML reports all use these sentences.
"""

import re
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from linearizability.history import Operation
from linearizability.model import Model
from linearizability.values import shorten
from linearizability.verdict import AnomalyExample, Result, Verdict
lazy from linearizability.report.fault_intervals import Fault

UNCLASSIFIED = "not-linearizable"

TERMS: Mapping[str, tuple[str, str]] = {
    "answer-changed": ("inconsistent retry response", "inconsistent retry responses"),
    "batch-order": ("reordered batch", "reordered batches"),
    "beyond-rights": ("permission violation", "permission violations"),
    "deleted-text": ("inconsistent deletion", "inconsistent deletions"),
    "diverged": ("divergent entry", "divergent entries"),
    "duplicate": ("duplicate message", "duplicate messages"),
    "duplicate-delivery": ("duplicate delivery", "duplicate deliveries"),
    "election-safety": ("term with two leaders", "terms with two leaders"),
    "false-not-done": ("failed write that took effect", "failed writes that took effect"),
    "gap": ("gap in the log", "gaps in the log"),
    "ids-out-of-order": ("non-monotonic id", "non-monotonic ids"),
    "impossible-reply": ("impossible reply", "impossible replies"),
    "internal-inconsistency": ("internal inconsistency", "internal inconsistencies"),
    "invalid-request": ("invalid request that succeeded", "invalid requests that succeeded"),
    "non-durable-read": ("non-durable read", "non-durable reads"),
    "non-repeatable-read": ("non-repeatable read", "non-repeatable reads"),
    "not-deterministic": ("replica divergence", "replica divergences"),
    UNCLASSIFIED: ("non-linearizable operation", "non-linearizable operations"),
    "order-across-chats": ("real-time order inversion across chats", "real-time order inversions across chats"),
    "order-inverted": ("real-time order inversion", "real-time order inversions"),
    "phantom": ("phantom value", "phantom values"),
    "query-response": ("wrong response to a query", "wrong responses to queries"),
    "read-from-the-future": ("read from the future", "reads from the future"),
    "refused-yet-done": ("rejected write that took effect", "rejected writes that took effect"),
    "time-travel": ("non-monotonic read", "non-monotonic reads"),
    "unexplained": ("unexplained reply", "unexplained replies"),
    "write-response": ("wrong response to a write", "wrong responses to writes"),
    "wrong-delivery": ("wrong delivery to a subscriber", "wrong deliveries to subscribers"),
    "wrong-echo": ("wrong echo", "wrong echoes"),
    "wrong-membership": ("inconsistent membership", "inconsistent memberships"),
}
"""Singular and plural terms for the anomaly classes whose names are not readable as they are."""

TITLES = {
    "": "broken guarantee",
    UNCLASSIFIED: "not linearizable",
    "failed-restart": "a node cannot restart after a power loss",
    "election-safety": "two leaders in one term",
}
"""The classes whose title is not their term."""

NO_FAULT_YET = "No fault had started yet."

MAX_FAULTS_LISTED = 4
"""The maximum number of faults listed in one sentence."""

MAX_WARNINGS = 5
"""The most warnings shown beside a verdict. A history with many keys may have one for each."""

_ADYA_NAME = re.compile(r"G[-012]|OTV")
"""Matches the standard names of isolation anomalies, such as G1a and G-single, which are shown as they are."""


def term(anomaly: str, number: int = 1) -> str:
    """Return the display name of an anomaly class, in the plural unless ``number`` is 1: ``stale reads``."""
    if _ADYA_NAME.match(anomaly):
        return anomaly
    base, _, form = anomaly.rpartition("-")
    if base and form in ("process", "realtime"):
        return f"{term(base, number)} ({form})"
    name = anomaly.replace("-", " ").replace("_", " ")
    return TERMS.get(anomaly, (name, f"{name}s"))[number != 1]


def title(anomaly: str) -> str:
    """Return the lowercase report title for a violation of the class ``anomaly``, such as ``stale read``."""
    return TITLES.get(anomaly) or term(anomaly)


def counts_sentence(violations: Mapping[str, int]) -> str:
    """Return a sentence with the violation counts by class, which are lower bounds; empty if there are none."""
    kinds = [f"{number:,} {term(anomaly, number)}" for anomaly, number in violations.items()]
    return f"Found at least {', '.join(kinds)}." if kinds else ""  # no total: a violation may be in several classes


def found_sentences(result: Result, violations: Mapping[str, int]) -> list[str]:
    """Return the counts of ``violations``, the allowed anomalies, and the other names of the examples."""
    shown_as = _shown_as(result)
    counts = {name: number for name, number in violations.items() if number > 1 or name not in shown_as}
    sentences = [counts_sentence(counts)] if counts else []
    if result.allowed_anomalies:
        sentences.append(f"Found, but allowed by {result.guarantee}: {', '.join(map(term, result.allowed_anomalies))}.")
    for shown in dict.fromkeys(shown_as.values()):
        names = ", ".join(term(name) for name in shown_as if shown_as[name] == shown)
        sentences.append(f"The {term(shown)} shown also counts as {names}.")
    return sentences


def _shown_as(result: Result) -> dict[str, str]:
    """Map each class whose example has the transactions and steps of an earlier one to the class of that one."""
    shown_as: dict[str, str] = {}
    for earlier, later in combinations(result.examples, 2):
        if later.labels and later.labels == earlier.labels and later.is_allowed == earlier.is_allowed:
            shown_as.setdefault(later.anomaly, earlier.anomaly)
    return shown_as


def distinct_examples(result: Result) -> Sequence[AnomalyExample]:
    """Return the ``further_examples``, except those that repeat another under a different name."""
    repeated = _shown_as(result)
    return [example for example in further_examples(result) if example.anomaly not in repeated]


def invalid_partition(model: Model[Any], result: Result) -> str | None:
    """Describe the partition that became invalid first. Return None if none did, or if there is only one."""
    first = result.offending
    bad = [part.label for part in result.partitions if part.verdict is Verdict.INVALID and part.offending is first]
    return model.describe_partition(bad[0]) if bad and len(result.partitions) > 1 else None


def further_examples(result: Result) -> Sequence[AnomalyExample]:
    """Return the examples of a result, except the one that its reason describes."""
    return [example for example in result.examples if example.is_allowed or example.anomaly != result.anomaly]


def example_title(example: AnomalyExample) -> str:
    """Return the name of an example's class, such as ``G1a`` or ``stale read (allowed)``."""
    return term(example.anomaly) + (" (allowed)" if example.is_allowed else "")


class FaultContext(NamedTuple):
    """The faults active at a violation, and a sentence about them or about the last fault before it."""

    active: list[str]
    sentence: str


def faults_at(faults: Sequence[Fault], core: Sequence[Operation], origin: int = 0) -> FaultContext:
    """Describe the faults that were active during the contradicting operations ``core``, which must not be empty.

    ``faults`` are sorted by start, with times relative to ``origin``.
    """
    spans = [(op.call - origin, (op.call if op.ret is None else op.ret) - origin) for op in core]
    return faults_during(faults, spans)


def faults_during(faults: Sequence[Fault], spans: Sequence[tuple[int, int]]) -> FaultContext:
    """Describe the faults that were active in any of the intervals of a violation."""
    last = max(end for _, end in spans)
    started = [fault for fault in faults if fault.start <= last]
    if not started:
        return FaultContext([], NO_FAULT_YET)

    def was_active(fault: Fault) -> bool:
        return any(fault.start <= end and fault.end_or(last) >= begin for begin, end in spans)

    first = min(begin for begin, _ in spans)
    active = list(dict.fromkeys(_describe(fault) for fault in started if was_active(fault)))
    between = [_describe(fault) for fault in started if not was_active(fault) and fault.start > first]
    others = f" Between its operations: {listed_faults(between)}." if between else ""
    if active:
        return FaultContext(active, during(active) + others)
    if len(between) > 1:
        return FaultContext([], f"No fault was active at the violation.{others}")

    latest = max(started, key=lambda fault: fault.end_or(last))
    if any(fault.start == fault.end for fault in started):  # recorded without an end, so it may still have been active
        return FaultContext([], f"Last fault event before the violation: {shorten(latest.label)}.")
    return FaultContext([], f"No fault was active at the violation. Last healed: {shorten(_describe(latest))}.")


def during(faults: Sequence[str]) -> str:
    """Say that these faults overlap a violation, which does not make them its cause."""
    return f"The violation occurred during: {listed_faults(faults)}."


def listed_faults(faults: Sequence[str]) -> str:
    """Name all of these faults, or only count them. The first few are no likelier causes than the others."""
    return "; ".join(map(shorten, faults)) if len(faults) <= MAX_FAULTS_LISTED else f"{len(faults):,} faults"


def _describe(fault: Fault) -> str:
    return fault.description if fault.description and fault.start != fault.end else fault.label
