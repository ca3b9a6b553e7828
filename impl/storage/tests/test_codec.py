"""The byte format of the log."""

import msgspec
import pytest

from telegraft.impl.raft.messages import Base, Configuration, Entry, HardState, Member
from telegraft.impl.storage.codec import (
    MAX_BODY_BYTES,
    MAX_SEGMENT_BODY_BYTES,
    SEGMENT_PREAMBLE_BYTES,
    InvalidEncoding,
    RecordTooLarge,
    SegmentHeader,
    decode_frame,
    decode_segment_header,
    encode_frame,
    encode_record,
    encode_segment_header,
    find_frame,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from telegraft.impl.storage.identity import MAX_CLUSTER_NAME_BYTES, Identity

SEED = frame_seed(Identity("town", 1))


def test_a_frame_matches_its_golden_bytes() -> None:
    """A change of these bytes is a change of the format: raise ``FORMAT_VERSION`` and keep reading the old one."""
    body = encode_record(HardState(7, 2), [Entry(41, 7, b"hello")])
    assert body.hex(" ") == "94 92 07 02 91 94 29 07 c4 05 68 65 6c 6c 6f 00 c0 c2"
    frame, crc = encode_frame(SEED, 300, 0x01020304, body)
    assert frame.hex(" ", 8) == (
        "f554670112000000 2c01000000000000 04030201bbf1fda5 9492070291942907 c40568656c6c6f00 c0c2000000000000"
    )
    assert crc == int.from_bytes(frame[20:24], "little")


GOLDEN_HEADER = SegmentHeader("town", 1, 0, 1, 300, 0x01020304, HardState(7, 2), Base(12, 3), 42, 7, 4096)


def test_a_segment_header_matches_its_golden_bytes() -> None:
    header, crc = encode_segment_header(GOLDEN_HEADER)
    assert header.hex(" ", 8) == (
        "54454c4547524654 0200000022000000 51f9842100000000 9ba4746f776e0100 01cd012cce010203 "
        "04920702940c0394 90909090002a07cd 1000000000000000"
    )
    assert crc == int.from_bytes(header[16:20], "little")


def test_a_header_with_something_in_its_reserved_bytes_is_not_read() -> None:
    """No checksum covers them: a later release may use them."""
    header, _ = encode_segment_header(GOLDEN_HEADER)
    with pytest.raises(InvalidEncoding, match="the reserved bytes of the header are not zero"):
        decode_segment_header(header[:20] + b"\1" + header[21:])


def test_a_header_of_an_earlier_release_reports_no_size() -> None:
    header = bytes.fromhex(
        "54454c4547524654 020000001f000000 f76079ce00000000 9aa4746f776e0100 01cd012cce010203 04920702940c0394 "
        "90909090002a0700"
    )
    assert decode_segment_header(header)[0] == msgspec.structs.replace(GOLDEN_HEADER, size_bytes=0)


@pytest.mark.parametrize(
    "other",
    [Identity("town", 2), Identity("city", 1), Identity("town", 1, group=1), Identity("town", 1, incarnation=2)],
)
def test_frames_of_another_log_are_not_recognised(other: Identity) -> None:
    frame, _ = encode_frame(frame_seed(other), 1, 0, b"body")
    with pytest.raises(InvalidEncoding, match="checksum"):
        decode_frame(SEED, frame, 0)


@pytest.mark.parametrize("shift", [0, 3, 8])
def test_frames_are_found_behind_damage_aligned_or_not(shift: int) -> None:
    frame, _ = encode_frame(SEED, 9, 0, b"body")
    data = bytes(64 + shift) + frame
    found = find_frame(SEED, data, 8, 8)
    assert found is not None
    assert found.offset == 64 + shift
    assert find_frame(SEED, data, 8, 10) is None, "an earlier frame is no sign of a later one"
    far, _ = encode_frame(SEED, 1000, 0, b"body")
    assert find_frame(SEED, far, 0, 8) is None, "there is no room for the frames in between"


def test_a_frame_without_a_body_at_the_very_end_is_found() -> None:
    frame, _ = encode_frame(SEED, 9, 0, b"")
    assert decode_frame(SEED, frame, 0).body == b""
    assert find_frame(SEED, bytes(8) + frame, 0, 9) is not None


def test_a_record_that_is_too_large_for_one_frame_is_refused() -> None:
    encode_frame(SEED, 1, 0, bytes(MAX_BODY_BYTES))
    with pytest.raises(
        RecordTooLarge, match=f"a record of {MAX_BODY_BYTES + 1} bytes is more than the {MAX_BODY_BYTES}"
    ):
        encode_frame(SEED, 1, 0, bytes(MAX_BODY_BYTES + 1))


def test_the_longest_header_keeps_to_its_bound() -> None:
    huge = 2**64 - 1
    members = tuple(Member(huge, huge, "p" * 260, "u" * 300) for _ in range(200))
    header, crc = encode_segment_header(
        SegmentHeader(
            "x" * MAX_CLUSTER_NAME_BYTES,
            huge,
            huge,
            2**63 - 1,
            huge,
            2**32 - 1,
            HardState(huge, huge),
            Base(huge, huge, Configuration(members, tuple(range(200)), tuple(range(200))), huge),
            huge,
            huge,
            huge,
        )
    )
    assert len(header) <= SEGMENT_PREAMBLE_BYTES + MAX_SEGMENT_BODY_BYTES
    assert decode_segment_header(header)[1:] == (len(header), crc)


def test_segment_names_sort_like_their_segments() -> None:
    sequences = [1, 9, 10, 2**63]
    names = [segment_name(sequence) for sequence in sequences]
    assert names == sorted(names)
    assert [first_sequence_of(name) for name in names] == sequences
    for name in ("identity", "lock", "log-1.segment", "log-00000000000000000001.segment.bak", "chat.sqlite"):
        assert first_sequence_of(name) is None
