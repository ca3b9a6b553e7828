"""Diagnosing which kind of socket occupies a port."""

import socket
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pytest

from telegraft.impl.runtime.sockets import port_conflicts
from telegraft.impl.runtime.sockets.port_conflicts import TIME_WAIT_MESSAGE, ephemeral_ports, holder, port_conflict


@pytest.mark.parametrize(
    ("states", "words"),
    [
        (["TIME_WAIT"], TIME_WAIT_MESSAGE),
        (["ESTABLISHED", "TIME_WAIT"], "in use by a connection of another process: end it"),
        (["ESTABLISHED", "LISTEN"], "in use by another process: stop it"),
        ([], "in use by another process: stop it"),  # it has bound the port, and does not listen yet
    ],
)
def test_the_holder_of_a_port_is_named(states, words, monkeypatch):
    """Another socket has the port as its remote port, and a third has no address."""
    ends = [SimpleNamespace(laddr=SimpleNamespace(port=8101), status=state) for state in states]
    ends.append(SimpleNamespace(laddr=SimpleNamespace(port=40000), raddr=SimpleNamespace(port=8101), status="LISTEN"))
    ends.append(SimpleNamespace(laddr=(), status="CLOSE"))
    monkeypatch.setattr(psutil, "net_connections", lambda kind: ends)
    assert holder(8101).startswith(words)


def test_a_holder_that_the_system_hides_is_another_process(monkeypatch):
    monkeypatch.setattr(psutil, "net_connections", Mock(side_effect=psutil.AccessDenied))
    assert holder(8101).startswith("in use by another process: stop it")


def test_a_port_is_in_use_while_a_socket_has_it():
    with closing(socket.create_server(("127.0.0.1", 0))) as busy:
        port = busy.getsockname()[1]
        assert port_conflict("127.0.0.1", port).startswith("in use by another process")
    assert port_conflict("127.0.0.1", port) == ""


def test_a_system_that_reports_no_range_has_the_usual_one(tmp_path, monkeypatch):
    monkeypatch.setattr(port_conflicts, "OUTGOING_RANGE", tmp_path / "range")
    assert 32768 in ephemeral_ports()
    (tmp_path / "range").write_text("1024\t60999\n")
    assert ephemeral_ports() == range(1024, 61000)
