"""Connects the adapter of a TOML file to nodes that a test plays itself, on loopback addresses."""

import json
import sys
from contextlib import asynccontextmanager, suppress
from enum import Enum
from functools import partial
from pathlib import Path

import trio
import trio.testing

from telegraft.harness.cluster.network.proxy import close_with_reset
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.service.description import REQUEST_VARIABLES
from telegraft.harness.systems.system import Site
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.harness.workloads.workload import Request

PATIENCE_S = 60

PROGRAM = "client = " + json.dumps([sys.executable, "-I", "-S", str(Path(__file__).with_name("line_client.py"))])


class Ending(Enum):
    """How a call ends if it has no reply."""

    FAILED = "fail"
    UNKNOWN = "info"
    REFUSED = "the run ends with an error"


class LastWords(bytes):
    """An answer after which the node closes the connection."""


class Reset(LastWords):
    """An answer after which the node resets the connection."""


def http_table(f="", **settings):
    """Return a table with every operation, in which ``f`` has these settings."""
    lines = [f"{f}.{key} = {json.dumps(value)}" for key, value in settings.items()]
    for name, variables in REQUEST_VARIABLES.items():
        path = "/$".join([name, *variables])
        lines.append(f'{name}.request = "POST /{path}"')
    return "\n".join(["[http]", *lines])


def http_response(status, body=""):
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body.encode())}\r\n\r\n{body}".encode()


def example_request(f):
    values = {"write": 7, "add": 7, "enqueue": 7, "put": "1-7", "cas": [7, 8], "txn": [["r", "k", None]]}
    if f == "transfer":
        return Request(f, value={"from": "a", "to": "b", "amount": 7})
    return Request(f, None if f in ("txn", "healthy", "leader") else "k", values.get(f))


class Node:
    """``answer`` gets each request, and returns the bytes to send."""

    def __init__(self, separator):
        self._separator = separator
        self.answer = None
        self.requests = []
        self._asking = None

    async def serve(self, stream):
        received = b""
        with suppress(trio.BrokenResourceError):
            async for chunk in stream:
                *requests, received = (received + chunk).split(self._separator)
                for request in requests:
                    self.requests.append(request)
                    self._asking = stream
                    answer = self.answer(request)
                    await stream.send_all(answer)
                    if isinstance(answer, Reset):
                        await close_with_reset(stream)
                    if isinstance(answer, LastWords):
                        return

    def always(self, answer):
        self.answer = lambda _: answer

    async def add(self, rest):
        """Send more of the last answer."""
        await trio.testing.wait_all_tasks_blocked()  # its first part has then been sent
        await self._asking.send_all(rest)


class Service:
    def __init__(self, system, nodes, sites):
        self.system = system
        self.nodes = nodes
        self.sites = sites
        self.caller = SystemCaller(system, sites, lane=0, reads=system.workload().reads)

    async def ending(self, f):
        """Call an operation at node 1. Return the reply for the history, or an ``Ending``."""
        try:
            completion = await self.caller.call(f, example_request(f).recorded, node=1, timeout_s=PATIENCE_S)
        except AdapterError:
            return Ending.REFUSED
        return completion.value["reply"] if completion.outcome == "ok" else Ending(completion.outcome)

    async def expect(self, f, answer, expected):
        """Check what an answer of node 1 becomes. Unlike ``==``, this tells 1 from 1.0 and from true."""
        self.nodes[1].always(answer)
        assert repr(await self.ending(f)) == repr(expected), (self.system.model, f, answer[:200])


@asynccontextmanager
async def local_service(folder, model, client, nodes=1):
    """``client`` is ``PROGRAM`` or an ``http_table``."""
    port = 0
    played = {}
    sites = {}
    async with trio.open_nursery() as nursery:
        for number in range(1, nodes + 1):
            host = f"127.0.0.{number}"
            played[number] = Node(b"\n" if client == PROGRAM else b"\r\n\r\n")
            (listener,) = await nursery.start(partial(trio.serve_tcp, played[number].serve, port, host=host))
            port = listener.socket.getsockname()[1]
            directory = folder / "nodes" / str(number)
            sites[number] = Site(number, directory, {}, {}, sites, {}, None, host, host, f"node{number}")

        file = folder / "service.toml"
        file.write_text(f'command = "true"\nport = {port}\noperation_timeout_s = {PATIENCE_S}\n{client}')
        system = adapter_for(file)(model)
        try:
            yield Service(system, played, sites)
        finally:
            system.stop_clients()
        nursery.cancel_scope.cancel()
