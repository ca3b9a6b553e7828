"""Encodes and decodes Protocol Buffers fields, and makes single gRPC calls of any size."""

import socket
from collections.abc import Iterator

from telegraft.harness.bench.framework import BenchmarkError, Refused, TimedOut
from telegraft.harness.bench.load.codecs import LargeGrpcCodec
from telegraft.harness.bench.load.generator import RECEIVE_BYTES, Address

_BYTES = 2
"""The wire type of a field with a length."""


def field(number: int, value: bytes) -> bytes:
    """Encode a field of bytes whose number is below 16."""
    head = bytearray([number << 3 | _BYTES])
    length = len(value)
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return b"%b%c%b" % (bytes(head), length, value)


def values_of(number: int, message: bytes) -> Iterator[bytes]:
    """Yield the values of a field of bytes. The message must have no field of a fixed width."""
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        length, at = _varint(message, at)  # or the value of an integer
        if tag & 7 == _BYTES:
            if tag >> 3 == number:
                yield message[at : at + length]
            at += length


def _varint(message: bytes, start: int) -> tuple[int, int]:
    """Return the integer at this position, and the position after it."""
    value = 0
    for count, byte in enumerate(message[start : start + 10]):
        value |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return value, start + count + 1
    raise BenchmarkError("a gRPC response is malformed")


def call(address: Address, method: str, request: bytes, timeout_s: float) -> bytes:
    """Call a method on a new connection, and return the response. Raises ``BenchmarkError``."""
    codec = LargeGrpcCodec(f"{address[0]}:{address[1]}", method)
    codec.send(request, None)
    try:
        with socket.create_connection(address, timeout_s) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while codec.waiting:
                connection.sendall(codec.unsent)
                codec.unsent = b""
                if not (data := connection.recv(RECEIVE_BYTES)):
                    raise ConnectionError("the connection was closed")
                responses = codec.receive(data)
    except TimeoutError:
        raise TimedOut(f"{method} got no response within {timeout_s:g} s") from None
    except OSError as error:
        raise BenchmarkError(f"{method} failed: {error}") from error

    ((_, response),) = responses
    if not response:
        raise Refused(f"{method} returned an error")
    return response
