"""A path as a file: small, readable, and replayed on every reading.

Theory of operation
-------------------
A file names the profile, the specification and its constants, and then only the actions; states are computed anew.
Every step has a digest of everything before it: the head of the file, the actions and all states. So a file is read as
the path that was written, or not at all. If the specification or the file has changed, reading stops at the first step
that differs. The error says whether the action is no longer enabled there (and which guard failed) or leads to another
state.

Actions are found among the enabled ones by their text; nothing in a file is executed, and no class is built from it
other than the specification's own values of constants.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable
from pathlib import Path as File
from typing import Any

import msgspec

from model_checks.counterexamples.behavior import behaviour
from model_checks.counterexamples.disabled_actions import Answer, vocabulary_of, why
from model_checks.counterexamples.notation import NotationError, Vocabulary, action_text, digest_of, fields_of, text_of
from model_checks.counterexamples.property_results import broken, judge
from model_checks.counterexamples.subject import Subject
from model_checks.explorer.result import Path

FORMAT = "telegraft-path-1"

FILE_MAX_BYTES = 32 * 1024 * 1024
"""Paths have some hundred steps of some hundred bytes; a simulation's longest is far below this."""


ANEW = "take the original, or make a new one with `telegraft model check` or `telegraft model explore`"


class PathFileError(Exception):
    """The file is no path file, or does not fit the present specification. ``step``: the first that differs."""

    def __init__(self, message: str, step: int | None = None) -> None:
        super().__init__(message if step is None else f"step {step}: {message}")
        self.step = step


class StepRecord(msgspec.Struct, forbid_unknown_fields=True):
    action: str
    digest: str


class PathRecord(msgspec.Struct, forbid_unknown_fields=True):
    """The file. ``constants`` are numbers, true, false, null, or the text of any other value."""

    format: str
    profile: str
    specification: str
    constants: dict[str, int | bool | str | None]
    head: str
    start: str
    steps: list[StepRecord]
    loop: int | None = None
    stays: bool = False
    violated: list[str] = []


# --- writing ---------------------------------------------------------------------------------------------------------


def dumps(subject: Subject, path: Path) -> str:
    """The file as text, one step on each line."""
    told = behaviour(path)
    record = PathRecord(
        format=FORMAT,
        profile=subject.profile,
        specification=subject.specification_name(),
        constants=_constants_out(subject.constants),
        head="",
        start="",
        steps=[],
        loop=told.loop,
        stays=told.stays,
        violated=[status.checked.name for status in broken(judge(subject.specification, subject.constants, told))],
    )
    record.head = _head(record)
    record.start = digest = digest_of(record.head, text_of(told.states[0]))
    for action, state in zip(told.actions, told.states[1:], strict=True):
        digest = digest_of(digest, action_text(action), text_of(state))
        record.steps.append(StepRecord(action_text(action), digest))
    fields = msgspec.to_builtins(record)
    steps = ",\n".join(f"    {json.dumps(step, ensure_ascii=False)}" for step in fields["steps"])
    lines = [
        f'  "{name}": ' + (f"[\n{steps}\n  ]" if name == "steps" and steps else json.dumps(value, ensure_ascii=False))
        for name, value in fields.items()
    ]
    return "{\n" + ",\n".join(lines) + "\n}\n"


def write(file: File, subject: Subject, path: Path) -> None:
    file.write_text(dumps(subject, path), encoding="utf-8")


def _constants_out(constants: Any) -> dict[str, int | bool | str | None]:
    fields = fields_of(constants)
    if fields is None:
        fields = {} if constants is None else {"constants": constants}
    return {name: value if _is_json(value) else text_of(value) for name, value in fields.items()}


def _is_json(value: Any) -> bool:
    return value is None or type(value) in (bool, int)


def _head(record: PathRecord) -> str:
    """The digest of everything before the steps, except ``violated``, which is computed anew."""
    constants = [f"{name}={json.dumps(value)}" for name, value in record.constants.items()]
    loop = json.dumps([record.loop, record.stays])
    return digest_of(record.format, record.profile, record.specification, loop, *constants)


# --- reading ---------------------------------------------------------------------------------------------------------


def read(file: File, find: Callable[[str], Subject]) -> tuple[Subject, Path]:
    """The path of a file, run again. ``find`` gives the subject of a profile's name, or raises ``LookupError`` with a
    message. Raises ``PathFileError`` or ``OSError``."""
    if file.stat().st_size > FILE_MAX_BYTES:
        raise PathFileError(f"it has more than {FILE_MAX_BYTES:,} bytes: this is no path of the model checker")
    return loads(file.read_bytes(), find)


def loads(data: bytes | str, find: Callable[[str], Subject]) -> tuple[Subject, Path]:
    """As ``read``, from the contents of a file."""
    record = _record(data)
    if _head(record) != record.head:
        raise PathFileError(f"its profile, specification, constants or loop were changed after it was written; {ANEW}")
    try:
        subject = find(record.profile)
    except LookupError as error:
        raise PathFileError(str(error.args[0]) if error.args else f"no profile is named {record.profile}") from None
    if subject.specification_name() != record.specification:
        raise PathFileError(
            f"it is of {record.specification}, but the profile {record.profile} is now of "
            f"{subject.specification_name()}"
        )
    own = subject.constants
    subject = subject._replace(constants=_constants_in(record, subject))
    try:
        path = _run(record, subject)
        if subject.constants != own:
            judge(subject.specification, subject.constants, behaviour(path))  # so that stories can rely on it
    except PathFileError:
        raise
    except Exception as error:
        if subject.constants == own:
            raise  # not the fault of the file
        raise PathFileError(
            f"the specification cannot do anything with its constants ({type(error).__name__}: {error}); {ANEW}"
        ) from error
    return subject, path


def _record(data: bytes | str) -> PathRecord:
    try:
        record = msgspec.json.decode(data, type=PathRecord)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise PathFileError(f"it is no path of the model checker: {error}") from None
    if record.format != FORMAT:
        raise PathFileError(f"its format is {record.format!r}, and this version reads {FORMAT!r}")
    return record


def _constants_in(record: PathRecord, subject: Subject) -> Any:
    """The constants of the file. Constants that the specification got later are those of the profile."""
    vocabulary = Vocabulary(subject.specification)
    vocabulary.meet(subject.constants)
    try:
        given = {
            name: vocabulary.value(value) if isinstance(value, str) else value
            for name, value in record.constants.items()
        }
    except NotationError as error:
        raise PathFileError(f"its constants cannot be read: {error}") from None
    present = fields_of(subject.constants)
    if present is None:
        return given.get("constants")
    unknown = sorted(given.keys() - present.keys())
    if unknown:
        raise PathFileError(f"the specification has no constant {', '.join(unknown)} any more")
    if isinstance(subject.constants, tuple):
        return type(subject.constants)(**{**present, **given})
    return dataclasses.replace(subject.constants, **given)


def _run(record: PathRecord, subject: Subject) -> Path:
    specification, constants = subject.specification, subject.constants
    starts = [s for s in specification.initial(constants) if digest_of(record.head, text_of(s)) == record.start]
    if not starts:
        raise PathFileError("the specification begins otherwise now: none of its initial states is that of the file", 0)
    states: list[Any] = [starts[0]]
    actions: list[Any] = []
    digest = record.start
    for number, step in enumerate(record.steps, 1):
        action = _enabled(subject, states, actions, step.action, number)
        after = specification.step(constants, states[-1], action)
        digest = digest_of(digest, step.action, text_of(after))
        if digest != step.digest:
            raise PathFileError(
                f"{step.action} leads to another state than when the file was written; the specification or the file "
                "has changed since",
                number,
            )
        states.append(after)
        actions.append(action)
    return _closed(record, states, actions)


def _enabled(subject: Subject, states: list[Any], actions: list[Any], text: str, number: int) -> Any:
    enabled = subject.specification.actions(subject.constants, states[-1])
    named = [action for action in enabled if action_text(action) == text]
    if len(named) == 1:
        return named[0]
    if named:
        raise PathFileError(f"{text} is the text of {len(named)} enabled actions: it must tell them apart", number)
    try:
        wanted = vocabulary_of(subject, states, actions).action(text)
    except NotationError as error:
        raise PathFileError(str(error), number) from None
    said = why(subject, states[-1], wanted)
    if said.answer is Answer.ENABLED:
        raise PathFileError(f"the action is now written {action_text(wanted)}, and in the file {text}", number)
    raise PathFileError(said.text(), number)


def _closed(record: PathRecord, states: list[Any], actions: list[Any]) -> Path:
    if record.loop is None:
        return Path(tuple(states), tuple(actions))
    if record.stays:
        if record.loop != len(states) - 1:
            raise PathFileError("a path that stays where it is for ever returns to its last state", len(actions))
        return Path(tuple(states), (*actions, None), record.loop)
    if not 0 <= record.loop < len(actions) or states[-1] != states[record.loop]:
        raise PathFileError(f"the last step does not lead back to step {record.loop}", len(actions))
    return Path(tuple(states[:-1]), tuple(actions), record.loop)
