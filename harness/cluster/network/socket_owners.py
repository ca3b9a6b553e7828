"""Lists this machine's sockets and the processes that own them (Linux; no root needed for one's own processes).

TCP sockets are queried through sock_diag(7). The fallback, /proc/net/tcp, takes 50 ms after a thousand connections have
closed. /proc/net/udp is short, and is always read.
"""

import ctypes
import errno
import fcntl
import math
import os
import re
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from ipaddress import IPv6Address
from pathlib import Path
from typing import NamedTuple

lazy import psutil

from telegraft.harness.cluster.network.proxy import Address

PROC = Path("/proc")

ESTABLISHED = 1
TIME_WAIT = 6
UNCONNECTED = 7
LISTENING = 10

WILDCARDS = ("0.0.0.0", "::")

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
REQUEST = 0x001
DUMP = 0x300
ERROR = 2
DONE = 3

_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port id
_REQUEST = struct.Struct("=BBxxI")  # family, protocol, states
_ENDS = struct.Struct("!HH16s16s")  # ports and addresses of both ends
_ANY_DEVICE_AND_COOKIE = bytes(4) + b"\xff" * 8
_ANSWER = struct.Struct("!4xHH16s16s28x")  # the ports and the addresses; the inode follows
_INODE = struct.Struct("=I")
_TIMEVAL = struct.Struct("ll")  # seconds, microseconds
_UNIX_REQUEST = struct.Struct("=BxxxI4xI8x")  # family, states, attributes to show
_UNIX_ANSWER = struct.Struct("=4xI8x")  # the inode; attributes follow
_ATTRIBUTE = struct.Struct("=HH")  # length, type
UNIX_NAME = 0
UNIX_PEER = 2

SYS_PIDFD_OPEN = 434  # some builds of Python, such as conda-forge's, lack os.pidfd_open
SYS_PIDFD_GETFD = 438
SIOCGSTAMP = 0x8906

RECEIVE_BYTES = 1 << 16

UNIX_LISTENER = re.compile(rb"^\w+: \w+ \w+ 00010000 \w+ \w+ +(\d+) (.+)$", re.MULTILINE)
"""A listening socket in /proc/net/unix: its inode and its name."""

UNIX_CONNECTION = re.compile(rb"^\w+: \w+ \w+ 00000000 \w+ 03 +(\d+) (.+)$", re.MULTILINE)
"""The same for a connected one."""

ROW = re.compile(r"^ *\d+: (\w+):(\w{4}) (\w+):(\w{4}) (\w\w) \S+ \S+ \S+ +\d+ +\d+ (\d+)", re.MULTILINE)
"""A socket in the tables of /proc: its address and port, those of the far end, the state, and the inode."""


class Endpoint(NamedTuple):
    """A socket's local and remote (``far``) address and its inode. A listening socket has the remote port 0."""

    host: str
    port: int
    far_host: str
    far_port: int
    inode: int


def tcp_sockets(state: int) -> list[Endpoint]:
    """Return this machine's TCP sockets in the given state."""
    try:  # Java uses IPv6 sockets even for IPv4 addresses
        return [end for family in (socket.AF_INET, socket.AF_INET6) for end in _query_tcp(family, DUMP, 1 << state)]
    except OSError:
        return _read(state)


def is_listening(address: Address) -> bool:
    """Return whether a TCP socket accepts connections to this address."""
    host, port = address
    return any(end.port == port and end.host in (host, *WILDCARDS) for end in tcp_sockets(LISTENING))


def listeners(member: int | None, *, with_udp: bool) -> list[Endpoint]:
    """Return the listening sockets in the network namespace of the process ``member``, or else of this process."""
    if sys.platform != "linux":
        return []
    tables = "net" if member is None else f"{member}/net"
    found = tcp_sockets(LISTENING) if member is None else _read(LISTENING, "tcp", tables)
    return found + _read(UNCONNECTED, "udp", tables) if with_udp else found


def inode_of(near: Address, far: Address) -> int:
    """Return the inode of the IPv4 TCP socket with local address ``near`` and remote ``far``, or 0 if it is closed."""
    ends = _ENDS.pack(near[1], far[1], socket.inet_aton(near[0]), socket.inet_aton(far[0]))
    try:
        found = _query_tcp(socket.AF_INET, 0, 1 << ESTABLISHED, ends)
    except FileNotFoundError:
        return 0
    except OSError:
        found = _read(ESTABLISHED)
    return next((end.inode for end in found if end[:4] == (*near, *far)), 0)


def _query_tcp(family: int, flags: int, states: int, ends: bytes = bytes(_ENDS.size)) -> list[Endpoint]:
    """Query sock_diag for TCP sockets. Raises ``OSError``; ``FileNotFoundError`` means no such connection."""
    body = _REQUEST.pack(family, socket.IPPROTO_TCP, states) + ends + _ANY_DEVICE_AND_COOKIE
    found = []
    for answer in _netlink_responses(body, flags):
        port, far_port, near, far = _ANSWER.unpack_from(answer)
        size = 4 if answer[0] == socket.AF_INET else 16
        (inode,) = _INODE.unpack_from(answer, _ANSWER.size)
        found.append(Endpoint(_host(near[:size]), port, _host(far[:size]), far_port, inode))
    return found


def _netlink_responses(body: bytes, flags: int) -> Iterator[bytes]:
    """Send a netlink request and yield the response payloads. Raises ``OSError``."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), SOCK_DIAG_BY_FAMILY, REQUEST | flags, 1, 0) + body)
        while True:
            answers = kernel.recv(RECEIVE_BYTES)
            offset = 0
            while offset < len(answers):
                length, kind, _, _, _ = _HEADER.unpack_from(answers, offset)
                at = offset + _HEADER.size
                if kind == DONE:
                    return
                if kind == ERROR:
                    number = -struct.unpack_from("=i", answers, at)[0]
                    raise OSError(number, os.strerror(number))
                yield answers[at : offset + length]
                offset += length + -length % 4
            if not flags:
                return


def _host(packed: bytes) -> str:
    """Format a packed address, converting an IPv4-mapped one to IPv4."""
    if len(packed) == 4:
        return socket.inet_ntoa(packed)
    address = IPv6Address(packed)
    return str(address.ipv4_mapped or address)


def _read(state: int, protocol: str = "tcp", tables: str = "net") -> list[Endpoint]:
    def host(digits: str) -> str:  # 32-bit words in host byte order
        return _host(b"".join(_INODE.pack(int(digits[at : at + 8], 16)) for at in range(0, len(digits), 8)))

    table = ""
    for name in (protocol, f"{protocol}6"):
        with suppress(OSError):
            table += (PROC / tables / name).read_text()
    return [
        Endpoint(host(near), int(port, 16), host(far), int(far_port, 16), int(inode))
        for near, port, far, far_port, found, inode in ROW.findall(table)
        if int(found, 16) == state
    ]


def udp_sockets() -> list[Endpoint]:
    """Return this machine's UDP sockets. ``far_port`` is 0 for an unconnected one."""
    return [end for state in (ESTABLISHED, UNCONNECTED) for end in _read(state, protocol="udp")]


def udp_inode(address: Address) -> int:
    """Return the inode of the UDP socket that sends from ``address``, or 0 if it is closed."""
    inodes = {end.host: end.inode for end in udp_sockets() if end.port == address[1]}
    return next((inodes[host] for host in (address[0], *WILDCARDS) if host in inodes), 0)


def unix_peers() -> dict[int, tuple[str, int]]:
    """Map the inode of each Unix socket to its name (or "") and its peer's inode (or 0)."""
    found = {}
    with suppress(OSError):  # the kernel has no unix_diag
        for answer in _netlink_responses(
            _UNIX_REQUEST.pack(socket.AF_UNIX, 0xFFFFFFFF, 1 << UNIX_NAME | 1 << UNIX_PEER), DUMP
        ):
            attributes = {}
            at = _UNIX_ANSWER.size
            while at < len(answer):
                length, kind = _ATTRIBUTE.unpack_from(answer, at)
                attributes[kind] = answer[at + _ATTRIBUTE.size : at + length]
                at += length + -length % 4
            name = attributes.get(UNIX_NAME, b"").rstrip(b"\0").replace(b"\0", b"@").decode(errors="replace")
            found[_UNIX_ANSWER.unpack_from(answer)[0]] = name, _INODE.unpack(attributes.get(UNIX_PEER, bytes(4)))[0]
    return found


def unix_listeners(member: int | None = None) -> dict[int, str]:
    """Map the inode of each listening Unix socket to the name that it was bound to. ``member``: see ``listeners``."""
    return _named_unix_sockets(UNIX_LISTENER, member)


def unix_connections(member: int) -> dict[int, str]:
    """Like ``unix_listeners``, for the servers' ends of the connections that were made from the member's network."""
    return _named_unix_sockets(UNIX_CONNECTION, member)


def _named_unix_sockets(row: re.Pattern[bytes], member: int | None) -> dict[int, str]:
    try:
        table = (PROC / ("net" if member is None else f"{member}/net") / "unix").read_bytes()
    except OSError:
        return {}
    return {int(inode): os.fsdecode(name) for inode, name in row.findall(table)}


def last_arrival_s(pid: int, descriptor: int) -> float | None:
    """Return the wall-clock time at which the datagram arrived that a child process last read from this UDP socket;
    None if it has read none, and infinity if the kernel does not say.

    The kernel records arrivals only once it has been asked. For an earlier datagram, it takes the time of the call."""
    try:
        with ExitStack() as closing:
            closing.callback(os.close, process := _system_call(SYS_PIDFD_OPEN, pid, 0))
            closing.callback(os.close, copy := _system_call(SYS_PIDFD_GETFD, process, descriptor, 0))
            seconds, microseconds = _TIMEVAL.unpack(fcntl.ioctl(copy, SIOCGSTAMP, bytes(_TIMEVAL.size)))
    except OSError as error:  # ENOENT: no timestamp. The others: the process or the socket is gone
        return None if error.errno in (errno.ENOENT, errno.ESRCH, errno.EBADF, errno.ENOTTY) else math.inf
    return float(seconds + microseconds / 1e6)


def _system_call(number: int, *arguments: int) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(number, *arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"system call {number} failed")
    return result


def descriptors(processes: Iterable[int]) -> dict[int, tuple[int, int]]:
    """Map the inode of each socket that these processes hold to a PID and a file descriptor."""
    found = {}
    for pid in processes:
        folder = f"{PROC}/{pid}/fd/"
        with suppress(OSError):
            for descriptor in os.listdir(folder):
                with suppress(OSError):
                    target = os.readlink(folder + descriptor)
                    if target.startswith("socket:["):
                        found[int(target[len("socket:[") : -1])] = pid, int(descriptor)
    return found


def hides_descriptors(pid: int) -> bool:
    """Return whether ``descriptors`` may miss sockets of this process, because it is protected or is exiting."""
    folder = f"{PROC}/{pid}/fd/"
    try:
        os.readlink(folder + os.listdir(folder)[0])
    except OSError, IndexError:
        return True
    return False


def all_processes() -> set[int]:
    return set(psutil.pids())
