"""Checks the history of one log, and replays the order that it finds.

The replay applies the operations to a plain list and checks their intervals. It shares only the format of operations
with the solver, so a ``valid`` verdict depends on the replay alone. It is equivalent to ``search.witness`` with the
``log`` model, but takes linear time because it changes the list in place.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.limits import Exhausted, gc_paused, ticking
from linearizability.log.claims import NO_BOUND, key_of, keys_of
from linearizability.log.contradictions import contradiction
from linearizability.log.operations import claims_of, messages_read, window_of
from linearizability.log.solver import Solution, order_of, solve
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Verdict

METHOD = "log"


class ReplayError(Exception):
    """The replay rejected an order that the solver found, which indicates a bug in the solver."""


@gc_paused()
def check_log(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict on one log's operations, given in call order, or None if this check does not apply."""
    claims = claims_of(operations, tick)
    found = None if claims is None else solve(claims)
    if claims is None or found is None:
        return None
    if not isinstance(found, Solution):
        try:
            why = contradiction(operations, claims, found, lambda ops: claims_of(ops, tick))
        except Exhausted:  # the verdict stands without its reason
            why = None
        return FastResult(Verdict.INVALID, METHOD, contradiction=why)
    tick()
    order = order_of(found)
    fault = replay_error(operations, order, tick)
    if fault is not None:
        raise ReplayError(fault)
    return FastResult(Verdict.VALID, METHOD, order, is_replayed=True)


# --- replay --------------------------------------------------------------------------------------------------------


def replay_error(operations: Sequence[Operation], order: Sequence[Operation], tick: Callable[[], None]) -> str | None:
    """Return why ``order`` is not a linearization of ``operations``, or None if it is one."""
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

    log = MutableLog()
    apply = log.apply
    latest_call_before = -NO_BOUND
    for op in ticking(order, tick):
        call = op.call
        ret = op.ret
        if ret is not None and ret < latest_call_before:
            return f"operation {op.index} is ordered after one that was called after it returned"
        if call > latest_call_before:
            latest_call_before = call
        f, value = op.input
        if not apply(f, value, op.output):
            return f"the log does not allow operation {op.index} at its position in the order"
    return None


class MutableLog:
    """A sequential log that operations change in place."""

    def __init__(self) -> None:
        self.messages: list[Hashable] = []
        self._present: set[Hashable] = set()

    def apply(self, f: str, value: Any, output: Any) -> bool:
        """Apply an operation and return whether its output is correct. If not, the log is unusable."""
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
        if isinstance(output, MAP_TYPES):
            return length != expected and output["refused"] in (None, length)
        if length != expected:
            return output is UNKNOWN
        self._append(message)
        return type(output) is not int or output == expected + 1

    def _append(self, message: Any) -> None:
        key = key_of(message)
        self.messages.append(key)
        self._present.add(key)
