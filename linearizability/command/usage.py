"""Rejects arguments that contradict each other, before anything is checked or written."""

import os
from contextlib import suppress
from pathlib import Path

from linearizability import formats
from linearizability.command.arguments import STANDARD_INPUT, Arguments
from linearizability.formats.files import open_history
from linearizability.history import CheckError, HistoryError
from linearizability.saved_runs.folders import locate, run_files, run_of


def require_consistent(arguments: Arguments) -> None:
    """Raise ``CheckError`` if the arguments cannot be used together."""
    histories = arguments.histories
    for option, is_given in (("--follow", arguments.follow), ("--html", arguments.out is not None)):
        if is_given and len(histories) > 1:
            raise CheckError(f"{option} takes one history, but {len(histories)} were given. Run one command for each")
    if histories.count(STANDARD_INPUT) > 1:
        raise CheckError("standard input can be read only once. Give - once")

    if _reports(arguments):
        for history in histories:
            _require_distinct_files(history, arguments)

    # In `--junit *.edn`, the shell makes the first history the value of the option.
    for option, path in _reports(arguments):
        if _holds_history(path):
            raise CheckError(f"{option} {path} holds a history. Choose another file for the report")


def _reports(arguments: Arguments) -> list[tuple[str, Path]]:
    paths = {"--html": arguments.out, "--junit": arguments.junit, "--markdown": arguments.markdown}
    return [(option, path) for option, path in paths.items() if path is not None]


def _holds_history(path: Path) -> bool:
    with suppress(HistoryError, OSError):
        if path.is_file():  # reading a pipe would block
            with open_history(path) as file:
                is_report = file.read(2) in (b"<?", b"<!", b"##")  # which may quote records
            return not is_report and formats.line_of(path, None, lambda op: True) > 0
    return False


def _require_distinct_files(history: Path, arguments: Arguments) -> None:
    """Raise ``CheckError`` if a report would overwrite the history, a file of its run, or another report."""
    files = {"the history itself": history}
    with suppress(HistoryError, OSError):  # reported when the run is read
        if location := locate(history) or run_of(history):
            files |= {f"the run's {file.name}": file for file in run_files(location.folder)}
    for option, path in _reports(arguments):
        for what, other in files.items():
            if _is_same_file(path, other):
                raise CheckError(f"{option} {path} is {what}. Choose another file for the report")
        files[f"also the file of {option}"] = path


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:  # one of them does not exist yet
        return os.path.realpath(one) == os.path.realpath(other)
