"""Completes the verdict on a run's history with the check of the requests and the log that are stored beside it."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import linearizability
from harness.chat.replay.coverage import accepted_counts
from harness.chat.replay.guests import changed_chats, erases_an_actor, without_chats
from harness.chat.replay.log_file import EntryRecord
from harness.chat.replay.order_check import OrderCheck, Violation
from harness.chat.replay.request_file import RequestRecord
from harness.chat.replay.run_files import GUESTS_MARK, LOG_FILE, REQUESTS_FILE, UnusableFile, read_records
from harness.chat.replay.specified_log import CommittedWrite
from linearizability import Model, Result, Verdict
from linearizability.history import History
from linearizability.limits import Exhausted, Limits
from linearizability.report.formatting import plural
from linearizability.report.history_view import HistoryView
from linearizability.verdict import NO_VERDICT

ALONE = (
    f"only this history was checked. To check all commands and queries, keep it beside its run's {REQUESTS_FILE} "
    f"and {LOG_FILE}"
)


def check_run(
    model: Model[Any], history: History, run_id: object, searched: Result, deadline_s: float | None
) -> Result:
    """Return the verdict on a run, combining the check of its history with a replay of its committed log.

    ``searched`` is the linearizability checker's result for ``history``. If the run's other files are not beside the
    history, that result is returned with a warning.
    """
    folder = Path(history.source).resolve().parent
    if not any((folder / name).exists() for name in (REQUESTS_FILE, LOG_FILE, "params.json")):
        return replace(searched, warnings=(*searched.warnings, ALONE))

    # Guests are clients whose requests are not recorded. They cannot explain a violation from before they arrived.
    guests_since_ns = next((mark.time for mark in history.observations if mark.f == GUESTS_MARK), math.inf)
    if searched.verdict is Verdict.INVALID and _precedes(searched, guests_since_ns):
        return searched

    limits = Limits(time.monotonic, deadline_s, max_bytes=None)
    limits.started_s -= searched.seconds  # one deadline covers both checks
    check = OrderCheck(limits.tick, _fault_intervals(history), guests_since_ns)
    undecided = Result(Verdict.UNKNOWN, searched.model, searched.operations, 0.0)
    replayed = _replay(check, folder, run_id, undecided)
    if replayed.verdict is not Verdict.VALID:
        return replace(replayed, seconds=limits.elapsed_s())

    # The history lacks the writes of guests, so its search may have failed only because of them.
    if searched.verdict is not Verdict.VALID and check.guest_writes:
        remaining_s = None if deadline_s is None else max(deadline_s - limits.elapsed_s(), 0)
        searched = _search_without_guests(model, history, searched, check.guest_writes, remaining_s)
    if searched.verdict is Verdict.VALID:
        searched = replace(searched, reason=f"{searched.reason}; {replayed.reason}", coverage=replayed.coverage)
    return replace(searched, seconds=limits.elapsed_s())


def _precedes(violation: Result, time_ns: float) -> bool:
    """Return whether the operations that prove a violation had ended by this time, which may be infinite."""
    ends = (math.inf if op.ret is None else op.ret for op in violation.core)
    return max(ends, default=math.inf) <= time_ns


def _search_without_guests(
    model: Model[Any], history: History, searched: Result, writes: Sequence[CommittedWrite], deadline_s: float | None
) -> Result:
    """Check the history again without the chats that were changed by ``writes``, which came from unrecorded clients.

    ``searched`` is the result for the whole history, and is returned if there is nothing to leave out.
    """
    if erases_an_actor(writes, history.operations):
        reason = f"{NO_VERDICT}a guest closed or erased a user of the history. Repeat the run"
        return Result(Verdict.UNKNOWN, searched.model, searched.operations, 0.0, reason=reason)

    chats = changed_chats(writes)
    operations = without_chats(history.operations, chats)
    if operations == list(history.operations):
        return searched

    result = linearizability.check(model, operations, deadline_s=deadline_s)
    return replace(result, reason=f"{result.reason} (without {plural(len(chats), 'chat')} that guests changed)")


def _replay(check: OrderCheck, folder: Path, run_id: object, unknown: Result) -> Result:
    """Run ``check`` on the request and log files in ``folder``, and return the result.

    ``unknown`` is a result without a verdict, which supplies the remaining fields.
    """
    try:
        entries = read_records(folder / LOG_FILE, run_id, EntryRecord)
        requests = read_records(folder / REQUESTS_FILE, run_id, RequestRecord)
        check.run(entries.records, requests.records, version=requests.version)
    except UnusableFile as error:
        return replace(unknown, reason=f"{NO_VERDICT}{error}. Restore the file, or repeat the run")
    except Exhausted as error:
        return replace(unknown, reason=f"{NO_VERDICT}{error} in the replay of {LOG_FILE}. Use a longer --deadline")
    except Violation as violation:
        result = replace(
            unknown,
            verdict=Verdict.INVALID,
            reason=str(violation),
            anomaly=violation.anomaly,
            evidence=violation.evidence,
        )
    else:
        if not check.responses:
            return replace(unknown, reason=f"{NO_VERDICT}nothing to check: {REQUESTS_FILE} has no response")
        result = replace(unknown, verdict=Verdict.VALID, reason=_summary(check), coverage=check.coverage.counts)

    if entries.is_unchanged and requests.is_unchanged:
        return result

    # A file that was edited never gives the verdict valid, but a violation in it is still reported.
    changed_file = REQUESTS_FILE if entries.is_unchanged else LOG_FILE
    changed = f"{changed_file} was changed after the run"
    if result.verdict is Verdict.INVALID:
        return replace(result, reason=f"{result.reason} ({changed})")
    return replace(unknown, reason=f"{NO_VERDICT}{changed}. Restore the file, or repeat the run")


def _summary(check: OrderCheck) -> str:
    """Return a sentence that says how much a successful check covered."""
    counts = accepted_counts(check.coverage.counts)
    covered = len([count for count in counts.values() if count])
    files = f" and {plural(len(check.files), 'file')}" if check.files else ""
    text = f"{covered} of the chat's {len(counts)} kinds of request{files} were tested, and follow its rules"
    if check.guest_writes:
        text += f" (not checked: {plural(len(check.guest_writes), 'write')} of unrecorded clients)"
    return text


def _fault_intervals(history: History) -> list[tuple[int, float]]:
    view = HistoryView(history)
    return [(view.origin + fault.start, view.origin + fault.end_or(view.end)) for fault in view.faults]
