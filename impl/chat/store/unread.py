"""Defines the index and the query that find a member's unread messages with bounded work.

The index holds only texts and replies that are not deleted, so the query never visits edits, reactions or other events.
A chat's log is divided into *segments*, within which the index is ordered by author. Two range scans per segment thus
skip the member's own messages, and one lookup skips any number of segments without texts. They also skip
the messages of the member's webhooks, which ``telegraft.impl.chat.store.derived_tables.mentions`` lists.

The outer query provides ``:user``, and the row ``mine`` with the columns ``chat_id``, ``read`` and ``as_of``.
"""

from typing import Final

from telegraft.impl.chat.store.bots import is_from_bot
from telegraft.impl.chat.store.derived_tables import mentions

UNREAD_WINDOW: Final = 100
"""The most unread messages, mentions or notifications that are counted in one chat."""

SEGMENT_SHIFT: Final = 7
"""A segment has 128 sequence numbers. Files store this value in the index, so it must not change."""

MAX_SEGMENTS: Final = 512
"""The most segments with texts that are searched in one chat, newest first. The count can therefore be too low
if tens of thousands of the member's own messages follow the marker."""

_SEGMENT: Final = f"seq >> {SEGMENT_SHIFT}"

_IS_TEXT: Final = "CASE kind WHEN 'text' THEN text != '' WHEN 'reply' THEN text != CAST(text AS INTEGER) || ' ' END"
"""An SQL condition: the message is a text or reply that is not deleted. Like ``HAS_TEXT``, it must not change."""

TEXTS_BY_SEGMENT: Final = f"""
    CREATE INDEX texts_by_segment ON messages (chat_id, {_SEGMENT}, author, seq) WHERE {_IS_TEXT}
"""

FEW_MESSAGES: Final = 24
"""Up to this many messages after a marker are cheaper to visit than the segments, which need two temporary tables."""

HAS_FEW: Final = f"mine.read >= mine.as_of - {FEW_MESSAGES}"


def select_few(after: str) -> str:
    """Return a query for the numbers of the unread messages after ``after``, which visits each message."""
    # The ``+`` keeps SQLite from using the segments.
    return f"""
        SELECT seq FROM messages WHERE chat_id = mine.chat_id AND seq > {after} AND +{_IS_TEXT}
        AND (author != :user OR {is_from_bot("messages.chat_id", "messages.seq")})
    """


def _select_from_others(after: str, limit: int) -> str:
    return f"""
        WITH RECURSIVE segments (segment) AS (
            SELECT (mine.as_of >> {SEGMENT_SHIFT}) + 1
            UNION ALL
            SELECT (
                SELECT {_SEGMENT} FROM messages INDEXED BY texts_by_segment
                WHERE {_IS_TEXT} AND chat_id = mine.chat_id
                  AND {_SEGMENT} BETWEEN {after} >> {SEGMENT_SHIFT} AND segment - 1
                ORDER BY {_SEGMENT} DESC LIMIT 1
            ) FROM segments WHERE segment > {after} >> {SEGMENT_SHIFT} LIMIT 1 + {MAX_SEGMENTS}
        )
        SELECT seq FROM segments
        CROSS JOIN (SELECT 0 AS low, :user AS high UNION ALL SELECT :user, 9e99)
        CROSS JOIN messages INDEXED BY texts_by_segment
        WHERE {_IS_TEXT} AND chat_id = mine.chat_id AND {_SEGMENT} = segment
          AND author > low AND author < high AND seq > {after}
        LIMIT {limit}
    """


def _select_from_own_bots(after: str) -> str:
    return f"SELECT seq {mentions.rows_after(mentions.bots_of(':user'), after)} ORDER BY seq DESC LIMIT {UNREAD_WINDOW}"


def select_newest(after: str) -> str:
    """Return a query like ``select_few`` with bounded work. Of many, it has the newest and enough others to count."""
    limit = max(UNREAD_WINDOW, 1 << SEGMENT_SHIFT)  # a whole segment, because its newest message may come last
    return f"""
        SELECT seq FROM ({_select_from_others(after, limit)}) UNION ALL SELECT seq FROM ({_select_from_own_bots(after)})
    """


COUNT_UNREAD: Final = f"""CASE
    WHEN mine.read >= mine.as_of THEN 0
    WHEN {HAS_FEW} THEN (SELECT count(*) FROM ({select_few("mine.read")}))
    ELSE min(
        (SELECT count(*) FROM ({_select_from_others("mine.read", UNREAD_WINDOW)}))
        + (SELECT count(*) FROM ({_select_from_own_bots("mine.read")})),
        {UNREAD_WINDOW}
    )
END"""
