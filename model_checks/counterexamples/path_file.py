"""Saves a path as a small JSON file, and replays it on loading.

A file holds the profile, specification, constants and actions; states are recomputed. Each step carries a digest of the
header and all actions and states so far. If the specification or the file has changed, loading stops at the first step
that differs and reports the failed guard or the changed state.

Actions are looked up by text among the enabled ones. Nothing in a file is executed, and only the specification's own
value classes are constructed from it.
"""

import dataclasses
import json
from collections.abc import Callable
from enum import Enum
from pathlib import Path as File
from types import NoneType
from typing import Any

import msgspec

from linearizability.values.named_tuples import exact
from telegraft.model_checks.counterexamples.disabled_actions import Enablement, explain_action, vocabulary_of
from telegraft.model_checks.counterexamples.property_results import evaluate_properties, violations
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.notation import (
    NotationError,
    Vocabulary,
    action_name,
    action_parameters,
    action_text,
    digest_of,
    fields_of,
    standard_fields_of,
    text_of,
    written_fields,
)
from telegraft.model_checks.explorer.result import Path, to_behavior

FORMAT = "telegraft-path-1"

MODEL_FILE = "telegraft_model_file"
"""The module name of every user's model, so that one in ``queue.py`` does not replace the standard library's."""

FILE_MAX_BYTES = 32 * 1024 * 1024
"""Far above any real path, which has a few hundred steps of a few hundred bytes."""


RECREATE_HINT = "restore the original, or create a new one with `telegraft model check` or `telegraft model explore`"


class PathFileError(Exception):
    """A file is not a valid saved path, or its replay diverges from the specification at step number ``step``."""

    def __init__(self, message: str, step: int | None = None) -> None:
        super().__init__(message if step is None else f"step {step}: {message}")
        self.step = step


class StepRecord(msgspec.Struct, forbid_unknown_fields=True):
    action: str
    digest: str


class PathRecord(msgspec.Struct, forbid_unknown_fields=True):
    """The schema of a path file. Constants that are not JSON scalars are stored as text (see ``notation``)."""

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


def dumps(model: ModelInstance, path: Path) -> str:
    """Return the contents of a path file, with one step per line."""
    unrolled = to_behavior(path)
    record = PathRecord(
        format=FORMAT,
        profile=model.profile,
        specification=model.specification_name(),
        constants=_encode_constants(model),
        head="",
        start="",
        steps=[],
        loop=unrolled.loop,
        stays=unrolled.stutters,
        violated=[
            status.checked.name
            for status in violations(evaluate_properties(model.specification, model.constants, unrolled))
        ],
    )

    # Each digest covers the one before, so a replay can name the first step that differs.
    record.head = _header_digest(record)
    digest = digest_of(record.head, text_of(unrolled.states[0]))
    record.start = digest
    for action, state in zip(unrolled.actions, unrolled.states[1:], strict=True):
        digest = digest_of(digest, action_text(action), text_of(state))
        record.steps.append(StepRecord(action_text(action), digest))

    fields = msgspec.to_builtins(record)
    steps = ",\n".join(f"    {json.dumps(step, ensure_ascii=False)}" for step in fields["steps"])
    lines = [
        f'  "{name}": ' + (f"[\n{steps}\n  ]" if name == "steps" and steps else json.dumps(value, ensure_ascii=False))
        for name, value in fields.items()
    ]
    return "{\n" + ",\n".join(lines) + "\n}\n"


def write(file: File, model: ModelInstance, path: Path) -> None:
    file.write_text(dumps(model, path), encoding="utf-8")


def _encode_constants(model: ModelInstance, text: Callable[[Any], str] = text_of) -> dict[str, int | bool | str | None]:
    constants = model.constants
    fields = standard_fields_of(constants)
    if model.specification_name() == MODEL_FILE and type(constants) is not type(default_constants(model.specification)):
        fields = None  # the file has no record to put the fields back into
    if fields is None:
        fields = {} if constants is None else {"constants": constants}
    fixed = getattr(model.specification, "FIXED_BY_PROFILE", ())
    return {
        name: value if type(value) in (NoneType, bool, int) else text(value)
        for name, value in fields.items()
        if name not in fixed
    }


def default_constants(module: Any) -> Any:
    """Return the constants that a model file defines, or None."""
    return getattr(module, "CONSTANTS", None)


def _header_digest(record: PathRecord) -> str:
    """Return the digest of the file's header. The ``violated`` field is excluded because it is recomputed."""
    constants = [f"{name}={json.dumps(value)}" for name, value in record.constants.items()]
    loop = json.dumps([record.loop, record.stays])
    return digest_of(record.format, record.profile, record.specification, loop, *constants)


# --- reading ---------------------------------------------------------------------------------------------------------


def read(file: File, find: Callable[[str], ModelInstance]) -> tuple[ModelInstance, Path]:
    """Load and replay a path file. Raises ``PathFileError`` or ``OSError``.

    ``find`` returns the model for a profile name, or raises ``LookupError`` with a message.
    """
    if file.stat().st_size > FILE_MAX_BYTES:
        raise PathFileError(f"it has more than {FILE_MAX_BYTES:,} bytes, so it is not a path file")
    return loads(file.read_bytes(), find)


def loads(data: bytes | str, find: Callable[[str], ModelInstance]) -> tuple[ModelInstance, Path]:
    """Replay a path from the contents of a file; see ``read``."""
    record = _decode(data)
    if _header_digest(record) != record.head:
        raise PathFileError(
            f"its profile, specification, constants or loop were changed after it was written; {RECREATE_HINT}"
        )

    try:
        model = find(record.profile)
    except LookupError as error:
        if record.specification == MODEL_FILE:
            raise PathFileError(
                f"it is a path of the model file {record.profile!r}; name that file with --model"
            ) from None
        raise PathFileError(str(error.args[0]) if error.args else f"no profile is named {record.profile}") from None
    if model.specification_name() != record.specification:
        raise PathFileError(
            f"it was written for {record.specification}, but profile {record.profile} now uses "
            f"{model.specification_name()}"
        )

    profile_constants = model.constants
    model = model._replace(constants=_decode_constants(record, model))
    try:
        path = _replay(record, model)
        if model.constants != profile_constants:  # fail here rather than when rendering
            evaluate_properties(model.specification, model.constants, to_behavior(path))
    except PathFileError:
        raise
    except Exception as error:
        if model.constants == profile_constants:
            raise  # not caused by the file
        raise PathFileError(
            f"the specification fails with its constants ({type(error).__name__}: {error}); {RECREATE_HINT}"
        ) from error
    return model, path


def _decode(data: bytes | str) -> PathRecord:
    try:
        record = msgspec.json.decode(data, type=PathRecord)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise PathFileError(f"not a path file: {error}") from None
    if record.format != FORMAT:
        raise PathFileError(f"its format is {record.format!r}, and this version reads {FORMAT!r}")
    return record


def _decode_constants(record: PathRecord, model: ModelInstance) -> Any:
    """Return the file's constants. Constants added since it was written take the profile's values."""
    if record.constants in (_encode_constants(model), _encode_constants(model, _former_text)):
        return model.constants  # a model file's constants may be of any type
    vocabulary = Vocabulary(model.specification)
    vocabulary.learn_classes(model.constants)
    present = standard_fields_of(model.constants)
    examples = {"constants": model.constants, **(present or {})}
    try:
        given = {
            name: vocabulary.value(value, examples.get(name)) if isinstance(value, str) else value
            for name, value in record.constants.items()
        }
    except NotationError as error:
        raise PathFileError(f"its constants cannot be read: {error}") from None
    if present is None or (given.keys() == {"constants"} and "constants" not in present):
        return given.get("constants")
    unknown = sorted(given.keys() - present.keys())
    if unknown:
        raise PathFileError(f"the specification has no constant {', '.join(unknown)} any more")
    if isinstance(model.constants, tuple):
        return type(model.constants)(**{**present, **given})
    return dataclasses.replace(model.constants, **given)


def _replay(record: PathRecord, model: ModelInstance) -> Path:
    specification = model.specification
    constants = model.constants
    starts = [s for s in specification.initial(constants) if digest_of(record.head, text_of(s)) == record.start]
    if not starts:
        raise PathFileError("the file's initial state is not an initial state of the specification", 0)
    states: list[Any] = [starts[0]]
    actions: list[Any] = []
    digest = record.start
    for number, step in enumerate(record.steps, 1):
        action = _find_enabled(model, states, actions, step.action, number)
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
    return _close_loop(record, states, actions)


def _find_enabled(model: ModelInstance, states: list[Any], actions: list[Any], text: str, number: int) -> Any:
    enabled = list(model.specification.actions(model.constants, states[-1]))
    named = [action for action in enabled if action_text(action) == text]
    named = named or [action for action in enabled if _former_action_text(action) == text]
    if len(named) == 1:
        return named[0]
    if named:
        raise PathFileError(f"{text} is the text of {len(named)} enabled actions, so it is ambiguous", number)
    try:
        wanted = vocabulary_of(model, states, actions).action(text)
    except NotationError as error:
        raise PathFileError(str(error), number) from None
    explanation = explain_action(model, states[-1], wanted)
    if explanation.enablement is Enablement.ENABLED:
        raise PathFileError(f"the action is now written {action_text(wanted)}, and in the file {text}", number)
    raise PathFileError(explanation.text(), number)


def _former_text(value: Any) -> str:
    """Before 0.9, only named tuples and dataclasses had fields, and any other object was written as its ``repr``."""
    return text_of(
        value,
        lambda part: None if standard_fields_of(part) is None else written_fields(part),
        lambda part: f"{type(part).__name__}.{part.name}" if isinstance(part, Enum) else repr(part),
    )


def _former_action_text(action: Any) -> str:
    """Before 0.9, no member of an enum named an action, and the records of libraries had no parameters."""
    parameters = list(action_parameters(action).values())
    first = action[0] if type(action) is tuple and action else getattr(action, "name", None)
    name = type(action).__name__ if isinstance(first, Enum) else action_name(action)
    if type(action) is tuple and isinstance(first, Enum):
        parameters = [action]
    if fields_of(action) and standard_fields_of(action) is None:
        parameters = []
    return f"{name}({', '.join(map(_former_text, parameters))})".removesuffix("()")


def _close_loop(record: PathRecord, states: list[Any], actions: list[Any]) -> Path:
    if record.loop is None:
        return Path(tuple(states), tuple(actions))
    if record.stays:
        if record.loop != len(states) - 1:
            raise PathFileError("a stuttering path must loop to its last state", len(actions))
        return Path(tuple(states), (*actions, None), record.loop)
    if not 0 <= record.loop < len(actions) or exact(states[-1]) != exact(states[record.loop]):
        raise PathFileError(f"the last step does not lead back to step {record.loop}", len(actions))
    return Path(tuple(states[:-1]), tuple(actions), record.loop)
