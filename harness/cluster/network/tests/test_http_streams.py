"""Requests and statuses are found in a stream, wherever its packets end."""

import pytest

from telegraft.harness.cluster.network.http_streams import (
    HTTP2_PREFACE,
    MAX_HEAD_BYTES,
    MAX_REQUEST_BYTES,
    ErrorResponses,
    RequestReader,
)
from telegraft.harness.cluster.network.proxy import Stream

GET = b"GET /a?token=1 HTTP/1.1\r\nHost: h\r\n\r\n"
DELETE = b"DELETE /a HTTP/1.0\r\n\r\n"
CHUNKED = b"PUT /b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
EXPECTING = b"POST /c HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nUpgrade: h2c\r\ncontent-length: 1\r\n\r\nx"


def post(body):
    return b"POST /a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def pieces(data, size):
    return [data[at : at + size] for at in range(0, len(data), size)]


def read(data, size):
    reader = RequestReader()
    return [request for piece in pieces(data, size) for request in reader.add(piece)], reader.other_protocol


@pytest.mark.parametrize("size", [1, 2, 3, 7, 40, 9999])
def test_each_request_is_kept_as_it_was_sent(size):
    sent = [GET, post(DELETE), CHUNKED, DELETE, EXPECTING, post(b""), "PUT /a?name=Zoë HTTP/1.0\r\n\r\n".encode()]
    requests, other = read(b"".join(sent), size)
    assert ([request.data for request in requests], other) == (sent, None)
    assert requests[0][:2] == ("GET", "/a")


@pytest.mark.parametrize("size", [1, 9999])
def test_line_break_after_a_body_is_skipped(size):
    requests, _ = read(post(b"x") + b"\r\n" + DELETE, size)
    assert [request.data for request in requests] == [post(b"x"), DELETE]


def test_large_request_loses_only_its_own_data():
    requests, _ = read(post(b"x" * 3 * MAX_REQUEST_BYTES) + DELETE, 60_000)
    assert [(request.method, request.data) for request in requests] == [("POST", b""), ("DELETE", DELETE)]


@pytest.mark.parametrize(
    ("data", "protocol"),
    [
        (b"\x16\x03\x01\x02\x00", "TLS"),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "HTTP/2"),
        (b"\x00\x00\x00\x08", "another protocol"),
        (b"order\n", "another protocol"),
        (b"SET a 1\r\n" * MAX_HEAD_BYTES, "another protocol"),
    ],
    ids=["tls", "http2", "binary", "lines", "endless"],
)
def test_nothing_is_read_after_another_protocol(data, protocol):
    assert read(data + DELETE, len(data)) == ([], protocol)


def frame(kind, payload=b""):
    return len(payload).to_bytes(3) + bytes([kind, 0, 0, 0, 0, 0]) + payload


@pytest.mark.parametrize("size", [1, 7, 9999])
def test_upgrade_to_http2_counts_only_once_a_request_follows(size):
    waiting = EXPECTING + HTTP2_PREFACE + frame(4, b"\1" * 18) + frame(8, b"\1" * 4) + frame(4)
    requests, other = read(waiting, size)
    assert (len(requests), other) == (1, None)
    assert read(waiting + frame(1, b"\x83"), size)[1] == "HTTP/2"


@pytest.mark.parametrize("size", [1, 9999])
def test_only_what_directly_follows_its_handshake_is_a_websocket(size):
    handshake = b"GET /live HTTP/1.1\r\nHost: h\r\nUpgrade: WebSocket\r\n\r\n"
    assert read(handshake + b"\x81\x80\0\0\0\0", size)[1] == "WebSocket"
    assert read(handshake + GET + b"\x81\x80\0\0\0\0", size)[1] == "another protocol"


def test_request_without_its_upgrade_keeps_its_body():
    body = b"\r\nUpgrade: h2c"
    [request], _ = read(post(body).replace(b"Host: h", b"Host: h\r\nupgrade: h2c"), 9999)
    assert request.without_upgrade == post(body)


def response(status):
    return b"HTTP/1.1 %d X\r\nContent-Length: 2\r\n\r\nno" % status


@pytest.mark.parametrize("size", [1, 5, 9999])
@pytest.mark.parametrize(
    ("streams", "statuses"),
    [
        ([response(404) + response(400), response(503)], {404: 1, 400: 1, 503: 1}),
        ([b"HTTP/1.1 100 Continue\r\n\r\n" + response(404)], {404: 1}),
        ([response(404) + response(200) + response(404)], None),
        ([response(404), response(399)], None),
        ([response(101), response(404)], None),
        ([response(404), b"\x16\x03\x03 and more of TLS"], None),
        ([response(404), b"+OK\r\n"], None),
        ([response(404), b"HTTP/1"], None),
        ([], None),
    ],
)
def test_all_are_errors_only_if_every_response_is_http_with_such_a_status(streams, statuses, size):
    errors = ErrorResponses()
    for data in streams:
        stream = Stream()
        for piece in pieces(data, size):
            errors.add(stream, piece)
    assert (errors.statuses if errors.are_all else None) == statuses
