"""Completes the verdict on a run's history with the check of the requests and the log that are stored beside it."""

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import linearizability
from linearizability import Model, Operation, Result, Verdict
from linearizability.history import History
from linearizability.limits import Exhausted, Limits
from linearizability.message import sentences, suffixed
from linearizability.report.history_view import HistoryView
from linearizability.report.violation_counts import count_by_class
from linearizability.shared_output.formatting import plural
from linearizability.wording import NOTHING, Doubt, unknown
from telegraft.harness.chat.oracle.excuses import unless_excused
from telegraft.harness.chat.replay.coverage import accepted_counts
from telegraft.harness.chat.replay.guests import (
    Arrivals,
    Influence,
    before,
    recorded_influence,
    uninfluenced,
    with_chats_of_closed_users,
)
from telegraft.harness.chat.replay.log_file import EntryRecord
from telegraft.harness.chat.replay.order_check import OrderCheck, Violation
from telegraft.harness.chat.replay.request_file import RequestRecord
from telegraft.harness.chat.replay.run_files import LOG_FILE, REQUESTS_FILE, UnusableFile, read_records

ALONE = (
    f"only this history was checked. To check all commands and queries, keep it beside its run's {REQUESTS_FILE} "
    f"and {LOG_FILE}"
)

UNKNOWN_INFLUENCE = sentences(
    "guests connected during the run, and the history does not say what they changed",
    f"Check it beside the {REQUESTS_FILE} and {LOG_FILE} of the finished run",
)

RESTORE = "Restore the file, or repeat the run"


def check_run(
    model: Model[Any], history: History, run_id: object, searched: Result, deadline_s: float | None
) -> Result:
    """Return the verdict on a run, combining the check of its history with a replay of its committed log.

    ``searched`` is the linearizability checker's result for ``history``. If the run's other files are not beside the
    history, only the history is judged, with a warning.
    """
    limits = Limits(time.monotonic, deadline_s, max_bytes=None)
    limits.started_s -= searched.seconds  # one deadline covers all checks
    searches = _Searches(model, history.operations, searched, limits, deadline_s)
    guests = Arrivals.of(history)

    folder = Path(history.source).resolve().parent
    if not any(os.path.lexists(folder / name) for name in (REQUESTS_FILE, LOG_FILE, "params.json")):
        result = searched
        influence = recorded_influence(history)
        if guests.has_guests:
            result = searches.violation_before(guests) or searches.without(influence)
        if influence in (None, Influence()):  # else the log has shown the outside clients that the excuses assume
            result = unless_excused(result)
        return replace(result, warnings=(*result.warnings, ALONE))

    if violation := searches.violation_before(guests):
        return violation

    check = OrderCheck(limits.tick, _fault_intervals(history), guests)
    replayed = _replay(check, folder, run_id, searched.bare())
    if replayed.verdict is not Verdict.VALID:
        return replace(replayed, seconds=limits.elapsed_s())

    result = searches.without(check.guest_influence()) if check.guest_writes else searched
    if result.verdict is Verdict.VALID:
        result = result.with_reason(suffixed(result.message, f"; {replayed.reason}"))
        result = replace(result, not_checked=replayed.not_checked, coverage=replayed.coverage)

    # The log has every user and the rules of every write, so its replay has checked what the history had to excuse.
    warnings = tuple(text for text in result.warnings if text not in result.excuses)
    return replace(result, warnings=warnings, excuses=(), seconds=limits.elapsed_s())


def find_influence(folder: Path, run_id: str, guests: Arrivals, deadline_s: float) -> Influence | None:
    """Return what guests have changed in the run in ``folder``, or None if its log cannot be replayed in time."""
    check = OrderCheck(Limits(time.monotonic, deadline_s, max_bytes=None).tick, guests=guests)
    try:
        entries = read_records(folder / LOG_FILE, run_id, EntryRecord)
        requests = read_records(folder / REQUESTS_FILE, run_id, RequestRecord)
        with suppress(Violation):  # the history may show it too
            check.run(entries.records, requests.records)
    except UnusableFile, Exhausted:
        return None
    return check.guest_influence()


@dataclass
class _Searches:
    """Repeats the search on parts of a history. ``whole`` is the result for all of it, which lacks guests' writes."""

    model: Model[Any]
    operations: Sequence[Operation]
    whole: Result
    limits: Limits
    deadline_s: float | None

    def violation_before(self, guests: Arrivals) -> Result | None:
        """Return the violation that the history had before the first guest arrived, if any."""
        if self.whole.verdict is not Verdict.INVALID:
            return None
        if not guests.has_guests:
            return self.whole

        result = self._search(before(self.operations, guests.since_ns), share=0.25)
        return result if result.verdict is Verdict.INVALID else None

    def without(self, influence: Influence | None) -> Result:
        """Return the result without what guests have changed, unless the whole history is valid."""
        whole = self.whole
        if whole.verdict is Verdict.VALID:
            return whole
        if influence is None:
            return unknown(whole.bare(), UNKNOWN_INFLUENCE)

        influence = with_chats_of_closed_users(self.operations, influence)
        operations = uninfluenced(self.operations, influence)
        if operations == list(self.operations):
            return whole
        result = self._search(operations)
        return result.with_reason(suffixed(result.message, f" ({influence.describe()})"))

    def _search(self, operations: Sequence[Operation], share: float = 1.0) -> Result:
        """Check these operations within a share of the remaining time."""
        result = linearizability.check(self.model, operations, deadline_s=self._remaining_s(share))
        if result.verdict is Verdict.INVALID:  # a count on the whole history would include the effects of guests
            result = replace(result, anomalies=count_by_class(self.model, operations, result, self._remaining_s(share)))
        return replace(result, seconds=self.limits.elapsed_s())

    def _remaining_s(self, share: float) -> float | None:
        if self.deadline_s is None:
            return None
        return share * max(self.deadline_s - self.limits.elapsed_s(), 0)


def _replay(check: OrderCheck, folder: Path, run_id: object, bare: Result) -> Result:
    """Run ``check`` on the request and log files in ``folder``, and return the result.

    ``bare`` is a result without a verdict, which supplies the remaining fields.
    """
    try:
        entries = read_records(folder / LOG_FILE, run_id, EntryRecord)
        requests = read_records(folder / REQUESTS_FILE, run_id, RequestRecord)
        check.run(entries.records, requests.records, version=requests.version)
    except UnusableFile as error:
        return unknown(bare, sentences(str(error), RESTORE))
    except Exhausted as error:
        advice = "Use `telegraft check` with a longer --deadline"  # a run shows this too, and has no such option
        why = sentences(suffixed(error.reason, f" in the replay of {LOG_FILE}"), advice)
        return unknown(bare, why, Doubt.at_limit(error).cause)
    except Violation as violation:
        invalid = replace(bare, verdict=Verdict.INVALID, anomaly=violation.anomaly, evidence=violation.evidence)
        result = invalid.with_reason(str(violation))
    else:
        if not check.responses:
            return unknown(bare, f"{NOTHING}{REQUESTS_FILE} has no response")
        result = _valid(bare, check)

    if entries.is_unchanged and requests.is_unchanged:
        return result

    # A file that was edited never gives the verdict valid, but a violation in it is still reported.
    changed_file = REQUESTS_FILE if entries.is_unchanged else LOG_FILE
    changed = f"{changed_file} was changed after the run"
    if result.verdict is Verdict.INVALID:
        return result.with_reason(suffixed(result.message, f" ({changed})"))
    return unknown(bare, sentences(changed, RESTORE))


def _valid(bare: Result, check: OrderCheck) -> Result:
    """Return the result of a successful check, which says how much it covered."""
    counts = accepted_counts(check.coverage.counts)
    covered = len([count for count in counts.values() if count])
    files = f" and {plural(len(check.files), 'file')}" if check.files else ""
    text = f"{covered} of the chat's {len(counts)} kinds of request{files} were tested, and follow its rules"
    result = replace(bare, verdict=Verdict.VALID, reason=text, coverage=check.coverage.counts)
    if not check.guest_writes:
        return result
    left_out = f"{plural(len(check.guest_writes), 'write')} of unrecorded clients"
    return replace(result, reason=f"{text} (not checked: {left_out})", not_checked=(left_out,))


def _fault_intervals(history: History) -> list[tuple[int, float]]:
    view = HistoryView(history)
    return [(view.origin + fault.start, view.origin + fault.end_or(view.end)) for fault in view.faults]
