"""Chooses the options that a user left out, where a run or its history makes them evident."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from linearizability.history import OK, CheckError, History, Operation
from linearizability.misread_warnings import KEYED_MODELS, missing_partition
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, WITH_LEVELS
from linearizability.models.multi_register import MultiRegister
from linearizability.models.register import Register
from linearizability.saved_runs.availability import SOME, TOTAL
from linearizability.saved_runs.evident_model import NO_MODEL, evident_model, operation_names, steps_of
from linearizability.saved_runs.folders import LOG, REPLAY
from linearizability.saved_runs.maelstrom import WORKLOADS
from linearizability.saved_runs.saved_run import SavedRun
from linearizability.transactions.levels import DEFAULT_LEVEL, KNOWN_LEVELS, LEVELS
from linearizability.values import field_name, value_key

MODEL_OPTIONS = ("model", "level", "partition", "replies", "initial")

CHOOSABLE = (*MODEL_OPTIONS, "availability")
"""The names of the options, without dashes."""

UNKNOWN_AVAILABILITY = (
    f"some operations did not succeed, and without {LOG} it is unknown whether the test allowed that. "
    "If it ran with --availability, give that option here too"
)

LEVEL_SYNONYMS = {
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2.99": "repeatable-read",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "conflict-serializable": "serializable",
    "PL-SS": "strict-serializable",
    "strong-session-PL-1": "strong-session-read-uncommitted",
    "strong-session-PL-2": "strong-session-read-committed",
    "strong-PL-1": "strong-read-uncommitted",
    "strong-PL-2": "strong-read-committed",
}
"""Other names that Jepsen and Maelstrom accept for our levels."""


@dataclass(slots=True)
class Choices:
    """The options that were ``given`` and ``chosen``, with a sentence for each reason."""

    given: Mapping[str, str]
    chosen: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def value(self, option: str) -> str:
        return self.given.get(option) or self.chosen.get(option, "")

    def choose(self, options: Mapping[str, str], reason: str) -> None:
        """Set those of ``options`` that have no value yet."""
        new = {name: value for name, value in options.items() if value and not self.value(name)}
        if new:
            self.chosen |= new
            flags = " ".join(f"--{name} {shlex.quote(value)}" for name, value in new.items())
            self.notes.append(f"chose {flags}: {reason}")


def choose_options(given: Mapping[str, str], history: History, run: SavedRun | None) -> Choices:
    """Complete the ``given`` options for a history and its run, if any. Raise ``CheckError`` if one is not evident."""
    choices = Choices(given)
    if run is not None and run.options:
        _choose_as_recorded(choices, run.options)
        return choices

    operations = history.operations + history.failed
    if run is not None and run.workload:
        workload = WORKLOADS[run.workload]
        if choices.value("model") in ("", workload.model):
            options = {"model": workload.model, "partition": workload.partition}
            choices.choose(options, f"this is Maelstrom's workload {run.workload}")
    _choose_by_shape(choices, operations)
    if choices.value("model") in WITH_LEVELS and not choices.value("level"):
        _choose_level(choices, run.settings.levels if run else (), operations)
    if run is not None and (run.workload or run.settings.is_maelstrom):
        _choose_availability(choices, run, operations)
    return choices


def _choose_as_recorded(choices: Choices, options: Mapping[str, str]) -> None:
    """Take a Telegraft run's own options, unless the user wants another model."""
    model = options.get("model", "")
    if not choices.value("model") and (not model or ":" in model):
        # Loading the model would run code that is named in a folder of data.
        advice = f"If you trust its code, give --model {shlex.quote(model)}" if model else "Select one with --model"
        raise CheckError(f"{NO_MODEL}, and {REPLAY} names no installed one. {advice}")
    # The path of a model's file differs between checkouts.
    if os.path.basename(choices.value("model")) in ("", os.path.basename(model)):
        recorded = {name: options.get(name, "") for name in MODEL_OPTIONS}
        choices.choose(recorded, f"the run was checked this way, according to {REPLAY}")


def _choose_by_shape(choices: Choices, operations: Sequence[Operation]) -> None:
    partition = choices.value("partition") or _evident_partition(operations)
    if not choices.value("model"):
        model = evident_model(operations, partition)
        choices.choose({"model": model}, f"it fits the operations ({operation_names(operations)})")

    model = choices.value("model")
    if model in BUILT_IN | OTHER_GUARANTEES and model not in KEYED_MODELS:
        choices.choose({"partition": partition}, "every request has a key there")


def _evident_partition(operations: Sequence[Operation]) -> str:
    if missing_partition(Register(), operations) is None:
        return ""
    return "key" if isinstance(operations[0].input[1], dict) else "0"


def _choose_level(choices: Choices, names: Sequence[str], operations: Sequence[Operation]) -> None:
    if not names:
        if choices.value("model") == MultiRegister.name and (choices.value("partition") or _repeats_write(operations)):
            choices.notes.append("chose no --level, since levels need unique values; linearizability was checked")
            return
        reason = "it is the default, and no level is recorded. If the system promises less, give its --level"
        choices.choose({"level": DEFAULT_LEVEL}, reason)
        return

    levels = [LEVEL_SYNONYMS.get(name, name) for name in names]
    if all(level in LEVELS for level in levels):
        for level in levels:
            if all(LEVELS[level].implies(LEVELS[other]) for other in levels):
                choices.choose({"level": level}, f"{LOG} names it as the consistency model")
                return
    raise CheckError(
        f"according to {LOG}, the test required {' and '.join(names)}, and no single level checks exactly that. "
        f"Select one with --level: {KNOWN_LEVELS}"
    )


def _repeats_write(operations: Sequence[Operation]) -> bool:
    steps = [step for op in operations for step in steps_of(op)]
    writes = [value_key(step[1:]) for step in steps if field_name(step[0]) == "w"]
    return len(set(writes)) < len(writes)


def _choose_availability(choices: Choices, run: SavedRun, operations: Sequence[Operation]) -> None:
    if run.workload and WORKLOADS[run.workload].needs_every_reply:
        choices.choose({"availability": TOTAL}, f"the workload {run.workload} requires a reply to every request")

    is_open = not choices.value("availability")
    choices.choose({"availability": run.settings.availability}, f"{LOG} shows that the test required it")
    choices.choose({"availability": SOME}, "Maelstrom requires each type of operation to succeed at least once")
    if is_open and not run.settings.is_recorded and any(op.outcome is not OK for op in operations):
        choices.warnings.append(UNKNOWN_AVAILABILITY)
