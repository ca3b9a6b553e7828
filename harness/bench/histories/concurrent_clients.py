"""Simulates concurrent clients of a sequential object and records their history.

Clients make one call after another on a virtual clock. Each call takes effect at one instant between its invocation and
its response, so the history is linearizable by construction, and generating it takes linear time. A fraction of the
calls lose their response: half of those take effect, and the client continues under a new process number. Such
a call may also take effect *late*, after its client has moved on.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from heapq import heapify, heappop, heappush, heapreplace
from random import Random
from typing import Any, TypeAlias

from linearizability import UNKNOWN, Operation, Outcome

NS_PER_MS = 1_000_000

MAX_LATENESS_NS = 30 * NS_PER_MS
"""In this time, each client makes about 20 calls."""

Request: TypeAlias = tuple[str, Any]


@dataclass(frozen=True)
class Shape:
    """The parameters of a generated history.

    ``unknown`` is the chance that an eligible call loses its response. If such a call takes effect, ``late`` is the
    chance that it does so late.
    """

    operations: int
    clients: int = 50
    unknown: float = 0.05
    seed: int = 1
    late: float = 0.0


class Subject:
    """Base class of the simulated objects. A subclass chooses the clients' requests and executes them one at a time."""

    # Changing either of these changes the history that a seed generates.
    min_delay_ns = 1  # between two events of a client
    draws_delay_first = True  # whether an event draws that delay before its other random numbers

    final_request: Request | None = None  # made alone after all other calls, and always answered

    def next_request(self, client: int, rng: Random) -> Request:
        raise NotImplementedError

    def apply(self, client: int, request: Request) -> Any:
        """Execute the request and return the response."""
        raise NotImplementedError

    def can_lose_response(self, f: str) -> bool:
        """Return whether operation ``f`` may lose its response. An acquire may not, or its lock would stay held."""
        return f != "acquire"

    def can_be_late(self, f: str) -> bool:
        """Return whether a lost call of ``f`` may take effect late. A release may not, or it would be repeated."""
        return f != "release"

    def response_lost(self, client: int, request: Request) -> None:
        """Hook that is called when a client's request times out. Does nothing by default."""


class Simulation:
    """The virtual clock, the clients' current process numbers, and the operations recorded so far."""

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.rng = Random(shape.seed)
        self.now = 0
        self.process = list(range(shape.clients))
        self.operations: list[Operation] = []
        self._late: list[tuple[int, int, int, Request]] = []  # a heap: time of effect, time of loss, client, request

    def run(self, subject: Subject, calls: int) -> list[Operation]:
        """Simulate ``calls`` calls by concurrent clients. Return all operations so far, sorted by invocation."""
        rng = self.rng
        clients = self.shape.clients
        # Each client's next event: time, tie breaker, client, and its open call as (start, request, result).
        due: list[tuple[int, int, int, Any]] = [
            (self.now + rng.randrange(NS_PER_MS), n, n, None) for n in range(clients)
        ]
        heapify(due)
        events = clients
        while due:
            self.now, _, client, call = due[0]
            self._apply_late_calls(subject)
            events += 1
            delay = rng.randrange(NS_PER_MS) if subject.draws_delay_first else None
            if call is None and calls <= 0:
                heappop(due)
                continue
            if call is None:
                calls -= 1
                call = self.now, subject.next_request(client, rng), None
            elif call[2] is None:
                call = *call[:2], self._execute(subject, client, call[1])
            else:
                self._record(subject, client, *call)
                call = None
            delay = rng.randrange(NS_PER_MS) if delay is None else delay
            heapreplace(due, (self.now + subject.min_delay_ns + delay, events, client, call))
        self.operations.sort(key=lambda op: (op.call, op.index))
        return self.operations

    def _execute(self, subject: Subject, client: int, request: Request) -> tuple[bool, Any]:
        is_lost = subject.can_lose_response(request[0]) and self.rng.random() < self.shape.unknown
        takes_effect = not is_lost or request[0] == "release" or self.rng.random() < 0.5
        if is_lost and takes_effect and self._is_late(subject, request):
            heappush(self._late, (self.now + self.rng.randrange(MAX_LATENESS_NS), self.now, client, request))
            return True, None
        return is_lost, subject.apply(client, request) if takes_effect else None

    def _is_late(self, subject: Subject, request: Request) -> bool:
        if not self.shape.late:
            return False  # a random number would change the histories of all seeds
        return subject.can_be_late(request[0]) and self.rng.random() < self.shape.late

    def _apply_late_calls(self, subject: Subject) -> None:
        while self._late and self._late[0][0] <= self.now:
            _, _, client, request = heappop(self._late)
            subject.apply(client, request)

    def _record(self, subject: Subject, client: int, start: int, request: Request, result: tuple[bool, Any]) -> None:
        index = len(self.operations)
        process = self.process[client]
        is_lost, output = result
        if is_lost:
            self.operations.append(Operation(index, process, start, None, request, UNKNOWN, outcome=Outcome.UNKNOWN))
            self.process[client] += self.shape.clients
            subject.response_lost(client, request)
        else:
            self.operations.append(Operation(index, process, start, self.now, request, output))


def history(subject: Subject, shape: Shape) -> list[Operation]:
    """Simulate clients that call the object ``subject``, and return their linearizable history in call order."""
    simulation = Simulation(shape)
    operations = simulation.run(subject, shape.operations)
    if (request := subject.final_request) is not None:
        start = simulation.now + 1
        reply = subject.apply(0, request)
        operations.append(Operation(len(operations), simulation.process[0], start, start + 1, request, reply))
    return operations


def json_lines(operations: Sequence[Operation]) -> list[str]:
    """Format a history as JSON Lines. A call whose response was lost is recorded as timing out immediately."""
    events: list[tuple[int, int, dict[str, Any]]] = []
    for op in operations:
        f, value = op.input
        common = {"process": op.process, "f": f}
        events.append((op.call, 0, common | {"type": "invoke", "value": value}))
        if op.ret is None:
            events.append((op.call, 1, common | {"type": "info", "value": None}))
        elif op.outcome is Outcome.FAIL:
            events.append((op.ret, 1, common | {"type": "fail", "value": value}))
        else:
            events.append((op.ret, 1, common | {"type": "ok", "value": op.output}))
    events.sort(key=lambda event: event[:2])
    return [json.dumps({"index": index, "time": at, **record}) + "\n" for index, (at, _, record) in enumerate(events)]


def edn_lines(operations: Sequence[Operation]) -> list[str]:
    """Format the records of ``json_lines`` as EDN."""
    return [_edn_record(json.loads(line)) for line in json_lines(operations)]


def _edn_record(record: dict[str, Any]) -> str:
    """Format a history record as one line of EDN, the format that Jepsen writes."""
    fields = (f":{key} {f':{value}' if isinstance(value, str) else _edn_value(value)}" for key, value in record.items())
    return f"{{{', '.join(fields)}}}\n"


def _edn_value(value: Any) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(_edn_value, value))}]"
    if value is None:
        return "nil"
    if isinstance(value, str):
        return f":{value}"
    return str(value) if type(value) is int else json.dumps(value)
