"""Tells which keys a successful operation of a ``Workload`` has read or changed, for ``harness/faults/ledger.py``.

Operations are recognized by the names that the built-in models use. Any other is an update, unless it replies False. In
a workload without reads, such as a lock, it is also a read, because only its success shows the state.
"""

from collections.abc import Hashable
from typing import Any

from linearizability.models.register import is_mismatch
from linearizability.values import is_transaction
from linearizability.values.maps import MAP_TYPES
from telegraft.harness.faults.ledger import Effect
from telegraft.harness.workloads.workload import FINAL_READ, Request, Workload

OVERWRITES = ("write", "put", "w")
ADDITIONS = ("add", "append", "enqueue")
READ_STEPS = ("r", "read")


class OperationEffects:
    """Classifies the operations of ``workload``. ``final_read`` is any of its final reads, if it has them."""

    def __init__(self, workload: Workload, final_read: Request | None) -> None:
        self._reads = {*workload.reads, FINAL_READ}
        if final_read is not None and len(workload.operations) > 1:  # a sole operation must also update
            self._reads.add(final_read.f)
        self._has_reads = not self._reads.isdisjoint(workload.operations)
        self._has_separate_keys = bool(workload.partition_by) or workload.model == "kv"
        # With a model of the user's, the reply to a dequeue need not be the element.
        self._is_queue = isinstance(workload.model, str) and workload.model.endswith("queue")

    def __call__(self, f: str, recorded: Any, reply: Any) -> list[Effect]:
        request = Request.from_record(f, recorded)
        if is_transaction((f, request.value)) and are_steps(request.value):
            return [_step_effect(name, _name_of((request.key, key))) for name, key, _ in request.value]

        key = self._key(request)
        if self._is_queue and f == "enqueue":
            return [] if reply is False else [("add", (key, _name_of(request.value)))]
        if self._is_queue and f in ("dequeue", "drain"):
            elements = reply if f == "drain" and isinstance(reply, list) and reply else [reply]
            return [effect for element in elements for effect in _taken((key, _name_of(element)))]

        if f in self._reads:
            return [("read", key)]
        if self.overwritten_key(request) is not None:
            return [("overwrite", key)]
        if f == "cas":
            return [] if is_mismatch(reply) else [("read", key), ("overwrite", key)]

        is_blind = f in OVERWRITES or (f in ADDITIONS and reply is None)
        effects: list[Effect] = [] if self._has_reads or is_blind else [("read", key)]
        return effects if reply is False else [*effects, ("add", key)]

    def overwritten_key(self, request: Request) -> Hashable | None:
        """Return the ledger's name for the key that a request replaces without reading it, if there is one."""
        is_whole = self._has_separate_keys or request.key is None
        return self._key(request) if request.f in OVERWRITES and is_whole else None

    def _key(self, request: Request) -> str:
        """A model that handles keys itself may show an update of one key in a read of another, so all count as one."""
        return _name_of(request.key) if self._has_separate_keys else ""


def _name_of(value: Any) -> str:
    """Equal maps get one name, whatever their type and their order."""
    if isinstance(value, MAP_TYPES):
        return f"{{{', '.join(sorted(map(_name_of, value.items())))}}}"
    if isinstance(value, list | tuple):
        return f"({', '.join(map(_name_of, value))})"
    return repr(value)


def are_steps(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(isinstance(step, list | tuple) and len(step) == 3 for step in value)


def _step_effect(name: str, key: Hashable) -> Effect:
    if name in READ_STEPS:
        return "read", key
    return ("overwrite", key) if name in OVERWRITES else ("add", key)


def _taken(element: Hashable) -> list[Effect]:
    return [("read", element), ("remove", element)]
