"""Reads the log of a program, with one JSON object per step."""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import IO, Any

from linearizability.formats.files import encoding_error, open_history
from linearizability.formats.jsonl import LimitedDecoder, TooDeep
from linearizability.history import HistoryError
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep, json_text
from telegraft.model_checks.conformance.program_logs.values import ANY, resolve
from telegraft.model_checks.explorer.notation import NotationError, Vocabulary

FORMAT = 'Write one object per line, such as {"action": "Tell", "args": [2]}'

MAX_DEPTH = 200
"""Less than in a history, because formatting a logged value needs more frames per level."""

MAX_LINE_BYTES = 16 << 20
"""Far less than in a history, where one line may have all records."""

MAX_NAMED_KEYS = 10
SEARCHED_LINES = 10_000
"""How far a step is sought if a log begins with another line."""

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
                texts = _texts(file, source)
                for number, text in texts:
                    try:
                        step = self.step(number, text)
                    except NotationError as error:
                        has_messages = isinstance(error, NoStep) and (count > 0 or _has_step(texts))
                        advice = f"{FORMAT}. To remove other messages, use {FILTER}" if has_messages else FORMAT
                        raise HistoryError(str(error), source=source, line=number, advice=advice) from None
                    count += 1
                    yield text, step
            self.total_steps = count
        except HistoryError as error:
            self.error = error
        except IsADirectoryError:
            self.error = HistoryError("the folder has no *.jsonl or *.ndjson file", source=source)
        except OSError as error:
            self.error = HistoryError(f"cannot be read: {error.strerror or error}", source=source)

    def step(self, number: int, text: str) -> LoggedStep:
        """Parse one line. Raises ``NotationError``."""
        return _step(number, _record(text), self._parse_action)


def is_step(line: str) -> bool:
    """Return whether a line is an object with an action, whatever else is wrong with it."""
    try:
        return isinstance(_take(_record(_stripped(line)), "action"), str)
    except NotationError:
        return False


def _stripped(line: str) -> str:
    return line.removeprefix("\ufeff").strip()  # joined files have several byte-order marks


def _texts(file: IO[bytes], source: str) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that is not blank. Raises ``HistoryError``."""
    for number, line in enumerate(iter(partial(file.readline, MAX_LINE_BYTES + 1), b""), 1):
        if len(line) > MAX_LINE_BYTES:
            fault = f"the line is longer than {MAX_LINE_BYTES >> 20} MiB"
            advice = "Write one step per line. If a crash has left zeros at the end, remove them"
            raise HistoryError(fault, source=source, line=number, advice=advice)
        try:
            text = _stripped(line.decode())
        except UnicodeDecodeError as error:
            raise encoding_error(source, number, error.start) from None
        if text:
            yield number, text


def _has_step(texts: Iterator[tuple[int, str]]) -> bool:
    """Without a step, ``FILTER`` would leave nothing of a log."""
    with suppress(HistoryError):
        return any(is_step(text) for _, text in islice(texts, SEARCHED_LINES))
    return False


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
    if action is None:
        keys = ", ".join(map(json_text, islice(record, MAX_NAMED_KEYS)))
        raise NoStep(f'the line has no "action"; its keys are {keys}' if keys else 'the line has no "action"')
    arguments = _take(record, "args")
    state = _take(record, "state")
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
