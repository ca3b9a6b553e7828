"""Tells a crash that took back a value which was only read from one that lost an acknowledged update.

A store may show an update before it logs it, and reply only after the sync. A crash in between breaks linearizability,
but the cause is the early read, and not a missing sync.

The reads that saw such a value are left out, and the history is checked again. If it is then valid, nothing else is
wrong with it.
"""

import math
import tempfile
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import msgspec

from linearizability import Operation, Outcome
from linearizability.formats import jsonl
from linearizability.values import as_value
from telegraft.harness.checks.history_calls import quoted
from telegraft.harness.checks.system_check import SystemView, check_here
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.violations import NON_DURABLE_READ
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.workload import READS, Request

MODELS = ("register", "cas-register", "kv", "set", "counter")
"""The built-in workloads in which a reply tells which updates it has seen."""


def with_non_durable_reads(
    check: HistoryCheck, history: Path, crashes: Sequence[tuple[int, float]], run: SystemView, system: System
) -> HistoryCheck:
    """Return the check with that anomaly, if it is the only one.

    ``crashes`` has for each crash the times between which it happened, by the clock of the history.
    """
    model = run.params.model
    if check.verdict != "invalid" or not crashes or model not in MODELS:
        return check
    if system.workload() != WORKLOADS[model]:  # the values of a user's variant may mean something else
        return check

    operations = jsonl.read(history).operations
    taken_back = _taken_back(operations, model, crashes)
    # A read that shows such a value may be wrong by itself. The proof must also have a call that misses the value.
    core = [op for op in operations if op.index in check.core]
    last_seen = {update.index: read.call for read, update in taken_back}
    proving = [
        (read, update)
        for read, update in taken_back
        if read.index in check.core and any(op.call > last_seen[update.index] for op in core)
    ]
    if not proving:
        return check

    with tempfile.NamedTemporaryFile(suffix=".jsonl") as file:
        file.writelines(_without_replies(history, {read.index for read, _ in taken_back}))
        file.flush()
        if check_here(run, Path(file.name)).verdict != "valid":
            return check

    read, update = proving[0]
    summary = (
        f"the value {quoted(_value_of(update))} was read in operation #{read.index}, and was gone after a crash; "
        f"its {update.input[0]} (#{update.index}) had not been acknowledged"
    )
    details = "No acknowledged update is missing. The node showed this one before it was durable"
    reason = f"{summary}. {details}"
    violations = {NON_DURABLE_READ: len({update.index for _, update in taken_back})}
    return msgspec.structs.replace(check, reason=reason, summary=summary, details=details, violations=violations)


def _taken_back(
    operations: Sequence[Operation], model: str, crashes: Sequence[tuple[int, float]]
) -> list[tuple[Operation, Operation]]:
    """Return each read that showed an unacknowledged update, with that update, if a crash followed its last sight."""
    reads: dict[Any, list[Operation]] = {}
    updates = []
    for op in operations:
        if op.input[0] in READS and op.outcome is Outcome.OK:
            reads.setdefault(_request(op).key, []).append(op)
        elif op.input[0] not in READS and op.outcome is not Outcome.OK:
            updates.append(op)

    found = []
    for update in updates:
        of_key = reads.get(_request(update).key, [])
        showing = [read for read in of_key if update.call < (read.ret or 0) and _shows(read, update, model)]
        if not showing:
            continue
        last_seen = max(read.call for read in showing)
        missed = min((read.ret or 0 for read in of_key if read.call > last_seen), default=-math.inf)
        if any(began <= missed and last_seen <= ended for began, ended in crashes):
            found += [(read, update) for read in showing]
    return found


def _request(op: Operation) -> Request:
    return Request.from_record(*op.input)


def _value_of(update: Operation) -> Any:
    request = _request(update)
    return request.value[1] if request.f == "cas" else request.value


def _shows(read: Operation, update: Operation, model: str) -> bool:
    value = _value_of(update)
    if model == "set":
        return isinstance(read.output, Collection) and as_value(value) in map(as_value, read.output)
    if model == "counter":  # each add has a digit of its own
        return isinstance(read.output, int) and read.output // value % 10 == 1
    return bool(read.output == value)


def _without_replies(history: Path, reads: Collection[int]) -> list[bytes]:
    """Return the lines of a history in which these reads have failed."""
    records = list(map(msgspec.json.decode, history.read_bytes().splitlines()))
    failing = set()
    for record in records:
        if record["type"] == "invoke" and record["index"] in reads:
            failing.add(record["process"])
        elif record["process"] in failing:
            failing.remove(record["process"])
            record["type"] = "fail"
    return [msgspec.json.encode(record) + b"\n" for record in records]
