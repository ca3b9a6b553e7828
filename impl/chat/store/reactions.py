"""Maintains the totals of each message's reactions, so that reading them costs the same after any number of entries.

``reaction_entries`` has the undeleted entries. Adding or deleting one toggles its author's spelling in
``given_reactions`` and updates one row of ``reaction_totals``. Triggers do that, so that erasing many entries is one
statement. See ``impl.chat.store.derived``.

In all three tables, ``about`` is the number of the message, and ``reaction`` is what the spellings share.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from impl.chat.store.change_log import MessageRow
from impl.chat.store.statements import Insert
from impl.chat.text import normalize_reaction, reaction_key

MAX_CHARACTERS: Final = 32
"""The longest spelling. Earlier releases accepted longer reactions."""

MAX_USERS: Final = 10
"""The most users that are listed for one reaction. Files store this value in the triggers."""


def same_reaction(row: str) -> str:
    """Return an SQL condition: a row is about the same message and reaction as the outer ``row``."""
    return f"chat_id = {row}.chat_id AND about = {row}.about AND reaction = {row}.reaction"


def displayed_spelling(row: str) -> str:
    """Return SQL for the spelling in which the reaction of the outer ``row`` is shown."""
    return f"(SELECT spelling FROM reaction_entries WHERE {same_reaction(row)} ORDER BY selectors DESC, seq LIMIT 1)"


def _summary(row: str) -> str:
    """Return SQL for the columns ``first_seq``, ``text`` and ``users`` of the reaction in the outer ``row``.

    They hold the sequence number of its oldest entry, its displayed spelling, and a JSON array of the first
    ``MAX_USERS`` users who give it.
    """
    # The recursion jumps from one author to the next, so its cost does not depend on how many rows each has.
    return f"""
        (SELECT min(seq) FROM reaction_entries INDEXED BY reaction_entries_by_age WHERE {same_reaction(row)}),
        {displayed_spelling(row)},
        (
            WITH RECURSIVE listed (user_id) AS (
                SELECT 0
                UNION ALL
                SELECT (SELECT min(author) FROM given_reactions WHERE {same_reaction(row)} AND author > user_id)
                FROM listed WHERE user_id NOT NULL LIMIT 1 + {MAX_USERS}
            )
            SELECT json_group_array(user_id) FROM listed WHERE user_id > 0
        )
    """


def _toggle(row: str) -> str:
    """Return the body of a trigger that adds the reaction in ``row``, or takes it back if it is already given.

    ``row`` is "new" or "old". A user counts once, even with several spellings of a reaction, so the SQL has three
    parts: subtract the author from the total, toggle the spelling, and count the author again if any spelling remains.
    """
    key = f"{row}.chat_id, {row}.about, {row}.reaction"
    authors_rows = f"given_reactions WHERE {same_reaction(row)} AND author = {row}.author"
    return f"""
        INSERT INTO reaction_totals (chat_id, about, reaction, count) VALUES ({key}, 0)
        ON CONFLICT DO UPDATE SET count = count - EXISTS (SELECT 1 FROM {authors_rows});

        INSERT INTO given_reactions VALUES ({key}, {row}.author, {row}.spelling, 0)
        ON CONFLICT DO UPDATE SET is_repeated = 1;
        DELETE FROM {authors_rows} AND spelling = {row}.spelling AND is_repeated;

        UPDATE reaction_totals
        SET count = count + EXISTS (SELECT 1 FROM {authors_rows}), (first_seq, text, users) = ({_summary(row)})
        WHERE {same_reaction(row)};
        DELETE FROM reaction_totals WHERE {same_reaction(row)} AND count = 0;
    """


INDEXES: Final = {
    "reaction_entries_by_message": "reaction_entries (chat_id, about, seq)",
    "reaction_entries_by_age": "reaction_entries (chat_id, about, reaction, seq)",
    "reaction_entries_by_selectors": "reaction_entries (chat_id, about, reaction, selectors DESC, seq)",
    "reaction_totals_by_age": "reaction_totals (chat_id, about, first_seq)",
}

SCHEMA: Final = (
    """
    CREATE TABLE reaction_entries (
        message_id INTEGER PRIMARY KEY,
        chat_id    INTEGER NOT NULL,
        about      INTEGER NOT NULL,
        reaction   TEXT NOT NULL,
        seq        INTEGER NOT NULL,
        author     INTEGER NOT NULL,
        spelling   TEXT NOT NULL,
        selectors  INTEGER NOT NULL  -- how often the spelling selects the colored form of an emoji
    ) STRICT
    """,
    """
    CREATE TABLE given_reactions (
        chat_id     INTEGER NOT NULL,
        about       INTEGER NOT NULL,
        reaction    TEXT NOT NULL,
        author      INTEGER NOT NULL,
        spelling    TEXT NOT NULL,
        is_repeated INTEGER NOT NULL,  -- 1 only within a trigger, which then deletes the row
        PRIMARY KEY (chat_id, about, reaction, author, spelling)
    ) STRICT, WITHOUT ROWID
    """,
    """
    CREATE TABLE reaction_totals (
        chat_id   INTEGER NOT NULL,
        about     INTEGER NOT NULL,
        reaction  TEXT NOT NULL,
        count     INTEGER NOT NULL,  -- of users
        first_seq INTEGER,           -- of the oldest entry
        text      TEXT,              -- the displayed spelling
        users     TEXT,              -- a JSON array
        PRIMARY KEY (chat_id, about, reaction)
    ) STRICT, WITHOUT ROWID
    """,
    *(f"CREATE INDEX {name} ON {columns}" for name, columns in INDEXES.items()),
    f"CREATE TRIGGER reaction_added AFTER INSERT ON reaction_entries BEGIN {_toggle('new')} END",
    f"CREATE TRIGGER reaction_erased AFTER DELETE ON reaction_entries BEGIN {_toggle('old')} END",
)

DEFINITIONS: Final = {
    "given_reactions": (
        "SELECT * FROM given_reactions",
        "SELECT chat_id, about, reaction, author, spelling, 0 FROM reaction_entries",  # equal rows cancel out
    ),
    "reaction_totals": (
        "SELECT * FROM reaction_totals",
        f"""
        SELECT chat_id, about, reaction, count(DISTINCT author), {_summary("given")}
        FROM given_reactions AS given GROUP BY chat_id, about, reaction
        """,
    ),
}
"""The stored rows of the tables that the triggers maintain, and those that they must have."""

insert_entries: Final = Insert("reaction_entries", 8)


def entries_in(messages: Iterable[MessageRow]) -> Iterator[tuple[int | str, ...]]:
    """Yield the rows of ``reaction_entries`` for these rows of ``messages``."""
    for message_id, chat_id, seq, kind, author, _, text in messages:
        about, _, remark = text.partition(" ")
        if kind != "react" or not about.isdecimal():  # a damaged row may lack its target's sequence number
            continue
        spelling = _spelling_of(remark)
        if spelling:  # empty if the reaction was erased
            selectors = spelling.count("\ufe0f")  # U+FE0F selects the colored form of an emoji
            yield message_id, chat_id, int(about), reaction_key(spelling), seq, author, spelling, selectors


def _spelling_of(text: str) -> str:
    """Return a reaction's text, normalized and shortened to ``MAX_CHARACTERS``."""
    spelling = normalize_reaction(text)  # earlier releases stored any text
    if len(spelling) <= MAX_CHARACTERS:
        return spelling
    return spelling[: MAX_CHARACTERS - 1] + "\u2026"


def add(connection: sqlite3.Connection, messages: Iterable[MessageRow]) -> None:
    """Count the reactions among these rows of ``messages``."""
    insert_entries(connection, entries_in(messages))


def remove(connection: sqlite3.Connection, selection: str, values: Sequence[int]) -> None:
    """Stop counting the reactions that the SQL after ``FROM messages`` selects."""
    delete = f"DELETE FROM reaction_entries WHERE message_id IN (SELECT message_id FROM messages {selection})"
    connection.execute(delete, values)
