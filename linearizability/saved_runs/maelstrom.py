"""Describes Maelstrom's workloads, and finds the final reads that its histories do not mark."""

from collections.abc import Collection
from dataclasses import replace
from typing import NamedTuple

from linearizability.history import History, Operation, Outcome, Process, by_call
from linearizability.models.operation_parsing import KAFKA_OPERATIONS

MIN_RECOVERY_NS = 9 * 10**9
"""Maelstrom waits 10 s for the nodes to converge. Then each client reads once."""


class Workload(NamedTuple):
    """The names of a workload's operations, and the options that check it."""

    operations: Collection[str]
    model: str
    partition: str = ""
    has_final_reads: bool = False
    needs_every_reply: bool = False


WORKLOADS = {
    "echo": Workload({"echo"}, "echo", needs_every_reply=True),
    "unique-ids": Workload({"generate"}, "unique-ids"),
    "broadcast": Workload({"broadcast", "read"}, "eventual-set", has_final_reads=True),
    "g-set": Workload({"add", "read"}, "eventual-set", has_final_reads=True),
    "g-counter": Workload({"add", "read"}, "eventual-counter", has_final_reads=True),
    "pn-counter": Workload({"add", "read"}, "eventual-counter", has_final_reads=True),
    "lin-kv": Workload({"read", "write", "cas"}, "cas-register", partition="0"),
    "kafka": Workload(KAFKA_OPERATIONS, "kafka"),
    "txn-list-append": Workload({"txn"}, "list-append"),
    "txn-rw-register": Workload({"txn"}, "multi-register"),
}


def with_final_reads(history: History) -> History:
    """Mark the reads that end a finished run as final, unless the history has marks.

    ``history.txt`` never has them, nor does the workload ``g-set``. Without them only the very last read would count,
    and a node that never converged could pass.
    """
    operations = sorted(history.operations + history.failed, key=by_call)
    if any(op.is_final for op in operations):
        return history
    reads = _last_read_of_each_client(operations) if history.counts_lines else _reads_after_recovery(operations)
    final = {op.index for op in reads}
    if not final:
        return history

    def marked(recorded: tuple[Operation, ...]) -> tuple[Operation, ...]:
        return tuple(replace(op, is_final=True) if op.index in final else op for op in recorded)

    return replace(history, operations=marked(history.operations), failed=marked(history.failed))


def _reads_after_recovery(operations: list[Operation]) -> list[Operation]:
    reads = _closing_reads(operations)
    for position in range(len(operations) - 1, max(len(operations) - len(reads), 1) - 1, -1):
        if operations[position].call - operations[position - 1].call >= MIN_RECOVERY_NS:
            return operations[position:]
    return []


def _last_read_of_each_client(operations: list[Operation]) -> list[Operation]:
    """Return the closing reads if every client made one. After an unknown outcome, a client takes a new number."""
    reads = _closing_reads(operations)
    retired = {op.process for op in operations if op.outcome is Outcome.UNKNOWN}
    clients = {op.process for op in operations} - retired
    return reads if clients <= {op.process for op in reads} else []


def _closing_reads(operations: list[Operation]) -> list[Operation]:
    """Return the longest end of a history that consists of reads by different processes."""
    reads: dict[Process, Operation] = {}
    for op in reversed(operations):
        if op.input[0] != "read" or op.process in reads:
            break
        reads[op.process] = op
    return list(reads.values())
