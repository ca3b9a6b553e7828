"""The harness's WebSocket client when the node closes the connection."""

import pytest
import trio.testing
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, Ping, TextMessage

from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed


async def test_frames_that_arrive_together_with_a_close_frame_are_still_received():
    ours, theirs = trio.testing.memory_stream_pair()
    socket, node = Socket(ours), WSConnection(ConnectionType.SERVER)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(socket.open, 1)
        node.receive_data(await theirs.receive_some())
        list(node.events())
        await theirs.send_all(node.send(AcceptConnection()))
    frames = TextMessage("1"), Ping(), TextMessage("2"), CloseConnection(1001, "shutting down")
    await theirs.send_all(b"".join(map(node.send, frames)))

    assert await socket.receive_text() == b"1"
    await socket.send_json({"credits": 2})
    assert await socket.receive_text() == b"2"
    with pytest.raises(SocketClosed, match="shutting down"):
        await socket.receive_text()
