"""Groups the failures of crash images by bug, since one bug fails at many neighboring places."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import get_args

from harness.cluster.tracer.messages import CrashState
from harness.report.result import FAILED_RESTART
from harness.systems.crashes.evidence import signature
from harness.systems.crashes.search import Failure

LOSSES = ("lost-write", "stale-read", "undercount", "lost-update")
"""The anomalies as which a missing update shows, depending on what else its key has had."""


def anomaly_of(failure: Failure) -> str:
    check = failure.check
    return next(iter(check.violations), check.anomaly) if check.verdict == "invalid" else FAILED_RESTART


def group(failures: Iterable[Failure]) -> list[list[Failure]]:
    """Return the failures of each bug, beginning with its best example. The bugs of milder states come first.

    A power loss fails only at places where a kill has passed, so it shows another bug, even with the same symptom. An
    error names its bug. An anomaly does not, so its places must also be neighbors.
    """
    alike = defaultdict(list)
    for failure in failures:
        anomaly = anomaly_of(failure)
        symptom = failure.outcome.symptom
        error = signature(symptom) if symptom and anomaly == FAILED_RESTART else ""
        alike[failure.state == "kill", anomaly in LOSSES or anomaly, error].append(failure)

    groups = [part for (_, _, error), same in alike.items() for part in ([same] if error else _neighbors(same))]
    groups = [_best_first(part) for part in groups if any(failure.outcome.is_confirmed for failure in part)]
    return sorted(groups, key=lambda part: (_harshness(part[0]), -len(part), part[0].take.place))


def _neighbors(failures: Sequence[Failure]) -> Iterator[list[Failure]]:
    """Split failures into the sets whose places are connected by the calls that they share."""
    left = list(failures)
    while left:
        part = [left.pop()]
        for failure in part:  # the list grows during the loop
            calls = _calls(failure)
            part += [other for other in left if calls & _calls(other)]
            left = [other for other in left if not calls & _calls(other)]
        yield part


def _calls(failure: Failure) -> set[str]:
    """An unsynced update stays at risk for many calls, at some of which another bug may hide its loss."""
    take = failure.take
    return {*take.place, *(take.recent[-1:] if failure.state == "kill" else take.recent)}


def _best_first(failures: Sequence[Failure]) -> list[Failure]:
    """The cause is where the failures begin: after a call before which the same state has not failed."""
    failed_before = {(failure.take.place[1], failure.state) for failure in failures}

    def rank(failure: Failure) -> tuple[bool, int, bool, bool, int]:
        take = failure.take
        is_continued = (take.place[0], failure.state) in failed_before
        return not failure.outcome.is_confirmed, _harshness(failure), not take.next_call, is_continued, take.at_ns

    return sorted(failures, key=rank)


def _harshness(failure: Failure) -> int:
    return get_args(CrashState).index(failure.state)
