"""Drives the two judgments of the log that need no disk, with far more cases than whole logs can afford.

A record is accepted exactly if the model allows it, also if the log's beginning is unknown. A last frame counts as torn
wherever the boundaries of sectors fall, and as damaged if nothing in it looks unwritten.
"""

from __future__ import annotations

from harness.simulation.checks.stored_log import FRAME_HEADER, LogState, Record
from harness.simulation.workloads.storage.promises import BrokenPromise, require
from harness.simulation.workloads.storage.records import draw_near_miss, draw_record
from harness.simulation.workloads.storage.rig import Rig
from harness.simulation.workloads.storage.snapshot_files import flipped
from impl.storage.codec import encode_frame
from impl.storage.record_validation import Discontinuity, LogEnd
from impl.storage.torn_write import is_torn

RECORDS = 25
NEAR_MISSES = 4
TEARS = 12
SECTOR_BYTES = 512


def run_round(rig: Rig) -> None:
    _validate_records(rig)
    _judge_last_frame(rig)


def _drops(state: LogState, record: Record) -> bool:
    return record.base is not None and state.term_at(record.base.index) != record.base.term


def _accepts(end: LogEnd, record: Record, *, drops: bool) -> bool:
    try:
        end.check(*record, drops=drops)
    except Discontinuity:
        return False
    return True


def _validate_records(rig: Rig) -> None:
    state = LogState()
    whole = LogEnd()
    resumed = LogEnd()  # from the header of a later segment
    for _ in range(RECORDS):
        valid = [draw_record(rig.random, state)] * 2
        for _ in range(NEAR_MISSES):
            record = draw_near_miss(rig.random, state)
            is_valid = state.may_become(state.after(record))
            drops = _drops(state, record)
            if is_valid and not all(_accepts(end, record, drops=drops) for end in (whole, resumed)):
                raise BrokenPromise(f"a log with {state} refuses {record}")
            if not is_valid and _accepts(whole, record, drops=drops):
                raise BrokenPromise(f"a log with {state} accepts {record}")
            if record.base is not None:
                require(not _accepts(whole, record, drops=not drops), "a record may lie about dropping the log")
            if is_valid:
                valid.append(record)

        record = rig.random.choice(valid)
        whole.follow(*record, drops=_drops(state, record))
        resumed.follow(*record, drops=_drops(state, record))
        state = state.after(record)
        if rig.chance(0.15):
            resumed = LogEnd(state.hard_state, state.base, state.last.index, state.last.term)

        for end in (whole, resumed):
            require((end.last_index, end.last_term) == (state.last.index, state.last.term), "the log's end is wrong")
        for entry in state.entries:
            is_right = whole.term_at(entry.index) == entry.term and resumed.term_at(entry.index) in (entry.term, None)
            require(is_right, "the log is wrong about the term of an entry")


def _judge_last_frame(rig: Rig) -> None:
    random = rig.random
    chain = (random.getrandbits(32), random.randint(1, 2**20), random.getrandbits(32))  # seed, sequence, previous CRC
    has_zeros = rig.chance(0.3)
    body = b"w" + (b"\0" if has_zeros else b"w") * random.randrange(random.choice((60, 1400))) + b"w"
    frame = encode_frame(*chain, body)[0].rstrip(b"\0")

    for _ in range(TEARS):
        start = random.choice((8, 16, 24, 8 * random.randrange(64)))
        torn = bytearray(frame)
        for offset in range(start - SECTOR_BYTES, len(frame), SECTOR_BYTES):
            if rig.chance(0.4):
                sector = slice(max(offset, 0), offset + SECTOR_BYTES)
                torn[sector] = bytes(len(torn[sector]))
        lost_body = torn[FRAME_HEADER.size :] != body or not any(torn[:8])
        is_judged_torn = is_torn(bytes(torn).rstrip(b"\0"), *chain)
        require(is_judged_torn or not lost_body, f"a frame that is torn at byte {start} counts as damaged")

        offset = random.randrange(random.choice((FRAME_HEADER.size, len(frame))))
        require(not is_torn(flipped(frame, offset, random), *chain), f"a flip in byte {offset} counts as a tear")

    # With a second error in the body, no checksum helps.
    twice = flipped(flipped(frame, FRAME_HEADER.size, random), len(frame) - 1, random)
    for offset in (*range(4), *range(7, 20)):
        garbled = twice[:offset] + bytes([twice[offset] % 254 + 2]) + twice[offset + 1 : -1]
        require(not is_torn(garbled, *chain), f"garbage in byte {offset} of a header counts as a tear")
    require(not is_torn(twice + b"later", *chain), "a damaged frame counts as torn although a later write follows")
    require(has_zeros or not is_torn(twice, *chain), "a damaged frame without a hole counts as torn")
    require(is_torn(frame[:16] + bytes(8) + body, *chain), "a header with an unwritten word counts as damaged")
