"""Tells from the operations of a history which model it is for.

A model is evident only if it is the single one for these operations. Where several check different guarantees, the
error lists them, because the weaker one could pass a system that promised more.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from linearizability import models
from linearizability.history import OK, CheckError, HistoryError, Operation
from linearizability.models import kafka_operations, kv
from linearizability.models.final_reads import FINAL_READ
from linearizability.models.keyed import Keyed
from linearizability.models.register import CasRegister, Register
from linearizability.values import field_name, literal, shorten, value_key

NO_MODEL = "no model was given"

COLLECTIONS = (list, tuple, set, frozenset)

SETS = {"set": "every read is up to date", "eventual-set": "only the final reads are"}
COUNTERS = {
    "counter": "it is linearizable",
    "counter-bounds": "as Jepsen's counter",
    "eventual-counter": "only the final reads are up to date",
}
QUEUES = {
    "queue": "first in, first out",
    "unordered-queue": "any order",
    "priority-queue": "smallest first",
    "bounded-queue": "it may be full",
}
LOCKS = {"mutex": "no tokens", "fenced-lock": "increasing tokens", "lease": "tokens that expire"}
KEY_VALUE_STORES = {"kv": "an absent key reads as an empty string", "map": "it reads as null"}

BY_OPERATIONS: Sequence[tuple[Collection[str], Collection[str], Mapping[str, str]]] = (
    ({"echo"}, (), {"echo": ""}),
    ({"generate"}, (), {"unique-ids": ""}),
    ({"broadcast"}, {"read", FINAL_READ}, {"eventual-set": ""}),
    ({"send", "poll"}, kafka_operations.OPERATIONS, {"kafka": ""}),
    ({"cas"}, {"read", "write"}, {"cas-register": ""}),
    ({"write"}, {"read"}, {"register": ""}),
    ({"remove", "contains"}, {"add", "read"}, {"set": ""}),
    ({"push"}, {"pop", "peek"}, {"stack": ""}),
    ({"enqueue"}, {"dequeue", "drain", "peek", "capacity"}, QUEUES),
    ({"acquire"}, {"release", "renew"}, LOCKS),
    ({"get", "put"}, {"cas"}, KEY_VALUE_STORES),
    ({"get", "put"}, kv.KV_OPERATIONS, {"kv": ""}),
    ({"get", "put"}, kv.MAP_OPERATIONS, {"map": ""}),
)
"""Operations of which a history must have one, the others that it may have, and the models for it, each with what
distinguishes it. The first row that fits applies."""

BY_STEP = {"append": "list-append", "w": "multi-register", "send": "kafka", "poll": "kafka"}
"""The model for transactions that have a step of this name."""


def evident_model(operations: Sequence[Operation], partition: str) -> str:
    """Return the name of the model, given the ``partition`` that applies. Raise ``CheckError`` if none is evident."""
    candidates = _candidates(operations, partition)
    if len(candidates) == 1:
        (model,) = candidates
        if model in (Register.name, CasRegister.name):
            _require_register(model, _without_keys(operations, partition))
        return model

    if any(op.input[0] == "transfer" for op in operations):
        raise CheckError(f"{NO_MODEL}. For transfers, give --model bank, and the starting balances with --initial")
    if not candidates:
        known = ", ".join(models.names())
        raise CheckError(
            f"{NO_MODEL}, and none is evident from the operations ({operation_names(operations) or 'there are none'}). "
            f"Select one with --model, or write your own and give --model FILE.py:CLASS; known models: {known}"
        )
    options = " or ".join(f"--model {name} ({meaning})" for name, meaning in candidates.items())
    raise CheckError(f"{NO_MODEL}, and several fit the operations ({operation_names(operations)}). Give {options}")


def operation_names(operations: Sequence[Operation]) -> str:
    return shorten(", ".join(sorted({op.input[0] for op in operations})))


def _candidates(operations: Sequence[Operation], partition: str) -> Mapping[str, str]:
    used = {op.input[0] for op in operations}
    for required, optional, candidates in BY_OPERATIONS:
        if used.intersection(required) and used <= {*required, *optional}:
            return candidates

    if "txn" in used:
        steps = {field_name(step[0]) for op in operations for step in steps_of(op)}
        return {model: f"for the step {step}" for step, model in BY_STEP.items() if step in steps}
    if "add" in used and used <= {"add", "read", FINAL_READ}:
        return _sets_or_counters(operations, partition)
    return {}


def _require_register(model: str, operations: Sequence[Operation]) -> None:
    """Raise ``CheckError`` if reads return collections, but never one that was written.

    Jepsen's tests for long forks, causal order and versioned values also name their operations read and write.
    """
    reads = [op for op in operations if op.input[0] == "read" and isinstance(op.output, (*COLLECTIONS, dict))]
    written = {value_key(value) for f, value in (op.input for op in operations) if f == "write"}
    swaps = [value for f, value in (op.input for op in operations) if f == "cas" and isinstance(value, list | tuple)]
    written.update(value_key(value) for swap in swaps for value in swap[1:])

    if reads and written.isdisjoint(value_key(op.output) for op in reads):
        raise CheckError(
            f"{NO_MODEL}, and the reads return collections that nobody wrote, such as "
            f"{shorten(literal(reads[0].output))}. If the object is a register, give --model {model}; "
            "otherwise select another with --model"
        )


def _without_keys(operations: Sequence[Operation], partition: str) -> Sequence[Operation]:
    """Remove the keys of a ``partition``, if any. Raise ``HistoryError`` if a reply lacks its key."""
    if not partition:
        return operations
    keyed = Keyed(Register(), partition)
    try:
        return [keyed.without_key(op)[1] for op in operations]
    except HistoryError as error:
        advice = (
            f"With keys (--partition {partition}), each request has one and its reply repeats it. "
            "Correct the client that recorded this operation, and run the test again"
        )
        raise HistoryError(error.fault, advice=advice) from None


def steps_of(op: Operation) -> list[Sequence[Any]]:
    """Return the steps of a transaction. Malformed ones are left for the model to reject."""
    f, steps = op.input
    if f != "txn" or not isinstance(steps, list | tuple):
        return []
    return [step for step in steps if isinstance(step, list | tuple) and step]


def _sets_or_counters(operations: Sequence[Operation], partition: str) -> Mapping[str, str]:
    reads = [op for op in operations if op.input[0] != "add"]
    answered = _without_keys([op for op in reads if op.outcome is OK], partition)

    has_final_reads = any(op.is_final or op.input[0] == FINAL_READ for op in reads)
    if any(isinstance(op.output, COLLECTIONS) for op in answered):
        return {"eventual-set": ""} if has_final_reads else SETS
    if any(isinstance(op.output, int | float) for op in answered):
        return {"eventual-counter": ""} if has_final_reads else COUNTERS
    return SETS | COUNTERS
