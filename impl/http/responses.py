"""Encode HTTP/1.1 responses, including the server's own error responses."""

import time
from collections.abc import Callable, Iterable
from email.utils import formatdate
from http import HTTPStatus

import msgspec

from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.problems import Problem

WITHOUT_BODY = (204, 304)
"""Status codes whose responses never have a body."""

CHUNKED_LINE = b"transfer-encoding: chunked\r\n"

LAST_CHUNK = b"0\r\n\r\n"

Headers = tuple[tuple[bytes, bytes], ...]
"""Names in lower case, and values."""

_LENGTH_LINE = b"content-length: %d\r\n"
_SHORT_LENGTH_LINES = [_LENGTH_LINE % size_bytes for size_bytes in range(256)]  # enough for the responses to writes
_PHRASES = {status.value: status.phrase for status in HTTPStatus}
_PROBLEM_LINES = b"content-type: %b\r\ncache-control: no-store\r\n" % header_formats.PROBLEM_MEDIA_TYPE.encode("ascii")


class CompleteResponse(msgspec.Struct, gc=False):
    """A complete response. The server adds ``Content-Length``, ``Date`` and ``Connection``."""

    status: int
    headers: bytes
    """Header lines, each ending in CRLF."""
    body: bytes


def encoded(named: Iterable[tuple[str, str]]) -> Headers:
    """Convert (name, value) headers to ASGI format: pairs of bytes with lowercase names."""
    return tuple((name.lower().encode("ascii"), value.encode("latin-1")) for name, value in named)


def header_lines(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encode headers as HTTP/1.1 lines."""
    return b"".join(b"%b: %b\r\n" % header for header in headers)


def chunk(data: bytes) -> bytes:
    """Encode data as one chunk (RFC 9112, section 7.1). Empty data gives none, because that would end the body."""
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


def internal_error() -> CompleteResponse:
    """Return the 500 response for an unhandled exception."""
    problem = Problem(problems.INTERNAL, problems.INTERNAL_DETAIL)
    return CompleteResponse(problem.kind.status, _PROBLEM_LINES, problem.body())


def final_response(problem: Problem, request: bytes, wall_clock_s: Callable[[], float] = time.time) -> bytes:
    """Encode a complete error response with ``Connection: close``. ``request`` is as much of the request as has
    arrived, which may be invalid. If it begins as a HEAD request, the body is omitted (RFC 9110, section 9.3.2)."""
    status = problem.kind.status
    body = problem.body()
    own = header_lines(encoded([*problem.headers.items(), ("Connection", "close")]))
    head = first_lines(status, int(wall_clock_s())) + _PROBLEM_LINES + own + length_line(status, len(body))
    return b"%b\r\n%b" % (head, b"" if request.lstrip().startswith(b"HEAD ") else body)


def length_line(status: int, size_bytes: int) -> bytes:
    """Return the ``Content-Length`` line, or nothing for a status without a body (RFC 9110, section 8.6)."""
    if status in WITHOUT_BODY:
        return b""
    return _SHORT_LENGTH_LINES[size_bytes] if size_bytes < len(_SHORT_LENGTH_LINES) else _LENGTH_LINE % size_bytes


def first_lines(status: int, unix_s: int) -> bytes:
    """Return the status line and the ``Date`` header."""
    return f"HTTP/1.1 {status} {_PHRASES.get(status, '')}\r\ndate: {formatdate(unix_s, usegmt=True)}\r\n".encode(
        "ascii"
    )


class FirstLines:
    """Caches ``first_lines`` for the current second."""

    def __init__(self) -> None:
        self._second = 0.0
        self._by_status: dict[int, bytes] = {}

    def at(self, status: int, unix_s: float) -> bytes:
        if not self._second <= unix_s < self._second + 1.0:
            self._second = unix_s // 1.0
            self._by_status.clear()
        if status not in self._by_status:
            self._by_status[status] = first_lines(status, int(unix_s))
        return self._by_status[status]
