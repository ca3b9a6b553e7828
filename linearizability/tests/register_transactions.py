"""Generates histories of concurrent transactions on registers, and damages them."""

from dataclasses import replace
from random import Random
from typing import Any

from linearizability import UNKNOWN, Operation, Outcome


def simulate(seed: int, count: int, clients: int, keys: int = 10, lost: float = 0, values: int = 0) -> list[Operation]:
    """Return a valid history. ``lost`` is the share of lost replies. Values are unique, or below ``values``."""
    rng = Random(seed)
    store: dict[int, int | None] = {}
    running: dict[int, Operation] = {}
    ended: list[Operation] = []
    now = called = 0
    while len(ended) < count:
        now += rng.random() < 0.9  # some events share an instant
        op = running.pop(client := rng.randrange(clients), None)
        if op is None and called < count:
            steps: list[list[Any]] = []
            for step in range(rng.randint(1, 4)):
                value = (rng.randrange(values) or None) if values else 4 * called + step
                steps.append(
                    ["w", rng.randrange(keys), value] if rng.random() < 0.5 else ["r", rng.randrange(keys), None]
                )
            running[client] = Operation(called, client, now, None, ("txn", steps), UNKNOWN, Outcome.UNKNOWN)
            called += 1
        elif op is not None and rng.random() < lost / 2:  # before or after it took effect
            ended.append(replace(op, output=UNKNOWN))
        elif op is not None and op.output is UNKNOWN:
            reply = []
            for f, key, value in op.input[1]:
                if f == "w":
                    store[key] = value
                reply.append([f, key, store.get(key)])
            running[client] = replace(op, output=reply)
        elif op is not None:
            ended.append(replace(op, ret=now, outcome=Outcome.OK))
    return sorted(ended, key=lambda op: op.index)


def misread(operations: list[Operation], seed: int, distance: int) -> list[Operation]:
    """Make one read return what a transaction at most ``distance`` calls away wrote. The result may still be valid."""
    rng = Random(seed)
    answered = [op for op in operations if op.outcome is Outcome.OK]
    reads = [(op, step) for op in answered for step, (f, _, _) in enumerate(op.output) if f == "r"]
    if not reads:
        return operations
    op, step = rng.choice(reads)
    _, key, seen = op.output[step]
    near = operations[max(0, op.index - distance) : op.index + distance]
    written = [value for other in near for f, at, value in other.input[1] if (f, at) == ("w", key) and value != seen]
    reply = [*op.output[:step], ["r", key, rng.choice(written or [None])], *op.output[step + 1 :]]
    return [replace(op, output=reply) if other is op else other for other in operations]
