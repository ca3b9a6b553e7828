"""The socket options that the simulated network honors, with the defaults and valid ranges of Linux.

An option that is not simulated makes the run *unknown*.
"""

import errno
import operator
import os
import socket
import struct
from dataclasses import dataclass
from typing import Any

SEND_BUFFER_BYTES = 4 * 1024 * 1024
"""How much unsent data the kernel takes without ``TCP_NOTSENT_LOWAT``."""

TRIO_UNSENT_BYTES = 16 * 1024
"""The ``TCP_NOTSENT_LOWAT`` of trio's streams, which the window of a simulated connection includes."""

RETRANSMISSION_LIMIT_S = 924.6
"""How long the kernel retransmits without ``TCP_USER_TIMEOUT``."""

TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
"""Some builds of Python lack this name, so trio cannot set the option. Their sockets start with trio's value."""

TCP_INFO: int = getattr(socket, "TCP_INFO", 11)

TCP_COUNTERS = struct.Struct("=24xI92xQQ")
"""The simulated fields of that option: ``tcpi_unacked``, ``tcpi_bytes_acked`` and ``tcpi_bytes_received``."""

_ANY = range(-(2**31), 2**31)

_INTEGER_OPTIONS = {
    (level, getattr(socket, name)): (field, valid)
    for level, name, field, valid in (
        (socket.SOL_SOCKET, "SO_REUSEADDR", "reuses_address", _ANY),
        (socket.SOL_SOCKET, "SO_KEEPALIVE", "keeps_alive", _ANY),
        (socket.IPPROTO_TCP, "TCP_KEEPIDLE", "idle_s", range(1, 2**15)),
        (socket.IPPROTO_TCP, "TCP_KEEPINTVL", "probe_interval_s", range(1, 2**15)),
        (socket.IPPROTO_TCP, "TCP_KEEPCNT", "probes", range(1, 128)),
        (socket.IPPROTO_TCP, "TCP_USER_TIMEOUT", "user_timeout_ms", range(2**31)),
        (socket.IPPROTO_TCP, "TCP_NODELAY", "has_no_delay", _ANY),
    )
    if hasattr(socket, name)
}
_INTEGER_OPTIONS[socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT] = ("unsent_bytes", _ANY)


class UnsupportedOption(NotImplementedError):
    """A socket option is not simulated. This is no ``OSError``, because callers of ``setsockopt`` ignore those."""


@dataclass(slots=True)
class SocketOptions:
    """The options of one socket."""

    reuses_address: int = False
    keeps_alive: int = False
    idle_s: int = 7200
    probe_interval_s: int = 75
    probes: int = 9
    user_timeout_ms: int = 0
    has_no_delay: int = False
    unsent_bytes: int = 0 if hasattr(socket, "TCP_NOTSENT_LOWAT") else TRIO_UNSENT_BYTES
    resets_on_close: bool = False

    def set(self, level: int, option: int, value: Any) -> None:
        """Set an option as ``setsockopt`` does. Raises ``OSError`` for an invalid value, or ``UnsupportedOption``."""
        if (level, option) == (socket.SOL_SOCKET, socket.SO_LINGER):
            is_on, linger_s = struct.unpack("ii", value)
            if is_on and linger_s:
                raise UnsupportedOption("SO_LINGER with a timeout makes close block, which is not simulated")
            self.resets_on_close = bool(is_on)
            return

        if (level, option) not in _INTEGER_OPTIONS:
            raise UnsupportedOption(f"socket option {option} of level {level} is not simulated: add it to {__name__}")
        field, valid = _INTEGER_OPTIONS[level, option]
        if operator.index(value) not in valid:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        setattr(self, field, value)

        # Where Python lacks these names, as on macOS, a node cannot set them. It is simulated as on Linux all the same.
        if self.keeps_alive and not hasattr(socket, "TCP_KEEPIDLE"):
            self.idle_s = 1
        if self.keeps_alive and not hasattr(socket, "TCP_USER_TIMEOUT"):
            self.user_timeout_ms = 2500

    @property
    def extra_buffer_bytes(self) -> int:
        """How much the kernel takes beyond the connection's window."""
        unsent_bytes = self.unsent_bytes if 0 < self.unsent_bytes < SEND_BUFFER_BYTES else SEND_BUFFER_BYTES
        return max(unsent_bytes - TRIO_UNSENT_BYTES, 0)

    @property
    def acknowledgment_timeout_s(self) -> float:
        return self.user_timeout_ms / 1000 or RETRANSMISSION_LIMIT_S

    def gives_up_after(self, unanswered: int) -> bool:
        """Return whether this many unanswered probes end a connection. A user timeout overrides their limit."""
        if not self.user_timeout_ms:
            return unanswered >= self.probes
        silence_s = self.idle_s + unanswered * self.probe_interval_s
        return unanswered > 0 and silence_s >= self.acknowledgment_timeout_s
