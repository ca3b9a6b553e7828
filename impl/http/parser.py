"""Parse HTTP/1.1 request heads and bodies.

To prevent request smuggling, every ambiguity is rejected, even where RFC 9112 allows leniency: conflicting lengths, a
length with ``Transfer-Encoding``, any coding but ``chunked``, a bare CR or LF, line folding, and a space before a
colon. ``test_parser`` compares the results with h11.

h11 takes 170 us per request and this module 2 to 12. httptools takes 7, but treats the body of an upgrade request (such
as the first from Java's client) as the next request, and rejects unknown methods, which should get a 405.

A client repeats its headers, except for a few values such as ``Content-Length``. Those are cut out, and the rest is
parsed once and cached.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from telegraft.impl.http import problems

LINE_MAX_BYTES = 1024
"""The maximum length of a chunk-size or trailer line."""

HEAD_CACHE_SIZE = 1024
"""Size of the cache of parsed header blocks. Clients often repeat the same headers."""

CACHED_HEAD_MAX_BYTES = 1280
"""The largest header block that is cached. Parsing expands it up to 16 times, so the cache takes at most 20 MiB."""

KNOWN_BLOCK_MAX_HEADERS = 24
"""The most headers of a block that is also cached with its values, which limits that cache to about 6 MiB."""

LINE_CACHE_SIZE = 1024
"""Size of the cache of single header lines, for when only one header changes. At 16 KiB each, it takes 32 MiB."""

TEXT = bytes(code for code in range(256) if code == 0x09 or 0x20 <= code != 0x7F)
"""The bytes that a line may contain. Bytes above ASCII are allowed in values, and have no meaning."""

SINGLE_VALUED = (b"host", b"content-length", b"transfer-encoding")
"""Routing and framing headers that must not be repeated, except for identical ``Content-Length`` values."""

PER_REQUEST_HEADERS = (b"Content-Length", b"Idempotency-Key", b"If-None-Match", b"X-Request-Id", b"Traceparent")
"""The headers whose values change from one request of a client to the next."""

LENGTH_MAX_DIGITS = 20

# Other spellings stay in the cached block, which is as correct.
_PER_REQUEST_NAMES = b"|".join([*PER_REQUEST_HEADERS, *map(bytes.lower, PER_REQUEST_HEADERS), b"X-Request-ID"])
_PER_REQUEST_LINE = re.compile(rb"\r\n(%b): ([\x21-\x7e]++)(?=\r\n|\Z)" % _PER_REQUEST_NAMES)

_TOKEN = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_METHOD = re.compile(_TOKEN)
_HEADER = re.compile(rb"(" + _TOKEN + rb"):([\t\x20-\x7e\x80-\xff]*)")
_HOST = re.compile(rb"[^\x00-\x20/?#@\\\x7f-\xff]*")
_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,16})[ \t]*(?:;.*)?")

_COMMON_METHODS = {method.encode(): method for method in ("GET", "PUT", "POST", "DELETE")}
_MINOR_VERSIONS = {b"HTTP/1.%d" % minor: minor for minor in range(10)}
_BAD_REQUEST_LINE = "the request line must be METHOD /path HTTP/1.1"

TLS_HANDSHAKE = b"\x16"
"""The first byte of a client that begins with TLS."""


class Malformed(Exception):
    """The bytes are not a valid HTTP/1.1 request. The message is sent to the client."""

    def __init__(self, why: str = "the request is malformed", kind: problems.Kind = problems.MALFORMED_REQUEST) -> None:
        super().__init__(f"Invalid HTTP/1.1 request (RFC 9112): {why}.")
        self.problem = problems.Problem(kind, str(self))


class Fields:
    """The parsed headers of a request, and the body length, keep-alive and ``Expect`` settings that they imply."""

    __slots__ = ("headers", "length", "keeps_alive", "expects_continue", "gaps", "length_gap", "summary")

    def __init__(self, lines: bytes, minor_version: int) -> None:
        """Parse a block of header lines. Raises ``Malformed``."""
        self.headers = list(map(_header, lines.split(b"\r\n"))) if lines else []
        """In order of arrival, with lowercase names and stripped values. Shared between requests; do not modify."""
        self.gaps: list[int] = []
        """The positions of the headers whose values are placeholders. ``Head`` has each request's own values."""
        self.length_gap: int | None = None
        """Which of the gaps is ``Content-Length``, if any."""
        self.summary: Any = None
        """A cache in which the application stores its interpretation of these headers."""

        named = dict(self.headers)
        if len(named) < len(self.headers):
            named = self._combined()
        if b"host" not in named and minor_version:
            raise Malformed("the Host header is missing")
        if not _HOST.fullmatch(named.get(b"host", b"")):
            raise Malformed("the Host header is invalid")
        if b"transfer-encoding" in named and not minor_version:
            raise Malformed("HTTP/1.0 does not support Transfer-Encoding")
        self.length = _length(named)
        """The body length in bytes, or ``None`` if it is chunked."""
        options = list_items(named.get(b"connection", b"").lower())
        self.keeps_alive = b"close" not in options and (minor_version > 0 or b"keep-alive" in options)
        self.expects_continue = minor_version > 0 and named.get(b"expect", b"").lower() == b"100-continue"

    def _combined(self) -> dict[bytes, bytes]:
        """Return the headers by name, joining repeated ones with commas. Drops a duplicate ``Content-Length``."""
        named: dict[bytes, bytes] = {}
        headers = self.headers
        self.headers = []
        for name, value in headers:
            if name in named and name in SINGLE_VALUED:
                if name != b"content-length" or value != named[name]:
                    raise Malformed(f"the header {name.decode('ascii')} is repeated")
                continue
            named[name] = named[name] + b"," + value if name in named else value
            self.headers.append((name, value))
        return named


@lru_cache(HEAD_CACHE_SIZE)
def _shared_fields(minor_version: int, lines: bytes, *pieces: bytes) -> Fields | None:
    """Parse a header block without its per-request values, or return None if it must be parsed with them.

    The block begins with ``lines``. In ``pieces``, the name of each gap is followed by the lines up to the next one.
    """
    gaps = []
    for name, following in zip(pieces[::2], pieces[1::2], strict=True):
        gaps.append(lines.count(b"\r\n") + 1)
        lines += b"\r\n%b: 0%b" % (name, following)
    try:
        fields = Fields(lines, minor_version)
    except Malformed:
        return None
    if len(fields.headers) <= lines.count(b"\r\n"):
        return None  # Content-Length is repeated, and its real values may differ

    fields.gaps = gaps
    for gap, position in enumerate(gaps):
        if fields.headers[position][0] == b"content-length":
            fields.length_gap = gap
    return fields


@lru_cache(LINE_CACHE_SIZE)
def _header(line: bytes) -> tuple[bytes, bytes]:
    found = _HEADER.fullmatch(line)
    if found is None:
        raise Malformed("a header must consist of a name, a colon and a value")
    return found[1].lower(), found[2].strip(b" \t")


def list_items(value: bytes) -> list[bytes]:
    """Split a header's comma-separated list (RFC 9110, section 5.6.1)."""
    return [item.strip(b" \t") for item in value.split(b",")]


def _length(named: dict[bytes, bytes]) -> int | None:
    length = named.get(b"content-length")
    if b"transfer-encoding" in named:
        codings = list_items(named[b"transfer-encoding"].lower())
        if length is not None or b"" in codings or b"chunked" in codings[:-1]:
            raise Malformed("send either Content-Length or Transfer-Encoding: chunked")
        if codings != [b"chunked"]:
            raise Malformed("this server supports no transfer coding but chunked", problems.UNKNOWN_CODING)
        return None
    return 0 if length is None else _parse_length(length)


def _parse_length(text: bytes) -> int:
    if not text.isdigit() or len(text) > LENGTH_MAX_DIGITS:
        raise Malformed(f"Content-Length must be a number of at most {LENGTH_MAX_DIGITS} digits")
    return int(text)


_Block = tuple[int, Fields, int | None, list[bytes]]
"""The minor version, the headers, the body's length, and the values for the gaps in the headers."""

_known_blocks: dict[bytes, _Block] = {}
"""The blocks that may recur exactly, because their only per-request value is the length."""


def _parse_block(data: bytes) -> _Block:
    """Parse a head from its HTTP version on. Raises ``Malformed``."""
    version, _, lines = data.partition(b"\r\n")
    minor_version = _MINOR_VERSIONS.get(version)
    if minor_version is None:
        raise Malformed(_BAD_REQUEST_LINE)

    pieces = _PER_REQUEST_LINE.split(lines)  # lines, name, value, lines, ...
    values = pieces[2::3]
    del pieces[2::3]
    fields = _shared_fields(minor_version, *pieces) if len(lines) <= CACHED_HEAD_MAX_BYTES else None
    if fields is None:
        fields = Fields(lines, minor_version)
        return minor_version, fields, fields.length, []

    length = fields.length
    other_values = len(values)
    if fields.length_gap is not None:
        length = _parse_length(values[fields.length_gap])
        other_values -= 1

    block = minor_version, fields, length, values
    if not other_values and len(fields.headers) <= KNOWN_BLOCK_MAX_HEADERS:
        if len(_known_blocks) >= HEAD_CACHE_SIZE:
            _known_blocks.clear()
        _known_blocks[data] = block
    return block


def _parse_method(method: bytes) -> str:
    if not _METHOD.fullmatch(method):
        raise Malformed(_BAD_REQUEST_LINE)
    return method.decode("ascii")


class Head:
    """The request line and headers."""

    __slots__ = ("method", "path", "query", "minor_version", "fields", "length", "_values")

    method: str
    path: str  # still percent-encoded, like the query
    query: str
    minor_version: int
    fields: Fields
    length: int | None  # of the body in bytes; None if it is chunked
    _values: list[bytes]  # for the gaps of ``fields``

    def __init__(self, data: bytes) -> None:
        """Parse a request head, given without its final empty line. Raises ``Malformed``."""
        try:
            method, target, rest = data.split(b" ", 2)
            text = target.decode()
        except ValueError:
            raise Malformed(_BAD_REQUEST_LINE) from None
        if not (text and text.isascii() and text.isprintable()):
            raise Malformed(_BAD_REQUEST_LINE)
        self.method = _COMMON_METHODS.get(method) or _parse_method(method)
        self.path, _, self.query = text.partition("?")
        self.minor_version, self.fields, self.length, self._values = _known_blocks.get(rest) or _parse_block(rest)

    @property
    def target(self) -> bytes:
        return (f"{self.path}?{self.query}" if self.query else self.path).encode()

    @property
    def headers(self) -> list[tuple[bytes, bytes]]:
        """All headers in order of arrival, with lowercase names and stripped values."""
        headers = self.fields.headers.copy()
        for position, value in zip(self.fields.gaps, self._values, strict=True):
            headers[position] = headers[position][0], value
        return headers

    def values_of(self, header: str) -> list[str]:
        """Return all values of a header."""
        wanted = header.lower().encode("ascii")
        return [value.decode("latin-1") for name, value in self.headers if name == wanted]

    def value_of(self, header: str, default: str = "") -> str:
        """Return the first value of a header."""
        return next(iter(self.values_of(header)), default)

    def new_body(self) -> Body:
        """Return an empty body parser for this request."""
        return ChunkedBody() if self.length is None else Body(self.length)


def is_text(data: bytes, line_breaks: int) -> bool:
    """Return whether ``data`` is text with exactly ``line_breaks`` CRLFs and no bare CR, LF or control character."""
    return data.translate(None, TEXT) == b"\r\n" * line_breaks


def check_head_prefix(data: bytes) -> None:
    """Raise ``Malformed`` if ``data`` cannot start a request head.

    Otherwise a client that uses another protocol or other line endings would wait for a response that never comes.
    """
    if data[:1] == TLS_HANDSHAKE:
        raise Malformed("this port is not encrypted, so use http:// instead of https://")
    begun = data.removesuffix(b"\r")
    if begun[:1] <= b" " or not is_text(begun, begun.count(b"\r\n")):
        raise Malformed("each line must contain only text and end with CRLF")


class Body:
    """An incremental parser for a request body of known length."""

    __slots__ = ("buffer", "seen_bytes", "is_complete", "_left")

    def __init__(self, length: int) -> None:
        self.buffer = bytearray()
        """The data that has arrived and was not taken yet."""
        self.seen_bytes = 0
        """The number of bytes that have arrived, including the lines between chunks."""
        self.is_complete = not length
        self._left = length  # bytes to come, of the body or of the chunk

    def take(self) -> bytes:
        """Remove and return the data that has arrived since the last call."""
        taken = bytes(self.buffer)
        self.buffer = bytearray()
        return taken

    def add(self, data: bytes) -> bytes:
        """Consume the data that belongs to the body. Return the rest, where the next request begins. Raises
        ``Malformed``."""
        piece = data[: self._left]
        self.buffer += piece
        self.seen_bytes += len(piece)
        self._left -= len(piece)
        self.is_complete = not self._left
        return data[len(piece) :]


class ChunkedBody(Body):
    """An incremental parser for a chunked request body."""

    __slots__ = ("_line", "_read_line")

    def __init__(self) -> None:
        super().__init__(0)
        self.is_complete = False
        self._line = b""  # the beginning of a line between chunks
        # The method that reads this line. A bound one would be a reference cycle, which keeps the buffer in memory.
        self._read_line: Callable[[ChunkedBody, bytes], None] = ChunkedBody._size

    def add(self, data: bytes) -> bytes:
        self.seen_bytes += len(data)
        data = self._line + data
        at = 0
        self._line = b""
        while not self.is_complete:
            if self._left:
                piece = data[at : at + self._left]
                self.buffer += piece
                at += len(piece)
                self._left -= len(piece)
                if self._left:
                    break
            else:
                end = data.find(b"\r\n", at, at + LINE_MAX_BYTES)
                if end < 0:
                    self._line = data[at:]
                    if len(self._line) >= LINE_MAX_BYTES:
                        raise Malformed
                    break
                self._read_line(self, data[at:end])
                at = end + 2
        return data[at:] if self.is_complete else b""

    def _size(self, line: bytes) -> None:
        found = _CHUNK_SIZE.fullmatch(line)
        if found is None or not is_text(line, 0):
            raise Malformed
        self._left = int(found[1], 16)
        self._read_line = ChunkedBody._end_of_chunk if self._left else ChunkedBody._trailer

    def _end_of_chunk(self, line: bytes) -> None:
        if line:
            raise Malformed
        self._read_line = ChunkedBody._size

    def _trailer(self, line: bytes) -> None:
        """Discard a trailer field, as RFC 9110, section 6.5.1, allows."""
        if not is_text(line, 0):
            raise Malformed
        self.is_complete = not line
