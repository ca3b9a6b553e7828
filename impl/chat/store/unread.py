"""Defines the index and the query that find a member's unread messages with bounded work.

The index holds only texts and replies that are not deleted, so the query never visits edits, reactions or other events.
A chat's log is divided into *segments*, within which the index is ordered by author. Two range scans per segment thus
skip the member's own messages, and one lookup skips any number of segments without texts.
"""

from __future__ import annotations

from typing import Final

SEGMENT_SHIFT: Final = 7
"""A segment has 128 sequence numbers. Files store this value in the index, so it must not change."""

MAX_SEGMENTS: Final = 512
"""The most segments with texts that are searched in one chat, newest first."""

_SEGMENT: Final = f"seq >> {SEGMENT_SHIFT}"

_IS_TEXT: Final = "CASE kind WHEN 'text' THEN text != '' WHEN 'reply' THEN text != CAST(text AS INTEGER) || ' ' END"
"""An SQL condition: the message is a text or reply that is not deleted. Like ``HAS_TEXT``, it must not change."""

TEXTS_BY_SEGMENT: Final = f"""
    CREATE INDEX texts_by_segment ON messages (chat_id, {_SEGMENT}, author, seq) WHERE {_IS_TEXT}
"""

SELECT_UNREAD: Final = f"""
    WITH RECURSIVE segments (segment) AS (
        SELECT (mine.as_of >> {SEGMENT_SHIFT}) + 1 WHERE mine.read < mine.as_of
        UNION ALL
        SELECT (
            SELECT {_SEGMENT} FROM messages INDEXED BY texts_by_segment
            WHERE {_IS_TEXT} AND chat_id = mine.chat_id
              AND {_SEGMENT} BETWEEN mine.read >> {SEGMENT_SHIFT} AND segment - 1
            ORDER BY {_SEGMENT} DESC LIMIT 1
        ) FROM segments WHERE segment > mine.read >> {SEGMENT_SHIFT} LIMIT 1 + {MAX_SEGMENTS}
    )
    SELECT 1 FROM segments
    CROSS JOIN (SELECT 0 AS low, :user AS high UNION ALL SELECT :user, 9e99)
    CROSS JOIN messages INDEXED BY texts_by_segment
    WHERE {_IS_TEXT} AND chat_id = mine.chat_id AND {_SEGMENT} = segment
      AND author > low AND author < high AND seq > mine.read
"""
"""A subquery with one row for each text or reply that ``:user`` has not read. The outer query provides the row ``mine``
with the columns ``chat_id``, ``read`` and ``as_of``, and adds a ``LIMIT``."""

FEW_MESSAGES: Final = 24
"""Up to this many messages after a marker are cheaper to visit than the segments, which need two temporary tables."""

COUNT_FEW_UNREAD: Final = f"""
    SELECT count(*) FROM messages WHERE chat_id = mine.chat_id AND seq > mine.read AND author != :user AND +{_IS_TEXT}
"""
"""Counts the rows of ``SELECT_UNREAD`` by visiting each message. The ``+`` keeps SQLite from using the segments."""
