"""Reads the log of a program, with one JSON object per step."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any

from linearizability.formats.files import numbered_lines, open_history
from linearizability.formats.jsonl import LimitedDecoder, TooDeep
from linearizability.history import HistoryError
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.values import ANY, resolve
from telegraft.model_checks.explorer.notation import NotationError, Vocabulary

FORMAT = 'Write one object per line, such as {"action": "Tell", "args": [2]}'

MAX_DEPTH = 200
"""Less than in a history, because formatting a logged value needs more frames per level."""

CACHED_ACTIONS = 4096
CACHED_LAYOUTS = 1024
"""For how many sequences of keys the meaning of each key is remembered."""

FILTER = (
    "jq -Rr '. as $line | select(try (fromjson | objects | with_entries(.key |= ascii_downcase).action) "
    r"""catch ($line | test("^[{](\"|$)|\"action\""; "i")))'"""
)
"""Removes other messages from a log. It keeps a torn step, and copies lines as text because jq rounds long numbers."""

ActionParser = Callable[[str], tuple[str, tuple[Any, ...], dict[str, Any]]]

_other_spelling = lru_cache(CACHED_LAYOUTS)(resolve)
_DECODER = LimitedDecoder(MAX_DEPTH)


class NoStep(NotationError):
    """A line may be another message of the program."""


class LogReader:
    """Reads a log up to its first unusable line. The steps before that line can still make the log invalid."""

    def __init__(self, path: Path, vocabulary: Vocabulary) -> None:
        self._path = path
        self._parse_action = lru_cache(CACHED_ACTIONS)(vocabulary.call)
        self.error: HistoryError | None = None  # why the reading ended early
        self.total_steps: int | None = None  # known once the file was read to its end

    def steps(self) -> Iterator[LoggedStep]:
        return (step for _, step in self.lines())

    def lines(self) -> Iterator[tuple[str, LoggedStep]]:
        """Yield the text and the step of each line, from the start of the file."""
        source = str(self._path)
        count = 0
        try:
            with open_history(self._path) as file:
                for number, line in numbered_lines(file, source):
                    text = line.removeprefix("\ufeff").strip()  # joined files have several byte-order marks
                    if text:
                        count += 1
                        yield text, self.step(number, text)
            self.total_steps = count
        except HistoryError as error:
            self.error = error
        except IsADirectoryError:
            self.error = HistoryError("the folder has no *.jsonl or *.ndjson file", source=source)
        except OSError as error:
            self.error = HistoryError(f"cannot be read: {error.strerror or error}", source=source)

    def step(self, number: int, text: str) -> LoggedStep:
        """Parse one line. Raises ``HistoryError``."""
        try:
            return _step(number, _record(text), self._parse_action)
        except NotationError as error:
            advice = f"{FORMAT}. To remove other messages, use {FILTER}" if isinstance(error, NoStep) else FORMAT
            raise HistoryError(str(error), source=str(self._path), line=number, advice=advice) from None


def _record(text: str) -> dict[str, Any]:
    if text == "[" or text.startswith("[{"):
        raise NotationError("the log is a JSON array, which `jq -c '.[]'` converts")
    if text == "{":
        raise NotationError("the object does not end on this line; `jq -c .` converts indented JSON")
    try:
        record = _DECODER.decode(text)
    except json.JSONDecodeError as error:
        raise NoStep(f"the line is not JSON ({error.msg}: column {error.colno})") from None
    except TooDeep as error:
        raise NotationError(str(error)) from None
    except ValueError:
        raise NotationError("a value is too long") from None
    if not isinstance(record, dict):
        raise NoStep("the line is not a JSON object")
    return record


def _step(number: int, record: dict[str, Any], parse_action: ActionParser) -> LoggedStep:
    action = _take(record, "action")
    arguments = _take(record, "args")
    state = _take(record, "state")
    if action is None:
        raise NoStep('the line has no "action"')
    if not isinstance(action, str) or not action.strip():
        raise NotationError('"action" must be a string that names an action')

    action = action.strip()
    name = action
    positional: tuple[Any, ...] = ()
    named: dict[str, Any] = {}
    if "(" in action or action.startswith("'"):
        if arguments not in (None, [], {}):
            raise NotationError('both "action" and "args" have arguments')
        name, positional, named = parse_action(action)
    elif isinstance(arguments, dict):
        named = arguments
    elif isinstance(arguments, list):
        positional = tuple(arguments)
    elif arguments is not None:
        positional = (arguments,)
    known = ANY if state in (None, {}) else state
    return LoggedStep(number, action, name, positional, named, known, record, has_empty_state=state == {})


def _take(record: dict[str, Any], name: str) -> Any:
    key = name if name in record else _other_spelling(name, tuple(record))
    return None if key is None else record.pop(key)
