"""Contracts for the length of write-ahead log frames. Their contents are too complex for symbolic execution."""

from telegraft.impl.storage import codec
from telegraft.impl.storage.codec import ALIGNMENT_BYTES, FRAME_HEADER_BYTES, MAX_FRAME_BYTES
from telegraft.model_checks.contracts.contract import bug, contract

HEADER_LEFT_OUT = bug(
    "header-left-out", codec, "frame_bytes", lambda original: lambda size: original(size) - FRAME_HEADER_BYTES
)


@contract("impl.storage.codec, theory of operation", HEADER_LEFT_OUT)
def frame_length(body_bytes: int) -> bool:
    """A frame's length is the smallest aligned size that holds header and body, and never exceeds the maximum.

    pre: 0 <= body_bytes <= codec.MAX_BODY_BYTES
    post: _
    """
    length = codec.frame_bytes(body_bytes)
    needed = FRAME_HEADER_BYTES + body_bytes
    return length % ALIGNMENT_BYTES == 0 and needed <= length < needed + ALIGNMENT_BYTES and length <= MAX_FRAME_BYTES


@contract("impl.storage.codec, theory of operation", HEADER_LEFT_OUT)
def frames_stay_aligned(first: int, second: int, third: int) -> bool:
    """Consecutive frames start at aligned offsets and do not overlap.

    pre: 0 <= first <= codec.MAX_BODY_BYTES and 0 <= second <= codec.MAX_BODY_BYTES
    pre: 0 <= third <= codec.MAX_BODY_BYTES
    post: _
    """
    offset = 0
    for body_bytes in (first, second, third):
        end = offset + codec.frame_bytes(body_bytes)
        if offset % ALIGNMENT_BYTES != 0 or offset + FRAME_HEADER_BYTES + body_bytes > end:
            return False
        offset = end
    return True
