"""A typical workload for every built-in model and the chat, with the wrong reply that a faulty system would give.

The workloads are ordinary, but do not favor the checker: values are UUIDs, amounts vary, and a map has one hot key.
"""

from collections.abc import Callable
from operator import itemgetter
from random import Random
from typing import Any, NamedTuple

from linearizability import Operation
from telegraft.harness.bench.histories import objects, violations
from telegraft.harness.bench.histories.chat import chat_history
from telegraft.harness.bench.histories.concurrent_clients import Shape, Subject, history
from telegraft.harness.bench.histories.objects import Collection, small_number, uuid
from telegraft.harness.bench.histories.violations import Corruption, RepeatedReply, StaleRead

AMOUNTS = range(1, 10)
BALANCES = {f"account-{number}": 100 for number in range(20)}
CAPACITY = 8

EXPIRY_PROBABILITY = 0.02
"""Probability that an acquire finds the holder's lease expired."""


class Workload(NamedTuple):
    """How to generate a valid history of a model, how to make one reply wrong, and the value for ``--initial``."""

    generate: Callable[[Shape], list[Operation]]
    corruption: Corruption
    initial: Any = None


def _calls_to[**P](
    subject: Callable[P, Subject], *args: P.args, **kwargs: P.kwargs
) -> Callable[[Shape], list[Operation]]:
    return lambda shape: history(subject(*args, **kwargs), shape)


def _prioritized(rng: Random) -> list[Any]:
    return [small_number(rng), uuid(rng)]


def _store_key(argument: Any) -> Any:
    return argument if isinstance(argument, str) else argument[0]


_STALE_VALUE = StaleRead("read", "write")
_STALE_KEY = StaleRead("get", "put", _store_key)
_STALE_SIZE = StaleRead("size", "append", itemgetter(0))
_DUPLICATE = RepeatedReply("dequeue")
_OLD_TOKEN = RepeatedReply("acquire")

_TEXTS = Workload(_calls_to(objects.TextStore, uuid), _STALE_KEY)
_BANK = Workload(_calls_to(objects.Bank, BALANCES), violations.wrong_total, BALANCES)

WORKLOADS: dict[str, Workload] = {
    "register": Workload(_calls_to(objects.Register, draw=uuid), _STALE_VALUE),
    "cas-register": Workload(_calls_to(objects.Register, has_cas=True, draw=uuid), _STALE_VALUE),
    "kv": _TEXTS,
    "kv-whole": _TEXTS,
    "map": Workload(_calls_to(objects.Map, ["hot"], uuid), _STALE_KEY),
    "set": Workload(_calls_to(objects.SetWithReads), violations.missing_element),
    "eventual-set": Workload(_calls_to(objects.EventualSet), violations.phantom_element),
    "counter": Workload(_calls_to(objects.Counter, AMOUNTS), StaleRead("read", "add")),
    "eventual-counter": Workload(_calls_to(objects.EventualCounter, AMOUNTS), violations.overcount),
    "counter-bounds": Workload(_calls_to(objects.Counter, AMOUNTS), violations.undercount),
    "queue": Workload(_calls_to(Collection, draw=uuid), _DUPLICATE),
    "stack": Workload(_calls_to(Collection, "push", "pop", lambda rng, count: -1, draw=uuid), RepeatedReply("pop")),
    "priority-queue": Workload(_calls_to(Collection, is_sorted=True, draw=_prioritized), _DUPLICATE),
    "unordered-queue": Workload(_calls_to(Collection, pick=Random.randrange, draw=uuid), _DUPLICATE),
    "bounded-queue": Workload(_calls_to(Collection, draw=uuid, capacity=CAPACITY), _DUPLICATE),
    "mutex": Workload(_calls_to(objects.Mutex), violations.second_holder),
    "fenced-lock": Workload(_calls_to(objects.Lease, expiry_probability=0), _OLD_TOKEN),
    "lease": Workload(_calls_to(objects.Lease, EXPIRY_PROBABILITY), _OLD_TOKEN),
    "unique-ids": Workload(_calls_to(objects.UniqueIds, uuid), RepeatedReply("generate")),
    "echo": Workload(_calls_to(objects.Echo), RepeatedReply("echo")),
    "bank": _BANK,
    "bank-total": _BANK,
    "multi-register": Workload(_calls_to(objects.UniqueValueMultiRegister), violations.stale_transaction),
    "list-append": Workload(_calls_to(objects.ListAppend), violations.stale_transaction),
    "log": Workload(_calls_to(objects.LogWithSizes), StaleRead("size", "append")),
    "logs": Workload(_calls_to(objects.Logs), _STALE_SIZE),
    "joined-logs": Workload(_calls_to(objects.Logs, is_joined=True), _STALE_SIZE),
    "sparse-log": Workload(_calls_to(objects.SparseLog), RepeatedReply("append")),
    "group-log": Workload(
        _calls_to(objects.GroupLog), StaleRead("size", "append", succeeded=lambda reply: isinstance(reply, int))
    ),
    "kafka": Workload(_calls_to(objects.Kafka), violations.repeated_offset),
    "chat": Workload(chat_history, violations.stale_page),
}
"""Workloads by model name."""


def workload_history(model: str, shape: Shape, wrong_at: float | None = None) -> list[Operation]:
    """Return a history of the model's workload. It is valid, or has one wrong reply near ``wrong_at``, from 0 to 1.

    Raise ``ValueError`` if no reply can be made wrong.
    """
    workload = WORKLOADS[model]
    operations = workload.generate(shape)
    return operations if wrong_at is None else violations.with_wrong_reply(operations, workload.corruption, wrong_at)
