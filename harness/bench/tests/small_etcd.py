#!/usr/bin/env python
"""A program that takes etcd's options and answers as its JSON gateway and its gRPC service do; it stores nothing.
The second of three leads."""

import json
import signal
import struct
import sys
import threading

from telegraft.harness.bench.tests.small_server import answer, served

METRICS = b"""etcd_disk_wal_fsync_duration_seconds_count 4
etcd_server_proposals_committed_total 8
process_cpu_seconds_total 2.5
"""


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def grpc_response(stream, message):
    """Return the frames that end a call: only trailers if there is no message."""
    body = frame(1, 4, stream, b"\x88") + frame(0, 0, stream, len(message).to_bytes(5) + message) if message else b""
    return body + frame(1, 5, stream, b"trailers")


def serve_grpc(connection, stream):
    """Answer a put with a header, and a range with ten keys."""
    assert stream.read(6) == b"SM\r\n\r\n"
    connection.sendall(frame(4, 0, 0))
    is_range = False
    while head := stream.read(9):
        word, _, number = struct.unpack(">IBI", head)
        payload = stream.read(word >> 8)
        is_range |= b"KV/Range" in payload
        if word & 0xFF == 0:
            connection.sendall(grpc_response(number, payload[5:16] * 10 if is_range else b"\x0a\x00"))


def main(arguments):
    given = dict(argument.removeprefix("--").split("=", 1) for argument in arguments)
    if given["initial-cluster"].count("http://127.0.0.1:") != 3:
        sys.exit("three members expected")

    def answer_to(request):
        path = request.split(b" ")[1]
        if path == b"/metrics":
            return answer(body=METRICS)
        body = json.loads(request.partition(b"\r\n\r\n")[2])
        if path == b"/v3/maintenance/status":
            return answer(body=json.dumps({"header": {"member_id": given["name"]}, "leader": "n2"}).encode())
        if path == b"/v3/kv/put" and body.keys() == {"key", "value"}:
            return answer(body=b'{"header":{}}')
        return answer(404)

    port = int(given["listen-client-urls"].rpartition(":")[2])
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda number, frame: ended.set())
    with served(answer_to, port, serve_grpc):
        while not ended.wait(0.05):
            pass


if __name__ == "__main__":
    main(sys.argv[1:])
