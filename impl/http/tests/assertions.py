"""Assertions on raw HTTP responses."""

import json

import trio


async def assert_only_get_has_a_body(connect, rest, status, *, split=0):
    """Send the same request with GET and with HEAD, pausing after ``split`` bytes, and read until the end."""
    responses = []
    for method in (b"GET", b"HEAD"):
        stream = connect()
        await stream.send_all(method[:split])
        await trio.sleep(0.01)
        await stream.send_all(method[split:] + rest)
        head, _, body = b"".join([bytes(piece) async for piece in stream]).partition(b"\r\n\r\n")
        responses.append(([line for line in head.split(b"\r\n") if not line.startswith(b"date:")], body))
    (lines, body), to_head = responses
    assert (int(lines[0].split()[1]), json.loads(body)["status"]) == (status, status)
    assert to_head == (lines, b"")
