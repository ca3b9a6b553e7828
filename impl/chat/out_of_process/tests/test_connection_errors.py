"""An error on one connection does not end the state-machine process."""

import errno
import socket
from queue import SimpleQueue
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from telegraft.impl.chat.out_of_process import protocol, server


def test_an_error_of_accept_is_retried(monkeypatch):
    monkeypatch.setattr(server, "ACCEPT_RETRY_S", 0)
    served = SimpleQueue()
    with socket.socket(socket.AF_UNIX) as connection, capture_logs() as logged:
        outcomes = [OSError(errno.ECONNABORTED, "aborted"), OSError(errno.EMFILE, "full"), (connection, ""), SystemExit]
        with pytest.raises(SystemExit):
            server.accept_forever(Mock(accept=Mock(side_effect=outcomes)), served.put)
        assert served.get(timeout=30) is connection
    assert len(logged) == 1


def test_an_invalid_frame_closes_its_connection(tmp_path):
    ours, theirs = socket.socketpair()
    with ours, capture_logs() as logged:
        ours.sendall((1).to_bytes(protocol.LENGTH_BYTES) + b"\xc1")
        server.StateMachineServer(tmp_path / "chat.db").serve(theirs)
        assert ours.recv(1) == b""
    assert [line["event"] for line in logged] == ["connection failed"]
