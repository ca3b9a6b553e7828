"""Corruption of durable data is reported with its file and offset, and never read as a different log."""

from collections import Counter
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.checks.stored_log import read_segments
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.codec import (
    MAX_FRAME_BYTES,
    decode_segment_header,
    encode_frame,
    encode_record,
    encode_segment_header,
    first_sequence_of,
    frame_seed,
    segment_name,
)
from telegraft.impl.storage.errors import FormatTooNew, FormatTooOld, LogDamaged, StorageError
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.recovery import Recovery, segment_header
from telegraft.impl.storage.tests.crash_checks import (
    DIRECTORY,
    IDENTITY,
    SCRIPT,
    SEGMENT_BYTES,
    STATES,
    Write,
    entry,
    state_of,
)
from telegraft.impl.storage.wal import Wal
from telegraft.impl.tests.budget import examples


@dataclass(frozen=True)
class Image:
    """The files of a cleanly closed log, and where its last frame is."""

    files: dict[str, bytes]
    last_frame_offset: int = 0  # in the newest segment
    end: int = 0  # of the last frame there

    @property
    def segments(self) -> list[str]:
        return sorted(name for name in self.files if first_sequence_of(name) is not None)

    def with_file(self, name: str, content: bytes) -> Image:
        return Image(self.files | {name: content}, self.last_frame_offset, self.end)

    def end_of(self, name: str) -> int:
        """Where the frames of an undamaged segment end."""
        return max(frame.end for frame in frames_of(self.files[name]))

    def behind_the_end(self, more: bytes) -> Image:
        """The same with something behind the last frame."""
        name = self.segments[-1]
        content = self.files[name]
        return self.with_file(name, content[: self.end] + more + content[self.end + len(more) :])


def closed_image(script: list[Write] = SCRIPT) -> Image:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    for step in script:
        wal.append(*step)
    wal.close()
    files = {name: disk.read_file(DIRECTORY / name) for name in disk.list_directory(DIRECTORY)}
    tail = read_image(Image(files)).tail
    return Image(files, tail.last_frame_offset, tail.size_bytes)


def frames_of(segment: bytes):
    return iter(read_segments({".segment": segment})[0].frames)


def read_image(image: Image, identity: Identity = IDENTITY) -> Recovery:
    found = Recovery(DIRECTORY, image.segments, lambda path: image.files[path.name], identity)
    found.run()
    return found


def outcome(damaged: Image) -> str:
    """A damaged log is "refused", or read as it was: "whole", or with "rubbish" behind its end, or with its last frame
    "cut". Anything else is returned as it was read."""
    try:
        found = read_image(damaged)
    except StorageError as error:
        return "refused" if str(DIRECTORY) in str(error) else f"refused without a path: {error}"
    state = state_of(found)
    if state == STATES[-1]:
        return "rubbish" if found.torn_bytes else "whole"
    return "cut" if state == STATES[-2] and found.torn_bytes else f"read as {state}"


IMAGE = closed_image()
NEWEST = IMAGE.segments[-1]


@pytest.mark.long
def test_a_flipped_bit_in_any_byte_is_noticed_and_only_the_last_frame_may_be_cut():
    outcomes = Counter()
    for name in IMAGE.segments:
        content = IMAGE.files[name]
        for offset in range(IMAGE.end_of(name) + 16):  # zeros follow, as those before
            flipped = bytearray(content)
            flipped[offset] ^= 1 << offset % 8
            outcomes[outcome(IMAGE.with_file(name, bytes(flipped)))] += 1
    assert outcomes.keys() == {"refused", "cut", "rubbish", "whole"}
    assert outcomes["cut"] == IMAGE.end - IMAGE.last_frame_offset
    assert outcomes["rubbish"] == 16, "behind the last frame: taken for a torn write, and nothing is lost"


def test_a_frame_of_another_history_does_not_fit_the_chain():
    """It is whole, of the right log and sequence, as an old copy or a misdirected write would leave it. The last frame
    has no successor to notice."""
    other = closed_image([(first, [Entry(e.index, e.term, e.payload[::-1]) for e in new]) for first, new, *_ in SCRIPT])
    outcomes = []
    for name in IMAGE.segments:
        ours, theirs = IMAGE.files[name], other.files[name]
        for frame in frames_of(theirs):
            exchanged = ours[: frame.offset] + theirs[frame.offset : frame.end] + ours[frame.end :]
            if exchanged != ours and (name, frame.offset) != (NEWEST, IMAGE.last_frame_offset):
                outcomes.append(outcome(IMAGE.with_file(name, exchanged)))
    assert len(outcomes) >= 4
    assert set(outcomes) == {"refused"}


@pytest.mark.long
@given(st.data())
@settings(max_examples=examples(400))
def test_bytes_overwritten_lost_or_crept_in_before_the_last_frame_are_refused(data: st.DataObject) -> None:
    name = data.draw(st.sampled_from(IMAGE.segments))
    content = IMAGE.files[name]
    limit = IMAGE.last_frame_offset if name == NEWEST else IMAGE.end_of(name)
    start = data.draw(st.integers(0, limit - 1))
    stop = data.draw(st.integers(start, min(limit, start + 100)))
    damaged = content[:start] + data.draw(st.binary(max_size=100)) + content[stop:]
    found = outcome(IMAGE.with_file(name, damaged))
    assert found == "refused" or (found in ("whole", "rubbish") and damaged[:limit] == content[:limit])


@pytest.mark.long
@pytest.mark.parametrize("name", IMAGE.segments[:-1])
def test_a_closed_segment_cut_anywhere_is_refused(name: str) -> None:
    for size in range(IMAGE.end_of(name)):
        with pytest.raises(LogDamaged, match="is damaged at byte"):
            read_image(IMAGE.with_file(name, IMAGE.files[name][:size]))


@pytest.mark.parametrize("name", IMAGE.segments[:-1])
def test_a_missing_segment_is_refused(name: str) -> None:
    files = {other: content for other, content in IMAGE.files.items() if other != name}
    why = "the log begins with entry" if name == IMAGE.segments[0] else f"should be {name}"
    with pytest.raises(LogDamaged, match=f"{why}.*part of the log is missing"):
        read_image(Image(files))


def test_a_torn_tail_is_cut_wherever_it_tore() -> None:
    """The zeros of an allocated segment stand behind it."""
    whole = IMAGE.files[NEWEST]
    for size in range(IMAGE.last_frame_offset + 1, IMAGE.end):
        found = read_image(IMAGE.with_file(NEWEST, whole[:size] + bytes(len(whole) - size)))
        assert state_of(found) == STATES[-2]
        assert found.torn_bytes == len(whole[:size].rstrip(b"\0")) - IMAGE.last_frame_offset


def test_a_file_that_was_cut_short_is_damaged_wherever_it_ends() -> None:
    """No torn write shortens a segment: it has its whole size before it has its name. What is missing may have been
    acknowledged, even if the file ends between two frames."""
    whole = IMAGE.files[NEWEST]
    header_end = decode_segment_header(whole)[1]
    assert IMAGE.end < len(whole)
    for size in (*range(header_end, IMAGE.end + 1), len(whole) - 1):
        with pytest.raises(LogDamaged, match=rf"at byte {size}: .* made with {len(whole)} bytes: it was truncated"):
            read_image(IMAGE.with_file(NEWEST, whole[:size]))


def test_zeros_are_the_end_of_the_log_and_not_a_torn_tail() -> None:
    allocated = len(IMAGE.files[NEWEST]) - IMAGE.end
    for rest in (allocated, allocated + 1, allocated + 8, allocated + 200_000):
        found = read_image(IMAGE.with_file(NEWEST, IMAGE.files[NEWEST][: IMAGE.end] + bytes(rest)))
        assert state_of(found) == STATES[-1]
        assert found.torn_bytes == 0


def test_zeros_where_frames_were_are_damage() -> None:
    """In a closed segment the next one misses them; in the newest a later frame shows that they were there."""
    for name in IMAGE.segments:
        content = IMAGE.files[name]
        for frame in frames_of(content):
            if (name, frame.offset) == (NEWEST, IMAGE.last_frame_offset):
                continue
            zeroed = content[: frame.offset] + bytes(frame.end - frame.offset) + content[frame.end :]
            with pytest.raises(LogDamaged):
                read_image(IMAGE.with_file(name, zeroed))


def test_a_segment_without_a_frame_is_the_end_and_one_without_a_header_is_damage() -> None:
    """A segment gets its name when its header is durable."""
    whole = read_image(IMAGE)
    name = segment_name(whole.next_sequence)
    header, crc = encode_segment_header(segment_header(IDENTITY, whole.next_sequence, whole.chain_crc, whole.end, 0))
    frame, _ = encode_frame(frame_seed(IDENTITY), whole.next_sequence, crc, encode_record(None, [entry(13, 8)]))
    empty = read_image(IMAGE.with_file(name, header + bytes(300)))
    assert (tuple(empty.entries), empty.tail.last_frame) == (STATES[-1][2], b"")
    assert len(read_image(IMAGE.with_file(name, header + frame + bytes(100))).entries) == 13
    torn = read_image(IMAGE.with_file(name, header + frame[:-4] + bytes(100)))
    assert (tuple(torn.entries), torn.torn_bytes > 0) == (STATES[-1][2], True)
    for broken in (b"", header[:30], bytes(len(header)), bytes(len(header)) + frame):
        with pytest.raises(LogDamaged):
            read_image(IMAGE.with_file(name, broken))


def test_a_broken_last_frame_is_damage_if_a_newer_segment_was_begun() -> None:
    """That there is a newer segment shows that this one had been synced to its end."""
    whole = read_image(IMAGE)
    name = segment_name(whole.next_sequence)
    header, _ = encode_segment_header(segment_header(IDENTITY, whole.next_sequence, whole.chain_crc, whole.end, 0))
    broken = bytearray(IMAGE.files[NEWEST])
    broken[IMAGE.end - 1] ^= 1
    with pytest.raises(LogDamaged, match="later segments exist") as caught:
        read_image(Image(IMAGE.files | {NEWEST: bytes(broken), name: header}))
    assert (caught.value.file.name, caught.value.offset) == (NEWEST, IMAGE.last_frame_offset)
    assert caught.value.good_frames == len(SCRIPT), "all but one, and the one that formatting has written"


@pytest.mark.long
def test_a_tail_longer_than_any_frame_is_damage() -> None:
    """One write was in flight, so more rubbish than one frame was not left by it."""
    rubbish = b"\1" * MAX_FRAME_BYTES
    assert read_image(IMAGE.behind_the_end(rubbish)).torn_bytes == MAX_FRAME_BYTES
    with pytest.raises(LogDamaged, match="more follows than one torn write could leave"):
        read_image(IMAGE.behind_the_end(rubbish + b"\1"))


def test_old_frames_quoted_in_a_torn_payload_are_not_taken_for_later_ones() -> None:
    quoted = next(frames_of(IMAGE.files[IMAGE.segments[0]]))
    first = IMAGE.files[IMAGE.segments[0]]
    whole = read_image(IMAGE)
    payload = first[quoted.offset : quoted.end]
    frame, _ = encode_frame(
        frame_seed(IDENTITY), whole.next_sequence, whole.chain_crc, encode_record(None, [entry(13, 8)]) + payload * 3
    )
    found = read_image(IMAGE.behind_the_end(frame[:-9] + b"\1"))
    assert found.torn_bytes == len(frame) - 8


def test_other_formats_are_refused_by_name_and_damage_to_the_version_is_not_taken_for_one() -> None:
    first = IMAGE.segments[0]
    header, end, _ = decode_segment_header(IMAGE.files[first])
    newer, _ = encode_segment_header(header, version=3)
    with pytest.raises(FormatTooNew, match="is in format 3, this release reads formats up to 2") as caught:
        read_image(IMAGE.with_file(first, newer + IMAGE.files[first][end:]))
    assert caught.value.file == DIRECTORY / first
    older, _ = encode_segment_header(header, version=1)
    with pytest.raises(FormatTooOld, match=r"is in format 1, this release reads formats from 2 on.*member add"):
        read_image(IMAGE.with_file(first, older + IMAGE.files[first][end:]))
    damaged = bytearray(IMAGE.files[first])
    damaged[8] = 3
    with pytest.raises(LogDamaged, match="does not match its checksum"):
        read_image(IMAGE.with_file(first, bytes(damaged)))


@pytest.mark.long
@given(st.lists(st.binary(max_size=200), max_size=4))
@settings(max_examples=examples(200))
def test_random_bytes_are_never_read_as_a_log(contents: list[bytes]) -> None:
    """Nothing but a ``StorageError`` comes out, whatever the files hold."""
    files = {segment_name(number * 3 + 1): content for number, content in enumerate(contents)}
    try:
        found = read_image(Image(files))
    except StorageError:
        return
    assert found.entries == []
    assert contents == []
