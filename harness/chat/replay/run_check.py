"""Completes the verdict on a run's history with the check of the requests and the log that are stored beside it."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from harness.chat.replay.log_file import EntryRecord
from harness.chat.replay.order_check import OrderCheck, Violation
from harness.chat.replay.request_file import RequestRecord
from harness.chat.replay.run_files import GUESTS_MARK, LOG_FILE, REQUESTS_FILE, UnusableFile, read_records
from harness.chat.replay.specified_log import CommittedWrite
from linearizability import Result, Verdict
from linearizability.history import History
from linearizability.limits import Exhausted, Limits
from linearizability.report.formatting import plural
from linearizability.report.history_view import HistoryView
from linearizability.verdict import NO_VERDICT

ALONE = (
    f"only this history was checked. To check all commands and queries, keep it beside its run's {REQUESTS_FILE} "
    f"and {LOG_FILE}"
)


def check_run(history: History, run_id: object, searched: Result, deadline_s: float | None) -> Result:
    """Return the verdict on a run, given the result of the search for an order of its history."""
    folder = Path(history.source).resolve().parent
    if not any((folder / name).exists() for name in (REQUESTS_FILE, LOG_FILE, "params.json")):
        return replace(searched, warnings=(*searched.warnings, ALONE))

    guests_since_ns = next((one.time for one in history.observations if one.f == GUESTS_MARK), math.inf)
    if searched.verdict is Verdict.INVALID and guests_since_ns == math.inf:
        return searched

    limits = Limits(time.monotonic, deadline_s, max_bytes=None)
    limits.started_s -= searched.seconds  # one deadline covers both checks
    check = OrderCheck(limits.tick, _fault_intervals(history), guests_since_ns)
    replayed = _replay(check, folder, run_id, Result(Verdict.UNKNOWN, searched.model, searched.operations, 0.0))

    if _concern(check.guest_writes, history):
        result = replayed  # the search cannot know what guests did in the history's chats
    elif searched.verdict is not Verdict.INVALID and replayed.verdict is not Verdict.VALID:
        result = replayed
    elif searched.verdict is Verdict.VALID:
        result = replace(searched, reason=f"{searched.reason}; {replayed.reason}", coverage=replayed.coverage)
    else:
        result = searched
    return replace(result, seconds=limits.elapsed_s())


def _replay(check: OrderCheck, folder: Path, run_id: object, unknown: Result) -> Result:
    """Return ``unknown`` with the verdict on the folder's requests and log filled in."""
    try:
        entries = read_records(folder / LOG_FILE, run_id, EntryRecord)
        requests = read_records(folder / REQUESTS_FILE, run_id, RequestRecord)
        check.run(entries.records, requests.records)
    except UnusableFile as error:
        return replace(unknown, reason=f"{NO_VERDICT}{error}. Restore the file, or repeat the run")
    except Exhausted as error:
        return replace(unknown, reason=f"{NO_VERDICT}{error} in the replay of {LOG_FILE}. Use a longer --deadline")
    except Violation as found:
        result = replace(
            unknown, verdict=Verdict.INVALID, reason=str(found), anomaly=found.anomaly, evidence=found.evidence
        )
    else:
        if not check.responses:
            return replace(unknown, reason=f"{NO_VERDICT}nothing to check: {REQUESTS_FILE} has no response")
        result = replace(unknown, verdict=Verdict.VALID, reason=_summary(check), coverage=check.coverage.counts)

    if entries.is_unchanged and requests.is_unchanged:
        return result
    changed = f"{REQUESTS_FILE if entries.is_unchanged else LOG_FILE} was changed after the run"
    if result.verdict is Verdict.INVALID:
        return replace(result, reason=f"{result.reason} ({changed})")
    return replace(unknown, reason=f"{NO_VERDICT}{changed}. Restore the file, or repeat the run")


def _summary(check: OrderCheck) -> str:
    counts = check.coverage.counts
    covered = sum(row["checked"] > 0 for row in counts.values())
    text = (
        f"the committed log, replayed on the specification, explains {plural(check.responses, 'response')} "
        f"to {covered} of {len(counts)} commands and queries"
    )
    if check.guest_writes:
        text += f" (not checked: {plural(len(check.guest_writes), 'write')} of unrecorded clients)"
    return text


def _fault_intervals(history: History) -> list[tuple[int, float]]:
    view = HistoryView(history)
    return [(view.origin + fault.start, view.origin + fault.end_or(view.end)) for fault in view.faults]


def _concern(writes: Sequence[CommittedWrite], history: History) -> bool:
    """Return whether any of these writes changed a chat or a user that the history's operations name."""
    effective = [write.command for write in writes if write.is_effective]
    changed = {str(getattr(command, name, "")) for command in effective for name in ("chat_id", "user_id")}
    return any(op.input[1].get(key) in changed for op in history.operations for key in ("chat", "actor"))
