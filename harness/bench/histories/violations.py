"""Generates long histories that are valid until a final violation.

After all clients have stopped, a new one makes a few sequential calls. The last response is wrong regardless of the
calls with unknown outcomes: an overwritten value is read, a value is dequeued twice, a lock is held twice, or a counter
is reset. For logs and the chat, the first read that reached the end of its log is repeated with the same response.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, TypeAlias

from linearizability import UNKNOWN, Operation
from telegraft.harness.bench.histories.chat import chat_history
from telegraft.harness.bench.histories.concurrent_clients import NS_PER_MS, Shape, history
from telegraft.harness.bench.histories.objects import SUBJECTS, log_history

Call: TypeAlias = tuple[str, Any, Any]
"""An operation's name, argument and response."""

OLD, NEW = 1_001, 1_002
"""Values that no subject writes."""

MODELS = tuple(SUBJECTS)
QUICK_MODELS = ("queue", "counter")

LOG_MODELS = ("log", "logs", "sparse-log", "joined-logs", "group-log", "chat")


def with_violation(model: str, shape: Shape) -> tuple[list[Operation], list[Operation]]:
    """Return a valid history of ``model``, and the calls that follow it, the last of which is a violation."""
    if model in LOG_MODELS:
        return _with_stale_read(model, shape)
    operations = history(SUBJECTS[model](), shape)
    end = max(op.ret or op.call for op in operations) + NS_PER_MS
    process = max(int(op.process) for op in operations) + 1
    return operations, [
        Operation(len(operations) + step, process, end + 2 * step, end + 2 * step + 1, (f, value), reply)
        for step, (f, value, reply) in enumerate(_violating_calls(model, operations))
    ]


def _violating_calls(model: str, operations: Sequence[Operation]) -> list[Call]:
    if model in ("register", "cas-register"):
        return [("write", OLD, None), ("write", NEW, None), ("read", None, OLD)]
    if model in ("kv", "kv-whole", "map"):
        return [("put", ("a", "old"), None), ("put", ("a", "new"), None), ("get", "a", "old")]
    if model == "multi-register":
        writes: list[Call] = [("txn", [["w", "a", value]], None) for value in (OLD, NEW)]
        return [*writes, ("txn", [["r", "a", None]], [["r", "a", OLD]])]
    if model == "set":
        return [("add", -1, None), ("contains", -1, False)]
    if model == "mutex":
        is_held = sum((op.output is True) - (op.input[0] == "release") for op in operations)
        return [*[("release", None, None)] * is_held, *[("acquire", None, True)] * 2]
    if model in ("counter", "bank"):
        return [("read", None, 0 if model == "counter" else {})]
    given = [op for op in operations if op.input[1] is None and type(op.output) is int]
    last = max(given, key=lambda op: op.ret or 0)  # a value of a collection, a token, an identifier
    return [(last.input[0], None, last.output)]


def _with_stale_read(model: str, shape: Shape) -> tuple[list[Operation], list[Operation]]:
    """Return a valid history of the chat or a log, and a final stale read.

    All kinds of logs are derived from the ``log`` history. A ``group-log`` has one member, and its size is read.
    """
    operations = chat_history(shape) if model == "chat" else log_history(shape)
    end = max(op.ret or op.call for op in operations) + NS_PER_MS
    process = max(int(op.process) for op in operations) + 1
    first = next(op for op in operations if _reads_to_end(op))
    stale = replace(first, index=len(operations), process=process, call=end, ret=end + 1)
    if model == "group-log":
        join = Operation(len(operations) + 1, process, -2, -1, ("join", ["member", "joined"]), 1)
        size = replace(stale, input=("size", None), output=1)
        appends = [_as_member(op) for op in operations if op.input[0] == "append"]
        return [replace(op, call=op.call + 2, ret=op.ret and op.ret + 2) for op in (join, *appends)], [size]
    return [_convert_log_operation(model, op) for op in operations], [_convert_log_operation(model, stale)]


def _reads_to_end(op: Operation) -> bool:
    f, request = op.input
    if f != "read":
        return False
    entries = op.output.get("items") if isinstance(op.output, dict) else op.output
    return entries is not None and len(entries) < request["limit"]


def _as_member(op: Operation) -> Operation:
    return replace(op, input=("append", ["member", op.input[1]]), output=UNKNOWN if op.ret is None else op.output + 1)


def _convert_log_operation(model: str, op: Operation) -> Operation:
    f, value = op.input
    if model in ("logs", "joined-logs"):
        return replace(op, input=(f, ["a", value]))
    if model == "sparse-log" and f == "read":
        return replace(op, output=[list(pair) for pair in enumerate(op.output, value["from"])])
    return op
