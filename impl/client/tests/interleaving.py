"""Runs a client's program against the real server in virtual time, with a fault and writes at chosen points.

A *point* is a moment before a request arrives, before its response does, or in the middle of a piece of its body.
Points are numbered as the program passes them.
"""

import math
from collections.abc import Container
from random import Random
from typing import NamedTuple

import h11
import httpx2
import trio

from telegraft.impl.api.tests.subscription_server import subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.client.files.uploads import CLEANUP_TIMEOUT_S
from telegraft.impl.client.http.exchange import STREAM_READ_TIMEOUT_S
from telegraft.impl.client.tests.clients import IDS
from telegraft.impl.client.tests.scripted import problem
from telegraft.impl.client.timeouts import ATTEMPT_TIMEOUT_S, CALL_TIMEOUT_S, CONNECT_TIMEOUT_S
from telegraft.impl.node import service as node
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.tests.cleanup import AFTER_TEST

LIMITS = Limits(read_events=2, skip_events=4, queue_events=2)
"""A few messages overflow a subscriber's queue, and make a gap of several pages."""

DEADLINE_S = 0.8 * CONNECT_TIMEOUT_S
"""Below every timeout of the client, so that none can hide a mistake. A fault adds only the wait that it forces."""

MAX_POINTS = 500
"""Ends a client that spins without waiting."""

RETRY_AFTER_S = 1

FAULTS_OF_REQUESTS = ("rate limit", "not done", "unknown")
FAULTS = ("crash", "silence", "outage", "cancellation", *FAULTS_OF_REQUESTS)


class Schedule(NamedTuple):
    fault: str = ""
    fault_at: int = -1
    writes_at: Container[int] = ()
    burst: int = 1  # the messages of each write


class Cluster(httpx2.AsyncBaseTransport):
    """One service behind three URLs. Ann runs the program, and Bob writes to her two chats in turn."""

    def __init__(self, service, connect, schedule):
        self.service = service
        self.chat = service.chat
        self.schedule = schedule
        self.ann = Client(IDS, transport=self, user_id=service.ann, rng=Random(1))
        self.points = []  # the kind of each
        self.deadline = trio.move_on_at(trio.current_time() + DEADLINE_S)
        self._connect = connect
        self._written = 0
        self._down = set()
        self._limited_until = 0.0
        self._limited = set()
        self._call = trio.CancelScope()

    async def begin(self):
        service = self.service
        self.other_chat = (await service.do(commands.CreateChat(service.ann, "other", "coffee"))).chat_id
        await service.do(commands.Join(service.bob, self.other_chat, "t"))

    async def write(self, count):
        for _ in range(count):
            chat = (self.chat, self.other_chat)[self._written % 2]
            self._written += 1
            await self.service.do(commands.Send(self.service.bob, chat, f"w{self._written}", "@ann"))

    def log(self, *chats):
        """Return the messages of some chats, in the order of their ids."""
        pages = [self.service.machine.query(commands.ReadMessages(self.service.ann, chat, 0, 1000)) for chat in chats]
        return sorted((message for page in pages for message in page.items), key=lambda message: message.message_id)

    async def persist(self, call, *arguments):
        """Repeat a call after a cancellation or an outage. The client must overcome all other faults by itself."""
        while True:
            with trio.CancelScope() as self._call:
                try:
                    return await call(*arguments)
                except NotDone, OutcomeUnknown:
                    if len(self._down) < len(IDS):
                        raise
                    self._down.clear()

    async def handle_async_request(self, request):
        if request.url.host in self._down:
            raise httpx2.ConnectError("connection refused")

        fault = await self.pass_point("request", request)
        if fault == "rate limit":
            self._limited_until = trio.current_time() + RETRY_AFTER_S
            self.deadline.deadline += RETRY_AFTER_S
        if trio.current_time() < self._limited_until:
            return self._limit_rate(request)
        if fault in ("not done", "unknown"):
            self._fail_next_command(fault)

        connection = _Connection(self, request, self._connect())
        try:
            head = await connection.exchange()
            await self.pass_point("response", request)
        except BaseException:
            await connection.aclose()
            raise
        finally:
            vars(self.service).pop("execute", None)
        return httpx2.Response(head.status_code, headers=list(head.headers), stream=connection)

    async def pass_point(self, kind, request):
        """Do what the schedule has for the next point, and return the name of its fault, if any."""
        number = len(self.points)
        assert number < MAX_POINTS, "the client makes no progress"
        self.points.append(kind)
        if number in self.schedule.writes_at:
            await self.write(self.schedule.burst)

        fault = self.schedule.fault if number == self.schedule.fault_at else ""
        match fault:
            case "crash":
                self._down.add(request.url.host)
            case "outage":
                self._down.update(httpx2.URL(url).host for url in IDS.values())
                self.deadline.deadline += CALL_TIMEOUT_S
                if "/uploads" in request.url.path or "/files" in request.url.path:
                    self.deadline.deadline += CLEANUP_TIMEOUT_S
            case "cancellation":
                self._call.cancel()
            case "silence":
                await self._stay_silent(kind, request)

        await trio.lowlevel.checkpoint()
        if request.url.host in self._down:
            raise httpx2.ReadError("connection reset")
        return fault

    async def _stay_silent(self, kind, request):
        is_stream = kind == "body" and request.url.path.endswith(("/events", "/export"))
        self.deadline.deadline += STREAM_READ_TIMEOUT_S if is_stream else ATTEMPT_TIMEOUT_S
        await trio.sleep(request.extensions["timeout"]["read"] or math.inf)
        raise httpx2.ReadTimeout("")

    def _limit_rate(self, request):
        key = request.url, request.content  # the client may try another node, or a part of its batch
        assert key not in self._limited, "the client ignores Retry-After"
        self._limited.add(key)

        response = problem(429, "too-many-requests")(request)
        response.headers["retry-after"] = str(RETRY_AFTER_S)
        return response

    def _fail_next_command(self, fault):
        """Fail one command of the client inside the server, so that a batch succeeds in part."""
        execute = self.service.execute

        async def failing(command, **options):
            if command.actor == self.service.bob:
                return await execute(command, **options)
            del self.service.execute
            if fault == "unknown" and isinstance(command, commands.Write):
                await execute(command, **options)
                raise node.OutcomeUnknown("the leader changed")
            raise node.NotDone("no-leader", "there is no leader")

        self.service.execute = failing


class _Connection(httpx2.AsyncByteStream):
    """Carries one request. Iterating yields the body of its response."""

    def __init__(self, cluster, request, stream):
        self._cluster = cluster
        self._request = request
        self._stream = stream
        self._http = h11.Connection(h11.CLIENT)
        self._is_closed = False

    async def exchange(self):
        request = self._request
        head = h11.Request(method=request.method, target=request.url.raw_path, headers=request.headers.raw)
        await self._stream.send_all(self._http.send(head) + request.content)
        return await self._next_event()

    async def _next_event(self):
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                self._http.receive_data(await self._stream.receive_some())
        except (h11.RemoteProtocolError, trio.ClosedResourceError) as error:
            raise httpx2.ReadError(str(error)) from error
        return event

    async def __aiter__(self):
        while isinstance(event := await self._next_event(), h11.Data):
            middle = len(event.data) // 2
            yield bytes(event.data[:middle])
            if self._is_closed:
                return
            await self._cluster.pass_point("body", self._request)
            yield bytes(event.data[middle:])

    async def aclose(self):
        self._is_closed = True
        await trio.aclose_forcefully(self._stream)


async def play(program, schedule):
    """Run a program on a new cluster, and return the kinds of the points that it passed."""
    try:
        async with subscription_server(LIMITS) as (service, connect):
            cluster = Cluster(service, connect, schedule)
            await cluster.begin()
            with cluster.deadline:
                await program(cluster)
        assert not cluster.deadline.cancelled_caught, "the client is stuck, or waits for a timeout"
    except Exception as error:
        error.add_note(f"with {schedule}")
        raise
    finally:
        AFTER_TEST.close()  # a test opens hundreds of databases
    return cluster.points
