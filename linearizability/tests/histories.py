"""Small random histories: near the border between valid and invalid, with ties and all kinds of unknown outcomes.

Theory of operation
-------------------
Operations are laid out per process on a short clock, so that instants coincide often. Then a plausible run is played:
operations take effect at random instants of their intervals, and replies are what the model says. Lastly some replies
are replaced by others that the model could have given, and some outcomes are forgotten. About half of the results are
valid.
"""

import random
from collections.abc import Callable, Hashable, Iterable
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation, Outcome, rewrite
from linearizability.model import Model
from linearizability.models import find
from linearizability.values import MISMATCH

VALUES = (0, 1)
KEYS = ("x", "y")


class LossyRegister(Model[int]):
    """Not deterministic: a write may be lost, and a write that asks for it doubles or clears the value."""

    name = "lossy-register"

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        f, value = input
        if f == "read":
            return (state,) if output is UNKNOWN or output == state else ()
        return (state, value) if f == "write" else (0, (2 * state) % 4)

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")


class Subject(NamedTuple):
    """A model, how to draw a request for it, and how to draw a reply to one."""

    model: Callable[[], Model[Any]]
    request: Callable[[random.Random], tuple[str, Any]]
    reply: Callable[[random.Random, tuple[str, Any]], Any]


def _register_request(rng: random.Random) -> tuple[str, Any]:
    return rng.choice([("read", None), ("write", rng.choice(VALUES))])


def _register_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.choice((None, *VALUES)) if request[0] == "read" else None


def _cas_request(rng: random.Random) -> tuple[str, Any]:
    pair = (rng.choice(VALUES), rng.choice(VALUES))
    return rng.choice([("read", None), ("write", rng.choice(VALUES)), ("cas", pair), ("cas", pair)])


def _cas_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    if request[0] == "cas":
        return rng.choice((request[1], MISMATCH))
    return _register_reply(rng, request)


def _kv_request(rng: random.Random) -> tuple[str, Any]:
    key, value = rng.choice(KEYS), rng.choice("ab")
    cas = "cas", (key, (rng.choice(("", "a", "b")), value))
    others = [("get", key), ("get", key), ("put", (key, value)), ("append", (key, value))]
    return rng.choice([*others, *others, cas])


def _kv_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    if request[0] == "cas":
        return rng.choice((True, False))
    return rng.choice(("", "a", "b", "ab", "ba", "aa")) if request[0] == "get" else None


def _lossy_request(rng: random.Random) -> tuple[str, Any]:
    return rng.choice([("read", None), ("read", None), ("write", rng.choice((1, 3))), ("double", None)])


def _lossy_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.choice((0, 1, 2, 3)) if request[0] == "read" else None


def _set_request(rng: random.Random) -> tuple[str, Any]:
    element = rng.choice(VALUES)
    return rng.choice([("read", None), ("add", element), ("add", element), ("remove", element), ("contains", element)])


def _set_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    if request[0] == "read":
        return rng.choice(([], [0], [1], [0, 1], [1, 0]))
    return rng.choice((True, False)) if request[0] == "contains" else None


def _counter_request(rng: random.Random) -> tuple[str, Any]:
    return rng.choice([("read", None), ("read", None), ("add", 1), ("add", None), ("add", rng.choice((-1, 2)))])


def _counter_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.randint(-1, 4) if request[0] == "read" else None


def _queue_request(rng: random.Random) -> tuple[str, Any]:
    put = ("enqueue", rng.choice(VALUES))
    return rng.choice([put, put, ("dequeue", None), ("dequeue", None), ("peek", None)])


def _queue_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return None if request[0] in ("enqueue", "push") else rng.choice((None, *VALUES))


def _stack_request(rng: random.Random) -> tuple[str, Any]:
    renamed = {"enqueue": "push", "dequeue": "pop", "peek": "peek"}
    f, value = _queue_request(rng)
    return renamed[f], value


def _mutex_request(rng: random.Random) -> tuple[str, Any]:
    return rng.choice(("acquire", "release")), None


def _mutex_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.choice((True, None, False)) if request[0] == "acquire" else None


def _bounded_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.choice((None, None, False)) if request[0] == "enqueue" else rng.choice((None, *VALUES))


def _token_request(rng: random.Random) -> tuple[str, Any]:
    return rng.choice(
        [("acquire", None), ("acquire", None), ("renew", rng.randint(1, 3)), ("release", 1), ("release", 2)]
    )


def _token_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return rng.choice((False, 1, 2, 3)) if request[0] == "acquire" else rng.choice((True, True, False))


def _bank_request(rng: random.Random) -> tuple[str, Any]:
    source, target = rng.choice((("x", "y"), ("y", "x")))
    transfer = ("transfer", {"from": source, "to": target, "amount": 1})
    return rng.choice([transfer, transfer, ("deposit", {"account": source, "amount": 1}), ("read", None)])


def _bank_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    if request[0] == "read":
        return {"x": rng.choice((0, 0, 1, 2)), "y": rng.choice((0, 0, 1))}
    return rng.choice((None, False)) if request[0] == "transfer" else None


def _steps_request(rng: random.Random) -> tuple[str, Any]:
    steps = [["r", "x", None], ["r", "y", None], ["w", "x", rng.choice(VALUES)], ["w", "y", rng.choice(VALUES)]]
    return "txn", [["r", "x", None], *rng.sample(steps, rng.randint(1, 2))]


def _steps_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    return [[f, key, rng.choice((None, *VALUES)) if f == "r" else value] for f, key, value in request[1]]


def _map_request(rng: random.Random) -> tuple[str, Any]:
    key, value = rng.choice(KEYS), rng.choice(VALUES)
    cas = ("cas", (key, (rng.choice((None, *VALUES)), value)))
    writes = [("put", (key, value)), ("delete", key), cas, ("put_if_absent", (key, value))]
    return rng.choice([("get", key), ("get", key), *writes])


def _map_reply(rng: random.Random, request: tuple[str, Any]) -> Any:
    if request[0] == "get":
        return rng.choice((None, *VALUES))
    return None if request[0] == "put" else rng.choice((True, False))


SUBJECTS = {
    "register": Subject(lambda: find("register"), _register_request, _register_reply),
    "cas-register": Subject(lambda: find("cas-register"), _cas_request, _cas_reply),
    "kv": Subject(lambda: find("kv"), _kv_request, _kv_reply),
    "kv-whole": Subject(lambda: find("kv-whole"), _kv_request, _kv_reply),
    "set": Subject(lambda: find("set"), _set_request, _set_reply),
    "counter": Subject(lambda: find("counter"), _counter_request, _counter_reply),
    "queue": Subject(lambda: find("queue"), _queue_request, _queue_reply),
    "stack": Subject(lambda: find("stack"), _stack_request, _queue_reply),
    "priority-queue": Subject(lambda: find("priority-queue"), _queue_request, _queue_reply),
    "unordered-queue": Subject(lambda: find("unordered-queue"), _queue_request, _queue_reply),
    "mutex": Subject(lambda: find("mutex"), _mutex_request, _mutex_reply),
    "bounded-queue": Subject(lambda: find("bounded-queue"), _queue_request, _bounded_reply),
    "fenced-lock": Subject(lambda: find("fenced-lock"), _token_request, _token_reply),
    "lease": Subject(lambda: find("lease"), _token_request, _token_reply),
    "unique-ids": Subject(
        lambda: find("unique-ids"), lambda rng: ("generate", None), lambda rng, requested: rng.randint(1, 9)
    ),
    "bank": Subject(lambda: find("bank"), _bank_request, _bank_reply),
    "multi-register": Subject(lambda: find("multi-register"), _steps_request, _steps_reply),
    "map": Subject(lambda: find("map"), _map_request, _map_reply),
    "lossy-register": Subject(LossyRegister, _lossy_request, _lossy_reply),
}

FORGOTTEN = (0.1, 0.3, 0.6)
"""Of how many operations something is forgotten: some mistakes show only among many unknown outcomes."""

PLAYED = 0.7
"""How many replies are those of the run that is played."""

REPLIES_TRIED = 12
"""How often a reply is drawn before one is taken that the model does not allow."""


def draw(rng: random.Random, subject: Subject, most: int = 7) -> list[Operation]:
    """At most ``most`` operations of at most four processes. At least one is certain to have happened."""
    operations: list[Operation] = []
    count = rng.randint(1, most)
    processes = rng.randint(1, 4)
    free_at = [rng.randint(0, 2) for _ in range(processes)]
    for index in range(count):
        process = rng.randrange(processes)
        call = free_at[process] + rng.choice((0, 0, 1, 2))
        ret = call + rng.choice((0, 1, 2, 3, 5))
        free_at[process] = ret + rng.choice((0, 1))
        operations.append(Operation(index, process, call, ret, subject.request(rng)))
    operations = _played(rng, subject, operations)
    share_forgotten = rng.choice(FORGOTTEN)
    for place in range(1, count):
        if rng.random() < share_forgotten:
            operations[place] = forgotten(rng, operations[place])
    return operations


def _played(rng: random.Random, subject: Subject, operations: list[Operation]) -> list[Operation]:
    """The operations with the replies of one run, here and there with another one."""
    model = subject.model()
    instants = sorted(operations, key=lambda op: (rng.uniform(op.call, op.ret or op.call), op.index))
    done: dict[int, Operation] = {}
    states: dict[Hashable, Any] = {}
    for op in instants:
        answered = rewrite(op, op.input, subject.reply(rng, op.input))
        if rng.random() < PLAYED:
            for _ in range(REPLIES_TRIED):
                ((label, (projected,)),) = model.partition([answered]).items()
                nexts = list(model.step(states.get(label, model.init()), projected.input, projected.output))
                if nexts:
                    states[label] = rng.choice(nexts)
                    break
                answered = rewrite(op, op.input, subject.reply(rng, op.input))
        done[op.index] = answered
    return [done[op.index] for op in operations]


def forgotten(rng: random.Random, op: Operation) -> Operation:
    """The operation with less known about it."""
    ret, output, outcome = rng.choice(
        (
            (None, UNKNOWN, Outcome.UNKNOWN),
            (None, UNKNOWN, Outcome.UNKNOWN),
            (None, UNKNOWN, Outcome.PENDING),
            (None, op.output, Outcome.UNKNOWN),
            (op.ret, UNKNOWN, Outcome.UNKNOWN),
            (op.ret, op.output, Outcome.UNKNOWN),
            (op.ret, UNKNOWN, op.outcome),
        )
    )
    return replace(op, ret=ret, output=output, outcome=outcome)
