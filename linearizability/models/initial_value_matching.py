"""Matches an initial value, given as JSON, with the values that a history recorded.

JSON has no keywords, tags or sets, and its keys are strings. So ``"a"`` may stand for ``:a`` or ``#uuid "a"``, ``[1]``
for ``#{1}``, the key ``"1"`` for 1 and the key ``":a"`` for ``:a``. A value stands for itself if the history contains
it, and otherwise for the first recorded value with that JSON form.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from linearizability.history import Operation
from linearizability.model import ModelError
from linearizability.values import ByContent, Keyword, Tagged, as_key, equal, field_name, literal, value_key
from linearizability.values.maps import MAP_TYPES

COLLECTIONS = (list, tuple, set, frozenset)

STRINGS = (str, Keyword, Tagged)
"""The types that a JSON string may stand for."""


def require_initial(is_valid: bool, name: str, initial: Any, advice: str) -> None:
    """Raise ``ModelError`` unless ``initial`` is a valid initial value for the object ``name``."""
    if not is_valid:
        raise ModelError(f"{name} cannot start with {literal(initial)}. {advice}")


def match_values(given: Any, operations: Sequence[Operation]) -> Any:
    """Replace a list's elements or a dict's values with their form in the history. Return other types unchanged."""
    if isinstance(given, MAP_TYPES):
        return dict(zip(given, match_values(list(given.values()), operations), strict=True))
    if not isinstance(given, list | tuple) or not any(isinstance(value, (str, list, *MAP_TYPES)) for value in given):
        return given

    candidates = _recorded_forms(given, operations)

    def match(value: Any) -> Any:
        forms = candidates[_json_key(value)]
        if value_key(value) in forms:
            return value
        return next((recorded for recorded in forms.values() if _is_json_form(value, recorded)), value)

    return [match(value) for value in given]


def _recorded_forms(given: Sequence[Any], operations: Sequence[Operation]) -> dict[Hashable, dict[Hashable, Any]]:
    """Map the JSON key of each given value to the distinct values in the history that have the same one."""
    candidates: dict[Hashable, dict[Hashable, Any]] = {_json_key(value): {} for value in given}
    kinds = STRINGS if all(isinstance(value, str) for value in given) else (*STRINGS, *MAP_TYPES, *COLLECTIONS)
    for op in operations:
        for value in _nested_values((*op.input[1:], op.output) if type(op.input) is tuple else (op.input, op.output)):
            if isinstance(value, kinds) and (forms := candidates.get(_json_key(value))) is not None:
                forms.setdefault(value_key(value), value)
    return candidates


def match_keys(given: Any, keys: Iterable[Any]) -> Any:
    """Replace the keys of a dict with their form in the history. Return other types unchanged."""
    if not isinstance(given, Mapping):
        return given
    recorded = dict.fromkeys(map(as_key, keys))
    by_name: dict[str, Hashable] = {repr(key): key for key in recorded if isinstance(key, Keyword)}
    by_name |= {field_name(_unwrapped(key)): key for key in reversed(recorded)}
    return {name if name in recorded else by_name.get(name, name): value for name, value in given.items()}


def _nested_values(value: Any) -> Iterator[Any]:
    """Yield the values nested in a collection, at every depth."""
    for part in value.values() if isinstance(value, MAP_TYPES) else value:
        yield part
        if isinstance(part, (*MAP_TYPES, *COLLECTIONS)):
            yield from _nested_values(part)


def _unwrapped(value: Any) -> Any:
    return _unwrapped(value.value) if isinstance(value, ByContent | Tagged) else value


def _json_key(value: Any) -> Hashable:
    """Return a hash key that is equal for a value and its JSON form. It ignores the order of elements."""
    value = _unwrapped(value)
    if isinstance(value, COLLECTIONS):
        keys = list(map(_json_key, value))  # not inside ``Counter``, whose frames would add up at every level
        return list, frozenset(Counter(keys).items())
    if isinstance(value, MAP_TYPES):
        return dict, frozenset((field_name(name), _json_key(field)) for name, field in value.items())
    return value.name if isinstance(value, Keyword) else value_key(value)


def _is_json_form(given: Any, recorded: Any) -> bool:
    """Return whether ``given`` is the JSON form of ``recorded``."""
    recorded = _unwrapped(recorded)
    if isinstance(given, list) and isinstance(recorded, COLLECTIONS) and len(given) == len(recorded):
        if isinstance(recorded, list | tuple):
            return all(map(_is_json_form, given, recorded))
        return all(any(_is_json_form(one, element) for one in given) for element in recorded)
    if isinstance(given, MAP_TYPES) and isinstance(recorded, MAP_TYPES):
        fields = {field_name(name): field for name, field in recorded.items()}
        return given.keys() == fields.keys() and all(_is_json_form(given[name], fields[name]) for name in given)
    return equal(given, recorded) or (isinstance(recorded, Keyword) and given == recorded.name)
