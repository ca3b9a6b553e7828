"""Checks whether a TCP port is free, and diagnoses what is using it.

A port may be held by a listener or by an outgoing connection. The system assigns outgoing connections ports from the
ephemeral range, and Linux keeps such a port for a minute after the connection closes (TIME-WAIT). ``SO_REUSEADDR``,
which all our listeners set, only helps with a listener's own earlier connections. So server ports should lie outside
the ephemeral range.
"""

import errno
import socket
from contextlib import suppress
from pathlib import Path

lazy import psutil

OUTGOING_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")

DEFAULT_OUTGOING = range(32768, 65536)
"""The ephemeral range to assume if the system does not report it. Linux's default starts lowest."""

TIME_WAIT_MESSAGE = "in use by an outgoing connection that has ended (TIME-WAIT): wait a minute"


def port_conflict(host: str, port: int) -> str:
    """Return a message of the form "in use by ...: ..." if the port is taken, otherwise an empty string. Raise
    ``OSError`` if binding fails for another reason."""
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
    """Return a message that starts with "in use by", names what is using the port, and says how to free it."""
    states = set()
    with suppress(psutil.Error, OSError):  # macOS lists sockets only for root
        states = {end.status for end in psutil.net_connections("tcp") if end.laddr and end.laddr.port == port}
    if states == {psutil.CONN_TIME_WAIT}:
        return TIME_WAIT_MESSAGE
    if states and psutil.CONN_LISTEN not in states:
        return f"in use by a connection of another process: end it (`ss -tanp 'sport = :{port}'` shows which it is)"
    return f"in use by another process: stop it (`ss -ltnp 'sport = :{port}'` shows which it is)"


def ephemeral_ports() -> range:
    """Return the ephemeral port range, which the system uses for outgoing connections."""
    try:
        first, last = map(int, OUTGOING_RANGE.read_text().split())
    except OSError, ValueError:
        return DEFAULT_OUTGOING
    return range(first, last + 1)
