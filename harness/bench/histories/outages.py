"""Generates correct histories in which many updates time out together, for plain models of one's own."""

from collections.abc import Callable
from random import Random
from typing import Any, Literal, NamedTuple

from linearizability import Operation, Outcome
from telegraft.harness.bench.histories.concurrent_clients import Request, Shape, Simulation
from telegraft.harness.bench.histories.own_models import MAX_VALUE, Deterministic, Server, Store, Stream

MAX_ADDITION = 1_000

FINAL_READS = 8


class List(Deterministic):
    """An append returns nothing, and a read returns all records."""

    def init(self) -> Any:
        return ()

    def request(self, state: Any, rng: Random) -> Request:
        return rng.choice([("read", None), ("append", rng.randrange(MAX_VALUE))])

    def execute(self, state: Any, f: str, value: Any) -> tuple[Any, Any]:
        return (state, state) if f == "read" else ((*state, value), ())


class Counter(Deterministic):
    """An addition returns nothing, and a read returns the sum."""

    def init(self) -> Any:
        return 0

    def request(self, state: Any, rng: Random) -> Request:
        return rng.choice([("read", None), ("add", rng.randrange(1, MAX_ADDITION))])

    def execute(self, state: Any, f: str, value: Any) -> tuple[Any, Any]:
        return (state, (state,)) if f == "read" else (state + value, ())


MODELS: dict[str, Callable[[], Deterministic]] = {"list": List, "counter": Counter, "stream": Stream, "store": Store}


class Effect(NamedTuple):
    """The share of an outage's calls that the server applies, and their order."""

    share: float
    order: Literal["sent", "reversed", "shuffled"]

    def applied(self, requests: list[Request], rng: Random) -> list[Request]:
        places = rng.sample(range(len(requests)), round(self.share * len(requests)))
        if self.order != "shuffled":
            places.sort(reverse=self.order == "reversed")
        return [requests[place] for place in places]


EFFECTS = {
    "none applied": Effect(0, "sent"),
    "all as sent": Effect(1, "sent"),
    "all reversed": Effect(1, "reversed"),
    "all shuffled": Effect(1, "shuffled"),
    "some as sent": Effect(0.5, "sent"),
    "some reversed": Effect(0.5, "reversed"),
    "some shuffled": Effect(0.5, "shuffled"),
}


def with_outage(model: Deterministic, size: int, effect: str, shape: Shape) -> list[Operation]:
    """Return ``size`` lost updates between two runs of this ``shape``. Final reads show what became of them."""
    server = Server(model)
    simulation = Simulation(shape)
    operations = simulation.run(server, shape.operations)

    backlog = [_request(server, simulation.rng, is_read=False) for _ in range(size)]
    for number, request in enumerate(backlog, 1):
        simulation.now += 1
        operations.append(Operation(len(operations), -number, simulation.now, None, request, outcome=Outcome.UNKNOWN))
    for request in EFFECTS[effect].applied(backlog, simulation.rng):
        server.apply(0, request)

    operations = simulation.run(server, shape.operations)
    reader = simulation.process[0]
    for _ in range(FINAL_READS):
        request = _request(server, simulation.rng, is_read=True)
        reply = server.apply(0, request)
        operations.append(Operation(len(operations), reader, simulation.now + 1, simulation.now + 2, request, reply))
        simulation.now += 2
    return operations


def _request(server: Server, rng: Random, *, is_read: bool) -> Request:
    requests = iter(lambda: server.next_request(0, rng), None)
    return next(request for request in requests if (request[0] == "read") == is_read)
