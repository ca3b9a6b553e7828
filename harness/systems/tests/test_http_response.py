"""Where a response ends, and what it may cost."""

import pytest

from telegraft.harness.systems.http_response import MAX_HEAD_BYTES, InvalidResponse, ResponseReader
from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES, ReplyRefused

LENGTH = b"Content-Length: 2\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
UNFRAMED = b"HTTP/1.1 200 OK\r\n\r\n"

PIECE = b"x" * 2**16


@pytest.mark.parametrize(
    ("method", "data", "expected", "may_reuse"),
    [
        ("GET", b"HTTP/1.1 200 OK\r\n" + LENGTH + b"17", (200, b"17"), True),
        ("GET", b"HTTP/1.0 200 OK\r\n" + LENGTH + b"17", (200, b"17"), False),
        ("GET", b"HTTP/1.1 200 OK\r\nConnection: x, Close\r\n" + LENGTH + b"17", (200, b"17"), False),
        ("GET", CHUNKED + b"1;a=b\r\n1\r\n1\r\n7\r\n0\r\nTrailer: x\r\n\r\n", (200, b"17"), True),
        ("GET", b"HTTP/1.1 304 X\r\n" + LENGTH, (304, b""), True),
        ("PUT", b"HTTP/1.1 103 X\r\n\r\nHTTP/1.1 204\r\n\r\n", (204, b""), True),
        ("HEAD", b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n", (200, b""), False),
        ("HEAD", CHUNKED, (200, b""), False),
        ("CONNECT", UNFRAMED, (200, b""), False),
        ("CONNECT", b"HTTP/1.1 405 X\r\n" + LENGTH + b"no", (405, b"no"), True),
    ],
)
def test_response_ends_with_its_last_byte(method, data, expected, may_reuse):
    reader = ResponseReader(method)
    *earlier, response = (reader.add(bytes([byte])) for byte in data)
    assert not any(earlier)
    assert (response.status, response.body, response.has_length) == (*expected, True)
    assert reader.may_reuse_connection == may_reuse


def test_response_without_a_length_ends_with_its_connection():
    reader = ResponseReader("GET")
    assert reader.add(UNFRAMED + b"17") is None
    assert reader.add(b"")[:3] == (200, b"17", False)
    assert not reader.may_reuse_connection


def test_bytes_of_a_tunnel_are_no_body():
    assert ResponseReader("CONNECT").add(UNFRAMED + b"tunnel")[:2] == (200, b"")


@pytest.mark.parametrize("method", ["GET", "CONNECT"])
def test_switch_of_protocols_is_no_response(method):
    with pytest.raises(InvalidResponse):
        ResponseReader(method).add(b"HTTP/1.1 101 X\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\nframe")


def test_connection_with_a_second_response_is_not_reused():
    reader = ResponseReader("GET")
    assert reader.add(b"HTTP/1.1 204 X\r\n\r\n" * 2)
    assert not reader.may_reuse_connection


def test_chunks_that_are_cut_off_are_no_response():
    reader = ResponseReader("GET")
    reader.add(CHUNKED + b"1\r\n1\r\n")
    with pytest.raises(InvalidResponse):
        reader.add(b"")


@pytest.mark.parametrize(
    ("head", "piece", "limit"),
    [
        (UNFRAMED, PIECE, MAX_REPLY_BYTES),
        (CHUNKED, b"10000\r\n%b\r\n" % PIECE, MAX_REPLY_BYTES),
        (b"HTTP/1.1 200 OK\r\nA: ", PIECE, MAX_HEAD_BYTES),
    ],
    ids=["unframed", "chunked", "headers"],
)
def test_endless_response_is_refused_at_its_limit(head, piece, limit):
    reader = ResponseReader("GET")
    reader.add(head)
    for _ in range((limit - len(head)) // len(piece)):
        assert reader.add(piece) is None
    with pytest.raises(ReplyRefused, match=f"{limit // 2**20} MiB"):
        reader.add(piece)


def test_announced_length_beyond_the_limit_is_refused_at_once():
    with pytest.raises(ReplyRefused):
        ResponseReader("GET").add(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (MAX_REPLY_BYTES + 1))
