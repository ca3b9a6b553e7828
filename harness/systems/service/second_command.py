"""Finds a second command in the text of ``load`` or ``check``, which the first would only get as its arguments.

An operator such as ``&&`` gives it away. A new line does not, because one command may be wrapped at any word. After
a script that ignores its arguments, any line counts that could be a command. Otherwise a line counts only if it begins
with a program, and the words before it do not wait for one.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from harness.systems.service.script_arguments import SHELL, path_of, script_of
from harness.systems.service.shell_syntax import ASSIGNMENT, QUOTED, WORD

OPERATOR = re.compile(r"&&|\|\||\|&?|;|(?<![<>])&(?!>)")

INTERPRETER = re.compile(rf"{SHELL.pattern}|(python|pypy|perl|ruby|php|lua)[\d.]*|node|deno|bun|tsx|java")

LAUNCHER = re.compile(
    r"env|exec|timeout|time|nice|ionice|nohup|setsid|stdbuf|taskset|flock|xargs|sudo|runuser|gosu|chroot|unshare"
    r"|nsenter|strace|ssh|docker|podman|kubectl|uvx?|poetry|pipenv|pipx|pdm|hatch|(micro)?mamba|conda|npx|bundle|dotenv"
    r"|pixi|rye|mise|direnv"
)
"""Programs whose arguments are a command."""

COMMON_PROGRAM = re.compile(
    rf"{INTERPRETER.pattern}|env|timeout|uv|npx|npm|make|pytest|curl|wget|jq|grep|awk|sed|cat|echo|printf|cd"
    r"|source|sudo|docker|kubectl|psql|mysql|mariadb|sqlite3|mongosh|(redis|valkey)-cli"
)
"""Names that are hardly ever an argument, unlike ``test`` or ``users``. They count even if they are not installed."""

SUBCOMMANDS = ("grep", "cat", "env")
"""The common programs that other programs have as subcommands, as in ``git grep``."""

COMMAND_WORD = re.compile(r"[!(\[{].*|[A-Za-z_]\w*=.*|(\$here/|[A-Za-z_./])[-+\w./]*")
"""A word with which a command can begin, unlike an option, a number, a URL or a quoted text."""

BEFORE_COMMAND = ("--", "exec", "-m")
"""After these arguments, a program or a module follows, as in ``wait-for db -- psql`` or ``python -m pytest``."""

VARIABLE = re.compile(r"[A-Z_][A-Z\d_]*=")

NEED_NO_ARGUMENT = ("make", "pytest")

COMPOUND_NAME = re.compile(r"\w+[-_.][-.\w]+")
"""A program with a name such as ``check-orders`` is not on PATH by coincidence."""

SCRIPT_SUFFIXES = (".sh", ".bash", ".py", ".js", ".mjs", ".ts", ".rb", ".pl", ".php")

MAX_WORDS = 64
"""The number of words of a command that are searched for its program."""


class SecondCommand(NamedTuple):
    """``operator`` is empty if a line break precedes it."""

    operator: str
    first_word: str

    @property
    def with_shell(self) -> str:
        """How to run both. After ``;``, and in a plain pipe, a failure of the first would be lost."""
        if self.operator in ("|", "|&"):
            return f"bash -o pipefail -c 'first {self.operator} second'"
        return f"sh -c 'first {self.operator if self.operator in ('||', '&') else '&&'} second'"


def second_command(text: str, folder: Path) -> SecondCommand | None:
    """Return a command after the first, if there is one. The text must have balanced quotes."""
    text = text.replace("\\\n", "")
    matches = list(_without_comments(text))
    words = [match[0] for match in matches]  # with their quotes
    for position in range(len(words)):
        if found := _after_operator(words, position, folder):
            return found
        if position == 0:
            continue

        gap = text[matches[position - 1].end() : matches[position].start()]
        if "\n" in gap:
            is_hanging = _indentation(gap) > _indentation(text[: matches[0].start()])
            is_last = position + 1 == len(words)
            is_alone = is_last or "\n" in text[matches[position].end() : matches[position + 1].start()]
            if _begins_command(words, position, folder, is_hanging=is_hanging, is_alone=is_alone):
                return SecondCommand("", words[position])
    return None


def _without_comments(text: str) -> Iterator[re.Match[str]]:
    """Yield the words. A script ignores those of a comment like any other arguments, and they hide no command."""
    comment_end = 0
    for match in WORD.finditer(text):
        if match[0] == "#":
            comment_end = f"{text}\n".index("\n", match.end())
        elif match.start() >= comment_end:
            yield match


def _after_operator(words: Sequence[str], position: int, folder: Path) -> SecondCommand | None:
    """Return the command that follows an operator in this word."""
    word = words[position]
    following = words[position + 1] if position + 1 < len(words) else ""
    unquoted = QUOTED.sub(lambda quoted: "'" * len(quoted[0]), word)
    for operator in OPERATOR.finditer(unquoted):
        if rest := word[operator.end() :]:
            # Within a word, it is usually data, as in a URL or in a filter of jq.
            if operator[0] == "&&":
                is_command = operator.start() == 0 or bool(VARIABLE.match(rest)) or _is_program(rest, folder)
            else:
                is_in_query = operator[0] == "&" and "?" in word[: operator.start()]
                is_command = (_is_common(rest) and not is_in_query) or _is_script(rest, folder)
            if is_command:
                return SecondCommand(operator[0], rest)
        elif following and not following.startswith("-"):
            may_be_data = len(operator[0]) == 1 and (operator.start() > 0 or words[position - 1].startswith("-"))
            if not may_be_data or _is_program(following, folder):  # unlike in ``psql -F | shop``
                return SecondCommand(operator[0], following)
    return None


def _begins_command(words: Sequence[str], position: int, folder: Path, *, is_hanging: bool, is_alone: bool) -> bool:
    """Return whether the first word of a line does. ``is_alone`` says that the line has no other word."""
    word = words[position]
    previous = words[position - 1]
    following = "" if is_alone else words[position + 1]
    may_be_value = previous.startswith("-") and "=" not in previous
    if previous in BEFORE_COMMAND and word != words[0]:
        return False

    command = _without_launchers(words[: min(position, MAX_WORDS)], folder)
    if word == words[0] and following and (command or following == words[1] or not SHELL.fullmatch(word)):
        return True
    script = script_of(command, folder)
    is_ignored = script is not None and script.ignores_arguments
    if is_ignored and COMMAND_WORD.fullmatch(word) and not may_be_value:
        return True

    has_operand = any(not argument.startswith("-") for argument in command[1:])
    if not command or (INTERPRETER.fullmatch(os.path.basename(command[0])) and not has_operand):
        return False
    may_be_subcommand = len(command) == 1 and "/" not in command[0]  # as in ``go test``
    if may_be_subcommand and word in SUBCOMMANDS and command[0] not in NEED_NO_ARGUMENT:
        return False
    if may_be_value and previous.startswith("--") and _is_common(word) and not is_ignored:
        return following.endswith(SCRIPT_SUFFIXES)  # unlike in ``--driver sqlite3 app.db``
    if (_is_common(following if word == "!" else word.lstrip("(")) and following) or (word == words[0] and "/" in word):
        return True
    if (COMPOUND_NAME.fullmatch(word) and shutil.which(word)) or _sets_variable(words[position:], folder):
        return True

    # What is left may also be an argument, so the layout and the word before it decide.
    if "/bin/" in word and _is_common(os.path.basename(word)) and not is_alone and not may_be_value:
        return True
    if _is_script(word, folder):
        return "/" in command[0] or not (is_hanging or may_be_value)
    if is_hanging or may_be_value or may_be_subcommand:
        return False
    return word in NEED_NO_ARGUMENT if is_alone else _is_program(word, folder)


def _sets_variable(words: Sequence[str], folder: Path) -> bool:
    """Return whether they begin as ``export A=1`` or ``A=1 psql`` do. ``make A=1`` has such arguments too."""
    if words[0] == "export":
        return any(map(ASSIGNMENT.match, words[1:2]))
    program = next((word for word in words if not VARIABLE.match(word)), words[0])
    return program != words[0] and (_is_common(program) or _is_script(program, folder))


def _without_launchers(words: Sequence[str], folder: Path) -> Sequence[str]:
    """Return the words from the program that does the work, as ``psql -At`` of ``timeout 5 psql -At``."""
    script = script_of(words, folder)
    if script and script.runs_arguments:
        start = script.length
    elif LAUNCHER.fullmatch(os.path.basename(words[0])):
        start = 1
    else:
        return words

    for position, word in enumerate(words[start:], start):
        if LAUNCHER.fullmatch(os.path.basename(word)):
            continue
        if _is_script(word, folder) or (word.endswith(SCRIPT_SUFFIXES) and not ASSIGNMENT.match(word)):
            return _without_launchers(words[position:], folder)

        # A user, a container or an environment may have the name of a program, as in ``sudo -u mysql``.
        follows_option = words[position - 1].startswith("-") and words[position - 1] != "--"
        if position + 1 == len(words):
            is_work = word in NEED_NO_ARGUMENT and not follows_option
        else:
            is_work = _is_common(word) if follows_option else _is_program(word, folder)
        if is_work:
            return _without_launchers(words[position:], folder)
    return ()


def _is_program(word: str, folder: Path) -> bool:
    return _is_common(word) or _is_script(word, folder) or ("/" not in word and shutil.which(word) is not None)


def _is_common(word: str) -> bool:
    return bool(COMMON_PROGRAM.fullmatch(word))


def _is_script(word: str, folder: Path) -> bool:
    """Return whether it is the path of a program. Some file systems mark every file as executable."""
    with suppress(OSError, ValueError):
        path = path_of(word, folder)
        if "/" in word and path.is_file() and os.access(path, os.X_OK):
            with path.open("rb") as file:
                return path.suffix == ".sh" or file.read(4).startswith((b"#!", b"\x7fELF"))
    return False


def _indentation(space: str) -> int:
    return len(space.rpartition("\n")[2])
