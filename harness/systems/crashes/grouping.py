"""Groups the failures of crash images by bug, since one bug fails at many neighboring places."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import TypeAlias, get_args

from harness.cluster.tracer.aimed_calls import SYNCS
from harness.cluster.tracer.messages import CrashState
from harness.report.crash_findings import shows_anywhere
from harness.report.violations import FAILED_CHECK, FAILED_RESTART
from harness.systems.crashes.evidence import signature
from harness.systems.crashes.search import Failure
from harness.systems.recovery import PASS_CHECK

LOSSES = ("lost-write", "stale-read", "undercount", "lost-update")
"""The anomalies as which a missing update shows, depending on what else its key has had."""

Located: TypeAlias = tuple[Failure, set[str]]
"""A failure and the calls near it."""

ANYWHERE = "any call"


def anomaly_of(failure: Failure) -> str:
    check = failure.check
    if check.verdict == "invalid":
        return next(iter(check.violations), check.anomaly)
    symptom = failure.outcome.symptom
    return FAILED_CHECK if symptom and symptom.verb == PASS_CHECK else FAILED_RESTART


def group(failures: Sequence[Failure]) -> list[list[Failure]]:
    """Return the failures of each bug, beginning with its best example. The bugs of milder states come first.

    A power loss is tried only where a kill has passed, so it shows another bug, even with the same symptom. But it may
    just return to the last sync, after which a kill fails too.

    The places of one bug are neighbors, unless it ``shows_anywhere``.
    """
    failed_kills = {(failure.take.place[0], _symptom(failure)) for failure in failures if failure.state == "kill"}
    alike: defaultdict[tuple[bool, str, str], list[Located]] = defaultdict(list)
    for failure in failures:
        take = failure.take
        anomaly, error = _symptom(failure)
        last_sync = next((call for call in reversed(take.recent) if call.partition(" ")[0] in SYNCS), None)
        if failure.state == "kill":
            alike[True, anomaly, error].append((failure, {*take.place, *take.recent[-1:]}))
        elif last_sync and (last_sync, (anomaly, error)) in failed_kills:
            alike[True, anomaly, error].append((failure, {last_sync}))
        else:  # an unsynced update stays at risk for many calls, at some of which another bug may hide its loss
            near = {ANYWHERE} if shows_anywhere(failure.state, anomaly) else {*take.place, *take.recent}
            alike[False, anomaly, error].append((failure, near))

    groups = [part for same in alike.values() for part in _neighbors(same)]
    groups = [_best_first(part) for part in groups if any(failure.outcome.is_confirmed for failure in part)]
    return sorted(groups, key=lambda part: (_harshness(part[0]), -len(part), part[0].take.place))


def _symptom(failure: Failure) -> tuple[str, str]:
    """Return the anomaly and any error, in a form that the failures of one bug share."""
    anomaly = anomaly_of(failure)
    symptom = failure.outcome.symptom
    error = signature(symptom) if symptom and anomaly == FAILED_RESTART else ""
    return LOSSES[0] if anomaly in LOSSES else anomaly, error


def _neighbors(located: Sequence[Located]) -> Iterator[list[Failure]]:
    """Split failures into the sets that are connected by the calls that they share."""
    left = list(located)
    while left:
        part = [left.pop()]
        for _, calls in part:  # the list grows during the loop
            part += [(other, near) for other, near in left if calls & near]
            left = [(other, near) for other, near in left if not calls & near]
        yield [failure for failure, _ in part]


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
