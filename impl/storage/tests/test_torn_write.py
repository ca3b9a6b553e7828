"""An interrupted last write is told from a complete one that was damaged later."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from impl.raft.messages import Entry, HardState
from impl.storage.codec import encode_frame, encode_record
from impl.storage.torn_write import is_torn

CHAIN = (7, 16, 0x1234_5678)


def frame_with(payload):
    entries = [Entry(5, 2, payload)] if payload else []
    return encode_frame(*CHAIN, encode_record(HardState(2, 1), entries))[0]


def looks_torn(data):
    return is_torn(bytes(data).rstrip(b"\0"), *CHAIN)


@pytest.mark.parametrize("payload", [b"", b"a ripe quince", bytes(40)], ids=["vote", "text", "zeros"])
@pytest.mark.parametrize("next_write", [b"", b"\xf5Tg\x01"])
def test_every_flipped_bit_counts_as_damage(payload, next_write):
    frame = frame_with(payload)
    for offset, bit in product(range(len(frame)), range(8)):
        data = bytearray(frame + next_write)
        data[offset] ^= 1 << bit
        assert not looks_torn(data), (offset, bit)


def test_flipped_bit_beside_a_sector_of_zeros_counts_as_damage():
    assert not looks_torn(frame_with(b"pay 1000" + bytes(600)).replace(b"1000", b"9000"))


def test_zeros_that_fill_no_sector_count_as_damage():
    assert not looks_torn(frame_with(b"a very ripe quince").replace(b"very ripe", bytes(9)))


@pytest.mark.parametrize("payload", [b"quince " * 20, bytes(140)], ids=["text", "zeros"])
def test_garbage_anywhere_counts_as_damage(payload):
    frame = frame_with(payload)
    for offset in range(len(frame) - 16):
        assert not looks_torn(frame[:offset] + Random(offset).randbytes(16) + frame[offset + 16 :]), offset


def test_every_prefix_counts_as_torn():
    frame = frame_with(b"a ripe quince").rstrip(b"\0")
    assert all(looks_torn(frame[:size]) for size in range(len(frame)))


@pytest.mark.long
def test_every_loss_of_sectors_counts_as_torn():
    frame = frame_with(b"quince " * 160)
    for first in range(8, 513, 8):
        sectors = [frame[:first], *(frame[at : at + 512] for at in range(first, len(frame), 512))]
        for parts in product(*((sector, bytes(len(sector))) for sector in sectors)):
            data = b"".join(parts)
            assert data == frame or looks_torn(data)
