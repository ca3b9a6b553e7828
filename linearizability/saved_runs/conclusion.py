"""Turns the verdict on a history into the verdict on its run.

A violation of the model stands. Otherwise a run that crashed or was cut short is unknown, and one that missed its
required availability is invalid.
"""

from dataclasses import replace
lazy from fractions import Fraction

from linearizability.formats.fields import FINAL_READ
from linearizability.history import History
from linearizability.message import sentences
from linearizability.saved_runs.availability import AVAILABILITY, UNSUCCESSFUL, shortfall
from linearizability.saved_runs.evident_model import EVENTUAL
from linearizability.verdict import Result, Verdict
from linearizability.wording import unknown, violated, with_progress
lazy from linearizability.models.kafka.anomalies import LOST, UNSEEN
lazy from linearizability.saved_runs.saved_run import SavedRun


def conclude(result: Result, history: History, run: SavedRun | None, share: Fraction | None) -> Result:
    """Return the result for the whole run. ``share`` is the required availability."""
    if run is not None and run.is_truncated and _assumes_finished_run(result, history):
        why = f"{run.doubt}, so a write that no read shows may be lost or only late"
        return with_progress(unknown(_without_findings(result), why))
    if result.verdict is Verdict.INVALID:
        return replace(result, warnings=(*result.warnings, run.doubt)) if run and run.doubt else result

    about_history = f"For the history alone: {result.stop.why if result.stop else result.reason}"
    missed = None if share is None else shortfall(history, share)
    if run is not None and run.doubt:
        availability = f"Availability was missed: {missed.description}" if missed else ""
        reason = sentences(run.doubt, availability, about_history if history.records else "It recorded no operation")
        return with_progress(unknown(_without_findings(result), reason))
    if missed:
        reason = violated(AVAILABILITY, missed.description, about_history)
        invalid = replace(_without_findings(result), verdict=Verdict.INVALID).with_reason(reason)
        counts = {UNSUCCESSFUL: missed.operations}
        return replace(invalid, guarantee=AVAILABILITY, anomaly=UNSUCCESSFUL, anomalies=counts)
    return result


def _assumes_finished_run(result: Result, history: History) -> bool:
    """Return whether a violation was found only because the last reads or polls were taken as final."""
    if result.verdict is not Verdict.INVALID or result.model not in (*EVENTUAL, "kafka"):
        return False
    if any(op.is_final or op.input[0] == FINAL_READ for op in history.operations):
        return False

    return result.model == "eventual-counter" or result.anomalies.keys() <= {LOST, UNSEEN}


def _without_findings(result: Result) -> Result:
    """Return a result without its verdict, and without anything that explained it."""
    return replace(result.bare(), warnings=result.warnings, guarantee=result.guarantee, coverage=result.coverage)
