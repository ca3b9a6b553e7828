"""Tells from the operations of a history which models it may be for. ``candidates`` compares them."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from linearizability import models
from linearizability.formats.fields import FINAL_READ
from linearizability.history import OK, CheckError, HistoryError, Operation
from linearizability.key_places import KeyPlace
from linearizability.models.operation_parsing import KAFKA_OPERATIONS
from linearizability.recording_mistakes.key_shapes import SAMPLE_OPERATIONS, sample_of
from linearizability.values import field_name, is_transaction, literal, shorten, value_key
from linearizability.values.maps import MAP_TYPES

NO_MODEL = "no model was given"

SEQUENCES = (list, tuple)
COLLECTIONS = (*SEQUENCES, set, frozenset)

EVENTUAL = ("eventual-set", "eventual-counter")

# The models are checked in this order, in which the first verdict usually implies others.
SETS = {"set": "every read is up to date", "eventual-set": "only the final reads are"}
COUNTERS = {
    "counter-bounds": "as Jepsen's counter",
    "counter": "it is linearizable",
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
    ({"send", "poll"}, KAFKA_OPERATIONS, {"kafka": ""}),
    ({"cas"}, {"read", "write"}, {"cas-register": ""}),
    ({"write"}, {"read"}, {"register": ""}),
    ({"remove", "contains"}, {"add", "read", FINAL_READ}, {"set": ""}),
    ({"push"}, {"pop", "peek"}, {"stack": ""}),
    ({"enqueue"}, {"dequeue", "drain", "peek", "capacity"}, QUEUES),
    ({"acquire"}, {"release", "renew"}, LOCKS),
    ({"get", "put"}, {"cas"}, KEY_VALUE_STORES),
    ({"get", "put"}, {"cas", "append"}, {"kv": ""}),
    ({"get", "put"}, {"cas", "delete", "put_if_absent"}, {"map": ""}),
)
"""Operations of which a history must have one, the others that it may have, and the models for it, each with what
distinguishes it. The first row that fits applies."""

BY_STEP = {"append": "list-append", "w": "multi-register", "write": "multi-register", "send": "kafka", "poll": "kafka"}
"""The model for transactions that have a step of this name."""


def plausible_models(operations: Sequence[Operation], used: set[str], place: KeyPlace | None) -> Mapping[str, str]:
    """Return the models for operations with the ``used`` names. Raise ``CheckError`` if there is none."""
    # Transactions may be named read and write. Those of Kafka are among its other operations.
    is_kafka = used <= set(KAFKA_OPERATIONS) and not used.isdisjoint(("send", "poll"))
    if not is_kafka and ("txn" in used or all(is_transaction(op.input) for op in operations)):
        names = (field_name(step[0]) for step in steps_in(operations))
        if steps := set(islice(filter(BY_STEP.__contains__, names), SAMPLE_OPERATIONS)):
            return {model: f"for the step {step}" for step, model in BY_STEP.items() if step in steps}

    for required, optional, candidates in BY_OPERATIONS:
        if used.intersection(required) and used <= {*required, *optional}:
            is_map = candidates is KEY_VALUE_STORES and any(_is_null_get(op) for op in operations)
            return {"map": ""} if is_map else candidates

    if "add" in used and used <= {"add", "read", FINAL_READ}:
        return _sets_or_counters(operations, place)

    if "transfer" in used:
        raise CheckError(
            f"{NO_MODEL}. For transfers, give --model bank-total to check the total as Jepsen does. For "
            "linearizability, give --model bank, and the starting balances with --initial"
        )
    known = ", ".join(models.names())
    raise CheckError(
        f"{NO_MODEL}, and none is evident from the operations ({listed(used) or 'there are none'}). "
        f"Select one with --model, or write your own and give --model FILE.py:CLASS; known models: {known}"
    )


def _is_null_get(op: Operation) -> bool:
    return op.output is None and op.input[0] == "get"


def listed(names: set[str]) -> str:
    return shorten(", ".join(sorted(names)))


def require_register(model: str, operations: Sequence[Operation], place: KeyPlace | None) -> None:
    """Raise ``CheckError`` if reads return collections, but never one that was written.

    Jepsen's tests for causal order and versioned values also name their operations read and write.
    """
    if _read_of_unwritten(_without_keys(sample_of(operations), place)) is None:
        return
    if read := _read_of_unwritten(_without_keys(operations, place)):
        raise CheckError(
            f"{NO_MODEL}, and the reads return collections that nobody wrote, such as "
            f"{shorten(literal(read.output))}. If the object is a register, give --model {model}; "
            "otherwise select another with --model"
        )


def _read_of_unwritten(operations: Sequence[Operation]) -> Operation | None:
    """Return the first read of a collection, unless some read returned one that was written."""
    reads = [op for op in operations if op.input[0] == "read" and isinstance(op.output, (*COLLECTIONS, *MAP_TYPES))]
    written = {value_key(value) for f, value in (op.input for op in operations) if f == "write"}
    swaps = [value for f, value in (op.input for op in operations) if f == "cas" and isinstance(value, list | tuple)]
    written.update(value_key(value) for swap in swaps for value in swap[1:])
    return reads[0] if reads and written.isdisjoint(value_key(op.output) for op in reads) else None


def _without_keys(operations: Sequence[Operation], place: KeyPlace | None) -> Sequence[Operation]:
    """Remove the keys from their ``place``, if any. Raise ``HistoryError`` if a reply lacks its key."""
    if place is None:
        return operations
    try:
        return [place.take(op)[1] for op in operations]
    except HistoryError as error:
        advice = (
            f"With keys (--partition {place.name}), each request has one and its reply repeats it. "
            "Correct the client that recorded this operation, and run the test again"
        )
        raise HistoryError(error.fault, advice=advice, index=error.index) from None


def steps_in(operations: Sequence[Operation]) -> Iterator[Sequence[Any]]:
    """Yield the steps of the transactions. Malformed ones are left for the model to reject."""
    for op in operations:
        steps = op.input[1]
        if isinstance(steps, SEQUENCES):
            for step in steps:
                if isinstance(step, SEQUENCES) and step:
                    yield step


def _sets_or_counters(operations: Sequence[Operation], place: KeyPlace | None) -> Mapping[str, str]:
    reads = [op for op in sample_of(operations) if op.input[0] != "add" and op.outcome is OK]
    replies = [op.output for op in _without_keys(reads, place)]
    for op in reads:
        if place and place.name == 0 and isinstance(op.output, SEQUENCES) and len(op.output) > 2:
            raise CheckError(
                f"{NO_MODEL}, and the reply of operation {op.index} may begin with its key or with an element. "
                "Record it as [key, elements], or give --model and --partition 0 if it begins with the key"
            )

    if replies and all(reply is None for reply in replies):  # an empty set and a new counter both read as null
        reads = [op for op in operations if op.input[0] != "add" and op.outcome is OK]
        replies = [op.output for op in _without_keys(reads, place)]
    is_always_null = bool(replies) and all(reply is None for reply in replies)

    candidates = SETS | COUNTERS
    if is_always_null or any(isinstance(reply, COLLECTIONS) for reply in replies):
        candidates = SETS
    elif any(isinstance(reply, int | float) for reply in replies):
        candidates = COUNTERS

    # Only the eventual models notice that no final read was answered, so their verdict must not be inferred.
    if any(op.is_final or op.input[0] == FINAL_READ for op in reversed(operations)):
        return {name: meaning for name, meaning in candidates.items() if name in EVENTUAL} | candidates
    return candidates
