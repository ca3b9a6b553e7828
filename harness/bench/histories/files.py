"""Generates the history files on which whole commands are timed.

    python -m telegraft.harness.bench.histories.files FOLDER OPERATIONS [NAME ...]

Benchmarks run this as a process, because the peak RSS of their other children starts at their own.
"""

import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from linearizability import UNKNOWN, Operation, Outcome
from linearizability.limits import gc_paused
from telegraft.harness.bench.framework import python, run
from telegraft.harness.bench.histories.concurrent_clients import Request, Shape, Subject, edn_lines, history, json_lines
from telegraft.harness.bench.histories.objects import ListAppend, Register, UniqueValueRegister

CLIENTS = 10
LOST = 0.01

CAS_VALUES = 5
CLIENTS_PER_KEY = 5
CALLS_PER_KEY = 200

UNIQUE_KEYS = 100

SMALL_OPERATIONS = 20

SET_SHARE = 0.11
"""The length of the set history relative to the others. 11,000 operations take about 70 MB."""


class KeyedRegisters(Subject):
    """Registers whose requests and replies are ``[key, value]``. An update echoes its request, or returns false."""

    def __init__(self) -> None:
        self.registers: defaultdict[int, Register] = defaultdict(Register)

    def apply(self, client: int, request: Request) -> Any:
        f, (key, value) = request
        reply = self.registers[key].apply(client, (f, value))
        if reply is False:
            return False
        return [key, reply if f == "read" else value]


class CasRegisters(KeyedRegisters):
    """As in Jepsen's register tests: few values, and each group of clients uses one key after another."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: Counter[int] = Counter()

    def next_request(self, client: int, rng: Random) -> Request:
        group = client // CLIENTS_PER_KEY
        key = self.calls[group] // CALLS_PER_KEY * CLIENTS + group
        self.calls[group] += 1

        old = rng.randrange(CAS_VALUES)
        new = rng.randrange(CAS_VALUES)
        requests: list[Request] = [("read", [key, None]), ("write", [key, new]), ("cas", [key, [old, new]])]
        return rng.choice(requests)


class UniqueRegisters(KeyedRegisters):
    """Reads and writes of random keys. No value is written twice."""

    def __init__(self) -> None:
        super().__init__()
        self.requests = UniqueValueRegister()

    def next_request(self, client: int, rng: Random) -> Request:
        f, value = self.requests.next_request(client, rng)
        return f, [rng.randrange(UNIQUE_KEYS), value]


class GrowingSet(Subject):
    """A set to which clients add new elements, and which they read in full."""

    def __init__(self) -> None:
        self.elements: list[int] = []
        self.added = 0

    def next_request(self, client: int, rng: Random) -> Request:
        if rng.random() < 0.3:
            return "read", None
        self.added += 1
        return "add", self.added

    def apply(self, client: int, request: Request) -> Any:
        f, element = request
        if f == "read":
            return sorted(self.elements)
        self.elements.append(element)
        return element


def cas_registers(count: int) -> list[Operation]:
    """Return a valid history in which, as in Jepsen, a compare-and-set that finds another value fails."""
    operations = history(CasRegisters(), Shape(count, CLIENTS, LOST))
    return [replace(op, output=UNKNOWN, outcome=Outcome.FAIL) if op.output is False else op for op in operations]


def unique_registers(count: int) -> list[Operation]:
    return history(UniqueRegisters(), Shape(count, CLIENTS, LOST))


def with_stale_read(operations: Sequence[Operation]) -> list[Operation]:
    """Return a history of ``KeyedRegisters`` in which one read near the middle returns an overwritten value."""
    for read in operations[len(operations) // 2 :]:
        if read.input[0] == "read" and (stale := _overwritten_values(operations, read)):
            changed = replace(read, output=[read.output[0], max(stale)])
            return [changed if op is read else op for op in operations]
    raise ValueError("the history is too short for a stale read")


def _overwritten_values(operations: Sequence[Operation], read: Operation) -> set[int]:
    """Return the values of the key of ``read`` that were overwritten before it in every possible order."""
    if read.ret is None:
        return set()

    writes: list[tuple[Operation, int]] = []
    for op in operations:
        f, (key, value) = op.input
        if f != "read" and key == read.input[1][0] and op.call <= read.ret and op.outcome is not Outcome.FAIL:
            writes.append((op, value if f == "write" else value[1]))

    last_call = max((op.call for op, _ in writes if op.ret is not None and op.ret < read.call), default=0)
    possible = {value for op, value in writes if op.ret is None or op.ret >= last_call}
    return {value for _, value in writes} - possible


def list_transactions(count: int) -> list[Operation]:
    return history(ListAppend(), Shape(count, clients=20, unknown=LOST))


def _on_registers(op: Operation) -> Operation:
    """Return a transaction with writes for its appends, and with the last element of each list that it read."""

    def convert(steps: list[Any]) -> list[Any]:
        return [["r", key, (value or [None])[-1]] if f == "r" else ["w", key, value] for f, key, value in steps]

    output = UNKNOWN if op.output is UNKNOWN else convert(op.output)
    return replace(op, input=("txn", convert(op.input[1])), output=output)


FILES: dict[str, Callable[[int], Sequence[Operation]]] = {
    "cas-valid.jsonl": cas_registers,
    "cas-invalid.jsonl": lambda count: with_stale_read(cas_registers(count)),
    "unique-valid.jsonl": unique_registers,
    "unique-invalid.jsonl": lambda count: with_stale_read(unique_registers(count)),
    "small.jsonl": lambda count: cas_registers(SMALL_OPERATIONS),
    "list-append.jsonl": list_transactions,
    "multi-register.jsonl": lambda count: list(map(_on_registers, list_transactions(count))),
    "cas-valid.edn": cas_registers,
    "list-append.edn": list_transactions,
    "set.jsonl": lambda count: history(GrowingSet(), Shape(round(count * SET_SHARE), CLIENTS, LOST)),
}
"""For each file name, the function that generates its history from a number of operations."""


def generate(folder: Path, count: int, names: Iterable[str]) -> None:
    """Write these ``FILES`` to ``folder``, in a child process. Raises ``BenchmarkError``."""
    run("generating histories", python("-m", __name__, str(folder), str(count), *names))


@gc_paused()
def _write(path: Path, count: int) -> None:
    as_lines = edn_lines if path.suffix == ".edn" else json_lines
    with path.open("w", encoding="utf-8") as file:
        file.writelines(as_lines(FILES[path.name](count)))


if __name__ == "__main__":
    for name in sys.argv[3:] or FILES:
        _write(Path(sys.argv[1], name), int(sys.argv[2]))
