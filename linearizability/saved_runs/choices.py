"""Chooses the options that a user left out, where a run or its history makes them evident."""

import os
import shlex
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field

from linearizability.history import OK, CheckError, History, Operation
from linearizability.key_places import KeyPlace, named_place, place_in
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, WITH_LEVELS
from linearizability.recording_mistakes.key_shapes import requested_keys, standard_keys
from linearizability.recording_mistakes.misread_warnings import KEYED_MODELS, REGISTERS
from linearizability.recording_mistakes.recorded_keys import keys_name_objects
from linearizability.saved_runs.availability import SOME, TOTAL
from linearizability.saved_runs.evident_model import NO_MODEL, listed, plausible_models, require_register, steps_in
from linearizability.saved_runs.folders import LOG, REPLAY
from linearizability.values import as_value, field_name
lazy from linearizability.models.transactions.levels import DEFAULT_LEVEL, KNOWN_LEVELS, LEVELS
lazy from linearizability.saved_runs.candidates import Candidate
lazy from linearizability.saved_runs.maelstrom import WORKLOADS
lazy from linearizability.saved_runs.saved_run import SavedRun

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


type _Candidate = Candidate  # a field would load the lazy name itself


@dataclass(slots=True)
class Choices:
    """The options that were ``given`` and ``chosen``, with a sentence for each reason.

    If there are ``candidates``, no model is chosen until they have been compared.
    """

    given: Mapping[str, str]
    chosen: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    candidates: list[_Candidate] = field(default_factory=list)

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
            basis = "" if run.settings.workload == run.workload else ", judging by its folder and its operations"
            choices.choose(options, f"this is Maelstrom's workload {run.workload}{basis}")
    _choose_by_shape(choices, operations, place_in(history, choices.value("partition")))
    if choices.value("model") in WITH_LEVELS and not choices.value("level"):
        _choose_level(choices, run.settings.levels if run else (), operations)
    elif run is not None and "sequential" in run.settings.levels and not choices.value("level"):
        choices.notes.append(f"{LOG} names sequential consistency; to check that, add --level sequential")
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


def _choose_by_shape(choices: Choices, operations: Sequence[Operation], place: KeyPlace | None) -> None:
    model = choices.value("model")
    if model and (choices.value("partition") or not _is_single_object(model)):
        return

    used = {op.input[0] for op in operations}
    place = place or _find_place(operations)

    plausible = {model: ""} if model else plausible_models(operations, used, place)
    first = next(iter(plausible))
    if not model and first in REGISTERS and (place or not requested_keys(operations)):
        require_register(first, operations, place)

    if model or len(plausible) == 1:
        choices.choose({"model": first}, f"it fits the operations ({listed(used)})")
    else:
        choices.candidates = [Candidate(name, meaning) for name, meaning in plausible.items()]
    if place and _is_single_object(first):
        choices.choose({"partition": str(place.name)}, "every request has a key there")


def _is_single_object(model: str) -> bool:
    return (model in BUILT_IN or model in OTHER_GUARANTEES) and model not in KEYED_MODELS


def _find_place(operations: Sequence[Operation]) -> KeyPlace | None:
    """Return the place in which every request has a key, if there is one."""
    if not any(op for op in operations if op.key is None) and keys_name_objects(operations):
        return named_place("key")
    keys = standard_keys(operations)
    return None if keys is None else named_place(keys.partition)


def _choose_level(choices: Choices, names: Sequence[str], operations: Sequence[Operation]) -> None:
    if not names:
        if choices.value("model") == "multi-register" and (choices.value("partition") or _repeats_write(operations)):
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
    written: defaultdict[Hashable, set[Hashable]] = defaultdict(set)  # by key
    for step in steps_in(operations):
        if len(step) != 3:
            continue
        function, key, value = step
        if function == "r" or (function != "w" and field_name(function) not in ("w", "write")):
            continue

        values = written[key if type(key) is int else as_value(key)]
        value = value if type(value) is int else as_value(value)
        if value in values:
            return True
        values.add(value)
    return False


def _choose_availability(choices: Choices, run: SavedRun, operations: Sequence[Operation]) -> None:
    if run.workload and WORKLOADS[run.workload].needs_every_reply:
        choices.choose({"availability": TOTAL}, f"the workload {run.workload} requires a reply to every request")

    is_open = not choices.value("availability")
    choices.choose({"availability": run.settings.availability}, f"{LOG} shows that the test required it")
    choices.choose({"availability": SOME}, "Maelstrom requires each type of operation to succeed at least once")
    if is_open and not run.settings.is_recorded and any(op.outcome is not OK for op in operations):
        choices.warnings.append(UNKNOWN_AVAILABILITY)
