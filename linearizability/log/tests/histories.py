"""Generates small random log histories near the border between valid and invalid, with all kinds of unknowns.

Theory of operation
-------------------
Operations of a few processes are laid out on a short clock, so that instants often coincide. A run is played: each
takes effect at some instant of its interval, and is told what a log says. Then some is forgotten (positions, replies,
outcomes; most often those of appends, so that there are holes) and sometimes one thing is spoilt: a position, a list,
a length, an instant. About half of the histories are valid.
"""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from linearizability.history import UNKNOWN, Operation, Outcome

MESSAGES: tuple[Callable[[int], Any], ...] = (
    lambda n: f"m{n}",
    lambda n: n,
    lambda n: {"id": n},
    lambda n: [n, True],
    lambda n: (1, 1.5, True, "1", [1], None, {"x": 1}, 2, 2.5)[n % 9],
)
"""Forms of the n-th message: strings, numbers, unhashable values, and values that are easily confused."""


def draw(rng: random.Random, most: int = 8, *, simple: bool = False) -> list[Operation]:
    """At most ``most`` operations, in the order of their calls; at least one certainly happened. Every message is
    appended once. ``simple``: appends and reads only."""
    count = rng.randint(2, most)
    processes = rng.randint(1, 4)
    message = rng.choice(MESSAGES)
    share_of_reads = rng.choice((0.3, 0.5, 0.7))
    free_at = [rng.randint(0, 2) for _ in range(processes)]
    laid_out: list[Operation] = []
    for index in range(count):
        process = rng.randrange(processes)
        call = free_at[process] + rng.choice((0, 0, 1, 2))
        ret = call + rng.choice((0, 1, 2, 3, 6))
        free_at[process] = ret + rng.choice((0, 1))
        request = _request(rng, index, message, rng.random() < share_of_reads, simple, count)
        laid_out.append(Operation(index, process, call, ret, request, UNKNOWN))
    operations = _executed(rng, laid_out)
    operations = _with_unknowns(rng, operations)
    for _ in range(rng.choice((0, 1, 1, 2, 3))):
        place = rng.randrange(count)
        operations[place] = _corrupted(rng, operations[place], operations)
    if all(op.outcome is Outcome.UNKNOWN for op in operations):
        operations[0] = replace(laid_out[0], output=None if laid_out[0].input[0] == "append" else UNKNOWN)
    return sorted(operations, key=lambda op: (op.call, op.index))


def _request(
    rng: random.Random, index: int, message: Callable[[int], Any], reads: bool, simple: bool, count: int
) -> tuple[str, Any]:
    if not reads:
        if not simple and rng.random() < 0.2:
            return ("append_if", [rng.randint(0, 3), message(index)])
        return ("append", message(index))
    kind = rng.random()
    if not simple and kind < 0.1:
        return ("size", None)
    if not simple and kind < 0.25:
        return ("contains", message(rng.randrange(count)))
    return ("read", rng.choice((None, rng.randint(1, 4), {"from": rng.randint(1, 3), "limit": rng.randint(0, 3)})))


def _executed(rng: random.Random, operations: list[Operation]) -> list[Operation]:
    """Return the operations with the replies of one sequential execution."""
    log: list[Any] = []
    done: dict[int, Operation] = {}
    happens = rng.choice((0.7, 1.0))
    for op in sorted(operations, key=lambda op: (rng.uniform(op.call, op.ret or op.call), op.index)):
        f, value = op.input
        output: Any
        if f == "append":
            if rng.random() > happens:
                done[op.index] = replace(op, ret=None, outcome=Outcome.UNKNOWN)
                continue
            log.append(value)
            output = len(log)
        elif f == "append_if":
            if value[0] == len(log):
                log.append(value[1])
                output = len(log)
            else:
                output = {"refused": rng.choice((None, len(log)))}
        elif f == "size":
            output = len(log)
        elif f == "contains":
            output = any(type(m) is type(value) and m == value for m in log)
        else:
            start, limit = _window(value)
            shown = log[start - 1 :][:limit]
            output = {"messages": shown, "as_of": len(log)} if rng.random() < 0.3 else list(shown)
        done[op.index] = replace(op, output=output)
    return [done[op.index] for op in operations]


def _window(value: Any) -> tuple[int, int]:
    if value is None:
        return 1, 1000
    return (value, 1000) if isinstance(value, int) else (value["from"], value["limit"])


def _with_unknowns(rng: random.Random, operations: list[Operation]) -> list[Operation]:
    share = rng.choice((0.0, 0.3, 0.6, 0.9))
    kept: list[Operation] = []
    for op in operations:
        if op.outcome is Outcome.UNKNOWN or rng.random() > share:
            kept.append(op)
        elif op.input[0] == "append":
            unknown = replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
            kept.append(rng.choice((unknown, replace(op, output=None), replace(op, output=UNKNOWN))))
        elif rng.random() < 0.4:
            unknown = replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
            kept.append(rng.choice((unknown, replace(op, output=UNKNOWN), replace(op, outcome=Outcome.UNKNOWN))))
        else:
            kept.append(op)
    return kept


def _corrupted(rng: random.Random, op: Operation, operations: list[Operation]) -> Operation:
    """Return the operation with a corrupted record."""
    f, value = op.input
    if rng.random() < 0.6 and op.ret is not None:
        moved = rng.choice((-6, -4, -2, -1, 1, 2, 4, 6))
        return replace(op, call=op.call + moved, ret=op.ret + moved)
    output = op.output
    if output is UNKNOWN or output is None:
        return op
    if f in ("append", "size"):
        return replace(op, output=output + rng.choice((-1, 1, 1, 2)))
    if f == "contains":
        return replace(op, output=not output)
    if f == "append_if":
        return replace(op, output=rng.choice((value[0] + 1, {"refused": None}, {"refused": rng.randint(0, 3)})))
    as_of = output.get("as_of") if isinstance(output, dict) else None
    shown = list(output["messages"] if isinstance(output, dict) else output)
    how = rng.randrange(5)
    if how == 0 and shown:
        del shown[rng.randrange(len(shown))]
    elif how == 1 and len(shown) > 1:
        shown[0], shown[-1] = shown[-1], shown[0]
    elif how == 2:
        others = [o.input[1] for o in operations if o.input[0] == "append"]
        shown.append(rng.choice([*others, "never sent"]))
    elif how == 3 and as_of is not None:
        as_of = max(0, as_of + rng.choice((-1, 1)))
    elif shown:
        shown.pop()
    return replace(op, output=shown if as_of is None else {"messages": shown, "as_of": as_of})
