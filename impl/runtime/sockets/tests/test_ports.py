"""Diagnosing which kind of socket occupies a port."""

import socket
from contextlib import closing

import pytest

from telegraft.impl.runtime.sockets import port_conflicts
from telegraft.impl.runtime.sockets.port_conflicts import TIME_WAIT_MESSAGE, ephemeral_ports, holder, port_conflict

HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"


@pytest.mark.parametrize(
    ("states", "words"),
    [
        (["06"], TIME_WAIT_MESSAGE),
        (["01", "06"], "in use by a connection of another process: end it"),
        (["01", "0A"], "in use by another process: stop it"),
        ([], "in use by another process: stop it"),  # it has bound the port, and does not listen yet
    ],
)
def test_the_holder_of_a_port_is_named(states, words, tmp_path, monkeypatch):
    """As /proc/net/tcp shows it. 8101 is 0x1FA5; another socket has it as its remote port."""
    rows = [f"   {n}: 0100007F:1FA5 0100007F:9C40 {state} 00000000:00000000\n" for n, state in enumerate(states)]
    table = tmp_path / "tcp"
    table.write_text(HEAD + "".join(rows) + "   9: 0100007F:9C40 0100007F:1FA5 0A 00000000:00000000\n")
    monkeypatch.setattr(port_conflicts, "SOCKET_TABLES", (table, tmp_path / "tcp6"))
    assert holder(8101).startswith(words)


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
