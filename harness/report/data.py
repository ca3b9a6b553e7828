"""Reads one run folder: the history in the words of the chat, the verdict, the parameters.

Theory of operation
-------------------
A run folder holds ``history.jsonl`` (all requests and answers of clients, and all faults), ``verdict.json`` (the
verdict on it) and ``params.json`` (the parameters of the run). The history is read by ``linearizability.formats`` and
shown as ``linearizability.report.history_view`` shows any history. A ``RecordedRun`` adds the parts that only the chat
has: names for ids, rejections, the node that answered, the time of day.

Unreadable data raises ``ReportError`` with the file, the line and advice: a page built from half a history would be
believed.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import msgspec
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from harness.chat.oracle.commands import BY_NAME
from harness.report import operation_text
from harness.report.wall_clock import WallClock
from linearizability.formats import jsonl
from linearizability.formats.lines import lines_of, opened
from linearizability.history import History, HistoryError, Operation, Outcome, Record, by_call
from linearizability.report.history_view import Recording
from linearizability.report.outcome_symbols import Ending


class ReportError(Exception):
    """The run folder cannot be made into a report. The message names the file and says what to do."""


class KindCounts(BaseModel):
    """One row of ``operations`` in verdict.json."""

    ok: int = 0
    fail: int = 0
    unknown: int = 0


class Requirement(BaseModel):
    """One row of ``sanity``: an event that a run must have seen to prove anything, with required and seen numbers."""

    name: str
    required: int | float
    observed: int | float
    ok: bool


class Machine(BaseModel):
    """The load of the machine during the run."""

    busy: str = ""  # that it was busy, in words


class System(BaseModel):
    """The system under test, with the options that were chosen."""

    name: str
    version: str = ""
    options: dict[str, str] = Field(default_factory=dict)
    uncut: list[str] = Field(default_factory=list)  # ports that its adapter lets nodes reach past all partitions

    def __str__(self) -> str:
        return " ".join(filter(None, [self.name, self.version, *(f"{name}={v}" for name, v in self.options.items())]))


class FirstLook(BaseModel):
    """What a run without faults says of the adapter of a system."""

    headline: str = ""
    hints: list[str] = Field(default_factory=list)
    go_on: str = ""  # the command of the next run


class Verdict(BaseModel):
    """verdict.json, as far as the report shows it. Keys that it does not know are left alone."""

    model_config = ConfigDict(extra="ignore", populate_by_name=True)

    verdict: Literal["valid", "invalid", "unknown"]
    operations: dict[str, KindCounts] = Field(default_factory=dict)
    faults: dict[str, int] = Field(default_factory=dict)
    leader_changes: int | None = None
    seed: int | str | None = None
    run_dir: str | None = None
    check_s: float | None = None
    duration_s: float | None = None
    reason: str | None = None
    lost: str = ""  # acknowledged writes that are gone: their number, then who had acknowledged them
    violation: str | None = Field(default=None, alias="class")
    anomaly: str = ""  # more specific than the class, where the model has no classes
    violations: dict[str, int] = Field(default_factory=dict)  # lower bounds, by class
    history_verdict: str | None = None  # on the replies alone
    core: list[int] = Field(default_factory=list)
    replay: str | None = None
    bug: str | None = None  # the planted bug that was switched on
    system: System | None = None  # if it is not Telegraft's chat
    adapter: FirstLook = Field(default_factory=FirstLook)
    progress: Any = None  # how far an undecided check got
    liveness: Any = None  # what did not make progress after everything was healed
    crashes: list[str] = Field(default_factory=list)
    problems: list[str] = Field(default_factory=list)
    sanity: list[Requirement] = Field(default_factory=list)
    machine: Machine = Field(default_factory=Machine)


class RecordedRun(Recording):
    """Everything that the page of a run is made from.

    ``ends``  the record that ended each operation, by the operation's index; none while it is open.
    ``core``  the operations that an invalid verdict names, in the order of their calls.
    """

    group = "chat"
    searched = "message text, transaction id, #record"
    endings = tuple(Ending)
    first_kinds = tuple(BY_NAME)
    where = 'In history.jsonl: the record with "index":'

    def __init__(
        self,
        folder: Path,
        history: History,
        ends: Mapping[int, Record],
        verdict: Verdict,
        params: Mapping[str, Any],
        wall_clock: WallClock,
    ) -> None:
        self.folder = folder
        self.ends = ends
        self.verdict = verdict
        self.params = params
        self.wall_clock = wall_clock
        self.names = operation_text.Names(history.operations)
        chats: dict[str, int] = {}
        group_of: dict[int, int] = {}
        for op in sorted([*history.operations, *history.failed], key=by_call):
            chat = operation_text.request(op).get("chat")
            if chat is not None:
                group_of[op.index] = chats.setdefault(str(chat), len(chats))
        clients = params.get("clients")
        known = clients if type(clients) is int and clients > 0 else None
        super().__init__(history, [self.names.chat(chat) for chat in chats], group_of, known)
        named = set(verdict.core) if verdict.verdict == "invalid" else set()  # nothing else is a contradiction
        self.core = [op for op in self.operations if op.index in named]

    @property
    def name(self) -> str:
        return Path(self.verdict.run_dir).name if self.verdict.run_dir else self.folder.resolve().name

    def asked(self, op: Operation) -> str:
        return operation_text.asked(op, self.names)

    def answered(self, op: Operation) -> str:
        return operation_text.answered(op, self.ends.get(op.index), self.names)

    def ending(self, op: Operation) -> Ending:
        return Ending.REJECTED if operation_text.reply(op).get("type") == "rejected" else super().ending(op)

    def until(self, op: Operation) -> int | None:
        end = self.ends.get(op.index)
        return None if end is None else end.time

    def noted(self, op: Operation, key: str) -> int | None:
        """A number that the client noted of the operation's end: the ``node`` that answered, or its ``attempts``."""
        end = self.ends.get(op.index)
        number = end.value.get(key) if end is not None and isinstance(end.value, dict) else None
        return number if isinstance(number, int) else None


def read_run(run_dir: Path) -> RecordedRun:
    """Read the three files of a run folder. Raises ``ReportError``; params.json may be absent."""
    if not any((run_dir / name).exists() for name in ("verdict.json", "history.jsonl")):
        what = "holds no run" if run_dir.is_dir() else "is a file" if run_dir.exists() else "does not exist"
        raise ReportError(f"{run_dir} {what}: name the folder of a run, such as runs/latest.")
    verdict = _read_verdict(run_dir / "verdict.json")
    params = _read_params(run_dir / "params.json")
    reader, ends, wall_clock = jsonl.Reader(str(run_dir / "history.jsonl")), dict[int, Record](), WallClock()
    try:
        with opened(run_dir / "history.jsonl") as file:
            for line, text in lines_of(file, reader.source):
                for op in reader.take(line, text):
                    if reader.record is not None and op.outcome is not Outcome.PENDING:
                        ends[op.index] = reader.record
                if reader.record is not None:
                    wall_clock.note(reader.record.time, reader.record.utc)
        reader.finish()
    except HistoryError as error:
        raise ReportError(f"{error}. If the file cannot be restored, run again with the seed of the run.") from error
    except OSError as error:
        raise ReportError(f"{reader.source} cannot be read: {error.strerror}. Name the folder of a run.") from error
    run = RecordedRun(run_dir, reader.history(), ends, verdict, params, wall_clock)
    missing = set(verdict.core) - {op.index for op in run.operations} if verdict.verdict == "invalid" else set()
    if missing:
        raise ReportError(
            f"{run_dir / 'verdict.json'}: the contradiction names record {min(missing)}, but history.jsonl has no "
            f"invocation with that index. The two files are not of the same run: check the history again with "
            f"`telegraft check {run_dir / 'history.jsonl'} --model chat`."
        )
    return run


def _read_verdict(path: Path) -> Verdict:
    advice = (
        "The harness writes it when the check of a run is done; `telegraft check HISTORY --model chat` checks again."
    )
    try:
        return Verdict.model_validate_json(path.read_bytes())
    except FileNotFoundError:
        raise ReportError(f"{path} does not exist: a report needs a verdict. {advice}") from None
    except OSError as error:
        raise ReportError(f"{path} cannot be read: {error.strerror}.") from error
    except ValidationError as error:
        first = error.errors(include_url=False)[0]
        where = ".".join(str(part) for part in first["loc"])
        place = f"{path}, key {where}" if where else f"{path}"
        raise ReportError(f"{place}: {first['msg']}. {advice}") from error


def _read_params(path: Path) -> Mapping[str, Any]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise ReportError(f"{path} cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ReportError(f"{path}: {error}. Mend or remove the file: the report can do without it.") from error
