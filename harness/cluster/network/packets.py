"""The addresses of a run's private network, and the few things that the forwarder does with IPv4 and TCP headers."""

import socket
import struct

from telegraft.harness.cluster.network.links import CLIENTS

NETWORK = bytes((10, 77))
NETMASK = "255.255.254.0"
HARNESS = 254
"""The last byte of the harness's address. That of a node is its number."""

MAX_PACKET_BYTES = 65_535
"""The MTU. It is the largest possible, so nothing is fragmented."""

PLAIN_IPV4 = 0x45
"""The first byte of a packet without IP options."""
IP_BYTES = 20
UDP_BYTES = 8

# Offsets in such a packet.
TOTAL_LENGTH = slice(2, 4)
PROTOCOL = 9
SOURCE = slice(12, 16)
TARGET = slice(16, 20)
SOURCE_SUBNET = 14
TARGET_SUBNET = 18
ENDPOINTS = slice(12, 24)  # both addresses, then both ports
SEQUENCE = slice(24, 28)
ACKNOWLEDGED = slice(28, 32)
TCP_LENGTH = 32
TCP_FLAGS = 33

FIN = 0x01
SYN = 0x02
RST = 0x04
ACK = 0x10

_IP = struct.Struct("!BxH4xBBH8s")
_TCP = struct.Struct("!HHIIBBHH2x")
HEADER_BYTES = _IP.size + _TCP.size

TIME_TO_LIVE = 64
OPEN_WINDOW = 0xFFFF
SEQUENCE_NUMBERS = 2**32


def address_of(node: int, *, direct: bool = False) -> str:
    """Return the address of a node or of the ``CLIENTS``. No fault affects the harness's traffic to a direct one."""
    return socket.inet_ntoa(NETWORK + bytes((direct, HARNESS if node == CLIENTS else node)))


def translated(packet: bytes) -> bytes:
    """Turn a packet to a direct address into one from a direct address. A swap of two bytes keeps all checksums."""
    changed = bytearray(packet)
    changed[SOURCE_SUBNET] = packet[TARGET_SUBNET]
    changed[TARGET_SUBNET] = packet[SOURCE_SUBNET]
    return bytes(changed)


def ports_of(packet: bytes) -> tuple[int, int]:
    """Return the source port and the target port, which are 0 in a protocol without ports."""
    if packet[PROTOCOL] not in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        return 0, 0
    source, target = struct.unpack_from("!HH", packet, IP_BYTES)
    return source, target


def reply_endpoints(packet: bytes) -> bytes:
    """Return the ``ENDPOINTS`` of the packets in the other direction."""
    return packet[TARGET] + packet[SOURCE] + struct.pack("!HH", *reversed(ports_of(packet)))


def payload_bytes(segment: bytes) -> int:
    return len(segment) - IP_BYTES - 4 * (segment[TCP_LENGTH] >> 4)


def reset_for(segment: bytes) -> bytes:
    """Return the answer of a host that does not know the segment's connection (RFC 9293, section 3.10.7.1)."""
    if segment[TCP_FLAGS] & ACK:
        return _answer(segment, RST, acknowledged(segment), 0, window=0)
    return _answer(segment, RST | ACK, 0, sequence_of(segment) + 1, window=0)


def acknowledged(segment: bytes) -> int:
    """Return the sequence number that the segment's sender expects next."""
    return int.from_bytes(segment[ACKNOWLEDGED])


def acknowledgment_for(header: bytes, sequence: int, flags: int = 0) -> bytes:
    """Return an answer without data that acknowledges all of a segment, given its first ``HEADER_BYTES``."""
    length = int.from_bytes(header[TOTAL_LENGTH]) - IP_BYTES - 4 * (header[TCP_LENGTH] >> 4)
    if header[TCP_FLAGS] & FIN:
        length += 1
    return _answer(header, ACK | flags, sequence, sequence_of(header) + length, OPEN_WINDOW)


def sequence_of(segment: bytes) -> int:
    return int.from_bytes(segment[SEQUENCE])


def distance(start: int, end: int) -> int:
    """Return the bytes from one sequence number to another, which is negative if ``end`` comes first."""
    half = SEQUENCE_NUMBERS // 2
    return (end - start + half) % SEQUENCE_NUMBERS - half


def _answer(segment: bytes, flags: int, sequence: int, expected: int, window: int) -> bytes:
    source, target = ports_of(segment)
    numbers = (sequence % SEQUENCE_NUMBERS, expected % SEQUENCE_NUMBERS)
    tcp = (target, source, *numbers, _TCP.size // 4 << 4, flags, window)
    ip = (PLAIN_IPV4, HEADER_BYTES, TIME_TO_LIVE, socket.IPPROTO_TCP)

    addresses = segment[TARGET] + segment[SOURCE]
    pseudo_header = addresses + struct.pack("!HH", socket.IPPROTO_TCP, _TCP.size)
    ip_checksum = _checksum(_IP.pack(*ip, 0, addresses))
    tcp_checksum = _checksum(pseudo_header + _TCP.pack(*tcp, 0))
    return _IP.pack(*ip, ip_checksum, addresses) + _TCP.pack(*tcp, tcp_checksum)


def _checksum(data: bytes) -> int:
    # The ones' complement sum of 16-bit words is their sum modulo 2^16 - 1, and so is the number that they form.
    return -int.from_bytes(data) % 0xFFFF
