"""Long histories that end with a violation, for each model that ``object_histories`` has a subject for.

Theory of operation
-------------------
When all clients have stopped, one more makes a few calls, one after the other. The last reply is wrong whatever became
of the calls that lost their answers: a read of a value that was overwritten, a value taken twice, a lock held twice, a
counter or a bank that has forgotten everything.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeAlias

from harness.bench.collection_histories import history
from harness.bench.long_histories import NS_PER_MS, Shape
from harness.bench.object_histories import SUBJECTS
from linearizability import Operation

Call: TypeAlias = tuple[str, Any, Any]
"""An operation's name, its value, and the reply."""

OLD, NEW = 1_001, 1_002
"""Values that no subject writes."""

MODELS = tuple(SUBJECTS)
QUICK_MODELS = ("queue", "counter")


def violated(model: str, shape: Shape) -> tuple[list[Operation], list[Operation]]:
    """A valid history, and the calls that follow it, of which the last cannot be true."""
    operations = history(SUBJECTS[model](), shape)
    end = max(op.ret or op.call for op in operations) + NS_PER_MS
    process = max(int(op.process) for op in operations) + 1
    return operations, [
        Operation(len(operations) + step, process, end + 2 * step, end + 2 * step + 1, (f, value), reply)
        for step, (f, value, reply) in enumerate(_calls(model, operations))
    ]


def _calls(model: str, operations: Sequence[Operation]) -> list[Call]:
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
