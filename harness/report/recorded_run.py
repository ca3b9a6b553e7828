"""Reads a run folder for the report: ``history.jsonl``, ``verdict.json`` and ``params.json``.

Unreadable data raises ``ReportError`` with the file, the line and advice, because readers would trust a report that was
built from half a history.
"""

import json
import shlex
from bisect import bisect_right
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from linearizability.formats import jsonl
from linearizability.formats.files import numbered_lines, open_history
from linearizability.formats.reader import END_OF_RUN
from linearizability.history import History, HistoryError, Operation, Outcome, Record
from linearizability.report.history_view import HistoryView
from linearizability.report.log_length_plot import LogPlot
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.shared_output.formatting import shortened, visible
from linearizability.shared_output.markup import EMPTY, Html
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.saved_runs.saved_verdict import ReportError, read_stored_params, read_verdict
from telegraft.harness.verdict.result import Result

RUN_CLASSES = {
    "chat": "telegraft.harness.chat.report:ChatRecording",
    "kv": "telegraft.harness.chat.node_report:NodeRecording",
}
"""The subclass of ``RecordedRun`` for each model of a run without ``--system``, imported on demand."""

TEXT_COLUMNS = 200
"""Truncation width of displayed and searchable text, so that a page with 100,000 texts still loads."""

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

JITTER_US = 1000
"""Smaller changes in the offset are ignored, because the two clocks are not read simultaneously."""


class WallClock:
    """Converts the monotonic times of a history to the time of day, which the nodes' logs use.

    ``steps`` has a pair for each change in the offset between the two clocks: the history time in ns, and the implied
    start of the run in µs since 1970. It is empty if the history has no times of day.
    """

    def __init__(self) -> None:
        self.steps: list[tuple[int, int]] = []

    def add(self, time_ns: int, utc: object) -> None:
        """Record that history time ``time_ns`` was time of day ``utc``, if it has a time zone. Call in time order."""
        try:
            at = datetime.fromisoformat(utc) if isinstance(utc, str) else None
            if at is None or at.tzinfo is None:
                return
        except ValueError:
            return
        start_us = (at - EPOCH) // timedelta(microseconds=1) - time_ns // 1000
        if not self.steps or abs(start_us - self.steps[-1][1]) > JITTER_US:
            self.steps.append((time_ns, start_us))

    def at(self, time_ns: int) -> str:
        """Return the wall time in the format ``2026-08-01T12:00:13.221456Z``, or "" if unknown."""
        if not self.steps:
            return ""
        step = max(bisect_right(self.steps, time_ns, key=lambda step: step[0]) - 1, 0)
        at = EPOCH + timedelta(microseconds=self.steps[step][1] + time_ns // 1000)
        return at.isoformat(timespec="microseconds").replace("+00:00", "Z")


class RecordedRun(HistoryView):
    """The data of a run's report. A workload can subclass it to present its operations (``RUN_CLASSES``).

    ``ends``  the record that ended each operation, by the operation's index; absent if it is pending.
    ``core``  the operations that an invalid verdict names, in the order of their calls.
    ``pictured``  those, and the writes that they saw.
    """

    outcomes = tuple(DisplayOutcome)
    location_prefix = 'In history.jsonl: the record with "index":'

    def __init__(
        self,
        folder: Path,
        history: History,
        ends: Mapping[int, Record],
        verdict: Result,
        params: Mapping[str, Any],
        wall_clock: WallClock,
    ) -> None:
        self.folder = folder
        self.relocation = Relocation(verdict.run_dir, folder)
        self.ends = ends
        self.verdict = verdict
        self.params = params
        self.wall_clock = wall_clock
        self.history = history  # for ``group_operations``
        clients = params.get("clients")
        known = clients if type(clients) is int and clients > 0 else None
        super().__init__(history, *self.group_operations(history), known)
        if known and verdict.pinned_writers:
            self._separate_pinned_writers(known)
        if verdict.crash_images and verdict.crash_images.nodes > 1:
            self._end_before_search()
        named = set(verdict.core) if verdict.verdict == "invalid" else set()  # only an invalid verdict has a core
        self.core = [op for op in self.operations if op.index in named]
        pictured = named | set(verdict.sources) if named else named
        self.pictured = [op for op in self.operations if op.index in pictured]

    def _end_before_search(self) -> None:
        """The search takes minutes and records nothing, so it would squeeze the real kills into a corner of a chart."""
        instants = [record.time for record in self.history.faults]
        instants += [at for op in self.operations for at in (op.call, self.end_time(op)) if at is not None]
        instants += [record.time for record in self.history.observations if record.f != END_OF_RUN]
        self.end = max(instants, default=self.end)

    def _separate_pinned_writers(self, clients: int) -> None:
        """Give each pinned writer a lane after the clients', because its operations overlap those of its client."""
        callers = clients * (1 + self.verdict.pinned_writers)
        slots = {p: divmod(p % callers, clients)[::-1] for p in self.lane_of if isinstance(p, int)}  # client, slot
        writers = sorted({(client, slot) for client, slot in slots.values() if slot})
        self.lane_of |= {p: len(self.lanes) + writers.index(slot) for p, slot in slots.items() if slot in writers}
        self.lanes += tuple(f"writer {client + 1}.{slot}" for client, slot in writers)

    @property
    def name(self) -> str:
        return Path(self.verdict.run_dir).name if self.verdict.run_dir else self.folder.resolve().name

    def group_operations(self, history: History) -> tuple[list[str], dict[int, int]]:
        """Return group names (such as chats) and a map from operation index to group. By default there are none."""
        return [], {}

    def with_names(self, text: str) -> str:
        """Replace the ids in a text with readable names."""
        return text

    def core_notes(self) -> dict[int, str]:
        """Return remarks to show beside the operations that prove the violation, by operation index."""
        return {}

    def own_steps(self) -> Html:
        """Return further items for the list of next steps after a violation, as HTML."""
        return EMPTY

    def own_sections(self) -> Html:
        """Return further sections, as HTML."""
        return EMPTY

    def log_lengths(self) -> list[LogPlot]:
        """Return the plots of log length over time (such as messages per chat) for the report; by default none."""
        return []

    def columns(self) -> dict[str, list[Any]]:
        """Return extra values for the page's JavaScript: for each field name, a list with one value per operation."""
        return {key: [self.completion_field(op, key) or 0 for op in self.operations] for key in ("node", "attempts")}

    def script_data(self) -> dict[str, Any]:
        """Return extra data for the report's JavaScript. Its ``utc`` maps history times to times of day."""
        return {"utc": [[at_ns, start_us / 1000] for at_ns, start_us in self.wall_clock.steps]}

    def request_text(self, op: Operation) -> str:
        f, value = op.input
        return short_text(f if value is None else f"{f} {_json(value)}")

    def response_text(self, op: Operation) -> str:
        if op.outcome is Outcome.OK:
            return short_text(_json(op.output))
        if (end := self.ends.get(op.index)) is None:
            return "outcome unknown: no response before the end of the history"
        value = end.value if isinstance(end.value, dict) else {}
        why = ", ".join(str(value[key]) for key in ("error", "detail") if value.get(key)) or "no reason recorded"
        return f"{'not done' if op.outcome is Outcome.FAIL else 'outcome unknown'}: {short_text(why)}"

    def outcome(self, op: Operation) -> DisplayOutcome:
        is_rejected = op.outcome is Outcome.OK and isinstance(op.output, dict) and op.output.get("type") == "rejected"
        return DisplayOutcome.REJECTED if is_rejected else super().outcome(op)

    def end_time(self, op: Operation) -> int | None:
        end = self.ends.get(op.index)
        return None if end is None else end.time

    def completion_field(self, op: Operation, key: str) -> int | None:
        """Return an integer field of the operation's completion record: ``node`` or ``attempts``."""
        end = self.ends.get(op.index)
        number = end.value.get(key) if end is not None and isinstance(end.value, dict) else None
        return number if isinstance(number, int) else None


def as_text(value: object) -> str:
    """Return a string unchanged and any other value as JSON."""
    return value if isinstance(value, str) else _json(value)


def short_text(value: object) -> str:
    """Return ``as_text(value)``, shortened and with control characters made visible."""
    return visible(shortened(as_text(value), TEXT_COLUMNS))


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)


def read_run(run_dir: Path) -> RecordedRun:
    """Read the three files of a run folder. Raises ``ReportError``; params.json may be absent."""
    if not any((run_dir / name).exists() for name in ("verdict.json", "history.jsonl")):
        if run_dir.is_dir():
            problem = "holds no run"
        elif run_dir.exists():
            problem = "is a file"
        else:
            problem = "does not exist"
        raise ReportError(f"{run_dir} {problem}: expected a run folder, for example runs/latest.")

    verdict = read_verdict(run_dir)
    params = read_stored_params(run_dir)
    history, ends, wall_clock = read_history(run_dir)
    name = None if verdict.system else RUN_CLASSES.get(str(params.get("model", "chat")))
    run_class: type[RecordedRun] = resolve_name(name) if name else RecordedRun
    run = run_class(run_dir, history, ends, verdict, params, wall_clock)
    run.verdict = upgrade.for_page(verdict, params, run, run.core)

    missing = set(verdict.core) - {op.index for op in run.operations} if verdict.verdict == "invalid" else set()
    if missing:
        raise ReportError(
            f"{run_dir / 'verdict.json'}: the contradiction names record {min(missing)}, but history.jsonl has no "
            f"invocation with that index. The files belong to different runs; check the history again with "
            f"`telegraft check {shlex.quote(str(run_dir))}`."
        )
    return run


def read_history(run_dir: Path) -> tuple[History, dict[int, Record], WallClock]:
    """Return a run's history, the completion record of each operation by index, and its wall-clock times."""
    reader = jsonl.Reader(str(run_dir / "history.jsonl"))
    ends = dict[int, Record]()
    wall_clock = WallClock()
    try:
        with open_history(run_dir / "history.jsonl") as file:
            for line, text in numbered_lines(file, reader.source):
                operations = reader.take(line, text)
                if (record := reader.record) is not None:
                    ends |= {op.index: record for op in operations if op.outcome is not Outcome.PENDING}
                    wall_clock.add(record.time, record.utc)
        reader.finish()
    except HistoryError as error:
        raise ReportError(f"{error}. If the file cannot be restored, run again with the seed of the run.") from error
    except OSError as error:
        raise ReportError(f"{reader.source} cannot be read: {error.strerror}. Specify a run folder.") from error
    return reader.history(), ends, wall_clock
