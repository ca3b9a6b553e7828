"""Finds shell syntax in a command that no shell will run, such as the ``>`` of ``server > log``.

It also finds scripts that no shell can run, because of their line endings.
"""

import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from telegraft.harness.systems.service.variables import NAMES, substitute, unknown_variables

QUOTED = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.""", re.DOTALL)
WORD = re.compile(rf"(?:{QUOTED.pattern}|[^ \t\r\n])+", re.DOTALL)

SYNTAX = re.compile(r"^[#|;&]|^\d?[<>]|^~/|[|;&]$|&&|\|\||>[>/&]|\$\(|`")
"""In the unquoted parts of a word. Within a word, one separator is usually data, as in ``--peers=a;b``."""

IGNORED_SYNTAX = re.compile(r"&&|\|\||[|&;<>()`*\n]")
"""Anywhere outside the quotes of ``load`` or ``check``. A script ignores further arguments, and seems to succeed."""

CONNECTIVES = ("&&", "||")
SEPARATORS = ("|", ";", "<")
"""The words of an array that would hide a command or its input. A separator is data in ``psql -F |`` and ``{} ;``."""

VALUE_START = re.compile(r"(?:^|[=:/])(\$[A-Za-z_]\w*|\$\{\w+\})")
"""A variable where a value begins. Elsewhere, a dollar sign may be part of a name, as in Java's ``Outer$Inner``."""

COMMAND_START = r"(?:^|[\n;&|({]|\b(?:do|then|else|while|export|local)\s)\s*(?:\w+=\S*\s+)*"

FIRST_LINE_BYTES = 1024


def scripts_with_crlf(words: Sequence[str], folder: Path) -> Iterator[str]:
    """Yield the names of a command's shell scripts that have CRLF, and of its program if its ``#!`` line has that."""
    for position, word in enumerate(words):
        path = folder / substitute(word, {"here": str(folder)})
        with suppress(OSError, ValueError):
            if not path.is_file():
                continue
            with path.open("rb") as file:
                line = file.readline(FIRST_LINE_BYTES)
            is_script = path.suffix in (".sh", ".bash") or (position == 0 and line.startswith(b"#!"))
            if is_script and line.endswith(b"\r\n"):
                yield path.name


def sets_variable(script: str, name: str) -> bool:
    """Return whether a shell script gives a variable its value, as ``for name in a b; do echo $name; done`` does.

    ``id=node$id`` only passes a value on.
    """
    assignment = rf"{name}=(?![^\s;&|]*\$\{{?{name}\b)"
    return bool(re.search(rf"{COMMAND_START}(?:{assignment}|for\s+{name}\s|read\s[-\w ]*\b{name}\b)", script))


def unquoted_operator(command: str) -> str:
    """Return the first operator, ``*`` or line break that is neither quoted nor escaped, or ""."""
    found = IGNORED_SYNTAX.search(QUOTED.sub("'", command).strip())
    return found[0] if found else ""


def shell_words(command: str | Sequence[object], variables: Collection[str] = NAMES) -> list[str]:
    """Return the words that only a shell would understand. A text must have balanced quotes."""
    if not isinstance(command, str):
        words = [str(word) for word in command]
        if words[-1:] == [";"]:  # as that of find, which hides no other word
            del words[-1]
        return [word for before, word in pairwise(["", *words]) if _is_operator(word, before)]
    return [shlex.split(word)[0] for word in WORD.findall(command.replace("\\\n", "")) if _is_syntax(word, variables)]


def _is_operator(word: str, before: str) -> bool:
    return word in CONNECTIVES or (word in SEPARATORS and not before.startswith("-") and "{}" not in before)


def _is_syntax(word: str, variables: Collection[str]) -> bool:
    unquoted = QUOTED.sub("'", word)
    has_unknown = any(unknown_variables(start, variables) for start in VALUE_START.findall(unquoted))
    return has_unknown or bool(SYNTAX.search(unquoted))
