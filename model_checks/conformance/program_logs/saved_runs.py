"""Writes the runs of a simulation as logs, which a program can replay as test inputs."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path as File
from typing import Any

from model_checks.conformance.program_logs.logged_step import declared_fields
from model_checks.conformance.program_logs.values import as_logged
from model_checks.counterexamples.notation import action_name, action_parameters
from model_checks.explorer.result import Path

FILE_NAME = re.compile(r"run-\d{6,}\.jsonl")


def save_runs(runs: Sequence[Path], folder: File, *, has_one_start: bool) -> int:
    """Write each run that has a step to a file, and return their number. Raises ``OSError``.

    The runs of an earlier call are removed, since they may be of another model. Unless the model ``has_one_start``,
    the first line of each file also has the initial state.
    """
    folder.mkdir(parents=True, exist_ok=True)
    for file in folder.iterdir():
        if FILE_NAME.fullmatch(file.name):
            file.unlink()

    saved = [run for run in runs if run.actions]
    for number, run in enumerate(saved, 1):
        records = list(_records(run))
        if not has_one_start:
            records[0]["initial_state"] = as_logged(run.states[0])
        text = "".join(f"{json.dumps(record)}\n" for record in records)
        (folder / f"run-{number:06}.jsonl").write_text(text, encoding="utf-8")
    return len(saved)


def _records(run: Path) -> Iterator[dict[str, Any]]:
    for action, state in zip(run.actions, run.states[1:], strict=True):
        name = action_name(action)
        is_ambiguous = "(" in name or name.startswith("'") or name != name.strip() or not name  # in a log
        fields = {field: as_logged(value) for field, value in declared_fields(action).items()}
        arguments = fields or [as_logged(value) for value in action_parameters(action).values()]
        yield {"action": repr(name) if is_ambiguous else name, "args": arguments, "state": as_logged(state)}
