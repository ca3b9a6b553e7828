"""Applies a model of one object to each ``Operation.key``, if nobody has asked for that.

The field ``key`` names an object if two kinds of operation share one, such as a write and a read. Otherwise a check
by key would test next to nothing, and the field may as well identify a request or a message.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from linearizability.history import OK, Operation
from linearizability.model import INITIAL, Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.keyed import Keyed, place_of
from linearizability.recording_mistakes.key_shapes import standard_keys
from linearizability.subclass_overrides import own_methods
from linearizability.values import as_key, is_transaction
from linearizability.verdict import Verdict

SPANNING_KEYS = frozenset(("txn", "send", "poll", "transfer", "generate"))
"""Operations that name their own keys or concern all. Splitting them by another key could hide a violation."""

MIN_REQUEST_IDS = 10
"""Fewer keys may all differ by chance, although they name objects."""


def is_one_object(model: Model[Any]) -> bool:
    """Return whether a model cannot tell keys apart. Only the methods that take whole operations see them."""
    while isinstance(model, ModelWrapper) and not isinstance(model, Keyed):
        model = model.model
    reads_keys = isinstance(model, Keyed) or "key" in model.reads_fields or model.name == "list-append"
    return not reads_keys and not own_methods(model, ("partition", "decide", "fast_whole"))


def with_recorded_keys(model: Model[Any], operations: Sequence[Operation]) -> Model[Any]:
    """Return the model for each key if the keys name several objects; else ``model``."""
    return Keyed(model, "key") if is_one_object(model) and keys_name_objects(operations) else model


def has_keys(model: Model[Any], operations: Sequence[Operation]) -> bool:
    return place_of(model) is not None or any(op.key is not None for op in operations[:1])


def keys_name_objects(operations: Sequence[Operation]) -> bool:
    if not _names_with_keys(operations):
        return False
    first_names: dict[Hashable, str] = {}
    return any(first_names.setdefault(as_key(op.key), op.input[0]) != op.input[0] for op in _keyed(operations))


def may_name_objects(operations: Sequence[Operation], verdict: Verdict) -> bool:
    """Return whether every kind of operation has keys, so that a verdict which ignores them must also hold by key."""
    names = _names_with_keys(operations)
    if not names or any(op.input[0] not in names for op in operations):
        return False

    keys = [as_key(op.key) for op in _keyed(operations) if op.outcome is OK]  # a retry repeats the id of its request
    are_request_ids = len(set(keys)) == len(keys) >= MIN_REQUEST_IDS
    return verdict is not Verdict.VALID or not are_request_ids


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
    return set() if standard_keys(operations) else names


def _keyed(operations: Sequence[Operation]) -> Iterable[Operation]:
    return (op for op in operations if op.key is not None)
