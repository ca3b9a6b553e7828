"""Reads a user's shell script to learn what it does with its arguments.

A program in another language may read them in any module that it imports, so nothing is concluded about one.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from harness.systems.service.shell_syntax import COMMAND_START
from harness.systems.service.variables import substitute

SHELL = re.compile(r"(?:ba|da|z|k)?sh")

SHELL_LINE = re.compile(rf"#!.*[/ ]{SHELL.pattern}\b")

NOT_SHELL_CODE = re.compile(r"^[ \t]*#.*|\bawk(?: +-\S+)* +'[^']*'(?!\S)", re.MULTILINE)
"""Comments, and programs of awk, whose ``$1`` is a column."""

READS_ARGUMENTS = re.compile(
    r"\$\{?[1-9@*#!]|\b(?:shift|getopts|eval|argv|BASH_ARGV)\b|\b(?:for|select)\s+\w+\s*(?:;|do\b)"
    r"|(?<![^\s;&|({])(?:\.|source)[ \t]+[^\s|;&<>)]"  # a sourced file gets them too
)

RUNS_ARGUMENTS = re.compile(
    rf"""{COMMAND_START}(?:(?:exec|env|command|timeout|time|nice|nohup|if|-\S*|\d+s?|\w+=\S*)[ \t]+)*"?\$\{{?[@*]"""
)

MAX_BYTES = 64 * 1024


class Script(NamedTuple):
    """``length`` is the number of words that start it, such as 2 for ``sh a.sh``."""

    length: int
    code: str

    @property
    def ignores_arguments(self) -> bool:
        return not READS_ARGUMENTS.search(self.code)

    @property
    def runs_arguments(self) -> bool:
        return bool(RUNS_ARGUMENTS.search(self.code))


def script_of(command: Sequence[str], folder: Path) -> Script | None:
    """Return the shell script that a command runs, if it can be read. The words have their quotes."""
    has_shell = bool(command and SHELL.fullmatch(os.path.basename(command[0])))
    for position in range(1 if has_shell else 0, len(command)):
        if command[position].startswith("-") or command[position] == "pipefail":
            continue
        with suppress(OSError, ValueError):
            path = path_of(command[position], folder)
            if (has_shell or "/" in command[0]) and path.is_file() and path.stat().st_size <= MAX_BYTES:
                text = path.read_text()
                if has_shell or SHELL_LINE.match(text) or (path.suffix == ".sh" and not text.startswith("#!")):
                    return Script(position + 1, NOT_SHELL_CODE.sub("", text))
        break
    return None


def path_of(word: str, folder: Path) -> Path:
    """Return the file that a word with its quotes names. Raises ``ValueError``."""
    return folder / substitute(shlex.split(word)[0], {"here": str(folder)})
