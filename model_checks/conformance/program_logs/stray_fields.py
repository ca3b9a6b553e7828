"""Finds a field of the state that a line has beside ``action``, instead of in ``state``.

Such a key may be the logger's own, as ``level`` and ``time`` often are, so it cannot make a log invalid. But if its
value is not the model's, it may also show a bug, and the log is not valid either.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any

from model_checks.conformance.program_logs.logged_step import LoggedStep, json_text
from model_checks.conformance.program_logs.values import Unnamed, folded, matches, record_fields, resolve
from model_checks.conformance.program_logs.writers import WRITER_KEY
from model_checks.counterexamples.notation import text_of


def stray_field(step: LoggedStep, action: Any, state: Any, split_by: Any, unnamed: list[Unnamed]) -> str | None:
    """Return a reason if a key of the line has the name of a field of the state after it, and another value."""
    fields = (state if isinstance(state, Mapping) else record_fields(state)) or {}
    for key, name in _namesakes(tuple(step.others), tuple(fields)):
        if folded(key) in _claimed(step, action, split_by) or matches(step.others[key], fields[name], unnamed):
            continue
        return (
            f"line {step.line} has {json_text(key)} beside the action, where it is not checked: it is "
            f"{json_text(step.others[key])}, but state.{name} is {text_of(fields[name])} in the model. Move it into "
            f'"state". If the key means something else, rename it, or add "state": {json_text({name: "_"})}'
        )
    return None


@lru_cache(maxsize=1024)
def _namesakes(keys: tuple[str, ...], fields: tuple[Any, ...]) -> list[tuple[str, str]]:
    names = [name for name in fields if isinstance(name, str)]
    return [(key, name) for key in keys if (name := resolve(key, names)) is not None]


def _claimed(step: LoggedStep, action: Any, split_by: Any) -> Iterator[str]:
    """Yield the keys that have another meaning in this line, or whose field is in ``state``."""
    yield WRITER_KEY
    yield folded(str(split_by))
    yield from map(folded, step.arguments_among_others(action))
    if isinstance(step.state, dict):
        yield from map(folded, step.state)
