"""An interrupted last write is told from a complete one that was damaged later."""

from itertools import product
from random import Random

import pytest

from telegraft.impl.raft.messages import Entry, HardState
from telegraft.impl.storage.codec import encode_frame, encode_record
from telegraft.impl.storage.tests.damaged_files import flipped, overwritten
from telegraft.impl.storage.torn_write import is_torn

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


@pytest.mark.parametrize("payload", [b"quince " * 9, bytes(700)], ids=["text", "zeros"])
def test_frame_with_two_flipped_bits_counts_as_damage_if_anything_rules_a_tear_out(payload):
    twice = flipped(flipped(frame_with(payload).rstrip(b"\0"), 24), 30)
    assert looks_torn(twice) == (bytes(512) in payload)
    assert not looks_torn(twice + b"a later write")
    for offset in (*range(4), *range(7, 20)):  # the bytes of a header whose values are known
        assert not looks_torn(overwritten(twice[:-1], offset, bytes([twice[offset] % 254 + 2]))), offset


def test_flipped_bit_in_a_header_or_at_an_end_counts_as_damage_despite_a_sector_of_zeros():
    frame = frame_with(bytes(515)).rstrip(b"\0")
    for offset in (*range(26), len(frame) - 1):
        assert not looks_torn(flipped(frame, offset)), offset


@pytest.mark.parametrize("offset", [0, 16])
def test_header_with_an_unwritten_word_counts_as_torn(offset):
    assert looks_torn(overwritten(frame_with(b"a ripe quince"), offset, bytes(8)))
