"""Generates Snowflake ids: 63-bit integers that sort by the time at which they were proposed.

The layout is Twitter's of 2010. The sign bit stays 0, so an id fits a signed 64-bit column::

    41 bits  milliseconds since 2025-01-01T00:00:00Z, enough until September 2094
    10 bits  group number, which tells the ids of separate logs apart: 0, or a random one after a restore
    12 bits  sequence number within the millisecond

An id generated here is only a proposal. The leader stamps it on a command, and the state machine assigns ``max(last id
+ 1, proposed)``. Order and uniqueness thus come from the log. ``telegraft.impl.chat.node.stamps`` keeps the addition
from carrying into the group bits.

Generating an id never blocks. If the clock stalls or steps back, ``Snowflakes`` counts on from its last id, and if a
millisecond's sequence numbers run out, it borrows the next millisecond. A clock before the epoch counts as the epoch.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, final

EPOCH_MS: Final = 1_735_689_600_000
"""2025-01-01T00:00:00Z in Unix milliseconds."""

TIME_BITS: Final = 41
GROUP_BITS: Final = 10
"""Leaves room for sharding, which does not exist. It would assign each chat to one of several Raft groups, and need:

- a directory from chats to groups, and a way to move a chat;
- a stream position per group instead of one message id, with no order between the chats of different groups;
- accounts and sessions in one group, with a logout acknowledged only when every group rejects the session;
- chat lists, mentions, search and account deletion that span groups;
- a checker for several logs, since the log check assumes one.
"""

SEQUENCE_BITS: Final = 12

TIME_SHIFT: Final = GROUP_BITS + SEQUENCE_BITS
TIME_MAX_MS: Final = 2**TIME_BITS - 1
GROUP_MAX: Final = 2**GROUP_BITS - 1
SEQUENCE_MAX: Final = 2**SEQUENCE_BITS - 1
ID_MAX: Final = 2**63 - 1
"""The greatest id, which is the greatest signed 64-bit integer."""

LAST_DAY: Final = "2094-09-07"
"""The day on which ``TIME_MAX_MS`` have passed since the epoch."""

assert TIME_BITS + GROUP_BITS + SEQUENCE_BITS == 63
assert (TIME_MAX_MS << TIME_SHIFT) + (GROUP_MAX << SEQUENCE_BITS) + SEQUENCE_MAX == ID_MAX


class SnowflakeOutOfRange(ValueError):
    """An id, or one of its parts, is negative or too large for the bits reserved for it."""


class Parts(NamedTuple):
    """The fields of an id. ``time_ms`` counts from ``EPOCH_MS``."""

    time_ms: int
    group: int
    sequence: int


def encode(time_ms: int, group: int, sequence: int) -> int:
    """Return the id with these parts; ``time_ms`` counts from ``EPOCH_MS``. Raises ``SnowflakeOutOfRange``."""
    for name, value, limit in (
        ("time_ms", time_ms, TIME_MAX_MS),
        ("group", group, GROUP_MAX),
        ("sequence", sequence, SEQUENCE_MAX),
    ):
        if not 0 <= value <= limit:
            hint = ": check the clock of this machine" if name == "time_ms" else ""
            raise SnowflakeOutOfRange(f"{name} of a Snowflake id is {value}; expected 0..{limit}{hint}")
    # A sum instead of a bitwise or, so that symbolic execution (``telegraft model contracts``) can follow it.
    return (time_ms << TIME_SHIFT) + (group << SEQUENCE_BITS) + sequence


def decode(snowflake: int) -> Parts:
    """Split an id into its parts. Raises ``SnowflakeOutOfRange``."""
    if not 0 <= snowflake <= ID_MAX:
        raise SnowflakeOutOfRange(f"{snowflake} is not a Snowflake id: expected 0..{ID_MAX}")
    return Parts(snowflake >> TIME_SHIFT, snowflake >> SEQUENCE_BITS & GROUP_MAX, snowflake & SEQUENCE_MAX)


def unix_ms(snowflake: int) -> int:
    """Return the timestamp in an id, in Unix milliseconds."""
    return decode(snowflake).time_ms + EPOCH_MS


@final
class Snowflakes:
    """A generator of increasing ids for one Raft group. Not thread-safe.

    ``clock_ms`` returns Unix milliseconds and may stall or step back. A ``group`` outside ``0..GROUP_MAX`` raises
    ``SnowflakeOutOfRange``.
    """

    def __init__(self, clock_ms: Callable[[], int], group: int) -> None:
        self._clock_ms = clock_ms
        self._group = group
        self._last = 0
        self._first = encode(0, group, 0)  # rejects an invalid group now instead of at the first command

    def next(self, after: int = 0, count: int = 1) -> int:
        """Reserve ``count`` consecutive ids of one millisecond, and return the first. It is greater than both ``after``
        and every id reserved so far, even if the clock is behind.

        Raises ``SnowflakeOutOfRange`` if the clock is past ``LAST_DAY`` or no id is left above ``after``.
        """
        since_epoch_ms = max(self._clock_ms() - EPOCH_MS, 0)
        if since_epoch_ms > TIME_MAX_MS:
            raise SnowflakeOutOfRange(
                f"the clock is past {LAST_DAY}, the last day that ids can represent: check the clock of each node, "
                "and correct it"
            )

        candidate = (since_epoch_ms << TIME_SHIFT) + self._first
        floor = max(self._last, after)
        if candidate <= floor:
            candidate = self._following(floor)

        # Ids that would run past the millisecond's last sequence number all move to the next millisecond.
        if count > 1 and candidate % (SEQUENCE_MAX + 1) + count > SEQUENCE_MAX + 1:
            if count > SEQUENCE_MAX + 1:
                raise SnowflakeOutOfRange(f"{count} ids do not fit into one millisecond")
            candidate = encode((candidate >> TIME_SHIFT) + 1, self._group, 0)
        self._last = candidate + count - 1
        return candidate

    def _following(self, floor: int) -> int:
        """Return the smallest id above ``floor`` that carries this generator's Raft group number."""
        if floor == self._last and floor & SEQUENCE_MAX < SEQUENCE_MAX:
            return floor + 1  # the common case, which needs no decoding
        time_ms, group, sequence = decode(floor)
        if group < self._group:
            return encode(time_ms, self._group, 0)
        if group == self._group and sequence < SEQUENCE_MAX:
            return floor + 1
        return encode(time_ms + 1, self._group, 0)
