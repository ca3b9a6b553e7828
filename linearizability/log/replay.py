"""Replay: an order of operations on a log, carried out one by one on a list.

Theory of operation
-------------------
This is the sequential model in its plainest form, and shares only the format of the operations with the check: no
positions, bounds or windows of lengths. Together with the instants it is the definition of linearizability, so a valid
verdict rests on it alone. It does the same as ``search.witness`` with the model ``log``, in time that is proportional
to the history, because the list is changed in place.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from linearizability.fast_check import OPERATIONS_PER_TICK
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.log.claims import NO_BOUND, key_of, keys_of
from linearizability.log.operations import messages_read, window_of


def objection(operations: Sequence[Operation], order: Sequence[Operation], tick: Callable[[], None]) -> str | None:
    """The reason, in words, why ``order`` does not explain ``operations``; None if it does."""
    placed = {op.index for op in order}
    if len(placed) != len(order):
        return "an operation takes effect twice"
    left = len(placed)
    ok = Outcome.OK
    for op in operations:
        if op.index in placed:
            left -= 1
        elif op.outcome is ok:
            return f"operation {op.index} is ok but never takes effect"
    if left:
        return "an operation takes effect that is not in the history"

    log = GrowingLog()
    carry_out = log.carry_out
    latest_call_before = -NO_BOUND
    for done, op in enumerate(order):
        if done % OPERATIONS_PER_TICK == 0:
            tick()
        call, ret = op.call, op.ret
        if ret is not None and ret < latest_call_before:
            return f"operation {op.index} had returned when one was called that takes effect before it"
        if call > latest_call_before:
            latest_call_before = call
        f, value = op.input
        if not carry_out(f, value, op.output):
            return f"the log does not allow operation {op.index} in its place"
    return None


class GrowingLog:
    """A log that operations change in place."""

    def __init__(self) -> None:
        self.messages: list[Hashable] = []
        self._present: set[Hashable] = set()

    def carry_out(self, f: str, value: Any, output: Any) -> bool:
        """Do one operation. Returns whether it can have had this output; if not, the log must not be used any more."""
        if f == "append":
            self._append(value)
            return type(output) is not int or output == len(self.messages)
        length = len(self.messages)
        if f == "append_if":
            return self._append_if(value[0], value[1], output, length)
        if output is UNKNOWN:
            return True
        if f == "size":
            return bool(output == length)
        if f == "contains":
            return (key_of(value) in self._present) is output
        start, limit = window_of(value)
        messages, as_of = messages_read(output)
        if as_of is not None and as_of != length:
            return False
        end = length if limit == NO_BOUND else min(length, start - 1 + limit)
        return self.messages[start - 1 : end] == keys_of(messages)

    def _append_if(self, expected: int, message: Any, output: Any, length: int) -> bool:
        if isinstance(output, dict):
            return length != expected and output["refused"] in (None, length)
        if length != expected:
            return output is UNKNOWN
        self._append(message)
        return type(output) is not int or output == expected + 1

    def _append(self, message: Any) -> None:
        key = key_of(message)
        self.messages.append(key)
        self._present.add(key)
