"""Small random histories of collections whose values are put in once, near the border between valid and invalid.

A run is played with the model: each operation takes effect at an instant of its interval, on a short clock on which
instants often coincide. Some operations lose their answers, and half of these never happen. Then, in most histories,
one or two answers are exchanged or replaced.
"""

import random
from collections.abc import Hashable
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation, Outcome, rewrite
from linearizability.models import find


class Kind(NamedTuple):
    """The requests of a collection."""

    puts: str
    takes: str
    peeks: str


KINDS = {
    "queue": Kind("enqueue", "dequeue", "peek"),
    "stack": Kind("push", "pop", "peek"),
    "priority-queue": Kind("enqueue", "dequeue", "peek"),
    "unordered-queue": Kind("enqueue", "dequeue", "peek"),
}

LOST = (0.0, 0.2, 0.5)
"""Shares of the operations whose outcome is unknown."""

SPOILED = 0.7


def played(rng: random.Random, name: str, most: int = 7, values: int = 0) -> list[Operation]:
    """A history for the model of this name, as it would be recorded, in the order of the calls. ``values``: how many
    there are, each of which may be put in again; 0: each is put in once."""
    kind, model = KINDS[name], find(name)
    share_lost = rng.choice(LOST)
    free_at = [rng.randint(0, 2) for _ in range(rng.randint(1, 4))]
    drawn = iter([rng.randint(1, values) for _ in range(most)] if values else rng.sample(range(1, 10), 9))
    request: list[tuple[float, Operation, bool]] = []
    for index in range(rng.randint(2, most)):
        process = rng.randrange(len(free_at))
        call = free_at[process] + rng.choice((0, 0, 1, 2))
        ret = call + rng.choice((0, 1, 2, 3, 6))
        free_at[process] = ret + rng.choice((0, 1))
        f = rng.choice([kind.puts, kind.puts, kind.takes, kind.takes, kind.peeks])
        op = Operation(index, process, call, ret, (f, next(drawn) if f == kind.puts else None), None)
        request.append((rng.uniform(call, ret), op, rng.random() < share_lost))
    state: Hashable = model.init()
    inside: list[Any] = []
    done: list[Operation] = []
    for _, op, is_lost in sorted(request, key=lambda each: each[:1]):
        answers = [None] if op.input[0] == kind.puts else rng.sample([None, *inside], len(inside) + 1)
        if op.input[0] == kind.puts:
            inside.append(op.input[1])
        if not is_lost or rng.random() < 0.5:
            for answer in answers:
                op = rewrite(op, op.input, answer)
                (rewritten,) = next(iter(model.partition([op]).values()))
                after = list(model.step(state, rewritten.input, rewritten.output))
                if after:
                    state = after[0]
                    break
        done.append(replace(op, output=UNKNOWN, ret=None, outcome=Outcome.UNKNOWN) if is_lost else op)
    reported = [n for n, op in enumerate(done) if op.input[0] != kind.puts and op.outcome is Outcome.OK]
    if reported and rng.random() < SPOILED:
        one, other = rng.choice(reported), rng.choice(reported)
        first, second = done[one].output, done[other].output
        done[one], done[other] = replace(done[one], output=second), replace(done[other], output=first)
        if one == other:
            done[one] = replace(done[one], output=rng.choice([None, *inside]))
    return sorted(done, key=lambda op: (op.call, op.index))
