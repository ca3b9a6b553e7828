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
from typing import TYPE_CHECKING, Any, Literal

from linearizability.lazy_imports import LazyTable
from linearizability.model import Model, ModelError

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

    from linearizability.models.reply_modes import ReplyMeaning
    from linearizability.models.transactions.levels import LevelName

GROUP = "linearizability.models"

FOUND_AS = "_found_as"
"""The attribute in which ``find`` notes the name that selected a user's model, for the command in a report."""

BUILT_IN: LazyTable[Callable[[], Model[Any]]] = LazyTable(
    {
        "register": "models.register:Register",
        "cas-register": "models.register:CasRegister",
        "group-log": "models.log.group_log:GroupLog",
        "joined-logs": "models.log.joined_logs:JoinedLogs",
        "kv": "models.register.kv:KeyValue",
        "kv-whole": "models.register.kv:WholeKeyValue",
        "set": "models.set:Set",
        "counter": "models.counter:Counter",
        "queue": "models.queue:Queue",
        "stack": "models.queue:Stack",
        "priority-queue": "models.queue:PriorityQueue",
        "unordered-queue": "models.queue:UnorderedQueue",
        "bounded-queue": "models.queue.bounded_queue:BoundedQueue",
        "mutex": "models.lock:Mutex",
        "fenced-lock": "models.lock:FencedLock",
        "lease": "models.lock:ExpiringLease",
        "unique-ids": "models.unique_ids:UniqueIds",
        "bank": "models.bank:Bank",
        "multi-register": "models.transactions.multi_register:MultiRegister",
        "map": "models.register.kv:Map",
        "log": "models.log:Log",
        "logs": "models.log:Logs",
        "sparse-log": "models.log.sparse_log:SparseLog",
    }
)
"""The built-in models that are checked for linearizability."""

OTHER_GUARANTEES: LazyTable[Callable[[], Model[Any]]] = LazyTable(
    {
        "eventual-set": "models.set.eventual_set:EventualSet",
        "eventual-counter": "models.counter.eventual_counter:EventualCounter",
        "counter-bounds": "models.counter.eventual_counter:CounterBounds",
        "bank-total": "models.bank.bank_total:BankTotal",
        "list-append": "models.transactions.list_append:ListAppend",
        "kafka": "models.kafka:Kafka",
        "echo": "models.echo:Echo",
    }
)
"""The built-in models that have a ``Model.guarantee``."""

WITH_LEVELS: LazyTable[Callable[[str], Model[Any]]] = LazyTable(
    {
        "list-append": "models.transactions.list_append:ListAppend",
        "multi-register": "models.transactions.register_transactions:RegisterTransactions",
    }
)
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


def stable_name(model: str) -> str:
    """Return the name of one of our models that is given as ``MODULE:CLASS``. Any other model stays as it is.

    Only the class counts, because the module may have moved since a run has stored it. One of
    ``UNNAMED_CLASSES`` gets its present module instead of a name.
    """
    module, _, kind = model.rpartition(":")
    if module.removeprefix("telegraft.").startswith("harness.") and kind == "LoadCalls":
        return LOAD_MODEL

    if module.partition(".")[0] == "linearizability" and not module.endswith(".py"):
        for name, reference in (BUILT_IN.data | OTHER_GUARANTEES.data).items():
            if str(reference).endswith(f":{kind}"):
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
        from linearizability.models.reply_modes import WithReplies

        return WithReplies(find(name, level=level), replies)
    if level:
        if name not in WITH_LEVELS:
            fault = f"--level applies only to the models {' and '.join(WITH_LEVELS)}, not to {name!r}"
            if name in WITH_SEQUENTIAL:
                raise ModelError(f"except for sequential, {fault}. Omit it, or give --level sequential")
            raise ModelError(f"{fault}. Omit it")
        return WITH_LEVELS[name](level)
    for table in (BUILT_IN, OTHER_GUARANTEES):
        if name in table:
            return table[name]()

    from linearizability.python_file import place_of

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
    from linearizability.models.transactions.sequential_registers import SequentialRegisters

    if name not in WITH_SEQUENTIAL:
        advice = "For transactions, give --level strong-session-serializable" if name in WITH_LEVELS else "Omit it"
        known = ", ".join(WITH_SEQUENTIAL)
        raise ModelError(f"--level sequential applies only to the models {known}, not to {name!r}. {advice}")
    if replies not in ("", "ack"):
        raise ModelError(f"--replies {replies} does not apply to --level sequential. Omit it, or give --replies ack")
    return SequentialRegisters(find(name, replies=replies))


def _load(file: str, name: str) -> Any:
    """Return the object ``name`` of a file or a module. A file's default is its only model."""
    from pkgutil import resolve_name

    from linearizability.python_file import only_subclass, run_file

    if not file.endswith(".py"):
        return resolve_name(f"{file}:{name}")
    module = run_file(file, f"_model_file_{file.encode().hex()}", os.path.dirname(os.path.abspath(file)))
    if not name:
        return only_subclass(module, Model, "linearizability", LookupError)
    if not hasattr(module, name):
        raise AttributeError(f"{file} does not define {name!r}")  # Python would print the generated module name
    return getattr(module, name)


def _external() -> dict[str, EntryPoint]:
    from importlib.metadata import entry_points

    return {point.name: point for point in entry_points(group=GROUP)}
