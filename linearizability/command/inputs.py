"""Finds the history that a path stands for, and completes the options for it."""

import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from linearizability import formats
from linearizability.command.arguments import Arguments, format_options
from linearizability.history import CheckError, History, HistoryError, rewrite
from linearizability.key_places import MOVED
from linearizability.models import LOAD_MODEL, stable_name
from linearizability.recording_mistakes.key_shapes import sample_of, standard_keys
from linearizability.recording_mistakes.misread_warnings import REGISTERS
from linearizability.saved_runs.choices import CHOOSABLE, Choices, choose_options
from linearizability.saved_runs.evident_model import NO_MODEL
from linearizability.saved_runs.folders import history_files, locate, reject_outdated, run_of
from linearizability.verdict import Result
lazy from linearizability.saved_runs.saved_run import SavedRun, read_run

type _SavedRun = SavedRun  # a field would load the lazy name itself


class Input(NamedTuple):
    """What to check. In ``arguments``, the history is a file and the chosen options are set. ``recorded`` is None if
    the file has not been read yet."""

    arguments: Arguments
    recorded: History | None = None
    run: _SavedRun | None = None
    choices: Choices | None = None
    is_file: bool = False  # whether the user named one file of the run
    result: Result | None = None  # if the history had to be checked to choose its model

    @property
    def notes(self) -> list[str]:
        """Return the sentences that say what was chosen."""
        return [*(self.run.notes if self.run else ()), *(self.choices.notes if self.choices else ())]

    @property
    def brief_notes(self) -> str:
        """Return the end of a one-line result: what was chosen, except the model, which the line names."""
        notes = list(self.run.notes) if self.run else []
        chosen = [name for name in self.choices.chosen if name != "model"] if self.choices else []
        if options := format_options(self.arguments, *chosen):
            notes.append(f"chose{options}")
        return "".join(f"; {note}" for note in notes)

    @property
    def warnings(self) -> list[str]:
        return [*(self.run.warnings if self.run else ()), *(self.choices.warnings if self.choices else ())]

    @property
    def command(self) -> str:
        """Return the command that repeats the check. It names the run itself, since a link may move."""
        arguments = self.arguments
        path = arguments.history
        if self.run and self.is_file and history_files(self.run.folder)[:1] != [self.run.folder / path.name]:
            # The folder stands for another file, and with --model this one would be checked without its run.
            path = self.run.folder / path.name
            arguments = replace(arguments, model="")
        elif self.run:
            path = self.run.folder

        repeated = ("model", "level", "format", "partition", "replies", "initial", "availability")
        deadline = "" if arguments.deadline_s is None else f" --deadline {arguments.deadline_s:g}"
        return f"{arguments.program} {shlex.quote(str(path))}{format_options(arguments, *repeated)}{deadline}"


class NothingRecorded(CheckError):
    """A run has recorded nothing that a model could check: no operations, or only the calls of a script."""


def read_history(arguments: Arguments) -> History:
    """Read the file. If it will be checked as built-in registers with keys in pairs, move those while reading."""
    if arguments.model:
        may_have_pairs = arguments.model in REGISTERS and arguments.partition == "0"
    else:
        may_have_pairs = arguments.partition in ("", "0")

    if may_have_pairs and arguments.out is None:  # a report quotes the records
        return formats._read_moving_keys(arguments.history, arguments.format or None, _shows_keys)
    return formats.read(arguments.history, arguments.format or None)


def _shows_keys(moved: History) -> bool:
    """Return whether the pairs certainly had keys. They may also have been the values of one register."""
    sample = sample_of(moved.operations + moved.failed)
    recorded = [rewrite(op, (op.input[0], MOVED.join(op.key, op.input[1])), op.output) for op in sample]
    return standard_keys(recorded) is not None


def _refuse_load(model: str, run: SavedRun | None) -> None:
    """Raise ``NothingRecorded`` for the history of a run with ``load``, unless the user has a model for its calls."""
    is_own_model = run is not None and run.has_load and model in ("", "load")
    if not is_own_model and stable_name(model) != LOAD_MODEL:
        return

    sentences = ["the history has only calls of `load`, and the `check` that judges them needs running nodes"]
    if run is not None and run.own_verdict:
        sentences.append(run.own_verdict)
    replay = shlex.join(["telegraft", "harness", "replay", str(run.folder) if run else "RUN_FOLDER"])
    raise NothingRecorded(f"{'; '.join(sentences)}. To test again, run: {replay}")


def resolve_input(arguments: Arguments) -> Input:
    """Find the history and complete the options. A file with a model is checked exactly as given."""
    file = None
    location = locate(arguments.history)
    if location is None:
        reject_outdated(arguments.history)
    if location is None and arguments.model:
        _refuse_load(arguments.model, None)
        return Input(arguments)
    if location is None:
        file = arguments.history
        location = run_of(file)

    run = None
    if location is not None:
        run = read_run(location, arguments.format or None, file, follow=arguments.follow)
        arguments = replace(arguments, follow=run.is_growing)
        _refuse_load(arguments.model, run)

    has_model = bool(arguments.model or (run and (run.workload or run.options)))
    if arguments.follow and not has_model:
        raise CheckError(f"{NO_MODEL}, and --follow needs one before the first record. Select one with --model")
    recorded = run.history if run else read_history(arguments)
    if run and not has_model and not recorded.operations and not recorded.failed:
        raise NothingRecorded(f"{run.folder} has no operations" + (f": {run.doubt}" if run.doubt else ""))

    try:
        choices = choose_options({name: getattr(arguments, name) for name in CHOOSABLE}, recorded, run)
    except CheckError as error:
        if run is None:
            raise
        raise HistoryError(str(error), source=recorded.source) from None  # the user may have named only the store
    chosen: dict[str, Any] = choices.chosen
    completed = replace(arguments, history=Path(recorded.source), **chosen)
    return Input(completed, None if arguments.follow else recorded, run, choices, is_file=file is not None)
