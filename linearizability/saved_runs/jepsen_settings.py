"""Reads from ``jepsen.log`` how a test was configured and how far it got.

The log begins with the command line and the test map, which is printed for people and is not valid EDN. Both may hold
passwords, so only the settings named here are kept. The results at the end of the log are not read.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from linearizability.formats.files import open_history
from linearizability.values import shorten

MAX_HEADER_LINES = 20_000
"""The most lines of the command line and of the test map that are kept."""

MESSAGE = re.compile(r"\b(?:INFO|WARN|ERROR)\b.*?\bjepsen\.core(?::| -|\s{2,})\s*(.*)")
LOG_LINE = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:|(?:INFO|WARN|ERROR)\b")
INVOCATION = re.compile(r"\s\d+ *\t:invoke *\t")

COMMAND_LINE = "Command line:"
TEST_MAP = "Running test:"
RUN_COMPLETE = "Run complete"
ANALYZING = "Analyzing"
CRASHED = "Test crashed"

EXCEPTION_CLASS = re.compile(r"^(?:[\w$]+\.)+[\w$]+: ")
MAELSTROM = re.compile(r"\bmaelstrom\.\w|--bin[ =]|:bin\s")


@dataclass(frozen=True, slots=True)
class Settings:
    """What a log says. Empty values mean that it does not say."""

    is_recorded: bool = False  # whether it has a command line or a test map
    is_maelstrom: bool = False
    workload: str = ""
    levels: tuple[str, ...] = ()
    availability: str = ""
    invocations: int = 0
    is_complete: bool = False  # whether the clients finished
    crash: str = ""  # the error that ended the test before its analysis


def read_settings(path: Path) -> Settings:
    """Read a log. Raise ``HistoryError`` if its compression or encoding is corrupt, or ``OSError``."""
    with open_history(path) as file:
        return _parse(raw.decode("utf-8", errors="replace") for raw in file)


def _parse(lines: Iterable[str]) -> Settings:
    sections: dict[str, list[str]] = {COMMAND_LINE: [], TEST_MAP: [], CRASHED: []}
    section: list[str] | None = None
    invocations = 0
    is_complete = False
    has_crashed = False
    for line in lines:
        if not LOG_LINE.match(line):
            if section is not None and len(section) < MAX_HEADER_LINES:
                section.append(line)
            continue

        section = None
        if INVOCATION.search(line):
            invocations += 1
        elif message := MESSAGE.search(line):
            text = message[1]
            if text.startswith(ANALYZING):
                break
            is_complete |= text.startswith(RUN_COMPLETE)
            has_crashed |= text.startswith(CRASHED)
            heading = next((heading for heading in sections if text.startswith(heading)), None)
            if heading is not None:
                section = sections[heading]
                section.append(text.removeprefix(heading) + "\n")

    command = "".join(sections[COMMAND_LINE])
    test = "".join(sections[TEST_MAP])
    return Settings(
        is_recorded=bool(command or test),
        is_maelstrom=MAELSTROM.search(command + test) is not None,
        workload=_entry(test, "workload") or _option(command, "-w|--workload"),
        levels=_levels(test, command),
        availability=_entry(test, "availability") or _option(command, "--availability"),
        invocations=invocations,
        is_complete=is_complete,
        crash=_cause(sections[CRASHED]) if has_crashed else "",
    )


def _entry(test: str, key: str) -> str:
    """Return the name or number under a key of the test map."""
    found = re.search(rf':{key}\s+[:"]?([\w./-]+)', test)
    return found[1] if found and found[1] != "nil" else ""


def _option(command: str, flags: str) -> str:
    """Return the value of an option. The last one wins."""
    values = re.findall(rf"""\s(?:{flags})[ =]+["']?([\w.,/-]+)""", command)
    return values[-1] if values else ""


def _levels(test: str, command: str) -> tuple[str, ...]:
    listed = re.search(r":consistency-models\s+(?:[\[(]|#\{)([\w\s,:+.-]*)", test)
    text = listed[1] if listed else _entry(test, "expected-consistency-model")
    text = text or _option(command, "--consistency-models|--expected-consistency-model")
    return tuple(re.findall(r"[\w+.-]+", text))


def _cause(lines: list[str]) -> str:
    """Return the first sentence of the exception that follows the message about a crash."""
    if len(lines) < 2:
        return "no cause was logged"
    sentence = EXCEPTION_CLASS.sub("", lines[1].strip()).partition(". ")[0]
    return shorten("".join(filter(str.isprintable, sentence)))
