"""Generates list-append histories, from a simulated database or small and arbitrary, and turns them into registers."""

import random
from collections import defaultdict
from dataclasses import replace
from itertools import count
from typing import Any

from linearizability.history import UNKNOWN, Operation, Outcome, by_call

MAX_LIST = 64


def transaction(index: int, steps: list[Any], call: int, ret: int, process: int, outcome=Outcome.OK) -> Operation:
    """Return the operation for ``steps``, whose reads hold their results."""
    request = [[f, key, None if f == "r" else value] for f, key, value in steps]
    output = steps if outcome is Outcome.OK else UNKNOWN
    return Operation(
        index, process, call, None if outcome is Outcome.UNKNOWN else ret, ("txn", request), output, outcome
    )


def as_registers(history: list[Operation]) -> list[Operation]:
    """Return the history with writes for appends, and with only the last element of each list that was read."""

    def convert(steps: list[Any]) -> list[Any]:
        return [["r", key, (value or [None])[-1]] if f == "r" else ["w", key, value] for f, key, value in steps]

    return [
        replace(
            op, input=("txn", convert(op.input[1])), output=op.output if op.output is UNKNOWN else convert(op.output)
        )
        for op in history
    ]


def run_store(
    seed: int, size: int, isolation: str = "serializable", clients: int = 20, keys: int = 10, steps: int = 4
) -> list[Operation]:
    """Return ``size`` transactions, failed ones included, of which 1% have no reply.

    "serializable" executes a transaction at one instant. "snapshot-isolation" reads from its start, and the first
    committer wins. "read-committed" reads the latest commit at each step, and fails where it would wait for a lock.
    """
    rng = random.Random(seed)
    lists: dict[int, list[int]] = defaultdict(list)
    live, issued, fresh, processes = list(range(keys)), defaultdict(int), count(keys), count(clients)
    locks: dict[int, int] = {}
    history: list[Operation] = []
    indices, now = count(), 0

    def draw_step() -> list[Any]:
        slot = rng.randrange(keys)
        key = live[slot]
        if rng.random() < 0.5:
            return ["r", key, None]
        issued[key] += 1
        if issued[key] == MAX_LIST:
            live[slot] = next(fresh)
        return ["append", key, issued[key]]

    def client(process: int):
        while (index := next(indices)) < size:
            call, plan, own, is_failed = now, [draw_step() for _ in range(steps)], defaultdict(list), False
            yield
            start = {key: len(lists[key]) for _, key, _ in plan}
            for step in plan:
                f, key, element = step
                if f == "r":
                    step[2] = lists[key][: start[key] if isolation == "snapshot-isolation" else None] + own[key]
                else:
                    own[key].append(element)
                    is_failed |= isolation == "read-committed" and locks.setdefault(key, index) != index
                if isolation != "serializable":
                    yield
            if isolation == "snapshot-isolation":
                is_failed = any(own[key] and len(lists[key]) != start[key] for key in start)
            is_lost = rng.random() < 0.01
            is_failed |= is_lost and rng.random() < 0.5
            for key, elements in own.items():
                lists[key] += [] if is_failed else elements
                if locks.get(key) == index:
                    del locks[key]
            yield
            outcome = Outcome.UNKNOWN if is_lost else Outcome.FAIL if is_failed else Outcome.OK
            history.append(transaction(index, plan, call, now, process, outcome))
            process = next(processes) if is_lost else process
            yield

    running = [client(process) for process in range(clients)]
    while running:
        now += 1_000
        chosen = rng.choice(running)
        if next(chosen, "done") == "done":
            running.remove(chosen)
    return sorted(history, key=by_call)


def small_history(seed: int) -> list[Operation]:
    """Return two to five transactions on up to three keys, whose reads are mostly prefixes of a hidden order."""
    rng = random.Random(seed)
    size, keys, elements = rng.choice((2, 3, 3, 4, 4, 4, 5)), rng.randint(1, 3), count(1)
    plans = [
        [[rng.choice(("r", "append")), rng.randrange(keys), None] for _ in range(rng.randint(1, 3))]
        for _ in range(size)
    ]
    for plan in plans:
        for step in plan:
            step[2] = next(elements) if step[0] == "append" else None
    outcomes = rng.choices((Outcome.OK, Outcome.UNKNOWN, Outcome.FAIL), (10, 2, 1), k=size)
    applied = [
        n for n in range(size) if outcomes[n] is Outcome.OK or rng.random() < (0.6 if outcomes[n] == "unknown" else 0.3)
    ]
    serial, staleness = rng.sample(range(size), size), rng.choice((0.0, 0.3, 0.7))
    orders = [serial if rng.random() < 0.8 else [*rng.sample(serial[:-1], size - 1), serial[-1]] for _ in range(keys)]
    if rng.random() < 0.4:
        plans[serial[-1]] = [["r", key, None] for key in range(keys)]
    for number, plan in enumerate(plans):
        snapshot = rng.randint(0, serial.index(number))
        for position, step in enumerate(plan):
            if step[0] == "r":
                key, order = step[1], orders[step[1]]
                cut = (
                    rng.choice((snapshot, snapshot, rng.randint(0, size)))
                    if rng.random() < staleness
                    else order.index(number)
                )
                own = plan[:position] if rng.random() < 0.97 else plan
                visible = [s for n in order[:cut] if n != number and n in applied for s in plans[n]] + own
                step[2] = _corrupt(rng, [element for f, k, element in visible if (f, k) == ("append", key)])
    history: list[Operation] = []
    free_at: dict[int, int] = {}
    for number in serial if rng.random() < 0.5 else range(size):
        process = rng.randrange(3)
        call = max(free_at.get(process, 0), rng.randrange(4))
        free_at[process] = call + rng.randrange(4)
        history.append(transaction(len(history), plans[number], call, free_at[process], process, outcomes[number]))
    return [replace(op, index=index) for index, op in enumerate(sorted(history, key=by_call))]


def snapshot_history(seed: int) -> list[Operation]:
    """Return four to six transactions that read from snapshots, with mostly blind writes whose conflicts all commit."""
    rng = random.Random(seed)
    size, keys, elements = rng.choice((4, 5, 5, 6)), rng.randint(2, 4), count(1)
    plans: list[list[Any]] = []
    for number in range(size):
        snapshot = plans[: max(0, number - rng.choice((0, 0, 1, 2, 3)))]
        steps: list[Any] = []
        for key in rng.sample(range(keys), rng.randint(1, min(3, keys))):
            visible = [element for plan in snapshot for f, k, element in plan if (f, k) == ("append", key)]
            steps.append(["r", key, visible] if rng.random() < 0.45 else ["append", key, next(elements)])
        plans.append(steps)

    calls = [number + rng.randrange(4) for number in range(size)]
    history: list[Operation] = []
    for call, steps in sorted(zip(calls, plans, strict=True), key=lambda pair: pair[0]):
        busy = {op.process for op in history if op.ret >= call}
        process = rng.choice([process for process in range(size) if process not in busy][:2])
        history.append(transaction(len(history), steps, call, call + rng.randrange(4), process))
    return history


def _corrupt(rng: random.Random, values: list[int]) -> list[int]:
    if rng.random() < 0.95 - 0.05 * (len(values) > 1):
        return values
    return rng.choice((values[:-1], values[1:], values[::-1], values + values[:1], [*values, rng.randint(1, 8)]))
