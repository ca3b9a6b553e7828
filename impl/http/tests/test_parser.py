"""The request parser. h11 is the oracle: it must parse every accepted request identically."""

from random import Random

import h11
import pytest

from telegraft.impl.http import parser
from telegraft.impl.http.parser import (
    CACHED_HEAD_MAX_BYTES,
    LINE_MAX_BYTES,
    Body,
    ChunkedBody,
    Head,
    Malformed,
    check_head_prefix,
)

NEXT = b"GET /next HTTP/1.1\r\nHost: a\r\n\r\n"


def read(data):
    """(method, target, headers, body, what is left), of one request whose bytes are all there; None without an end."""
    end = data.find(b"\r\n\r\n")
    if end < 0:
        check_head_prefix(data)
        return None
    head = Head(data[:end])
    body = head.new_body()
    rest = body.add(data[end + 4 :])
    return (head.method, head.target, head.headers, bytes(body.buffer), rest) if body.is_complete else None


def read_by_h11(data):
    """The same, or None where h11 refuses it."""
    connection = h11.Connection(h11.SERVER)
    connection.receive_data(data)
    body = b""
    try:
        while True:
            event = connection.next_event()
            if isinstance(event, h11.Request):
                request = event
            elif isinstance(event, h11.Data):
                body += event.data
            elif isinstance(event, h11.EndOfMessage):
                break
            elif event is h11.NEED_DATA:
                return None
    except h11.RemoteProtocolError:
        return None
    return request.method.decode(), request.target, list(request.headers), body, connection.trailing_data[0]


PARTS = [
    [b"GET", b"put", b"BREW", b"G,T", b""],
    [b" ", b" ", b" ", b"  ", b"\t"],
    [b"/v1/chats", b"*", b"http://a/b?c=%20", b"/\xff", b"/\xc3\xa9", b"/\x7f", b"/\r\nX:", b""],
    [b" ", b" ", b" ", b"\xa0"],
    [b"HTTP/1.1", b"HTTP/1.1", b"HTTP/1.1", b"HTTP/1.0", b"HTTP/1.7", b"HTTP/2.0", b"http/1.1", b"HTTP/1.10"],
]
HEADERS = [
    b"Host: a",
    b"Host: b",
    b"host:a",
    b"Content-Length: 3",
    b"Content-Length: 3",
    b"Content-Length: 5",
    b"Content-Length: +3",
    b"Content-Length: 3, 3",
    b"Content-Length : 3",
    b"Content-Length: 3_0",
    b"Content-Length: \xb2",
    b"Transfer-Encoding: chunked",
    b"Transfer-Encoding: Chunked",
    b"Transfer-Encoding: chunked, identity",
    b"Transfer-Encoding: gzip, chunked",
    b"Transfer-Encoding:\x0bchunked",
    b"X: \t y \t z\xe9 \t",
    b"X: ",
    b": x",
    b"X",
    b" folded",
    b"X: a\rb",
    b"X: a\nb: c",
    b"X: a\0",
]
ENDS = [b"\r\n", b"\r\n", b"\r\n", b"\r\n", b"\r\n", b"\r\n", b"\r\n", b"\n", b"\r"]
BODIES = [
    b"",
    b"abc",
    b"3\r\nabc\r\n0\r\n\r\n",
    b"3;x=y\r\nabc\r\n00\r\nTrailer: x\r\n\r\n",
    b"3 \r\nabc\r\n0\r\n\r\n",
    b"3\r\nabc0\r\n\r\n",
    b"3\nabc\r\n0\r\n\r\n",
    b"+3\r\nabc\r\n0\r\n\r\n",
    b"0x3\r\nabc\r\n0\r\n\r\n",
    b"-1\r\nabc\r\n0\r\n\r\n",
    b"3\r\nabcd\r\n0\r\n\r\n",
]


def random_request(random):
    """Most have one thing wrong with them, or none."""
    strange = random.choice((0.0, 0.05, 0.2))

    def chosen(parts):
        return random.choice(parts) if random.random() < strange else parts[0]

    lines = [b"".join(chosen(part) for part in PARTS), b"Host: a" if random.random() < 0.9 else b"Y: a"]
    framing, body = random.choice(
        [(b"Z: a", b""), (b"Content-Length: 3", b"abc"), (HEADERS[11], random.choice(BODIES))]
    )
    lines += [framing, *(random.choice(HEADERS) for _ in range(random.choice((0, 0, 1, 2))))]
    return b"".join(line + chosen(ENDS) for line in [*lines, b""]) + body + NEXT


@pytest.mark.parametrize("seed", range(4))
def test_accepted_request_is_parsed_as_h11_parses_it(seed):
    random, accepted, refused = Random(seed), 0, 0
    for _ in range(700):
        data = random_request(random)
        try:
            found = read(data)
        except Malformed:
            refused += 1
            continue
        if found is not None:
            accepted += 1
            assert found == read_by_h11(data), data
    assert min(accepted, refused) > 150


@pytest.mark.parametrize(
    "lines",
    [
        b"Host: a\r\nContent-Length: 3\r\nTransfer-Encoding: chunked",
        b"Host: a\r\nContent-Length: 3\r\nContent-Length: 03",
        b"Host: a\r\nContent-Length: 3, 3",
        b"Host: a\r\nTransfer-Encoding: gzip, chunked",
        b"Host: a\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        b"Host: a\r\nContent-Length: 3\r\nContent-Length:0",
        b"Content-Length: 0\r\nHost: a\r\nContent-Length: 3",
        b"Host: a\r\nIdempotency-Key: b\rY: c",
        b"Host: a\r\nHost: a",
        b"Host: a\r\nX: b\r\n c",
        b"Host: a\r\nX : b",
        b"Host: a\r\nX: b\nY: c",
        b"Host: a\r\nX: b\rY: c",
    ],
)
def test_ambiguous_request_is_refused(lines):
    with pytest.raises(Malformed):
        Head(b"PUT / HTTP/1.1\r\n" + lines)


def test_http_1_0_request_cannot_be_chunked():
    """A proxy of its time would pass them on as something else."""
    with pytest.raises(Malformed):
        Head(b"PUT / HTTP/1.0\r\nTransfer-Encoding: chunked")


def test_repeated_equal_content_length_is_accepted():
    length = b"Content-Length: 3\r\n"
    assert read(b"PUT / HTTP/1.1\r\nHost: a\r\n" + 2 * length + b"\r\nabc" + NEXT) == read(
        b"PUT / HTTP/1.1\r\nHost: a\r\n" + length + b"\r\nabc" + NEXT
    )


def test_heads_that_differ_in_per_request_values_share_their_fields_but_not_the_values():
    template = b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\nidempotency-key: k%d\r\nX: y"
    first, second = [Head(template % (number, number)) for number in (7, 12)]
    assert first.fields is second.fields
    assert (first.length, first.values_of("Idempotency-Key")) == (7, ["k7"])
    assert (second.length, second.values_of("Idempotency-Key")) == (12, ["k12"])


def test_only_blocks_that_may_recur_are_kept_whole_and_their_number_is_limited(monkeypatch):
    monkeypatch.setattr(parser, "_known_blocks", {})
    monkeypatch.setattr(parser, "HEAD_CACHE_SIZE", 2)
    Head(b"PUT / HTTP/1.1\r\nHost: a\r\nIdempotency-Key: k")
    assert not parser._known_blocks

    for length in (1, 2, 1, 3, 3, 4, 5):
        assert Head(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d" % length).length == length
        assert 1 <= len(parser._known_blocks) <= 2


def test_long_headers_are_not_remembered():
    """Short ones, but many, take 16 times as much once they are read."""
    for size, is_kept in ((CACHED_HEAD_MAX_BYTES, True), (CACHED_HEAD_MAX_BYTES + 1, False)):
        data = b"GET / HTTP/1.1\r\n" + b"Host: a\r\nX:".ljust(size, b"x")
        assert (Head(data).fields is Head(data).fields) == is_kept


@pytest.mark.parametrize(
    ("version", "connection", "keeps_alive"),
    [
        ("1.1", b"", True),
        ("1.1", b"Connection: x\r\nConnection: Close", False),
        ("1.1", b"Connection: keep-alive", True),
        ("1.1", b"Connection: x-closed", True),
        ("1.0", b"Connection: keep-alive, close", False),
        ("1.0", b"", False),
        ("1.0", b"Connection: Keep-Alive", True),
    ],
)
def test_keep_alive_follows_the_version_and_headers(version, connection, keeps_alive):
    lines = b"\r\n".join(line for line in (b"Host: a", connection) if line)
    assert Head(b"GET / HTTP/%b\r\n%b" % (version.encode(), lines)).fields.keeps_alive == keeps_alive


def test_a_body_is_the_same_in_whatever_pieces_it_arrives():
    chunks = b"3;x\r\nabc\r\n00a\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n"
    for length, data, content in [(None, chunks, b"abc0123456789"), (5, b"hello", b"hello")]:
        for size in range(1, len(data) + 1):
            body = ChunkedBody() if length is None else Body(length)
            stream = data + NEXT
            while not body.is_complete:
                stream = body.add(stream[:size]) + stream[size:]
            assert (bytes(body.buffer), stream) == (content, NEXT)


@pytest.mark.parametrize("data", [b"1" * LINE_MAX_BYTES, b"1;" + b"x" * LINE_MAX_BYTES])
def test_chunk_line_length_is_limited(data):
    with pytest.raises(Malformed):
        ChunkedBody().add(data)
