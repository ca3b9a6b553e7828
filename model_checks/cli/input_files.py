"""Reading the file that a sub-command was given, and saying in words why it cannot be used."""

from __future__ import annotations

from pathlib import Path as File

from model_checks.cli.exit_codes import NoAnswer
from model_checks.cli.profile_lookup import find
from model_checks.counterexamples.path_file import PathFileError, read
from model_checks.counterexamples.subject import Subject
from model_checks.explorer.result import Path


def read_path(file: File) -> tuple[Subject, Path]:
    """The subject and the path of a file; ends the command if it cannot be used."""
    try:
        return read(file, find)
    except PathFileError as error:
        raise NoAnswer(f"{file}: {error}") from None
    except OSError as error:
        raise NoAnswer(f"{file} cannot be read: {error.strerror or error}") from None
