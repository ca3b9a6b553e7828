"""Long histories of logs and of the chat that end with a stale read.

Theory of operation
-------------------
When all clients have stopped, one more repeats the first read that came to the end of its log, and is told the same.
The histories of the other kinds of logs are that of ``log`` in their words; a ``group-log`` has one member, and is
asked for its size.
"""

from __future__ import annotations

from dataclasses import replace

from harness.bench.long_histories import MAKERS, NS_PER_MS, Shape
from linearizability import UNKNOWN, Operation

MODELS = ("log", "logs", "sparse-log", "joined-logs", "group-log", "chat")


def violated(model: str, shape: Shape) -> tuple[list[Operation], list[Operation]]:
    """A valid history, and the call that follows it and cannot be true."""
    operations = MAKERS["chat" if model == "chat" else "log"](shape)
    end = max(op.ret or op.call for op in operations) + NS_PER_MS
    process = max(int(op.process) for op in operations) + 1
    first = next(op for op in operations if _is_whole_read(op))
    stale = replace(first, index=len(operations), process=process, call=end, ret=end + 1)
    if model == "group-log":
        join = Operation(len(operations) + 1, process, -2, -1, ("join", ["member", "joined"]), 1)
        size = replace(stale, input=("size", None), output=1)
        appends = [_as_member(op) for op in operations if op.input[0] == "append"]
        return [replace(op, call=op.call + 2, ret=op.ret and op.ret + 2) for op in (join, *appends)], [size]
    return [_in_words_of(model, op) for op in operations], [_in_words_of(model, stale)]


def _is_whole_read(op: Operation) -> bool:
    f, asked = op.input
    if f != "read":
        return False
    told = op.output.get("items") if isinstance(op.output, dict) else op.output
    return told is not None and len(told) < asked["limit"]


def _as_member(op: Operation) -> Operation:
    return replace(op, input=("append", ["member", op.input[1]]), output=UNKNOWN if op.ret is None else op.output + 1)


def _in_words_of(model: str, op: Operation) -> Operation:
    f, value = op.input
    if model in ("logs", "joined-logs"):
        return replace(op, input=(f, ["a", value]))
    if model == "sparse-log" and f == "read":
        return replace(op, output=[list(pair) for pair in enumerate(op.output, value["from"])])
    return op
