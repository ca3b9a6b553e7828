"""Defines the SQL that finds the messages which notify a member. ``telegraft.spec.chat.notifications`` states the rule.

Each source of such messages is an index that is read from its newest row up to a limit, so the work for one chat does
not depend on its history. The outer query provides ``:user``, the row ``mine`` with the columns ``chat_id``,
``read``, ``as_of``, ``level`` and ``other_user``, and the newest item of the timeline as the message ``newest``.

No member has a counter, so a message costs the same in a chat of any size.
"""

from typing import Final

from telegraft.impl.chat.store import unread
from telegraft.impl.chat.store.bots import is_from_bot
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.derived_tables import mentions
from telegraft.impl.chat.store.unread import UNREAD_WINDOW

MAX_BROADCASTS: Final = 200
"""Only this many of a chat's newest undeleted broadcasts address its members, whose own ones must be skipped."""

ALL_UNREAD: Final = -1
"""The value of ``SUMMARY`` if every unread message notifies, and ``newest`` is one. It saves counting them again."""

_SINCE: Final = """coalesce((
    SELECT seq FROM messages INDEXED BY joins_and_leaves
    WHERE chat_id = mine.chat_id AND author = :user AND kind = 'join' AND seq > mine.read ORDER BY seq DESC LIMIT 1
), mine.read)"""
"""The later of the read marker and the member's latest join."""

_IS_NEWEST_UNREAD: Final = """
    newest.seq > mine.read AND newest.kind = 'text' AND newest.text != '' AND newest.author != :user
"""

_BEFORE_BROADCASTS: Final = f"""coalesce((
    SELECT seq {mentions.rows_after(mentions.EVERYONE, "since")} ORDER BY seq DESC LIMIT 1 OFFSET {MAX_BROADCASTS}
), since)"""

_IS_NOT_OWN: Final = f"""(
    (SELECT author FROM messages WHERE message_id = mentions.message_id) != :user
    OR {is_from_bot("mentions.chat_id", "mentions.seq")}
)"""

# SQLite merges the parts in the order of their index, and stops at the limit.
_SELECT_ADDRESSED: Final = f"""
    SELECT seq {mentions.rows_after(mentions.USERNAME, "since")}
    UNION SELECT seq {mentions.rows_after(mentions.replies_to(":user"), "since")}
    UNION SELECT seq {mentions.rows_after(mentions.EVERYONE, _BEFORE_BROADCASTS)} AND {_IS_NOT_OWN}
    ORDER BY seq DESC LIMIT {UNREAD_WINDOW}
"""

_FIRST_ADDRESSED: Final = f"iif(count(*) < {UNREAD_WINDOW}, min(seq), 0)"

_MAY_BE_ADDRESSED: Final = " OR ".join(
    f"EXISTS (SELECT 1 {mentions.rows_after(addressee, 'mine.read')})"
    for addressee in (mentions.USERNAME, mentions.replies_to(":user"), mentions.EVERYONE)
)
"""Spares most chats the merge and the search for the join."""


def _summary_of(select: str, first: str = "0") -> str:
    """Return SQL for the value of ``SUMMARY``, given a query for sequence numbers after ``since``."""
    return f"""(
        SELECT (
            SELECT json_array(min(total, {UNREAD_WINDOW}), first_seq, seq, message_id, {ID_AHEAD_MS})
            FROM (SELECT count(*) AS total, {first} AS first_seq, max(seq) AS last_seq FROM ({select}))
            CROSS JOIN messages ON chat_id = mine.chat_id AND seq = last_seq
        ) FROM (SELECT {_SINCE} AS since)
    )"""


SUMMARY: Final = f"""CASE
    WHEN mine.read >= mine.as_of OR mine.level = 'none' THEN NULL
    WHEN mine.level = 'all' OR mine.other_user THEN CASE
        WHEN {_IS_NEWEST_UNREAD} AND {_SINCE} = mine.read THEN {ALL_UNREAD}
        WHEN {unread.HAS_FEW} THEN {_summary_of(unread.select_few("since"))}
        ELSE {_summary_of(unread.select_newest("since"))}
    END
    WHEN {_MAY_BE_ADDRESSED} THEN {_summary_of(_SELECT_ADDRESSED, _FIRST_ADDRESSED)}
END"""
"""A JSON array with the number of messages that notify, ``first_addressed``, and the fields of the newest one's
``Activity``; NULL if there are none; or ``ALL_UNREAD``."""
