"""Decides whether a built-in model of one object applies to each ``Operation.key``, if nobody has asked for that.

A key names an object if different operations share it, such as a write and a read. Otherwise it may also identify a
request or a message. If every kind of operation has such keys, the verdict must not depend on what it means. That
also holds for a user's model that does not read them. The exception is a valid history whose many successful
operations all have different keys: those identify requests.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from linearizability.history import OK, HistoryError, Operation
from linearizability.model import INITIAL, Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.keyed import Keyed
from linearizability.recording_mistakes.key_shapes import Evidence, find_keys
from linearizability.subclass_overrides import own_methods
from linearizability.values import as_key, is_transaction
from linearizability.verdict import Verdict

SPANNING_KEYS = frozenset(("txn", "send", "poll", "transfer", "generate"))
"""Operations that name their own keys or concern all. Splitting them by another key could hide a violation."""

MIN_REQUEST_IDS = 10
"""Fewer keys may all differ by chance, although they name objects."""


def is_one_object(model: Model[Any]) -> bool:
    """Return whether a model is built in, and does not read the keys by itself."""
    while isinstance(model, ModelWrapper) and not isinstance(model, Keyed):
        model = model.model
    path = type(model).__module__.split(".")
    is_built_in = path[:2] == ["linearizability", "models"] and "tests" not in path
    reads_keys = isinstance(model, Keyed) or "key" in model.reads_fields or model.name == "list-append"
    return is_built_in and not reads_keys


def with_recorded_keys(model: Model[Any], operations: Sequence[Operation]) -> Model[Any]:
    """Return the model for each key if the keys name several objects; else ``model``."""
    return Keyed(model, "key") if is_one_object(model) and keys_name_objects(operations) else model


def keys_name_objects(operations: Sequence[Operation]) -> bool:
    if not _names_with_keys(operations):
        return False
    first_names: dict[Hashable, str] = {}
    return any(first_names.setdefault(as_key(op.key), op.input[0]) != op.input[0] for op in _keyed(operations))


def has_doubtful_keys(model: Model[Any], operations: Sequence[Operation], verdict: Verdict) -> bool:
    """Return whether ``verdict`` ignores keys that every kind of operation has, and that may name objects."""
    with_key = _names_with_keys(operations) if _ignores_keys(model) else set()
    if not with_key or any(op.input[0] not in with_key for op in operations):
        return False

    keys = [as_key(op.key) for op in _keyed(operations) if op.outcome is OK]  # a retry repeats the id of its request
    are_request_ids = len(set(keys)) == len(keys) >= MIN_REQUEST_IDS
    return verdict is not Verdict.VALID or not are_request_ids


def _ignores_keys(model: Model[Any]) -> bool:
    """A user's ``step`` never sees an ``Operation.key``, unlike the methods that take whole operations."""
    reads_keys = isinstance(model, Keyed) or "key" in model.reads_fields
    return not reads_keys and not own_methods(model, ("partition", "decide", "fast_whole"))


class DoubtfulKeys(HistoryError):
    """The verdict depends on what the keys mean."""


def doubtful_keys_error(as_one: Verdict, by_key: Verdict) -> DoubtfulKeys:
    return DoubtfulKeys(
        f"the history is {by_key} if 'key' names an object and {as_one} if not, and the operations do not show which",
        advice="Give --partition key if it does. Otherwise rename the field",
    )


def have_several_keys(operations: Iterable[Operation]) -> bool:
    keys = (as_key(op.key) for op in operations if op.process is not INITIAL)
    first = next(keys, None)
    return any(key != first for key in keys)


def _names_with_keys(operations: Sequence[Operation]) -> set[str]:
    """Return the names of the operations that have a key, or none if splitting by these keys is out of the question."""
    if not any(_keyed(operations)) or not have_several_keys(operations):
        return set()
    if not all(type(op.input) is tuple and len(op.input) == 2 for op in operations):  # a user's model may take any
        return set()
    names = {op.input[0] for op in operations if op.key is not None}
    if names & SPANNING_KEYS or all(is_transaction(op.input) for op in _keyed(operations)):
        return set()
    in_values = find_keys(operations)
    return set() if in_values is not None and in_values.evidence is Evidence.CERTAIN else names


def _keyed(operations: Sequence[Operation]) -> Iterable[Operation]:
    return (op for op in operations if op.key is not None)
