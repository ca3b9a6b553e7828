"""The models by name: the built-in ones, and those of other packages.

Theory of operation
-------------------
A package makes its models known through the entry-point group ``linearizability.models``: the entry point's name is
the model's, and it loads to a callable without arguments that returns a ``Model``. Nothing is imported before a model
is asked for by name. Another package cannot replace a built-in model.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib.metadata import EntryPoint, entry_points
from typing import Any

from linearizability.model import Model, ModelError
from linearizability.models.bank import Bank
from linearizability.models.bounded_queue import BoundedQueue
from linearizability.models.cas_register import CasRegister
from linearizability.models.counter import Counter
from linearizability.models.group_log import GroupLog
from linearizability.models.joined_logs import JoinedLogs
from linearizability.models.kv import KeyValue
from linearizability.models.lease import ExpiringLease, FencedLock
from linearizability.models.log import Log, Logs
from linearizability.models.map import Map
from linearizability.models.multi_register import MultiRegister
from linearizability.models.mutex import Mutex
from linearizability.models.priority_queue import PriorityQueue, UnorderedQueue
from linearizability.models.queue import Queue, Stack
from linearizability.models.register import Register
from linearizability.models.reply_modes import WithReplies
from linearizability.models.set import Set
from linearizability.models.sparse_log import SparseLog
from linearizability.models.unique_ids import UniqueIds
from linearizability.models.whole_kv import WholeKeyValue

GROUP = "linearizability.models"

BUILT_IN: dict[str, Callable[[], Model[Any]]] = {
    "register": Register,
    "cas-register": CasRegister,
    "group-log": GroupLog,
    "joined-logs": JoinedLogs,
    "kv": KeyValue,
    "kv-whole": WholeKeyValue,
    "set": Set,
    "counter": Counter,
    "queue": Queue,
    "stack": Stack,
    "priority-queue": PriorityQueue,
    "unordered-queue": UnorderedQueue,
    "bounded-queue": BoundedQueue,
    "mutex": Mutex,
    "fenced-lock": FencedLock,
    "lease": ExpiringLease,
    "unique-ids": UniqueIds,
    "bank": Bank,
    "multi-register": MultiRegister,
    "map": Map,
    "log": Log,
    "logs": Logs,
    "sparse-log": SparseLog,
}


def names() -> list[str]:
    """The names of all models that ``find`` knows, in alphabetical order."""
    return sorted({*BUILT_IN, *_external()})


def find(name: str, *, replies: str = "") -> Model[Any]:
    """The model of this name. ``replies`` says what the replies to updates mean, as ``--replies`` does.

    Raises ``ModelError`` if there is none, listing the known ones, or if the package that brings it does not load,
    or if its replies cannot have that meaning.
    """
    if replies:
        return WithReplies(find(name), replies)
    if name in BUILT_IN:
        return BUILT_IN[name]()
    external = _external().get(name)
    if external is None:
        raise ModelError(f"no model is called {name!r}. Known models: {', '.join(names())}")
    try:
        model = external.load()()
    except Exception as error:
        raise ModelError(
            f"model {name!r} could not be made by {external.value}: {type(error).__name__}: {error}. "
            "Mend or reinstall the package that brings it"
        ) from error
    if not isinstance(model, Model):
        raise ModelError(f"model {name!r}: {external.value} returned {type(model).__name__}, which is not a Model")
    return model


def _external() -> dict[str, EntryPoint]:
    return {point.name: point for point in entry_points(group=GROUP)}
