"""The generator's protocols match each response to its client, wherever the stream is split."""

import pytest
from wsproto.frame_protocol import FrameProtocol

from telegraft.harness.bench.load.codecs import GrpcCodec, WebSocketCodec
from telegraft.harness.bench.tests.small_etcd import frame, grpc_response


def received(codec, data, size):
    return [one for at in range(0, len(data), size) for one in codec.receive(data[at : at + size])]


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_grpc_calls_end_in_any_order_and_a_failed_one_has_no_message(size):
    codec = GrpcCodec("host", "/Service/Method")
    for client in "abcd":
        codec.send(b"request", client)
    assert codec.unsent.count(b"/Service/Method") == 1
    data = frame(4, 0, 0) + grpc_response(5, b"third") + frame(6, 0, 0, b"12345678") + grpc_response(1, b"")
    data += frame(0, 0, 7, b"\0\0\0\0\1x") + frame(3, 0, 7, b"\0\0\0\2") + grpc_response(3, b"second")
    assert received(codec, data, size) == [("c", b"third"), ("a", b""), ("d", b""), ("b", b"second")]
    codec.unsent = b""
    codec.send(b"request", "a")
    assert codec.unsent.startswith(frame(4, 1, 0) + frame(6, 1, 0, b"12345678"))


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_websocket_frames_wait_for_the_handshake_and_are_answered_in_order(size):
    codec, server = WebSocketCodec(b"handshake"), FrameProtocol(client=False, extensions=[])
    for client in "ab":
        codec.send(client.encode() * 200, client)
    assert codec.unsent == b"handshake"
    codec.unsent = b""
    assert received(codec, b"HTTP/1.1 101 OK\r\n\r\n", size) == []
    server.receive_bytes(codec.unsent)
    assert [one.payload for one in server.received_frames()] == ["a" * 200, "b" * 200]
    problem = '{"status":503}' + " " * 300
    data = bytes(server.send_data("short") + server.ping() + server.send_data(problem))
    assert received(codec, data, size) == [("a", b"short"), ("b", problem.encode())]
    assert codec.error_kind(problem.encode()) == "not done"


def test_a_refused_websocket_is_an_error():
    with pytest.raises(ValueError, match="refused"):
        WebSocketCodec(b"handshake").receive(b"HTTP/1.1 401 No\r\n\r\n")
