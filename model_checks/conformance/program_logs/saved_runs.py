"""Writes the runs of a simulation as logs, which a program can replay as test inputs.

A program may compare a saved state with its own by ``==``, so a class is named only if another would look the same.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path as File
from typing import Any

from telegraft.model_checks.conformance.program_logs.logged_step import logged_arguments
from telegraft.model_checks.conformance.program_logs.model import SURVEYED_STATES
from telegraft.model_checks.conformance.program_logs.similar_classes import SimilarClasses
from telegraft.model_checks.conformance.program_logs.values import as_logged, class_key
from telegraft.model_checks.counterexamples.disabled_actions import Survey
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.notation import action_name, fields_of
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS, all_initial_states

FILE_NAME = re.compile(r"run-\d{6,}\.jsonl")


def save_runs(model: ModelInstance, runs: Sequence[Path], folder: File) -> int:
    """Write each run that has a step to a file, and return their number. Raises ``OSError``.

    The runs of an earlier call are removed, since they may be of another model. If the model has several initial
    states, the first line of each file also has that of its run.
    """
    folder.mkdir(parents=True, exist_ok=True)
    for file in folder.iterdir():
        if FILE_NAME.fullmatch(file.name):
            file.unlink()

    saved = [run for run in runs if run.actions]
    initial = all_initial_states(model.specification, model.constants)
    names = _class_names(model, initial, saved)
    for number, run in enumerate(saved, 1):
        records = list(_records(run, names))
        if len(initial) != 1:
            records[0]["initial_state"] = as_logged(run.states[0], names)
        text = "".join(f"{json.dumps(record)}\n" for record in records)
        (folder / f"run-{number:06}.jsonl").write_text(text, encoding="utf-8")
    return len(saved)


def _class_names(model: ModelInstance, initial: Sequence[Any], runs: Sequence[Path]) -> dict[type, str]:
    """A few runs may all commit. With the model's first states as further examples, the seed decides no spelling."""
    survey = Survey()
    with suppress(*MODEL_ERRORS):  # in a step that no run has taken
        survey.run(model, initial, SURVEYED_STATES)

    states = [*survey.states, *(state for run in runs for state in run.states)]
    actions = [*survey.offered, *(action for run in runs for action in run.actions)]
    return SimilarClasses(states, actions).names()


def _records(run: Path, names: Mapping[type, str]) -> Iterator[dict[str, Any]]:
    for action, state in zip(run.actions, run.states[1:], strict=True):
        name = action_name(action)
        is_ambiguous = "(" in name or name.startswith("'") or name != name.strip() or not name  # in a log
        arguments = _arguments(action, names)
        yield {"action": repr(name) if is_ambiguous else name, "args": arguments, "state": as_logged(state, names)}


def _arguments(action: Any, names: Mapping[type, str]) -> Any:
    arguments = logged_arguments(action)
    class_name = names.get(type(action)) if fields_of(action) is not None else None
    if isinstance(arguments, list) and class_name in (None, action_name(action)):
        return as_logged(arguments, names)

    fields = dict(arguments)
    named = {} if class_name in (None, action_name(action)) else {class_key(fields): class_name}
    return named | {field: as_logged(value, names) for field, value in fields.items()}
