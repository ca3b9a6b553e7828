"""Provides the sockets of ``SyncClient``.

Unlike those of httpcore2, they keep a deadline across reads and name resolution, wake a blocked reader when another
thread closes them, and are never used by a forked child.
"""

import ipaddress
import queue
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from weakref import WeakSet

import httpx2

from telegraft.impl.client.forks import after_fork, current_process
from telegraft.impl.client.http.exchange import SOCKET_POLL_S, DeadlinePassed
from telegraft.impl.client.scheduling import seconds_until
from telegraft.impl.client.timeouts import AttemptTimer
from telegraft.impl.runtime.sockets.socket_progress import carried_bytes

_streams: WeakSet[SocketStream] = WeakSet()


@after_fork
def _close_inherited_sockets() -> None:
    for stream in list(_streams):
        stream.close()


class SocketStream:
    """A connected socket. Reads and writes must end by ``deadline``, or by that of ``timer`` if it is later."""

    def __init__(self, connected: socket.socket) -> None:
        self.deadline = 0.0
        self.timer: AttemptTimer | None = None  # is told of all progress
        self._socket = connected
        self._process = current_process()
        self._is_closed = False
        self._is_in_use = False
        _streams.add(self)

    def read(self, max_bytes: int) -> bytes:
        data = self._call(self._socket.recv, max_bytes, httpx2.ReadError)
        if self.timer is not None:
            self.timer.record_read(len(data))
        return data

    def write(self, buffer: bytes) -> None:
        while buffer:
            sent_bytes = self._call(self._socket.send, buffer, httpx2.WriteError)
            buffer = buffer[sent_bytes:]

    def _call[T](self, operation: Callable[[Any], T], argument: object, failure: type[Exception]) -> T:
        timer = self.timer
        if timer is None:
            return self._call_until(self.deadline, operation, argument, failure)

        while (now := time.monotonic()) < (deadline := max(self.deadline, timer.deadline)):
            try:
                return self._call_until(min(deadline, now + SOCKET_POLL_S), operation, argument, failure)
            except DeadlinePassed:
                timer.record_socket(carried_bytes(self._socket))
        raise DeadlinePassed

    def _call_until[T](
        self, deadline: float, operation: Callable[[Any], T], argument: object, failure: type[Exception]
    ) -> T:
        try:
            self._is_in_use = True
            if self._is_closed or self._process != current_process():
                raise failure("the connection is closed")
            self._socket.settimeout(_timeout_s(deadline))
            return operation(argument)
        except TimeoutError as error:
            if _is_from_signal_handler(error):
                raise
            if error.errno is not None:  # the kernel has given up the connection
                raise failure(str(error)) from error
            raise DeadlinePassed from None
        except OSError as error:
            raise failure(str(error)) from error
        finally:
            self._is_in_use = False
            if self._is_closed:
                self._socket.close()

    def is_readable(self) -> bool:
        """Return whether data, the end of the stream or an error has arrived. If so, the stream is no longer usable."""
        try:
            self._socket.setblocking(False)
            self._socket.recv(1)
        except OSError as error:
            return not isinstance(error, BlockingIOError | ssl.SSLWantReadError)
        return True

    def close(self) -> None:
        self._is_closed = True
        if self._process == current_process() and self._is_in_use:
            # This wakes the reader, which then closes the descriptor. If that were done here, its number could be
            # reused while OpenSSL still reads from it.
            with suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        else:
            self._socket.close()


def connect(host: str, port: int, tls: ssl.SSLContext | None, timeout_s: float) -> SocketStream:
    """Open a connection. ``timeout_s`` applies to connecting, and again to the TLS handshake."""
    deadline = time.monotonic() + timeout_s
    try:
        connected = _connect_to_any(_resolve(host, port, deadline), deadline)
        if tls is None:
            return SocketStream(connected)
        with connected:  # wrapping takes over its descriptor
            deadline = time.monotonic() + timeout_s
            connected.settimeout(_timeout_s(deadline))
            return SocketStream(tls.wrap_socket(connected, server_hostname=host))
    except TimeoutError as error:
        if _is_from_signal_handler(error):
            raise
        raise httpx2.ConnectTimeout(str(error)) from error
    except OSError as error:
        raise httpx2.ConnectError(str(error)) from error


def _connect_to_any(addresses: Sequence[Any], deadline: float) -> socket.socket:
    for position, address in enumerate(addresses[:-1]):
        with suppress(OSError):  # an address that does not respond leaves time for the others
            return _connect_to(address, _timeout_s(deadline) / (len(addresses) - position))
    return _connect_to(addresses[-1], _timeout_s(deadline))


def _connect_to(address: Any, timeout_s: float) -> socket.socket:
    family, kind, protocol, _, target = address
    opened = socket.socket(family, kind, protocol)
    try:
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opened.settimeout(timeout_s)
        opened.connect(target)
    except BaseException:
        opened.close()
        raise
    return opened


def _resolve(host: str, port: int, deadline: float) -> Sequence[Any]:
    """Return the addresses of a host. The system's resolver ignores deadlines and Ctrl-C, so it runs on a thread."""
    results = queue.SimpleQueue[Sequence[Any] | OSError]()

    def look_up() -> None:
        try:
            results.put(socket.getaddrinfo(host.encode("ascii"), port, type=socket.SOCK_STREAM))
        except OSError as error:
            results.put(error)

    if _is_ip_address(host) or sys.is_finalizing():
        look_up()
    else:
        thread = threading.Thread(target=look_up, name="telegraft resolver", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # as in an ``atexit`` handler
            look_up()
        else:
            thread.join(seconds_until(deadline))

    result = TimeoutError("the host name was not resolved in time") if results.empty() else results.get()
    if isinstance(result, OSError):
        raise result
    return result


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _timeout_s(deadline: float) -> float:
    """Return a socket's timeout, which is never 0, because that would make it non-blocking."""
    timeout_s = seconds_until(deadline)
    if not timeout_s:
        raise TimeoutError("timed out")
    return timeout_s


def _is_from_signal_handler(error: TimeoutError) -> bool:
    """Return whether the program itself raised this error, as a handler of ``SIGALRM`` does to end a blocking call."""
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    return traceback is not None and traceback.tb_frame.f_globals.get("__name__") not in (__name__, "socket", "ssl")
