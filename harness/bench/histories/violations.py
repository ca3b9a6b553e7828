"""Injects one violation into a long valid history: at its end, or as a wrong reply among its calls.

*At the end.* After all clients have stopped, a new one makes a few sequential calls. The last response is wrong
regardless of the calls with unknown outcomes: an overwritten value is read, a value is dequeued twice, a lock is held
twice, or a counter is reset. For logs and the chat, the first read that reached the end of its log is repeated with the
same response.

*A wrong reply.* Each ``Corruption`` proves from the recorded times that its reply is wrong, whatever the calls with
unknown outcomes did.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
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

STALENESS = 10
"""A wrong reply repeats one that this many similar replies have followed, if there are as many."""

type Corruption = Callable[[Operation, Sequence[Operation]], Any]
"""Given an answered call and its history in call order, returns a certainly wrong reply, or None if it knows none."""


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


def with_wrong_reply(operations: Sequence[Operation], corruption: Corruption, place: float) -> list[Operation]:
    """Return the history with one wrong reply, as near as possible to ``place``, which is from 0 to 1.

    Raise ``ValueError`` if no reply can be made wrong.
    """
    target = place * len(operations)
    for position in sorted(range(len(operations)), key=lambda position: abs(position - target)):
        op = operations[position]
        if op.ret is not None and (reply := corruption(op, operations)) is not None:
            return [*operations[:position], replace(op, output=reply), *operations[position + 1 :]]
    raise ValueError("no reply can be made wrong; the history needs more calls or more clients")


def _returned_before(op: Operation, operations: Iterable[Operation]) -> list[Operation]:
    return [other for other in operations if other.ret is not None and other.ret < op.call]


def _called_before_return(op: Operation, operations: Iterable[Operation], f: str) -> list[Operation]:
    assert op.ret is not None
    return [other for other in operations if other.input[0] == f and other.call <= op.ret]


def _somewhat_old(operations: Sequence[Operation]) -> Operation:
    return operations[-STALENESS:][0]


@dataclass(frozen=True)
class RepeatedReply:
    """A call of ``f`` gets the reply of an earlier one: a value is delivered twice, or a token goes back."""

    f: str

    def __call__(self, op: Operation, operations: Sequence[Operation]) -> Any:
        if not self._has_value(op):
            return None
        earlier = [other for other in _returned_before(op, operations) if self._has_value(other)]
        return _somewhat_old(earlier).output if earlier else None

    def _has_value(self, op: Operation) -> bool:
        return op.input[0] == self.f and bool(op.output)


@dataclass(frozen=True)
class StaleRead:
    """A ``read`` gets the reply of an earlier one, although a ``write`` of the same key has succeeded in between.

    The object must never return to a state. ``key`` finds the key in the argument of both operations.
    """

    read: str
    write: str
    key: Callable[[Any], Any] = lambda argument: None
    succeeded: Callable[[Any], bool] = lambda reply: True

    def __call__(self, op: Operation, operations: Sequence[Operation]) -> Any:
        if op.input[0] != self.read:
            return None
        key = self.key(op.input[1])
        earlier = [other for other in _returned_before(op, operations) if other.input[0] in (self.read, self.write)]
        earlier = [other for other in earlier if self.key(other.input[1]) == key and self.succeeded(other.output)]
        writes = [other for other in earlier if other.input[0] == self.write]
        if not writes:
            return None

        # An empty reply does not count, because a deletion could restore it.
        reads = [other for other in _returned_before(writes[-1], earlier) if other.input[0] == self.read]
        reads = [read for read in reads if read.output]
        return _somewhat_old(reads).output if reads else None


def stale_transaction(op: Operation, operations: Sequence[Operation]) -> Any:
    """The first step of a transaction reads what an earlier one read, although the key was written in between."""
    f, key, _ = op.output[0]
    if f != "r":
        return None
    earlier = _returned_before(op, operations)
    writes = [other for other in earlier if any(step[0] != "r" and step[1] == key for step in other.output)]
    if not writes:
        return None
    reads = [other for other in _returned_before(writes[-1], earlier) if other.output[0][:2] == ["r", key]]
    return [_somewhat_old(reads).output[0], *op.output[1:]] if reads else None


def missing_element(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a set lacks an element that was added before, and that nobody has tried to remove."""
    if op.input[0] != "read":
        return None
    removed = {other.input[1] for other in _called_before_return(op, operations, "remove")}
    adds = [other for other in _returned_before(op, operations) if other.input[0] == "add"]
    kept = [add for add in adds if add.input[1] not in removed]
    if not kept:
        return None
    missing = _somewhat_old(kept).input[1]
    return [element for element in op.output if element != missing]


def phantom_element(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a set has an element that nobody added."""
    return [*op.output, "phantom"] if op.input[0] == "read" else None


def undercount(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a counter is less than the acknowledged adds. All amounts must be positive."""
    if op.input[0] != "read":
        return None
    return sum(other.input[1] for other in _returned_before(op, operations) if other.input[0] == "add") - 1


def overcount(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a counter is more than all adds so far. All amounts must be positive."""
    if op.input[0] != "read":
        return None
    return sum(add.input[1] for add in _called_before_return(op, operations, "add")) + 1


def wrong_total(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a bank without deposits shows too much money in one account."""
    if op.input[0] != "read":
        return None
    account = min(op.output)
    return op.output | {account: op.output[account] + 1}


def second_holder(op: Operation, operations: Sequence[Operation]) -> Any:
    """A refused acquire of a mutex succeeds, although there have been more acquires than releases."""
    if op.output is not False or op.ret is None:
        return None
    acquires = sum(other.output is True and other.ret is not None and other.ret <= op.ret for other in operations)
    return True if acquires > len(_called_before_return(op, operations, "release")) else None


def stale_page(op: Operation, operations: Sequence[Operation]) -> Any:
    """A read of a chat shows it as it was before the last acknowledged message."""
    if op.output["type"] != "messages":
        return None
    request = op.input[1]
    sends = [other for other in _returned_before(op, operations) if other.input[0] == "send"]
    posted = [send for send in sends if send.input[1]["chat"] == request["chat"] and send.output["type"] == "posted"]
    missed = max((send.output["seq"] for send in posted), default=0)
    if missed <= request["after"]:
        return None
    return op.output | {"items": [item for item in op.output["items"] if item["seq"] < missed], "as_of": missed - 1}


def repeated_offset(op: Operation, operations: Sequence[Operation]) -> Any:
    """A send to Kafka gets the offset of an earlier message of its key."""
    if op.input[0] != "send":
        return None
    _, key, message = op.input[1][0]
    sends = [other for other in _returned_before(op, operations) if other.output[0][:2] == ["send", key]]
    if not sends:
        return None
    offset, _ = _somewhat_old(sends).output[0][2]
    return [["send", key, [offset, message]]]
