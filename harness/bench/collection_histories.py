"""Long histories of collections, a mutex and a register, made from a seed, to measure the growth of a check.

Theory of operation
-------------------
As in ``long_histories``: virtual clients make one call after the other, each takes effect at one instant, on a real
object, and a share of the calls lose their answers. Here any call may, half of these took effect, and the client goes
on under a new number. Values are put in once.

Collections are filled and emptied in turns, so that they are long at times and found empty at others. An element of a
set is added, looked up and removed by clients that met it lately. A client that lost the answer to an add looks the
element up.
"""

from __future__ import annotations

import random
from bisect import insort
from collections import deque
from collections.abc import Callable
from heapq import heapify, heapreplace
from typing import Any, Protocol

from harness.bench.long_histories import NS_PER_MS, Shape
from linearizability import UNKNOWN, Operation, Outcome

TURN = 2_000
"""Requests after which a collection that was filled is emptied."""

FILLING = 0.55
"""The share of values that are put in meanwhile, and taken afterwards: enough to get somewhere within a turn."""

RECENT = 50
"""Elements of a set that are asked for."""

NEVER_DUE = 1 << 62


class Subject(Protocol):
    """The object whose history is made."""

    def wish(self, client: int, draw: random.Random) -> tuple[str, Any]:
        """The next request of this client."""

    def carry_out(self, client: int, request: tuple[str, Any]) -> Any:
        """Let the request take effect. Returns the reply."""

    def lost(self, client: int, request: tuple[str, Any]) -> None:
        """The client did not get its answer."""


class Values:
    """A collection of values. ``place`` tells which one is taken, of those in the order of coming or of size."""

    def __init__(self, puts: str, takes: str, place: Callable[[random.Random, int], int], is_sorted: bool) -> None:
        self.puts, self.takes, self.place, self.is_sorted = puts, takes, place, is_sorted
        self.inside: Any = [] if is_sorted else deque()
        self.asked = 0
        self.draw = random.Random(0)

    def wish(self, client: int, draw: random.Random) -> tuple[str, Any]:
        self.asked += 1
        fills = self.asked // TURN % 2 == 0
        if draw.random() < (FILLING if fills else 1 - FILLING):
            return self.puts, self.asked if not self.is_sorted else draw.randrange(1 << 40)
        return self.takes, None

    def carry_out(self, client: int, request: tuple[str, Any]) -> Any:
        f, value = request
        if f == self.takes:
            if not self.inside:
                return None
            place = self.place(self.draw, len(self.inside))
            value = self.inside[place]
            del self.inside[place]
            return value
        if self.is_sorted:
            insort(self.inside, value)
        else:
            self.inside.append(value)
        return None

    def lost(self, client: int, request: tuple[str, Any]) -> None:
        """Nothing to do."""


class Elements:
    """A set whose elements are added once and removed once."""

    def __init__(self) -> None:
        self.inside: set[int] = set()
        self.added = 0
        self.recent: deque[int] = deque(maxlen=RECENT)
        self.doubted: dict[int, int] = {}

    def wish(self, client: int, draw: random.Random) -> tuple[str, Any]:
        if client in self.doubted:
            return "contains", self.doubted.pop(client)
        kind = draw.random()
        if kind < 0.3 or not self.recent:
            self.added += 1
            self.recent.append(self.added)
            return "add", self.added
        place = draw.randrange(len(self.recent))
        element = self.recent[place]
        if kind < 0.5:
            del self.recent[place]
            return "remove", element
        return "contains", element

    def carry_out(self, client: int, request: tuple[str, Any]) -> Any:
        f, element = request
        if f == "contains":
            return element in self.inside
        (self.inside.add if f == "add" else self.inside.discard)(element)
        return None

    def lost(self, client: int, request: tuple[str, Any]) -> None:
        if request[0] == "add":
            self.doubted[client] = request[1]


class Latest:
    """A register to which no value is written twice."""

    def __init__(self) -> None:
        self.value: int | None = None
        self.written = 0

    def wish(self, client: int, draw: random.Random) -> tuple[str, Any]:
        self.written += 1
        return ("write", self.written) if draw.random() < 0.5 else ("read", None)

    def carry_out(self, client: int, request: tuple[str, Any]) -> Any:
        if request[0] == "read":
            return self.value
        self.value = request[1]
        return None

    def lost(self, client: int, request: tuple[str, Any]) -> None:
        """Nothing to do."""


class Lock:
    """A mutex. Clients try until they get it, and release it. Answers to acquires are never lost: nobody could release
    the mutex again."""

    def __init__(self) -> None:
        self.holder: int | None = None

    def wish(self, client: int, draw: random.Random) -> tuple[str, Any]:
        return ("release" if self.holder == client else "acquire"), None

    def carry_out(self, client: int, request: tuple[str, Any]) -> Any:
        if request[0] == "release":
            self.holder = None
            return None
        if self.holder is None:
            self.holder = client
            return True
        return False

    def lost(self, client: int, request: tuple[str, Any]) -> None:
        """Nothing to do."""


def history(subject: Subject, shape: Shape) -> list[Operation]:
    """A history of this object, in the order of the calls."""
    draw = random.Random(shape.seed)
    process = list(range(shape.clients))
    operations: list[Operation] = []
    due: list[tuple[int, int, int, Any]] = [(draw.randrange(NS_PER_MS), n, n, None) for n in range(shape.clients)]
    heapify(due)
    ties, called = len(due), 0
    while due[0][0] < NEVER_DUE:
        now, _, client, call = due[0]
        ties += 1
        later = now + 1 + draw.randrange(NS_PER_MS)
        if call is None:
            is_over = called == shape.operations
            called += not is_over
            call = None if is_over else [now, subject.wish(client, draw), None]
            heapreplace(due, (NEVER_DUE if is_over else later, ties, client, call))
            continue
        began, request, told = call
        if told is None:
            is_lost = request[0] != "acquire" and draw.random() < shape.unknown
            happens = not is_lost or request[0] == "release" or draw.random() < 0.5
            call[2] = (is_lost, subject.carry_out(client, request) if happens else None)
            heapreplace(due, (later, ties, client, call))
            continue
        is_lost, output = told
        index = len(operations)
        if is_lost:
            lost = Operation(index, process[client], began, None, request, UNKNOWN, Outcome.UNKNOWN)
            operations.append(lost)
            process[client] += shape.clients
            subject.lost(client, request)
        else:
            operations.append(Operation(index, process[client], began, now, request, output))
        heapreplace(due, (later, ties, client, None))
    operations.sort(key=lambda op: (op.call, op.index))
    return operations


def _any(draw: random.Random, count: int) -> int:
    return draw.randrange(count)


SUBJECTS: dict[str, Callable[[], Subject]] = {
    "queue": lambda: Values("enqueue", "dequeue", lambda draw, count: 0, is_sorted=False),
    "stack": lambda: Values("push", "pop", lambda draw, count: -1, is_sorted=False),
    "priority-queue": lambda: Values("enqueue", "dequeue", lambda draw, count: 0, is_sorted=True),
    "unordered-queue": lambda: Values("enqueue", "dequeue", _any, is_sorted=False),
    "set": Elements,
    "mutex": Lock,
    "register": Latest,
}
"""By the name of the model of the history."""
