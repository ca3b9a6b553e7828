"""Sends copies of the requests that a ``load`` makes, for the family ``double-request``.

Theory of operation
-------------------
A tap on each client link sees a request as its last byte reaches the instance. The same bytes then go to the next
running instance, on a connection of their own and past all link faults. The script never sees the copy or its response.

A *route* is a method and a path without its ids. Each route gets ``ENOUGH`` copies soon. After that, its requests are
copied only while no other copy is open, so that a frequent route cannot crowd out a rare one. The choice is random,
since every n-th request could always be the same step of a script.

Most races lie between two round trips to the database. While a copy is open, the links to the tiers are therefore a
little slower. A constant delay would widen the window too, but far fewer scripts would run.

Instances may keep their sessions or their data to themselves, and two of them then never race. That is likely if the
system has no tiers, or if the others have refused all copies of a route so far. In those cases, every second copy goes
to the instance of the original.
"""

from __future__ import annotations

import logging
import random
import re
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

import trio

from harness import http1
from harness.cluster.fault_interface import FaultableCluster
from harness.cluster.network.direct_stream import DirectStream, connect
from harness.cluster.network.http_streams import (
    FIRST_ERROR,
    MAX_REQUEST_BYTES,
    STATUS_LINE,
    Request,
    RequestReader,
)
from harness.cluster.network.proxy import Address, Direction, Stream, delayed, tapped
from harness.cluster.topology import FRONT, Topology
from linearizability.report.formatting import NS_PER_S, shortened

METHODS = ("POST", "PUT", "PATCH", "DELETE")

ENOUGH = 10

EARLY_SHARE = 1 / 2
LATE_SHARE = 1 / 3
"""The chance that a request is copied, before and after its route has ``ENOUGH``. The first one always is.

A script fails if its copy wins, so some must get through to their later requests.
"""

EXTENSION_CALLS = 24
"""A fault waits for more copies only until this many calls of the load have ended. Some routes never come again."""

MAX_OPEN = 8

MAX_ROUTES = 100
"""Ids without a digit make each request a route. Further ones then share one route for each method."""

MAX_KEPT = 10_000
"""The latest copies, among which a verdict looks for those that a failed ``check`` may be about."""

RESPONSE_S = 10.0
"""How long a copy stays open without its response."""

DELAY_S = 2.0
"""How long one copy may keep the tiers delayed. A long poll or a paused instance would otherwise slow down the run."""

MAX_RESPONSE_BYTES = 2**20
"""A longer response is cut off."""

PATH_CHARACTERS = 100

ID = re.compile(r"(?!v[0-9]+$).*[0-9].*|.{24,}")
"""A part of a path that has a digit, but is no version of the API, or that is as long as a token."""

NO_RESPONSE = "no response"

log = logging.getLogger("double-request")


@dataclass
class Route:
    requests: int = 0
    attempts: int = 0  # to copy one
    statuses: Counter[str] = field(default_factory=Counter)  # of the copies that have ended
    is_accepted_elsewhere: bool = False

    @property
    def has_enough(self) -> bool:
        return self.attempts >= ENOUGH


class Copy(NamedTuple):
    """A copy that was sent. The times are those of the history."""

    method: str
    path: str
    status: str  # a number, or ``NO_RESPONSE``
    began_ns: int
    ended_ns: int

    @property
    def is_accepted(self) -> bool:
        return self.status.isdigit() and int(self.status) < FIRST_ERROR


class _Fault(NamedTuple):
    rng: random.Random
    delay_s: float
    earlier_copies: int
    earlier_calls: int


class RequestCopier:
    """A ``Copier``. ``addresses`` leads to each instance directly, and ``calls`` counts the load's ended calls."""

    def __init__(
        self,
        cluster: FaultableCluster,
        topology: Topology,
        addresses: Mapping[int, Address],
        now_ns: Callable[[], int],
        calls: Callable[[], int],
    ) -> None:
        self.routes: dict[str, Route] = {}
        """Each route that changes something, in the order of their first requests."""
        self.copies: deque[Copy] = deque(maxlen=MAX_KEPT)
        self.sent = 0

        self._calls = calls
        self._cluster = cluster
        self._addresses = addresses
        self._now_ns = now_ns
        self._to_tiers = [
            link
            for (caller, callee), link in cluster.links.between_nodes()
            if topology.tier_of(callee) not in (FRONT, topology.tier_of(caller))
        ]
        self._readers: WeakKeyDictionary[Stream, RequestReader] = WeakKeyDictionary()
        self._faults: dict[Hashable, _Fault] = {}
        self._open = 0
        self._delaying = 0
        self._delay = ExitStack()
        self._other_protocols: set[str] = set()
        self._has_seen_request = False
        self._problem = ""  # why the last copy that was due could not be sent
        self._nursery: trio.Nursery

    async def run(self) -> None:
        """Watch the requests until canceled."""
        links = self._cluster.links
        async with trio.open_nursery() as self._nursery:
            with ExitStack() as taps:
                for node in self._addresses:
                    taps.enter_context(tapped(links.client[node], Direction.FORWARD, partial(self._read, node)))
                await trio.sleep_forever()

    def begin(self, holder: Hashable, rng: random.Random, delay_s: float) -> None:
        self._faults[holder] = _Fault(rng, delay_s, self.sent, self._calls())

    def has_sent(self, holder: Hashable) -> bool:
        return self.sent > self._faults[holder].earlier_copies

    def needs_time(self, holder: Hashable) -> bool:
        if self._calls() - self._faults[holder].earlier_calls >= EXTENSION_CALLS:
            return False
        return any(not (route.has_enough and self.has_sent(holder)) for route in self._awaited_routes())

    def end(self, holder: Hashable) -> None:
        self._faults.pop(holder, None)

    @property
    def is_idle(self) -> bool:
        return not self._open or bool(self._faults)

    def _awaited_routes(self) -> list[Route]:
        """Return the routes that should come again. One that no second call has used has only created a fixture."""
        has_second_call_ended = self._calls() > 1
        return [route for route in self.routes.values() if route.requests > 1 or not has_second_call_ended]

    def obstacle(self) -> str:
        if self._problem:
            return self._problem
        if self._other_protocols:
            protocols = " and ".join(sorted(self._other_protocols))
            return f"`load` uses {protocols}, and only plain HTTP/1 can be copied"
        if self.routes:
            return "no request that changes something came while the fault lasted"
        if self._has_seen_request:
            return f"`load` sent no request with the method {', '.join(METHODS[:-1])} or {METHODS[-1]}"
        return "`load` sent no complete request to `port`"

    # --- choosing ---

    def _read(self, node: int, stream: Stream, data: bytes) -> None:
        reader = self._readers.get(stream) or self._readers.setdefault(stream, RequestReader())
        for request in reader.add(data):
            self._has_seen_request = True
            if request.method in METHODS:
                self._consider(request, node)
        if reader.other_protocol:
            self._other_protocols.add(reader.other_protocol)

    def _consider(self, request: Request, node: int) -> None:
        route = self._route_of(request)
        route.requests += 1
        fault = next(reversed(self._faults.values()), None)
        if fault is None or not self._is_due(route, fault.rng):
            return
        if not request.data:
            self._problem = f"requests of more than {MAX_REQUEST_BYTES // 2**20} MiB cannot be copied"
            return

        is_refused_elsewhere = bool(route.statuses) and not route.is_accepted_elsewhere
        may_share_nothing = is_refused_elsewhere or not self._to_tiers
        stays = may_share_nothing and route.attempts % 2 == 1
        receiver = node if stays else self._next_running(node)
        route.attempts += 1
        self._open += 1
        self._nursery.start_soon(self._copy, request, route, node, receiver, fault.delay_s)

    def _route_of(self, request: Request) -> Route:
        path = "/".join("*" if ID.fullmatch(part) else part for part in request.path.split("/"))
        name = f"{request.method} {shortened(path, PATH_CHARACTERS)}"
        if name not in self.routes and len(self.routes) >= MAX_ROUTES:
            name = f"{request.method} *"
        return self.routes.setdefault(name, Route())

    def _is_due(self, route: Route, rng: random.Random) -> bool:
        if route.has_enough:
            return not self._open and rng.random() < LATE_SHARE
        return self._open < MAX_OPEN and (not route.attempts or rng.random() < EARLY_SHARE)

    def _next_running(self, node: int) -> int:
        others = sorted(self._addresses, key=lambda number: (number <= node, number))
        return next((number for number in others if self._cluster.nodes[number].state == "up"), node)

    # --- sending ---

    async def _copy(self, request: Request, route: Route, node: int, receiver: int, delay_s: float) -> None:
        began_ns = self._now_ns()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._delay_tiers, delay_s)
                status = await self._send(request.data, receiver)
                nursery.cancel_scope.cancel()
        finally:
            self._open -= 1
        if not status:
            route.attempts -= 1
            return

        copy = Copy(request.method, shortened(request.path, PATH_CHARACTERS), status, began_ns, self._now_ns())
        self.copies.append(copy)
        route.statuses[status] += 1
        route.is_accepted_elsewhere |= copy.is_accepted and receiver != node
        text = f"{copy.method} {copy.path} for node {node} also went to node {receiver}: {status}"
        log.warning("at %.3f s, %s", began_ns / NS_PER_S, text)

    async def _send(self, request: bytes, receiver: int) -> str:
        """Return the status of the response, or "" if the request could not be sent."""
        status = ""
        response = bytearray()
        with trio.move_on_after(RESPONSE_S), suppress(OSError, trio.BrokenResourceError):
            stream = await connect(self._addresses[receiver])
            with closing(stream):
                await stream.send_all(request)
                status = NO_RESPONSE
                self.sent += 1
                await _receive(stream, response)

        if not status:
            self._problem = f"node {receiver} did not take the copy"
        with suppress(ValueError):
            if line := STATUS_LINE.match(http1.skip_interim(bytes(response))):
                return line[1].decode()
        return status

    async def _delay_tiers(self, delay_s: float) -> None:
        with self._delayed_tiers(delay_s):
            await trio.sleep(DELAY_S)

    @contextmanager
    def _delayed_tiers(self, delay_s: float) -> Iterator[None]:
        """The first open copy begins the delay, and the last ends it."""
        if not self._delaying:
            self._delay.enter_context(delayed(self._to_tiers, delay_s))
        self._delaying += 1
        try:
            yield
        finally:
            self._delaying -= 1
            if not self._delaying:
                self._delay.close()


async def _receive(stream: DirectStream, response: bytearray) -> None:
    """Read a whole response, since a client that hangs up may abort the handler, and that would be another fault."""
    while len(response) < MAX_RESPONSE_BYTES and (data := await stream.receive_some()):
        response += data
        with suppress(ValueError):  # it has no length, and so ends with its connection
            if http1.message_length(http1.skip_interim(bytes(response))):
                return
