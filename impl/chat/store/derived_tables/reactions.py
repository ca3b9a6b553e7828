"""Maintains the totals of each message's reactions, so that reading them costs the same after any number of entries.

``reaction_entries`` has the undeleted entries. Adding or deleting one toggles its author's spelling in
``given_reactions`` and updates one row of ``reaction_totals``. Triggers do that, so that erasing many entries is one
statement. See ``telegraft.impl.chat.store.derived_tables.derived``.

In all three tables, ``about`` is the number of the message, and ``reaction`` is what the spellings share.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from telegraft.impl.chat.store.change_log import MessageRow
from telegraft.impl.chat.store.statements import Insert
from telegraft.impl.chat.text import normalize_reaction, reaction_key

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


def _first_seq(row: str) -> str:
    """Return SQL for the sequence number of the oldest entry of the reaction in the outer ``row``."""
    return f"(SELECT min(seq) FROM reaction_entries INDEXED BY reaction_entries_by_age WHERE {same_reaction(row)})"


def _first_users(row: str) -> str:
    """Return SQL for a JSON array of the first ``MAX_USERS`` users who give the reaction in the outer ``row``."""
    # The recursion jumps from one author to the next, so its cost does not depend on how many rows each has.
    return f"""(
        WITH RECURSIVE listed (user_id) AS (
            SELECT 0
            UNION ALL
            SELECT (SELECT min(author) FROM given_reactions WHERE {same_reaction(row)} AND author > user_id)
            FROM listed WHERE user_id NOT NULL LIMIT 1 + {MAX_USERS}
        )
        SELECT json_group_array(user_id) FROM listed WHERE user_id > 0
    )"""


def _users_with(author: str) -> str:
    """Return SQL for the column ``users`` with ``author`` in its place, which is cheaper than ``_first_users``."""
    return f"""CASE
        WHEN {author} <= json_extract(users, '$[#-1]') THEN (
            SELECT json_group_array(value) FROM (
                SELECT value FROM json_each(users) WHERE value < {author}
                UNION ALL SELECT {author}
                UNION ALL SELECT value FROM json_each(users) WHERE value > {author}
                LIMIT {MAX_USERS}
            )
        )
        WHEN count < {MAX_USERS} THEN rtrim(users, ']') || ',' || {author} || ']'
        ELSE users
    END"""


def _gives_none(row: str) -> str:
    """Return SQL that is 1 if the author of ``row`` gives no spelling of its reaction, and otherwise 0."""
    return f"(NOT EXISTS (SELECT 1 FROM given_reactions WHERE {same_reaction(row)} AND author = {row}.author))"


def _toggle(row: str) -> str:
    """Return the body of a trigger that adds the reaction in ``row``, or takes it back if it is already given.

    ``row`` is "new" or "old". The author is counted first, but only once for all spellings. If the author has already
    given this spelling, the second statement then fires ``reaction_taken_back``.
    """
    key = f"{row}.chat_id, {row}.about, {row}.reaction"
    # Setting ``first_seq`` rewrites an index entry, and a new entry is never older than the others.
    set_age = "first_seq = excluded.first_seq," if row == "old" else ""
    return f"""
        INSERT INTO reaction_totals
        VALUES ({key}, 1, {_first_seq(row)}, {displayed_spelling(row)}, '[' || {row}.author || ']')
        ON CONFLICT DO UPDATE
        SET count = count + {_gives_none(row)}, {set_age} text = excluded.text, users = {_users_with(f"{row}.author")};

        INSERT INTO given_reactions VALUES ({key}, {row}.author, {row}.spelling, 0)
        ON CONFLICT DO UPDATE SET is_repeated = 1;
    """


TRIGGERS: Final = (
    f"CREATE TRIGGER reaction_added AFTER INSERT ON reaction_entries BEGIN {_toggle('new')} END",
    f"CREATE TRIGGER reaction_erased AFTER DELETE ON reaction_entries BEGIN {_toggle('old')} END",
    f"""
    CREATE TRIGGER reaction_taken_back AFTER UPDATE OF is_repeated ON given_reactions BEGIN
        DELETE FROM given_reactions WHERE {same_reaction("new")} AND author = new.author AND spelling = new.spelling;
        UPDATE reaction_totals SET count = count - {_gives_none("new")}, users = {_first_users("new")}
        WHERE {same_reaction("new")};
        DELETE FROM reaction_totals WHERE {same_reaction("new")} AND count = 0;
    END
    """,
)
"""They write the same rows as the slower triggers of formats 6 and 7, so those releases work with them too."""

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
    *TRIGGERS,
)

DEFINITIONS: Final = {
    "given_reactions": (
        "SELECT * FROM given_reactions",
        "SELECT chat_id, about, reaction, author, spelling, 0 FROM reaction_entries",  # equal rows cancel out
    ),
    "reaction_totals": (
        "SELECT * FROM reaction_totals",
        f"""
        SELECT chat_id, about, reaction, count(DISTINCT author),
               {_first_seq("given")}, {displayed_spelling("given")}, {_first_users("given")}
        FROM given_reactions AS given GROUP BY chat_id, about, reaction
        """,
    ),
}
"""The stored rows of the tables that the triggers maintain, and those that they must have."""

insert_entries: Final = Insert("reaction_entries", 8)


def entries_in(messages: Iterable[MessageRow]) -> Iterator[tuple[int | str, ...]]:
    """Yield the rows of ``reaction_entries`` for these rows of ``messages``."""
    last_remark = None
    for message_id, chat_id, seq, kind, author, _, text in messages:
        about, _, remark = text.partition(" ")
        if kind != "react" or not about.isdecimal():  # a damaged row may lack its target's sequence number
            continue
        if remark != last_remark:  # reactions often repeat the one before
            last_remark = remark
            spelling = _spelling_of(remark)
            reaction = reaction_key(spelling)
            selectors = spelling.count("\ufe0f")  # U+FE0F selects the colored form of an emoji
        if spelling:  # empty if the reaction was erased
            yield message_id, chat_id, int(about), reaction, seq, author, spelling, selectors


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
