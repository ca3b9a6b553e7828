"""Runs servers on the simulated network in virtual time, and connects to them with arbitrary bytes."""

import math
import socket
import ssl
from contextlib import asynccontextmanager, suppress

import trio
from structlog.testing import capture_logs

from telegraft.harness.simulation.runtime.network import LinkConditions, Network, Socket
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS, Process, VirtualClock, run_deterministically
from telegraft.harness.simulation.runtime.socket_options import TCP_NOTSENT_LOWAT
from telegraft.impl.runtime.sockets.direct_socket import direct_socket

PROMPT_S = 0.08
"""The time for anything that waits for no timer: dozens of round trips."""

direct_socket.register(Socket, lambda sock: sock)


def host_of(number):
    return f"127.0.4.{number}"


def is_closed(sock):
    return sock.closed_s < math.inf


def run_virtually(main, seed=0):
    run_deterministically(main, VirtualClock(), seed)


@asynccontextmanager
async def simulated_hosts(seed=0, **conditions):
    network = Network(trio.lowlevel.current_clock(), seed, LinkConditions(**conditions))
    network.install()
    with capture_logs() as logged:
        async with trio.open_nursery() as nursery:
            yield Hosts(network, nursery, logged)
            nursery.cancel_scope.cancel()


class Hosts:
    """A network with its processes, and what those have logged."""

    def __init__(self, network, nursery, logged):
        self.network = network
        self.nursery = nursery
        self.errors = {}
        """The errors of the processes' next socket calls, by the name of the call. An empty one is a success."""
        self._logged = logged
        network.draw_error = self._draw_error

    def _draw_error(self, call, _possible):
        return self.errors[call].pop(0) if self.errors.get(call) and CURRENT_PROCESS.get(None) else ""

    def process(self, host):
        return Process(self.network.clock, host)

    def start(self, process, main):
        async def run():
            with process.entered(), process.cancel_scope:
                await main()

        self.nursery.start_soon(run)

    def take_log(self):
        lines = self._logged.copy()
        self._logged.clear()
        return lines

    async def dial(self, host, address, tls=None, name=""):
        sock = Socket(self.network, self.process(host))
        await sock.connect(address)
        return Wire(self, sock, tls, name)

    async def listen(self, address):
        sock = Socket(self.network, self.process(address[0]))
        await sock.bind(address)
        sock.listen()
        return sock


class Wire:
    """A connection that records what it receives. With a context it uses TLS, as a server if ``name`` is empty."""

    def __init__(self, hosts, sock, tls=None, name=""):
        self.socket = sock
        self.received = b""
        self.has_ended = False  # the other side has closed at least its sending half
        self.was_reset = False
        self.has_close_notify = False
        self.tls_error = ""
        self.reads_from_s = 0.0

        self._plaintext = b""  # that waits for the handshake
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.tls = tls.wrap_bio(self._incoming, self._outgoing, not name, name or None) if tls else None
        with suppress(OSError):  # it may have been reset already
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 0)  # a whole send buffer, in any build of Python
        self._advance_tls()
        hosts.nursery.start_soon(self._read)

    @property
    def is_dropped(self):
        """Whether the other side has released its socket."""
        return is_closed(self.socket.peer)

    async def send(self, data, pieces=()):
        """Send pieces of these lengths separately and then the rest, and wait for the other side to react."""
        for length in (*pieces, len(data)):
            if self.tls is None:
                self._write(data[:length])
            else:
                self._plaintext += data[:length]
                self._advance_tls()
            data = data[length:]
            await trio.sleep(0.003)
        await trio.sleep(PROMPT_S)

    def finish(self):
        """Tell the other side that nothing more follows, and go on reading."""
        if self.tls is None:
            self.socket.shutdown(socket.SHUT_WR)
            return
        with suppress(ssl.SSLError):
            self.tls.unwrap()
        self._write(self._outgoing.read())

    def _write(self, data):
        with suppress(BrokenPipeError):
            assert self.socket.write(data) == len(data)

    async def _read(self):
        try:
            while data := await self.socket.recv(2**20):
                if self.tls is None:
                    self.received += data
                else:
                    self._incoming.write(data)
                    self._advance_tls()
                await trio.sleep_until(self.reads_from_s)
        except trio.ClosedResourceError:
            return
        except OSError:
            self.was_reset = True
        self.has_ended = True

    def _advance_tls(self):
        if self.tls is None or self.tls_error:
            return
        try:
            self.tls.do_handshake()
            if self._plaintext:
                self.tls.write(self._plaintext)
                self._plaintext = b""
            while piece := self.tls.read(16 * 1024):
                self.received += piece
            self.has_close_notify = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.has_close_notify = True
        except ssl.SSLError as error:
            self.tls_error = error.reason or "unknown"
        self._write(self._outgoing.read())
