"""Reads a run's folder: its history, what it says about how to check it, and whether the run finished."""

import json
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from io import BytesIO
from pathlib import Path
from typing import Any

from linearizability import formats
from linearizability.formats import jsonl
from linearizability.formats.files import HEAD_BYTES, open_history
from linearizability.formats.reader import END_OF_RUN, read_stream
from linearizability.history import PENDING, History, HistoryError, Outcome
from linearizability.models import LOAD_MODEL, stable_name
from linearizability.saved_runs.folders import (
    LOG,
    PARAMS,
    REPLAY,
    RESULTS,
    VERDICT,
    Location,
    history_files,
    saved_file,
)
from linearizability.saved_runs.jepsen_settings import Settings, read_settings
from linearizability.saved_runs.maelstrom import WORKLOADS, with_final_reads
from linearizability.saved_runs.run_format import format_of
from linearizability.verdict import Verdict

CHECK_COMMAND = "telegraft check "
"""Precedes the options for a Telegraft run's history in its ``replay.txt``."""

ONLY_HISTORY = "only the history was checked; the run's own verdict also covers its faults and nodes"

CHECK_NOT_REPEATED = "the run's `check` was not repeated, because it needs running nodes"

LAST_READS = "took the last read of each client as final: Maelstrom makes them after the nodes had time to converge"

HAS_ENDED = "the run has ended, so there was nothing to follow"


@dataclass(frozen=True, slots=True)
class SavedRun:
    """A run as its folder shows it."""

    folder: Path
    history: History
    settings: Settings = field(default_factory=Settings)  # of a Jepsen or Maelstrom run
    workload: str = ""  # a key of ``WORKLOADS``, if it is a Maelstrom run
    options: Mapping[str, str] = field(default_factory=dict)  # of a Telegraft run, without dashes
    objection: str = ""  # what a Telegraft run found wrong apart from its history
    own_verdict: str = ""  # a sentence with the verdict of a finished Telegraft run, and its reason
    has_load: bool = False  # whether its operations are calls of a script, whose replies say nothing about the data
    is_truncated: bool = False  # whether operations are missing from the end of the history
    is_growing: bool = False  # whether it is to be followed; the history then names its file but has no operations
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()

    @property
    def doubt(self) -> str:
        """Return why the run cannot be valid whatever its history shows, or ""."""
        if self.settings.crash:
            return f"the run crashed ({self.settings.crash})"
        if self.is_truncated:
            return f"the run was interrupted, or {Path(self.history.source).name} was truncated"
        return self.objection


def read_run(
    location: Location, format: formats.FormatName | None, file: Path | None = None, *, follow: bool = False
) -> SavedRun:
    """Read a run from ``file``, or else from the best of its files. Raise ``HistoryError`` or ``OSError``.

    With ``follow``, the operations of a run that may still be going on are left unread.
    """
    folder = location.folder
    files = [file] if file else history_files(folder)
    if not files:
        advice = "Expected history.edn, history.txt, jepsen.log or history.jsonl. Jepsen's binary files cannot be read"
        raise HistoryError("the run has no history", source=str(folder), advice=advice)

    run = SavedRun(folder, History(str(files[0]), ()), notes=location.notes)
    if replay := saved_file(folder, REPLAY):
        params = _params(folder)
        run = replace(run, options=_check_options(replay), notes=(*run.notes, ONLY_HISTORY))
        run = replace(run, has_load=stable_name(_model_name(run, params)) == LOAD_MODEL)
        run = _with_own_verdict(run)
    if log := saved_file(folder, LOG):
        run = replace(run, settings=read_settings(log))

    # Jepsen's files have no end-of-run mark, so following them would never end.
    if follow and (run.settings.is_complete or run.settings.crash or saved_file(folder, RESULTS)):
        run = replace(run, notes=(*run.notes, HAS_ENDED))
    elif follow:
        run = replace(run, is_growing=True)
    if not run.is_growing:
        run = _with_history(run, files, format)

    workload = _maelstrom_workload(run)
    if workload and WORKLOADS[workload].has_final_reads and not run.is_truncated:
        marked = with_final_reads(run.history)
        if marked is not run.history:
            run = replace(run, history=marked, notes=(*run.notes, LAST_READS))
    return replace(run, workload=workload)


def _check_options(replay: Path) -> dict[str, str]:
    command = replay.read_text(encoding="utf-8", errors="replace").partition(f": {CHECK_COMMAND}")[2]
    try:
        words = shlex.split(command)[1:]
    except ValueError:
        return {}
    options = {flag.removeprefix("--"): value for flag, value in zip(words[::2], words[1::2], strict=False)}
    return {name: stable_name(value) if name == "model" else value for name, value in options.items()}


def _params(folder: Path) -> dict[str, Any]:
    """Return a Telegraft run's params.json, which is optional. Raise ``HistoryError`` for a later format."""
    try:
        params = dict(json.loads((folder / PARAMS).read_bytes()))
    except OSError, ValueError, TypeError:
        return {}

    try:
        format_of(params)
    except ValueError as error:
        raise HistoryError(f"cannot be read: {error}", source=str(folder)) from None
    return params


def _model_name(run: SavedRun, params: dict[str, Any]) -> str:
    try:
        return run.options.get("model") or str(params["checker"]["model"])
    except KeyError, TypeError:
        return ""


def _with_own_verdict(run: SavedRun) -> SavedRun:
    """Add a Telegraft run's verdict. It rests on facts that the history does not show."""
    try:
        saved = json.loads((run.folder / VERDICT).read_bytes())
        verdict = Verdict(saved["verdict"])
    except OSError, ValueError, KeyError, TypeError:  # an interrupted run has none
        return run

    sentence = f"the run's own verdict is {verdict}"
    run = replace(run, own_verdict=f"{sentence} ({saved.get('reason')})")
    if saved.get("check"):
        run = replace(run, notes=(*run.notes, CHECK_NOT_REPEATED))
    if verdict is Verdict.VALID:
        return run

    others = [outcome.get("verdict") for key in ("protocol", "check") if isinstance(outcome := saved.get(key), dict)]
    if saved.get("history_verdict") == Verdict.VALID or Verdict.INVALID in others or Verdict.UNKNOWN in others:
        return replace(run, objection=run.own_verdict)
    return replace(run, notes=(*run.notes, f"{sentence}; see {VERDICT}"))


def _with_history(run: SavedRun, files: Sequence[Path], format: formats.FormatName | None) -> SavedRun:
    """Add the first history that is whole, or else the longest. All files of a run hold the same operations."""
    errors = []
    truncated = []
    for file in files:
        history = None
        try:
            history = _read(file, format, run.settings)
        except HistoryError as error:
            errors.append(error)
        if history is not None and history.records and _is_whole(run, history):
            skipped = () if file == files[0] else (f"{files[0].name} is damaged or truncated, so it was not used",)
            return replace(run, history=history, warnings=(*run.warnings, *skipped))

        # The last line may be cut in a way that still parses, as 12 for 123.
        with suppress(HistoryError):
            history = _without_unfinished_line(file, format) or history
        if history is not None:
            truncated.append(history)

    longest = max(truncated, key=_count_operations, default=run.history)
    if errors and not longest.records:
        raise errors[0]
    had_no_operations = run.settings.is_complete and not run.settings.invocations and not longest.records
    return replace(run, history=longest, is_truncated=not had_no_operations)


def _read(file: Path, format: formats.FormatName | None, settings: Settings) -> History:
    """Read a history. A run that ended early leaves an empty file, or a log without operations."""
    with open_history(file) as opened:
        is_empty = not opened.read(HEAD_BYTES).strip()
    if is_empty or (_is_log(file) and not settings.invocations):
        return History(str(file), ())

    history = formats.read(file, format)
    if not (_is_log(file) and settings.is_complete):
        return history
    # The log has no record for the end of a call that threw an exception.
    ended = [replace(op, outcome=Outcome.UNKNOWN) if op.outcome is PENDING else op for op in history.operations]
    return replace(history, operations=tuple(ended))


def _without_unfinished_line(file: Path, format: formats.FormatName | None) -> History | None:
    """Read a file up to its last newline. Return None if nothing follows that, or nothing precedes it."""
    with open_history(file) as opened:
        lines, newline, rest = opened.read().rpartition(b"\n")
    name = format or formats.recognised(lines[:HEAD_BYTES].decode("utf-8", errors="replace"))
    if not rest.strip() or name is None or name not in formats.FORMATS:
        return None
    return read_stream(formats.FORMATS[name].reader, BytesIO(lines + newline), str(file))


def _is_whole(run: SavedRun, history: History) -> bool:
    if run.options or run.has_load:
        return any(record.f == END_OF_RUN for record in history.observations)
    if history.format == jsonl.NAME:
        return True
    if _is_log(Path(history.source)) and not run.settings.is_complete:
        return False

    # Jepsen completes every call before it saves a history.
    has_open_calls = any(op.outcome is PENDING for op in history.operations)
    return not has_open_calls and _count_operations(history) >= run.settings.invocations


def _is_log(file: Path) -> bool:
    return file.name.startswith(LOG)


def _count_operations(history: History) -> int:
    return len(history.operations) + len(history.failed)


def _maelstrom_workload(run: SavedRun) -> str:
    """Return the workload that the log or the folder names, if the operations fit it; else ""."""
    if run.options or (run.settings.is_recorded and not run.settings.is_maelstrom):
        return ""
    folder = run.folder.resolve()
    used: set[str] = {op.input[0] for op in run.history.operations + run.history.failed}
    only_in_maelstrom = sorted(used & {"echo", "broadcast"})
    # A folder may have been renamed or moved, so its name counts only if the log names no workload.
    names = [run.settings.workload] if run.settings.workload else [folder.parent.name, folder.name]
    for name in (*names, *only_in_maelstrom):
        if name in WORKLOADS and used.issubset(WORKLOADS[name].operations):
            return name
    return ""
