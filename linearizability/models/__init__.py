"""Looks up models by name: the built-in ones, then those in the entry-point group ``linearizability.models``.

A name of the form ``FILE.py:NAME`` or ``MODULE:NAME`` selects a model that is not installed as an entry point.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib.metadata import EntryPoint, entry_points
from importlib.util import module_from_spec, spec_from_file_location
from pkgutil import resolve_name
from typing import Any, Literal

from linearizability.model import Model, ModelError
from linearizability.models.bank import Bank
from linearizability.models.bounded_queue import BoundedQueue
from linearizability.models.counter import Counter
from linearizability.models.echo import Echo
from linearizability.models.eventual_counter import CounterBounds, EventualCounter
from linearizability.models.eventual_set import EventualSet
from linearizability.models.group_log import GroupLog
from linearizability.models.joined_logs import JoinedLogs
from linearizability.models.kafka import Kafka
from linearizability.models.kv import KeyValue, Map, WholeKeyValue
from linearizability.models.lock import ExpiringLease, FencedLock, Mutex
from linearizability.models.log import Log, Logs
from linearizability.models.multi_register import MultiRegister
from linearizability.models.queue import PriorityQueue, Queue, Stack, UnorderedQueue
from linearizability.models.register import CasRegister, Register
from linearizability.models.register_transactions import RegisterTransactions
from linearizability.models.reply_modes import ReplyMeaning as ReplyMeaning
from linearizability.models.reply_modes import WithReplies
from linearizability.models.set import Set
from linearizability.models.sparse_log import SparseLog
from linearizability.models.unique_ids import UniqueIds
from linearizability.transactions.levels import LevelName as LevelName
from linearizability.transactions.list_append import ListAppend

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
"""The built-in models that are checked for linearizability."""

OTHER_GUARANTEES: dict[str, Callable[[], Model[Any]]] = {
    "eventual-set": EventualSet,
    "eventual-counter": EventualCounter,
    "counter-bounds": CounterBounds,
    "list-append": ListAppend,
    "kafka": Kafka,
    "echo": Echo,
}
"""The built-in models that have a ``Model.guarantee``."""

WITH_LEVELS: dict[str, Callable[[str], Model[Any]]] = {
    "list-append": ListAppend,
    "multi-register": RegisterTransactions,
}
"""The built-in models that take an isolation level."""


def names() -> list[str]:
    """Return the names of all available models, sorted."""
    return sorted({*BUILT_IN, *OTHER_GUARANTEES, *_external()})


def find(name: str, *, replies: ReplyMeaning | Literal[""] = "", level: LevelName | Literal[""] = "") -> Model[Any]:
    """Return a new instance of the named model. ``replies`` and ``level`` are values of the options so named.

    An entry point must load to a callable without arguments that returns a ``Model``; it is imported only here. Raise
    ``ModelError`` if the name is unknown, the plug-in fails to load, or an option does not apply.
    """
    if replies:
        return WithReplies(find(name, level=level), replies)
    if level:
        if name not in WITH_LEVELS:
            raise ModelError(
                f"--level applies only to the models {' and '.join(WITH_LEVELS)}, not to {name!r}. Omit it"
            )
        return WITH_LEVELS[name](level)
    if built_in := BUILT_IN.get(name) or OTHER_GUARANTEES.get(name):
        return built_in()
    external = _external().get(name)
    if external is None and ":" not in name:
        raise ModelError(f"unknown model {name!r}. Known models: {', '.join(names())}")
    source = name if external is None else external.value
    try:
        model = (_load(name) if external is None else external.load())()
    except Exception as error:
        remedy = (
            "Correct the name or its source" if external is None else "Fix or reinstall the package that provides it"
        )
        raise ModelError(
            f"model {name!r} could not be loaded from {source}: {type(error).__name__}: {error}. {remedy}"
        ) from error
    if not isinstance(model, Model):
        raise ModelError(f"model {name!r}: {source} returned {type(model).__name__}, which is not a Model")
    return model


def _load(reference: str) -> Any:
    """Return the object ``FILE.py:NAME`` or ``MODULE:NAME``."""
    file, _, name = reference.rpartition(":")
    spec = spec_from_file_location(f"_model_file_{file.encode().hex()}", file) if file.endswith(".py") else None
    if spec is None or spec.loader is None:
        return resolve_name(reference)
    module = sys.modules[spec.name] = module_from_spec(spec)  # dataclasses look their module up by name
    spec.loader.exec_module(module)
    if not hasattr(module, name):
        raise AttributeError(f"{file} does not define {name!r}")  # Python would print the generated module name
    return getattr(module, name)


def _external() -> dict[str, EntryPoint]:
    return {point.name: point for point in entry_points(group=GROUP)}
