"""Whether a TCP port can be listened on and, if not, which kind of socket has it.

Another process may listen on the port. Or an outgoing connection has it: the system takes the ports of outgoing
connections from a range of its own, and Linux keeps such a port for a minute after the connection has ended
(TIME-WAIT). ``SO_REUSEADDR``, which every listener of this project sets, helps against the remains of its own
connections only. So a server's port should lie outside that range.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable
from pathlib import Path

OUTGOING_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
SOCKET_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))

DEFAULT_OUTGOING = range(32768, 65536)
"""The range if the system does not report it: it begins at Linux's default, below that of other systems."""

LISTEN = "0A"
TIME_WAIT = "06"
"""States in the socket tables, from <net/tcp_states.h>."""

ENDED_CONNECTION = "in use by an outgoing connection that has ended (TIME-WAIT): wait a minute"


def taken_by(host: str, port: int) -> str:
    """The kind of socket that uses the port, and what to do about it, as "in use by ...: ..."; empty if nothing does.
    Raises ``OSError`` where the address cannot be listened on for another reason."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return holder(port)
    return ""


def holder(port: int) -> str:
    """The kind of socket that has a port in use, and what to do about it, as "in use by ...: ..."."""
    states = {state for table in SOCKET_TABLES if table.exists() for state in states_of(port, _lines(table))}
    if states == {TIME_WAIT}:
        return ENDED_CONNECTION
    if states and LISTEN not in states:
        return f"in use by a connection of another process: end it (`ss -tanp 'sport = :{port}'` shows which it is)"
    return f"in use by another process: stop it (`ss -ltnp 'sport = :{port}'` shows which it is)"


def states_of(port: int, table: Iterable[str]) -> set[str]:
    """The states of the sockets with this local port, in a table of Linux."""
    rows = (line.split() for line in table)
    return {row[3] for row in rows if len(row) > 3 and row[1].endswith(f":{port:04X}")}


def _lines(table: Path) -> list[str]:
    return table.read_text(encoding="ascii").splitlines()


def outgoing_ports() -> range:
    """The ports that the system gives to outgoing connections."""
    try:
        first, last = map(int, OUTGOING_RANGE.read_text().split())
    except (OSError, ValueError):
        return DEFAULT_OUTGOING
    return range(first, last + 1)
