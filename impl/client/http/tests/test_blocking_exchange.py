"""How the blocking client treats unusual responses, and when it reuses a connection."""

import socket

import pytest

from telegraft import NotDone, RequestInvalid, SyncClient
from telegraft.impl.client.http import blocking_exchange, blocking_sockets
from telegraft.impl.client.tests.threaded import PATIENT, raw_server, threaded_nodes

pytestmark = pytest.mark.long

REFUSAL = b"HTTP/1.1 413 Too Large\r\ncontent-length: 2\r\n\r\n{}"


def responding(response):
    def respond(connection, _request):
        connection.sendall(response)
        connection.shutdown(socket.SHUT_WR)

    return raw_server(respond)


def test_informational_response_is_skipped():
    with responding(b"HTTP/1.1 103 Early Hints\r\n\r\n" + REFUSAL) as url, SyncClient([url], **PATIENT) as client:
        with pytest.raises(RequestInvalid) as refused:
            client.find_user("ann")
        assert refused.value.status == 413


def test_refusal_is_read_after_a_failed_write(monkeypatch):
    usual = blocking_sockets.SocketStream.write

    def write_once(stream, data):
        usual(stream, data)
        stream._socket.shutdown(socket.SHUT_WR)

    monkeypatch.setattr(blocking_sockets.SocketStream, "write", write_once)
    with responding(REFUSAL) as url, SyncClient([url], timeout_s=5) as client, pytest.raises(RequestInvalid):
        client.create_user("ann")


@pytest.mark.parametrize(("response", "cause"), [(b"", "without sending a response"), (REFUSAL[:-1], "complete")])
def test_missing_or_truncated_response_fails_the_attempt(monkeypatch, response, cause):
    async def give_up(*_):
        return False

    monkeypatch.setattr("telegraft.impl.client.retry_loop.RetryingClient._back_off", give_up)
    with responding(response) as url, SyncClient([url], **PATIENT) as client, pytest.raises(NotDone, match=cause):
        client.find_user("ann")


@pytest.mark.parametrize(("max_idle_s", "connections"), [(1000, 1), (-1, 3)])
def test_idle_connection_is_reused_until_it_expires(monkeypatch, max_idle_s, connections):
    opened = []

    def connect(*arguments):
        opened.append(arguments)
        return blocking_sockets.connect(*arguments)

    monkeypatch.setattr(blocking_exchange, "connect", connect)
    monkeypatch.setattr(blocking_exchange, "MAX_IDLE_S", max_idle_s)
    with threaded_nodes() as nodes, SyncClient(nodes.urls, user_id=nodes.service.ann, **PATIENT) as ann:
        for _ in range(3):
            ann.chats()
    assert len(opened) == connections
