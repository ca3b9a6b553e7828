"""Sends copies of the requests that a ``load`` makes, for the family ``double-request``.

Theory of operation
-------------------
A tap on each client link sees a request as its last byte reaches the instance. The same bytes then go to an
instance, on a connection of their own and past all link faults. The script never sees the copy or its response.
The original waits until that connection is open, or the copy would trail it by a handshake.

A *route* is a method and a path without its ids. Each route gets ``ENOUGH`` copies soon. After that, its requests are
copied only while no other copy is open, so that a frequent route cannot crowd out a rare one. The choice is random,
since every n-th request could always be the same step of a script.

Most races lie between two round trips to the database. While a copy is open, the links to the tiers are therefore a
little slower. A constant delay would widen the window too, but far fewer scripts would run.

Instances may keep their sessions or their data to themselves, and two of them then never race. No status shows that,
since a redirect may follow a success or lead to a login. A lock may also protect only one instance. So the copies of a
route go in turn to the next running instance and to that of the original.

Traffic that may hold requests, and that cannot be copied, leaves the run unknown. Messages in a WebSocket, and whatever
goes to a tier or to a port with another protocol, are no subject of this family, and are only named as not checked.
"""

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

from linearizability.shared_output.formatting import NS_PER_S, shortened
from telegraft.harness.cluster.fault_interface import FaultableCluster
from telegraft.harness.cluster.network.direct_stream import DirectStream, connect
from telegraft.harness.cluster.network.http_streams import (
    FIRST_ERROR,
    MAX_REQUEST_BYTES,
    OtherProtocol,
    Request,
    RequestReader,
)
from telegraft.harness.cluster.network.proxy import Address, Direction, Stream, Tap, delayed, tapped
from telegraft.harness.cluster.topology import FRONT, Topology
from telegraft.harness.systems.http_response import InvalidResponse, ResponseReader
from telegraft.harness.systems.reply_limits import ReplyRefused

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

HOLD_S = 1.0
"""How long an original waits for the connection of its copy."""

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
    has_large_request: bool = False  # one that was due, but too large to copy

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
        """Only a guess, which ranks the suspects of a violation."""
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
        self._missed: set[str] = set()  # the traffic that may hold requests
        self._ignored: set[str] = set()
        self._has_seen_request = False
        self._problem = ""  # why the last copy that was due could not be sent
        self._nursery: trio.Nursery

    async def run(self) -> None:
        """Watch the requests until canceled."""
        links = self._cluster.links
        async with trio.open_nursery() as self._nursery:
            with ExitStack() as taps:
                for node, link in links.from_clients():
                    if node not in self._addresses:
                        tap: Tap = self._note_tier_traffic
                    elif link is links.client[node]:
                        tap = partial(self._read, node)
                    else:
                        tap = self._read_other_port
                    taps.enter_context(tapped(link, Direction.FORWARD, tap))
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

    @property
    def missed_traffic(self) -> list[str]:
        """What may have had a race, and could not be copied."""
        return [*sorted(self._missed), *self._large_requests(has_copies=False)]

    @property
    def ignored_traffic(self) -> list[str]:
        """What else was never copied."""
        return [*sorted(self._ignored), *self._large_requests(has_copies=True)]

    def _large_requests(self, *, has_copies: bool) -> list[str]:
        routes = self.routes.items()
        names = [name for name, route in routes if route.has_large_request and bool(route.statuses) == has_copies]
        return [f"{name} with more than {MAX_REQUEST_BYTES // 2**20} MiB" for name in names]

    def obstacle(self) -> str:
        if self._problem:
            return self._problem
        if missed := self.missed_traffic:
            return f"`load` uses {' and '.join(missed)}, and only plain HTTP/1 to `port` can be copied"
        if self.routes:
            return "no request that changes something came while the fault lasted"
        if ignored := self.ignored_traffic:
            return f"`load` sent no request that changes something to `port`, but {' and '.join(ignored)}"
        if self._has_seen_request:
            return f"`load` sent no request with the method {', '.join(METHODS[:-1])} or {METHODS[-1]}"
        return "`load` sent no complete request to `port`"

    # --- choosing ---

    def _read(self, node: int, stream: Stream, data: bytes) -> None:
        reader = self._reader_of(stream)
        for request in reader.add(data):
            self._has_seen_request = True
            if request.method in METHODS:
                self._consider(request, node, stream)

        if reader.other_protocol is OtherProtocol.WEBSOCKET:
            self._ignored.add("WebSocket messages")
        elif reader.other_protocol and not stream.follows_gap:  # after a gap, any bytes may be a part of a body
            self._missed.add(reader.other_protocol.value)

    def _read_other_port(self, stream: Stream, data: bytes) -> None:
        reader = self._reader_of(stream)
        methods = {request.method for request in reader.add(data)}
        self._missed.update(f"{method} at another port" for method in methods.intersection(METHODS))
        if reader.other_protocol in (OtherProtocol.TLS, OtherProtocol.HTTP2) and not stream.follows_gap:
            self._missed.add(f"{reader.other_protocol} at another port")
        elif reader.other_protocol:
            self._ignored.add("traffic to another port")

    def _note_tier_traffic(self, stream: Stream, data: bytes) -> None:
        self._ignored.add("traffic to a tier")

    def _reader_of(self, stream: Stream) -> RequestReader:
        return self._readers.get(stream) or self._readers.setdefault(stream, RequestReader())

    def _consider(self, request: Request, node: int, stream: Stream) -> None:
        route = self._route_of(request)
        route.requests += 1
        fault = next(reversed(self._faults.values()), None)
        if fault is None or not self._is_due(route, fault.rng):
            return
        if not request.data:
            self._problem = f"requests of more than {MAX_REQUEST_BYTES // 2**20} MiB cannot be copied"
            route.has_large_request = True
            return

        stays = route.attempts % 2 == 1
        receiver = node if stays else self._next_running(node)
        route.attempts += 1
        self._open += 1
        stream.release = trio.Event()
        self._nursery.start_soon(self._copy, request, route, node, receiver, fault.delay_s, stream.release)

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

    async def _copy(
        self, request: Request, route: Route, node: int, receiver: int, delay_s: float, release: trio.Event
    ) -> None:
        began_ns = self._now_ns()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._delay_tiers, delay_s)
                nursery.start_soon(_limit_hold, release)
                status = await self._send(request, receiver, release)
                nursery.cancel_scope.cancel()
        finally:
            release.set()
            self._open -= 1
        if not status:
            route.attempts -= 1
            return

        copy = Copy(request.method, shortened(request.path, PATH_CHARACTERS), status, began_ns, self._now_ns())
        self.copies.append(copy)
        route.statuses[status] += 1
        text = f"{copy.method} {copy.path} for node {node} also went to node {receiver}: {status}"
        log.warning("at %.3f s, %s", began_ns / NS_PER_S, text)

    async def _send(self, request: Request, receiver: int, release: trio.Event) -> str:
        """Return the status of the response, or "" if the request could not be sent."""
        status = ""
        reader = ResponseReader(request.method)
        with trio.move_on_after(RESPONSE_S), suppress(OSError, trio.BrokenResourceError):
            stream = await connect(self._addresses[receiver])
            with closing(stream):
                release.set()
                await stream.send_all(request.without_upgrade)
                status = NO_RESPONSE
                self.sent += 1
                await _receive(stream, reader)

        if not status:
            self._problem = f"node {receiver} did not take the copy"
        return str(reader.status or status)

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


async def _limit_hold(release: trio.Event) -> None:
    await trio.sleep(HOLD_S)
    release.set()


async def _receive(stream: DirectStream, reader: ResponseReader) -> None:
    """Read a whole response, since a client that hangs up may abort the handler, and that would be another fault.

    No check looks at the response, so one beyond the limits only ends early.
    """
    with suppress(InvalidResponse, ReplyRefused):
        while not reader.add(await stream.receive_some()):
            pass
