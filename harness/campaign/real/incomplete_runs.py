"""Tells a run that could not test its families from one that has left a doubt about the system.

Both are unknown. When ``--minutes`` tries every family, only the latter makes the campaign unknown.
"""

from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.hints import TimeEnded
from telegraft.harness.verdict.remarks import HARNESS_RUN, Doubt
from telegraft.harness.verdict.result import Result

TIME_ENDED = "the time ended"
NO_EFFECT = "its faults had no effect"

_TOO_LITTLE = (doubts.FaultsMissed, doubts.TooFew)


def why_incomplete(result: Result) -> str:
    """Return why the families of an unknown run cannot work here, or had too little time. "" if it has a doubt."""
    if is_short_of_time(result):
        return TIME_ENDED

    found = result.coded_doubts
    if unsupported := [doubt for doubt in found if isinstance(doubt, doubts.FaultNotSupported)]:
        is_consequence = (doubts.FaultNotSupported, doubts.DiskNotTracked, *_TOO_LITTLE)
        if not any(result.faults.values()) or all(isinstance(doubt, is_consequence) for doubt in found):
            return str(unsupported[0].message(HARNESS_RUN).summary)

    others = [doubt for doubt in found if not _is_without_effect(doubt)]
    match others:
        case []:
            return NO_EFFECT if found else ""
        case [doubts.StartErrorsLeft(injected=0, detail=detail)]:
            return str(detail)
    return ""


def is_short_of_time(result: Result) -> bool:
    """Return whether the end of a search or of the campaign explains all doubts of a run."""
    found = [doubt for doubt in result.coded_doubts if not (_had_no_turn(doubt) or _is_search_cut(doubt))]
    if interruption := next((doubt for doubt in found if isinstance(doubt, doubts.Interrupted)), None):
        if not result.operations:  # the nodes were still starting
            return not result.crashes
        unfinished = (doubts.Interrupted, doubts.HistoryUndecided, *_TOO_LITTLE)
        return not interruption.obstacle and all(isinstance(doubt, unfinished) for doubt in found)

    if TimeEnded() in result.coded_hints:
        return all(isinstance(doubt, _TOO_LITTLE) for doubt in found)
    # A search follows a complete workload, so its end does not explain what that has lacked.
    return any(map(_is_search_cut, result.coded_doubts)) and all(map(_is_without_effect, found))


def _is_search_cut(doubt: Doubt) -> bool:
    return isinstance(doubt, doubts.ImagesLeft) or (isinstance(doubt, doubts.StartErrorsLeft) and doubt.is_out_of_time)


def _had_no_turn(doubt: Doubt) -> bool:
    return isinstance(doubt, doubts.ActionNeverSucceeded) and not doubt.detail


def _is_without_effect(doubt: Doubt) -> bool:
    """A slow disk, for example, does not affect a system that never syncs."""
    cause = doubt.advice if isinstance(doubt, doubts.TooFew) else doubt
    return (
        isinstance(cause, doubts.FaultsMissed) and cause.has_workload_begun and not (cause.untested or cause.unreached)
    )
