"""Finds a field of the state that a line has beside ``action``, instead of in ``state``, as ``sent`` or ``state.sent``.

Such a key may be the logger's own, as ``level`` and ``time`` often are, so it cannot make a log invalid. But if its
value is not the model's, it may also show a bug, and the log is not valid either.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep, json_text
from telegraft.model_checks.conformance.program_logs.values import (
    Unnamed,
    as_logged,
    folded,
    matches,
    record_fields,
    resolve,
)
from telegraft.model_checks.conformance.program_logs.writers import WRITER_KEY
from telegraft.model_checks.explorer.notation import text_of

_MISSING = sentinel("_MISSING")


def stray_field(step: LoggedStep, action: Any, state: Any, split_by: Any, unnamed: list[Unnamed]) -> str | None:
    """Return a reason if a key of the line has the name of a field of the state after it, and another value."""
    fields = state_fields(state)
    for key, name, path in namesakes(tuple(step.others), tuple(fields)):
        if folded(key) in _claimed(step, action, split_by):
            continue
        if isinstance(step.state, dict) and folded(name) in map(folded, step.state):
            continue
        part = _part_at(fields[name], path)
        if part is not _MISSING and matches(step.others[key], part, unnamed):
            continue
        return (
            f"line {step.line} has {json_text(key)} beside the action, where it is not checked: it is "
            f"{json_text(step.others[key])}, but state.{name} is {text_of(fields[name])} in the model. Move it into "
            f'"state". If the key means something else, rename it, or add "state": {json_text({name: "_"})}'
        )
    return None


def state_fields(state: Any) -> Mapping[Any, Any]:
    return (state if isinstance(state, Mapping) else record_fields(state)) or {}


@lru_cache(maxsize=1024)
def namesakes(keys: tuple[str, ...], fields: tuple[Any, ...]) -> list[tuple[str, str, list[str]]]:
    """Return each key that names a field, with that field and the path to a part of it, as in ``state.log.0``."""
    names = [name for name in fields if isinstance(name, str)]
    found: list[tuple[str, str, list[str]]] = []
    for key in keys:
        first, *path = key.split(".")
        if (name := resolve(key, names)) is not None:
            found.append((key, name, []))
        elif folded(first) == "state" and path and (name := resolve(path[0], names)) is not None:
            found.append((key, name, path[1:]))
    return found


def _part_at(value: Any, path: Sequence[str]) -> Any:
    for key in path:
        parts = _parts(value)
        name = resolve(key, parts)
        if name is None:
            return _MISSING
        value = parts[name]
    return value


def _parts(value: Any) -> Mapping[str, Any]:
    if isinstance(value, Mapping):
        return {str(as_logged(key)): inner for key, inner in value.items()}
    if (fields := record_fields(value)) is not None:
        return fields
    return {str(index): inner for index, inner in enumerate(value)} if isinstance(value, Sequence) else {}


def _claimed(step: LoggedStep, action: Any, split_by: Any) -> Iterator[str]:
    """Yield the keys that have another meaning in this line."""
    yield WRITER_KEY
    yield folded(str(split_by))
    yield from map(folded, step.arguments_among_others(action))
