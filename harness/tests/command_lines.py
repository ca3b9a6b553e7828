"""Checks that a ``telegraft`` command line names only commands and options that exist."""

import re
import shlex
from collections.abc import Iterator
from functools import cache
from typing import Any

import typer

from telegraft.impl.cli.app import build


@cache
def telegraft() -> Any:
    """The command, with its sub-commands in ``commands`` and its flags in ``params``."""
    return typer.main.get_command(build())


def flags_of(command: Any) -> set[str]:
    return {"--help", *(flag for param in command.params for flag in (*param.opts, *param.secondary_opts))}


def commands_in(text: str) -> Iterator[str]:
    """Every line of a code block that runs ``telegraft``, and every span of code that begins with it."""
    text = text.replace("\\\n", " ")
    yield from re.findall(r"^ *(?:\$ )?(?:\.venv/bin/)?(telegraft [^\n]*)$", text, re.MULTILINE)
    yield from (" ".join(span.split()) for span in re.findall(r"(?<!`)`(telegraft [^`]+)`", text))


def mistake_in(line: str) -> str:
    """What a ``telegraft ...`` line names that does not exist; empty if all of it does."""
    command = telegraft()
    path = "telegraft"
    for word in shlex.split(line, comments=True)[1:]:
        if word.startswith("--"):
            if word.partition("=")[0] not in flags_of(command):
                return f"{path} has no flag {word}"
        elif hasattr(command, "commands"):
            if re.fullmatch(r"[a-z]+", word) is None:  # such as `telegraft ...`
                return ""
            if word not in command.commands:
                return f"{path} has no command {word}"
            command = command.commands[word]
            path = f"{path} {word}"
    return ""
