"""Tells a torn last frame, on which nothing depended, from one that was written completely and damaged later.

Frames are written over zeros, so an interrupted write leaves *holes*: a zero word in the header, a zero in place of the
body's last byte, or a zeroed sector in between. A frame without a hole counts as damaged. So does one whose checksum
shows that only its length or a single bit is wrong, because a payload may have zeros of its own.

Disks tear at sectors, which always leaves a hole. A finer tear may count as damage, which is safe. Damage that leaves a
hole can be told from a tear only by ``sync_marker``.
"""

from telegraft.impl.storage.codec import (
    ALIGNMENT_BYTES,
    FRAME_HEADER_BYTES,
    MAX_BODY_BYTES,
    claimed_length_and_crc,
    encode_frame,
)

_HOLE = bytes(ALIGNMENT_BYTES)
_SECTOR = bytes(512)
_CRC32C_POLYNOMIAL = 0x82F63B78  # reflected
_LENGTH_BITS = 32
_KNOWN_OFFSETS = (*range(4), *range(8, 20))  # magic, kind, sequence and previous CRC


def is_torn(tail: bytes, seed: int, sequence: int, previous_crc: int) -> bool:
    """Return whether ``tail``, which lacks its trailing zeros, is an interrupted write of the frame ``sequence``."""
    header = tail[:FRAME_HEADER_BYTES]
    body = tail[FRAME_HEADER_BYTES:]
    if not body:
        return True
    length, crc = claimed_length_and_crc(header)

    def crc_with(body_bytes: int) -> int:
        return encode_frame(seed, sequence, previous_crc, body[:body_bytes])[1]

    words = [header[at : at + ALIGNMENT_BYTES] for at in range(0, FRAME_HEADER_BYTES, ALIGNMENT_BYTES)]
    longest = min(len(body), MAX_BODY_BYTES)
    lengths = {length, len(body), *(length ^ (1 << bit) for bit in range(_LENGTH_BITS))}
    if words[0] == _HOLE:
        return True
    if any(crc_with(body_bytes) == crc for body_bytes in lengths if body_bytes <= longest):
        return False  # the body is complete, and the header is wrong
    if length > MAX_BODY_BYTES or _contradicts(header, encode_frame(seed, sequence, previous_crc, b"")[0]):
        return False
    if _HOLE in words or len(body) < length:
        return True
    if len(body) > length:
        return False  # a later write follows, so this one was synced
    return _SECTOR in body and not _is_one_bit(crc_with(length) ^ crc, length + ALIGNMENT_BYTES)


def _contradicts(header: bytes, expected: bytes) -> bool:
    """Return whether a byte that does not depend on the body is neither right nor unwritten."""
    return any(header[offset] not in (0, expected[offset]) for offset in _KNOWN_OFFSETS)


def _is_one_bit(syndrome: int, size_bytes: int) -> bool:
    """Return whether one flipped bit, in a CRC or in the last ``size_bytes`` under it, changes it by ``syndrome``."""
    if syndrome.bit_count() == 1:
        return True
    change = 1
    for _ in range(size_bytes * 8):
        change = (change >> 1) ^ (_CRC32C_POLYNOMIAL if change & 1 else 0)
        if change == syndrome:
            return True
    return False
