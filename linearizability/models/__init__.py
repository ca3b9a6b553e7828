"""The built-in models, and the lookup of any model by its name.

Each family has a folder with its models, fast paths and monitors. The folder's ``__init__`` defines the model that it
is named for, and describes that model's operations.

    register/       register, cas-register, kv, kv-whole, map
    queue/          queue, stack, priority-queue, unordered-queue, bounded-queue
    set/            set, eventual-set
    counter/        counter, eventual-counter, counter-bounds
    lock/           mutex, fenced-lock, lease
    bank/           bank, bank-total
    log/            log, logs, sparse-log, joined-logs, group-log
    kafka/          kafka
    transactions/   multi-register, list-append, and every ``--level``

``unique_ids`` and ``echo`` are models of one file. ``keyed`` and ``reply_modes`` wrap a model for ``--partition`` and
``--replies``. The other modules are helpers that several families share.

``find`` looks for a name among the built-in models, then in the entry-point group ``linearizability.models``. A name of
the form ``FILE.py``, ``FILE.py:NAME`` or ``MODULE:NAME`` selects a model that has no entry point.
"""

import os
from collections.abc import Callable
from typing import Any, Literal
lazy from importlib.metadata import EntryPoint, entry_points
lazy from pkgutil import resolve_name

from linearizability.model import Model, ModelError
lazy from linearizability.models.bank import Bank
lazy from linearizability.models.bank.bank_total import BankTotal
lazy from linearizability.models.counter import Counter
lazy from linearizability.models.counter.eventual_counter import CounterBounds, EventualCounter
lazy from linearizability.models.echo import Echo
lazy from linearizability.models.kafka import Kafka
lazy from linearizability.models.lock import ExpiringLease, FencedLock, Mutex
lazy from linearizability.models.log import Log, Logs
lazy from linearizability.models.log.group_log import GroupLog
lazy from linearizability.models.log.joined_logs import JoinedLogs
lazy from linearizability.models.log.sparse_log import SparseLog
lazy from linearizability.models.queue import PriorityQueue, Queue, Stack, UnorderedQueue
lazy from linearizability.models.queue.bounded_queue import BoundedQueue
lazy from linearizability.models.register import CasRegister, Register
lazy from linearizability.models.register.kv import KeyValue, Map, WholeKeyValue
lazy from linearizability.models.reply_modes import ReplyMeaning, WithReplies
lazy from linearizability.models.set import Set
lazy from linearizability.models.set.eventual_set import EventualSet
lazy from linearizability.models.transactions.levels import LevelName
lazy from linearizability.models.transactions.list_append import ListAppend
lazy from linearizability.models.transactions.multi_register import MultiRegister
lazy from linearizability.models.transactions.register_transactions import RegisterTransactions
lazy from linearizability.models.transactions.sequential_registers import SequentialRegisters
lazy from linearizability.models.unique_ids import UniqueIds
lazy from linearizability.python_file import only_subclass, place_of, run_file

GROUP = "linearizability.models"

FOUND_AS = "_found_as"
"""The attribute in which ``find`` notes the name that selected a user's model, for the command in a report."""

BUILT_IN: dict[str, Callable[[], type[Model[Any]]]] = {
    "register": lambda: Register,
    "cas-register": lambda: CasRegister,
    "group-log": lambda: GroupLog,
    "joined-logs": lambda: JoinedLogs,
    "kv": lambda: KeyValue,
    "kv-whole": lambda: WholeKeyValue,
    "set": lambda: Set,
    "counter": lambda: Counter,
    "queue": lambda: Queue,
    "stack": lambda: Stack,
    "priority-queue": lambda: PriorityQueue,
    "unordered-queue": lambda: UnorderedQueue,
    "bounded-queue": lambda: BoundedQueue,
    "mutex": lambda: Mutex,
    "fenced-lock": lambda: FencedLock,
    "lease": lambda: ExpiringLease,
    "unique-ids": lambda: UniqueIds,
    "bank": lambda: Bank,
    "multi-register": lambda: MultiRegister,
    "map": lambda: Map,
    "log": lambda: Log,
    "logs": lambda: Logs,
    "sparse-log": lambda: SparseLog,
}
"""The built-in models that are checked for linearizability. A function returns each class, so that a check loads only
the model that it uses."""

OTHER_GUARANTEES: dict[str, Callable[[], type[Model[Any]]]] = {
    "eventual-set": lambda: EventualSet,
    "eventual-counter": lambda: EventualCounter,
    "counter-bounds": lambda: CounterBounds,
    "bank-total": lambda: BankTotal,
    "list-append": lambda: ListAppend,
    "kafka": lambda: Kafka,
    "echo": lambda: Echo,
}
"""The built-in models that have a ``Model.guarantee``."""

WITH_LEVELS: dict[str, Callable[[], Callable[[str], Model[Any]]]] = {
    "list-append": lambda: ListAppend,
    "multi-register": lambda: RegisterTransactions,
}
"""The built-in models that take an isolation level."""

WITH_SEQUENTIAL = ("register", "cas-register", "kv", "map")
"""The built-in models that take the level ``sequential``."""

UNNAMED_CLASSES = (
    "models.transactions.register_transactions:RegisterTransactions",
    "models.transactions.sequential_registers:SequentialRegisters",
    "models.transactions.levels:Level",
)
"""The classes that no model's name stands for, and that saved runs may have stored under an earlier module."""

LOAD_MODEL = "load-calls"
"""The model of a Telegraft run with ``load``. It accepts every history, so only the harness can load it."""


def names() -> list[str]:
    """Return the names of all available models, sorted."""
    return sorted({*BUILT_IN, *OTHER_GUARANTEES, *_external()})


def built_in_class(name: str) -> type[Model[Any]] | None:
    """Return the class of the built-in model with this name, if there is one."""
    load = BUILT_IN.get(name) or OTHER_GUARANTEES.get(name)
    return None if load is None else load()


def stable_name(model: str) -> str:
    """Return the name of one of our models that is given as ``MODULE:CLASS``. Any other model stays as it is.

    Only the class counts, because the module may have moved since a run has stored it. One of
    ``UNNAMED_CLASSES`` gets its present module instead of a name.
    """
    module, _, kind = model.rpartition(":")
    if module.removeprefix("telegraft.").startswith("harness.") and kind == "LoadCalls":
        return LOAD_MODEL

    if module.partition(".")[0] == "linearizability" and not module.endswith(".py"):
        for name, load in (BUILT_IN | OTHER_GUARANTEES).items():
            if load().__name__ == kind:
                return name
        for reference in UNNAMED_CLASSES:
            if reference.endswith(f":{kind}"):
                return f"linearizability.{reference}"
    return model


def find(name: str, *, replies: ReplyMeaning | Literal[""] = "", level: LevelName | Literal[""] = "") -> Model[Any]:
    """Return a new instance of the named model. ``replies`` and ``level`` are values of the options so named.

    An entry point must load to a callable without arguments that returns a ``Model``; it is imported only here. Raise
    ``ModelError`` if the name is unknown, the plug-in fails to load, or an option does not apply.
    """
    if level == "sequential":
        return _sequential(name, replies)
    if replies:
        return WithReplies(find(name, level=level), replies)
    if level:
        if name not in WITH_LEVELS:
            fault = f"--level applies only to the models {' and '.join(WITH_LEVELS)}, not to {name!r}"
            if name in WITH_SEQUENTIAL:
                raise ModelError(f"except for sequential, {fault}. Omit it, or give --level sequential")
            raise ModelError(f"{fault}. Omit it")
        return WITH_LEVELS[name]()(level)
    if kind := built_in_class(name):
        return kind()

    external = None if ".py:" in name else _external().get(name)
    file, _, attribute = (name, "", "") if name.endswith(".py") else name.rpartition(":")
    if external is None and not file:
        raise ModelError(f"unknown model {name!r}. Known models: {', '.join(names())}")
    source = name if external is None else external.value
    try:
        model = (_load(file, attribute) if external is None else external.load())()
    except (Exception, SystemExit) as error:  # an exit code would pass for a verdict
        remedy = (
            "Correct the name or its source" if external is None else "Fix or reinstall the package that provides it"
        )
        raise ModelError(
            f"model {name!r} could not be loaded from {source}{place_of(error, file)}: "
            f"{type(error).__name__}: {error}. {remedy}"
        ) from error
    if not isinstance(model, Model):
        raise ModelError(f"model {name!r}: {source} returned {type(model).__name__}, which is not a Model")
    vars(model)[FOUND_AS] = name
    return model


def _sequential(name: str, replies: ReplyMeaning | Literal[""]) -> Model[Any]:
    if name not in WITH_SEQUENTIAL:
        advice = "For transactions, give --level strong-session-serializable" if name in WITH_LEVELS else "Omit it"
        known = ", ".join(WITH_SEQUENTIAL)
        raise ModelError(f"--level sequential applies only to the models {known}, not to {name!r}. {advice}")
    if replies not in ("", "ack"):
        raise ModelError(f"--replies {replies} does not apply to --level sequential. Omit it, or give --replies ack")
    return SequentialRegisters(find(name, replies=replies))


def _load(file: str, name: str) -> Any:
    """Return the object ``name`` of a file or a module. A file's default is its only model."""
    if not file.endswith(".py"):
        return resolve_name(f"{file}:{name}")
    module = run_file(file, f"_model_file_{file.encode().hex()}", os.path.dirname(os.path.abspath(file)))
    if not name:
        return only_subclass(module, Model, "linearizability", LookupError)
    if not hasattr(module, name):
        raise AttributeError(f"{file} does not define {name!r}")  # Python would print the generated module name
    return getattr(module, name)


def _external() -> dict[str, EntryPoint]:
    return {point.name: point for point in entry_points(group=GROUP)}
