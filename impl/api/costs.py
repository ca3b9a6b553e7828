"""Defines what requests cost. The unit is the work for one short message in a batch, roughly 50 us on each node."""

from collections.abc import Sequence

import msgspec

from telegraft.impl.chat.text import MAX_MENTIONS
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

BYTES_PER_UNIT = 1024
"""The bytes of a request or a response that cost one unit."""

SCANNED_PER_UNIT = 250
"""The characters that cost one unit to scan for mentions, in the worst case. Only texts with "@" are scanned."""

SCANNED_CODE_PER_UNIT = 100
"""The same for a text with backticks, in which each unclosed code span takes another pass."""

MAX_SURCHARGED_UNITS = 10_000
"""The most to which ``Cost.per_kib`` raises the cost of a response. The next read can wait until such a debt is paid,
so a client that reads one list at a time gets no 429."""


class Cost(msgspec.Struct, frozen=True):
    """The cost of an operation, apart from the size of its request and its response."""

    is_write: bool  # with ``is_transfer``, which of the caller's quotas it uses
    units: int  # counted against the rate limit
    weight: int = 8  # counted as work in flight
    per_session: bool = False  # each login has a quota of its own, which a stolen token cannot exhaust
    per_kib: int = 1  # units for each ``BYTES_PER_UNIT`` of a read's response
    is_transfer: bool = False  # it moves the bytes of a file
    may_be_idle: bool = False  # clients repeat it while they wait for news, so it does not make its user active


FREE = Cost(False, 0)
"""For health checks, which must never be rejected."""

WRITE = Cost(True, 1)
MESSAGE = Cost(True, 1, 1)  # also a read marker
WEBHOOK = Cost(True, 20, 32)  # translating its body costs more than the write
JOB = Cost(True, 20, 32)  # its first step
REVOCATION = Cost(True, 40, 32, per_session=True)
READ = Cost(False, 4)
SUBSCRIPTION = Cost(False, 4, may_be_idle=True)
LIST = Cost(False, 20, 64, per_kib=12)  # its items are small, and each is encoded by itself
MESSAGE_PAGE = Cost(False, 1, 64)
TIMELINE = Cost(False, 8, 64, per_kib=2)
SEARCH = Cost(False, 1000, 64, per_kib=4)
EXPORT = Cost(False, 20, 64, per_kib=2)  # each page
BACKUP = Cost(False, 8000)
UPLOAD = Cost(True, 8, 32, is_transfer=True)  # the least for a chunk
DOWNLOAD = Cost(False, 64, 64, is_transfer=True)  # each chunk

CATCH_UP_STEP = Cost(False, 125, 64, may_be_idle=True)
"""One query of a subscriber that is behind. The query with which it finishes catching up costs ``READ``."""

MIN_CATCH_UP_UNITS = 25
"""What such a query costs however little it reads."""

CHATS_PER_UNIT = 4
"""A subscriber also pays for the chats that it follows, which are listed, indexed and later released one by one."""

JOB_STEP = Cost(False, 100, 64)
"""One log entry of a job in several steps. It uses the quota for reads, so that the user can still send messages."""


def catch_up_cost(limits: Limits) -> Cost:
    """Return ``CATCH_UP_STEP`` scaled to the size of a step.

    A search of the user's chats starts over with each connection. If smaller steps cost as much as full ones, the rate
    limit could make it last longer than any of the client's connections.
    """
    size = min(
        limits.catch_up_rows / DEFAULT_LIMITS.catch_up_rows,
        limits.catch_up_chats / DEFAULT_LIMITS.catch_up_chats,
        limits.read_events / DEFAULT_LIMITS.read_events,
    )
    return msgspec.structs.replace(CATCH_UP_STEP, units=max(round(CATCH_UP_STEP.units * size), MIN_CATCH_UP_UNITS))


def response_cost(body: bytes, cost: Cost) -> int:
    """Return the cost of a read's response: ``cost.per_kib`` per KiB up to a cap, but at least one unit per KiB."""
    units = len(body) // BYTES_PER_UNIT
    return max(units, min(units * cost.per_kib, MAX_SURCHARGED_UNITS))


def text_cost(text: str) -> int:
    """Return the cost of sending a message with this text."""
    units = 1 + len(text) // BYTES_PER_UNIT
    if "@" not in text:
        return units
    scanned_per_unit = SCANNED_CODE_PER_UNIT if "`" in text else SCANNED_PER_UNIT
    mentions = min(text.count("@"), MAX_MENTIONS)
    return units + len(text) // scanned_per_unit + mentions // 2


def batch_cost(texts: Sequence[str]) -> int:
    """Return the cost of sending messages with these texts, which is quick if all are short and mention nobody."""
    is_plain = max(map(len, texts)) < BYTES_PER_UNIT and "@" not in "".join(texts)
    if is_plain:
        return len(texts)
    return sum(map(text_cost, texts))


def body_cost(body: bytes) -> int:
    """Estimate the cost of a request body without parsing it, from its size and the number of its messages."""
    return max(body.count(b'"txn_id"'), len(body) // BYTES_PER_UNIT)
