"""Groups the failures of crash images by bug, since one bug fails at many neighboring places.

While one thread is between two dangerous calls, the images of all other threads' places fail too. Those failures are
*incidental*: they belong to the same bug, but are no example of it. The same holds for the cuts that other members
lead meanwhile.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, get_args

from telegraft.harness.cluster.tracer.messages import KILL, CrashState, Place
from telegraft.harness.cluster.tracer.system_calls.aimed_calls import SYNCS
from telegraft.harness.crash_images.recovery.start_nodes import AGREE, PASS_CHECK, signature
from telegraft.harness.crash_images.trials import Trial
from telegraft.harness.report.crash_findings import shows_anywhere
from telegraft.harness.verdict.violations import DIGEST_MISMATCH, FAILED_CHECK, FAILED_RESTART

LOSSES = ("lost-write", "stale-read", "undercount", "lost-update")
"""The anomalies as which a missing update shows, depending on what else its key has had."""

ANYWHERE = "any call"

CALLS_NEAR = 3
"""Like failures of a broken member are one bug if they share any of this many last calls."""

EVEN = 0.5
"""The suspicion of a place at which as many images have passed as have failed."""


class Symptom(NamedTuple):
    """What the failures of one bug share."""

    anomaly: str
    error: str


class Located(NamedTuple):
    failure: Trial
    near: set[str]  # kinds of calls
    is_incidental: bool


def anomaly_of(failure: Trial) -> str:
    check = failure.check
    if check.verdict == "invalid":
        return next(iter(check.violations), check.anomaly)
    symptom = failure.outcome.symptom
    if symptom and symptom.verb == AGREE:
        return DIGEST_MISMATCH
    return FAILED_CHECK if symptom and symptom.verb == PASS_CHECK else FAILED_RESTART


def group(failures: Sequence[Trial], passes: Sequence[Trial]) -> list[list[Trial]]:
    """Return the failures of each bug, beginning with its best example. The bugs of milder states come first.

    A power loss is tried only where a kill has passed, so it shows another bug, even with the same symptom. But it may
    just return to the last sync, after which a kill fails too.

    The places of one bug are neighbors, unless it ``shows_anywhere``.
    """
    suspicion = _suspicion(failures, passes)
    causes = [_cause(failure, failures, suspicion) for failure in failures]
    own_failures = [failure for failure, cause in zip(failures, causes, strict=True) if failure is cause]
    failed_kills = _mostly_failed_kills(own_failures, passes)
    alike: defaultdict[tuple[bool, Symptom], list[Located]] = defaultdict(list)
    for failure, cause in zip(failures, causes, strict=True):
        symptom = _symptom(failure)
        take = cause.take
        own = {take.place.call, take.place.after, take.next_kind, *take.recent[-1:]} - {""}
        to_sync = _up_to_last_sync(take.recent)
        is_kill = True
        if cause.state == "kill":
            near = own | _near_in_cluster(cause)
        elif to_sync and (to_sync, symptom) in failed_kills:
            near = {to_sync[-1]}
        else:  # an unsynced update stays at risk for many calls, at some of which another bug may hide its loss
            is_kill = False
            near = {*own, *take.recent}
        if shows_anywhere("kill" if is_kill else cause.state, symptom.anomaly):
            near = {ANYWHERE}
        alike[is_kill, symptom].append(Located(failure, near, is_incidental=cause is not failure))

    parts = [_best_first(part, suspicion) for same in alike.values() for part in _neighbors(same)]
    groups = [part for part in parts if any(failure.outcome.is_confirmed for failure in part)]
    return sorted(groups, key=lambda part: (_harshness(part[0]), -len(part), part[0].take.place))


def _near_in_cluster(failure: Trial) -> set[str]:
    """A member stays broken for several of its calls. Without a broken one, any member's last call may be the cause."""
    take = failure.take
    if not take.peers:
        return set()
    if failure.outcome.symptom and failure.outcome.symptom.node:
        return set(take.recent[-CALLS_NEAR:])
    return {call for peer in take.peers for call in peer.recent[-1:]}


def group_starts(failures: Sequence[Trial]) -> list[list[Trial]]:
    """Like ``group``, for faults during a start. Those of one bug hit the same file, or follow each other.

    Lasting damage comes first, and a common error is a better example than a rare one.
    """
    alike: defaultdict[tuple[bool, bool, Symptom], list[Located]] = defaultdict(list)
    for failure in failures:
        start = failure.outcome.start
        is_error = start is not None and start.fault is not None and start.fault.error != KILL
        near = {failure.take.place.call.partition(" ")[2], *failure.take.recent} if start else {ANYWHERE}
        key = (is_error, start is not None and start.is_transient, _symptom(failure))
        alike[key].append(Located(failure, near, is_incidental=False))

    def rank(failure: Trial) -> tuple[bool, bool, int]:
        start = failure.outcome.start
        is_rare = bool(start and start.fault and start.fault.is_rare)
        return bool(start and start.is_transient), is_rare, failures.index(failure)

    groups = [sorted((one.failure for one in part), key=rank) for same in alike.values() for part in _neighbors(same)]
    return sorted(groups, key=lambda part: rank(part[0]))


def _symptom(failure: Trial) -> Symptom:
    anomaly = anomaly_of(failure)
    symptom = failure.outcome.symptom
    error = signature(symptom) if symptom and anomaly == FAILED_RESTART else ""
    return Symptom(LOSSES[0] if anomaly in LOSSES else anomaly, error)


def _up_to_last_sync(calls: tuple[str, ...]) -> tuple[str, ...]:
    """Return the last sync, and the call before it, which tells a compaction's sync from a commit's."""
    ends = [end for end, call in enumerate(calls, 1) if call.partition(" ")[0] in SYNCS]
    return calls[: ends[-1]][-2:] if ends else ()


def _mostly_failed_kills(failures: Sequence[Trial], passes: Sequence[Trial]) -> set[tuple[tuple[str, ...], Symptom]]:
    """Return the last two calls after which a kill has failed with a symptom more often than it has passed."""
    failed = Counter((trial.take.recent[-2:], _symptom(trial)) for trial in failures if trial.state == "kill")
    passed = Counter(trial.take.recent[-2:] for trial in passes if trial.state == "kill" and trial.take.next_call)
    return {(calls, symptom) for (calls, symptom), count in failed.items() if count > passed[calls]}


def _suspicion(failures: Sequence[Trial], passes: Sequence[Trial]) -> dict[tuple[Place, CrashState], float]:
    """Estimate for each place and state how likely an image is to fail while any thread is there."""
    failed = Counter((place, trial.state) for trial in failures for place in _places(trial))
    passed = Counter((place, trial.state) for trial in passes for place in _places(trial))
    return {key: (count + 1) / (count + passed[key] + 2) for key, count in failed.items()}


def _places(trial: Trial) -> set[Place]:
    return {trial.take.place, *trial.take.other_places}


def _cause(failure: Trial, failures: Sequence[Trial], suspicion: Mapping[tuple[Place, CrashState], float]) -> Trial:
    """Return the like failure of a more suspicious place at which another thread was, or else this one.

    If the broken member has not led the cut, the place says nothing. A failure at its own place is then the cause.
    """
    alike = [other for other in failures if other.state == failure.state and _symptom(other) == _symptom(failure)]
    places = failure.take.other_places - {failure.take.place}
    candidates = [failure, *(other for other in alike if other.take.place in places)]
    if _is_at_peer(failure):
        own = [other for other in alike if not _is_at_peer(other)]
        candidates = [other for other in own if other.take.place in places] or own or alike[:1]
    return max(candidates, key=lambda one: suspicion[one.take.place, one.state])


def _is_at_peer(failure: Trial) -> bool:
    symptom = failure.outcome.symptom
    return bool(failure.take.peers) and symptom is not None and symptom.node not in (0, failure.take.node)


def _neighbors(located: Sequence[Located]) -> Iterator[list[Located]]:
    """Split failures into the sets that are connected by the calls that they share."""
    left = list(located)
    while left:
        part = [left.pop()]
        for member in part:  # the list grows during the loop
            part += [other for other in left if member.near & other.near]
            left = [other for other in left if not member.near & other.near]
        yield part


def _best_first(part: Sequence[Located], suspicion: Mapping[tuple[Place, CrashState], float]) -> list[Trial]:
    """The cause is where the failures begin: after a call before which the same state has not failed."""
    own = [one.failure for one in part if not one.is_incidental]
    failed_after = {(one.take.place.call, one.state) for one in own}
    failed_before = {(one.take.next_kind, one.state) for one in own if one.take.next_kind != one.take.place.call}

    def rank(one: Located) -> tuple[float, ...]:
        failure = one.failure
        take = failure.take
        follows_change = take.place.after != take.place.call and (take.place.after, failure.state) in failed_after
        is_continued = (take.place.call, failure.state) in failed_before
        is_doubtful = suspicion[take.place, failure.state] <= EVEN
        return (
            not failure.outcome.is_confirmed,
            _harshness(failure),
            one.is_incidental,
            not take.next_call,
            follows_change,
            is_doubtful,
            is_continued,
            -suspicion[take.place, failure.state],
            take.at_ns,
        )

    return [one.failure for one in sorted(part, key=rank)]


def _harshness(failure: Trial) -> int:
    return get_args(CrashState).index(failure.state)
