"""Adds the schemas of formats 3 to 10 to a database: their tables, and the indexes that spare commands a table scan.

Each addition has its own transaction, so an interrupted migration continues at the next start. SQLite maintains the
additions under a release that does not know them, or they are rebuilt afterward, so they do not prevent a downgrade.
"""

import sqlite3
from collections.abc import Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Final

import structlog

from telegraft.impl.chat.store import bots, corrections, files
from telegraft.impl.chat.store.derived_tables import change_runs, reactions
from telegraft.impl.chat.store.sorting import sort_in
from telegraft.impl.chat.store.unread import TEXTS_BY_SEGMENT

HAS_TEXT: Final = """
    CASE WHEN kind = 'text' THEN text != ''
         WHEN kind IN ('reply', 'edit') THEN text != CAST(text AS INTEGER) || ' ' END
"""
"""An SQL condition: the message is a text, reply or edit that has not been erased. Files store it, and SQLite uses
their indexes only for queries with the same expression, so it must not change. It calls no function, because SQLite
would then keep a statement journal for every insert, which costs more than the indexes."""

IS_REACTION: Final = "kind = 'react' AND text != CAST(text AS INTEGER) || ' '"
"""An SQL condition like ``HAS_TEXT``: the message is a reaction that has not been erased."""

IS_REGISTRATION: Final = "+scope BETWEEN x'93a475736572' AND x'93a475736573'"
"""An SQL condition: the stored response's scope begins with "user". The ``+`` keeps SQLite from searching by it."""

PERIOD_SHIFT: Final = 18
"""Divides log time into periods of about four minutes, so that a query can skip the responses that have expired."""

FORMAT_3_SCHEMA: Final = {
    "texts_by_author": (f"CREATE INDEX texts_by_author ON messages (author) WHERE {HAS_TEXT}",),
    "edits_with_text": (
        f"CREATE INDEX edits_with_text ON messages (chat_id, CAST(text AS INTEGER)) WHERE kind = 'edit' AND {HAS_TEXT}",
        "DELETE FROM follows",  # has the mentions rebuilt, because earlier releases kept those of erased texts
    ),
    "joins_and_leaves": (
        "CREATE INDEX joins_and_leaves ON messages (chat_id, author, kind, seq) WHERE kind = 'join' OR kind = 'leave'",
    ),
    "markers_by_chat": ("CREATE INDEX markers_by_chat ON markers (chat_id)",),
    "registrations": (
        f"CREATE INDEX registrations ON answers (time_ms >> {PERIOD_SHIFT}, scope) WHERE {IS_REGISTRATION}",
    ),
    "owners": ("CREATE INDEX owners ON roles (chat_id) WHERE role = 'owner'",),
    # Finds the chats that a user can leave. ``is_direct`` is a hint: it stays 0 in rows that an earlier release adds.
    "leavable": (
        "ALTER TABLE members ADD COLUMN is_direct INTEGER NOT NULL DEFAULT 0",
        "UPDATE members SET is_direct = 1 WHERE chat_id IN (SELECT chat_id FROM direct_chats)",
        """
        CREATE TRIGGER direct_chat_opened AFTER INSERT ON direct_chats
        BEGIN UPDATE members SET is_direct = 1 WHERE chat_id = new.chat_id; END
        """,
        "CREATE INDEX leavable ON members (user_id, chat_id) WHERE NOT is_direct",
    ),
    # The private chats whose members count as guests without a row in ``guests``, which they get when they leave.
    "implicit_guests": ("CREATE TABLE implicit_guests (chat_id INTEGER PRIMARY KEY) STRICT",),
}
"""The statements of each addition, by the name of the index or table that they create."""

FORMAT_5_SCHEMA: Final = {
    "texts_by_segment": (TEXTS_BY_SEGMENT,),
    "reactions_by_author": (f"CREATE INDEX reactions_by_author ON messages (author) WHERE {IS_REACTION}",),
    "bans": (
        """
        CREATE TABLE bans (
            chat_id INTEGER NOT NULL,
            user_id INTEGER NOT NULL,
            PRIMARY KEY (chat_id, user_id)
        ) STRICT, WITHOUT ROWID
        """,
    ),
    # The invitations that are neither accepted, declined nor revoked.
    "invitations": (
        """
        CREATE TABLE invitations (
            chat_id    INTEGER NOT NULL,
            user_id    INTEGER NOT NULL,
            invited_by INTEGER NOT NULL,
            PRIMARY KEY (chat_id, user_id)
        ) STRICT, WITHOUT ROWID
        """,
        "CREATE INDEX invitations_by_user ON invitations (user_id, chat_id)",
    ),
    # The chats that members have muted. A row ends with the membership.
    "mutes": (
        """
        CREATE TABLE mutes (
            user_id INTEGER NOT NULL,
            chat_id INTEGER NOT NULL,
            PRIMARY KEY (user_id, chat_id)
        ) STRICT, WITHOUT ROWID
        """,
        """
        CREATE TRIGGER membership_ended AFTER DELETE ON members
        BEGIN DELETE FROM mutes WHERE user_id = old.user_id AND chat_id = old.chat_id; END
        """,
    ),
    # The last password reset code of each user.
    "reset_codes": (
        """
        CREATE TABLE reset_codes (
            user_id INTEGER PRIMARY KEY,
            secret  TEXT NOT NULL,    -- a digest of the code
            ends_ms INTEGER NOT NULL  -- log time; 0 once the password has changed
        ) STRICT
        """,
        """
        CREATE TRIGGER user_deleted AFTER DELETE ON users
        BEGIN DELETE FROM reset_codes WHERE user_id = old.user_id; END
        """,
    ),
    # The chats that are not in ``private_chats``, so that listing them skips no rows. Derived, not replicated.
    "open_chats": (
        "CREATE TABLE open_chats (chat_id INTEGER PRIMARY KEY) STRICT",
        "INSERT INTO open_chats SELECT chat_id FROM chats WHERE chat_id NOT IN (SELECT chat_id FROM private_chats)",
        "CREATE TRIGGER chat_created AFTER INSERT ON chats BEGIN INSERT INTO open_chats VALUES (new.chat_id); END",
        """
        CREATE TRIGGER chat_made_private AFTER INSERT ON private_chats
        BEGIN DELETE FROM open_chats WHERE chat_id = new.chat_id; END
        """,
    ),
}

FORMAT_6_SCHEMA: Final[dict[str, tuple[str, ...]]] = {
    # The digests of the nodes' claim secrets, besides that in ``claims``.
    "offered_claims": ("CREATE TABLE offered_claims (claim TEXT NOT NULL PRIMARY KEY) STRICT, WITHOUT ROWID",),
    "clock_corrections": (corrections.SCHEMA,),
    # ``telegraft.impl.chat.store.derived_tables.derived`` fills these two.
    "change_runs": (change_runs.SCHEMA,),
    "reaction_entries": reactions.SCHEMA,
    # Overrides the scope in ``programs``. Earlier releases would let a token with any scope in that table read.
    "narrow_scopes": (
        "CREATE TABLE narrow_scopes (session_id INTEGER PRIMARY KEY, narrow_scope TEXT NOT NULL) STRICT",
        """
        CREATE TRIGGER narrow_token_ended AFTER DELETE ON sessions
        BEGIN DELETE FROM narrow_scopes WHERE session_id = old.session_id; END
        """,
    ),
    "invitations_by_inviter": ("CREATE INDEX invitations_by_inviter ON invitations (chat_id, invited_by, user_id)",),
    # What each pending invitation replaced; see ``telegraft.impl.chat.rules.admission``.
    "replaced_invitations": (
        """
        CREATE TABLE replaced_invitations (
            chat_id    INTEGER NOT NULL,
            user_id    INTEGER NOT NULL,
            invited_by INTEGER NOT NULL,
            PRIMARY KEY (chat_id, user_id, invited_by)
        ) STRICT, WITHOUT ROWID
        """,
        "CREATE INDEX replaced_by_inviter ON replaced_invitations (chat_id, invited_by, user_id)",
        """
        CREATE TRIGGER invitation_ended AFTER DELETE ON invitations
        BEGIN DELETE FROM replaced_invitations WHERE chat_id = old.chat_id AND user_id = old.user_id; END
        """,
    ),
    # These two end a reset code with its issuer's role; see ``telegraft.impl.chat.rules.reset_codes``.
    "reset_code_issuers": (
        """
        CREATE TABLE reset_code_issuers (
            user_id INTEGER PRIMARY KEY,
            issuer  INTEGER NOT NULL,
            tenure  INTEGER NOT NULL
        ) STRICT
        """,
        """
        CREATE TRIGGER reset_code_deleted AFTER DELETE ON reset_codes
        BEGIN DELETE FROM reset_code_issuers WHERE user_id = old.user_id; END
        """,
    ),
    "tenures": ("CREATE TABLE tenures (issuer INTEGER PRIMARY KEY, tenure INTEGER NOT NULL) STRICT",),
}

FORMAT_9_SCHEMA: Final[dict[str, tuple[str, ...]]] = {
    "files": files.SCHEMA,
    "bot_messages": (bots.SCHEMA,),
    # The chats in which every message notifies a member who has not muted them. A row ends with the membership.
    "followed_chats": (
        """
        CREATE TABLE followed_chats (
            user_id INTEGER NOT NULL,
            chat_id INTEGER NOT NULL,
            PRIMARY KEY (user_id, chat_id)
        ) STRICT, WITHOUT ROWID
        """,
        """
        CREATE TRIGGER followed_chat_left AFTER DELETE ON members
        BEGIN DELETE FROM followed_chats WHERE user_id = old.user_id AND chat_id = old.chat_id; END
        """,
    ),
    "push_subscriptions": (
        """
        CREATE TABLE push_subscriptions (
            session_id INTEGER PRIMARY KEY,
            endpoint   TEXT NOT NULL UNIQUE,
            p256dh     TEXT NOT NULL,
            auth       TEXT NOT NULL,
            server_key TEXT NOT NULL,
            position   INTEGER NOT NULL
        ) STRICT
        """,
        """
        CREATE TRIGGER subscribed_session_ended AFTER DELETE ON sessions
        BEGIN DELETE FROM push_subscriptions WHERE session_id = old.session_id; END
        """,
    ),
    "join_links": (
        """
        CREATE TABLE join_links (
            link_id  INTEGER PRIMARY KEY,
            issuer   INTEGER NOT NULL,
            secret   TEXT NOT NULL UNIQUE,  -- a digest
            label    TEXT NOT NULL,
            chat_ids TEXT NOT NULL,         -- a JSON array
            ends_ms  INTEGER NOT NULL,      -- clock time
            uses     INTEGER NOT NULL
        ) STRICT
        """,
    ),
}

FORMAT_10_SCHEMA: Final[dict[str, tuple[str, ...]]] = {
    # Overrides the scope in ``programs``. Earlier releases would let a token with a new ``narrow_scope`` read chats.
    "backup_tokens": (
        "CREATE TABLE backup_tokens (session_id INTEGER PRIMARY KEY) STRICT",
        """
        CREATE TRIGGER backup_token_ended AFTER DELETE ON sessions
        BEGIN DELETE FROM backup_tokens WHERE session_id = old.session_id; END
        """,
    ),
    "invites": ("CREATE INDEX invites ON messages (chat_id, text, author) WHERE kind = 'invite'",),
}

FORMAT_12_SCHEMA: Final[dict[str, tuple[str, ...]]] = {
    # Has its row if an administrator has opened registration.
    "opened_registration": ("CREATE TABLE opened_registration (only_row INTEGER PRIMARY KEY) STRICT",),
    # Claims that do not make login mandatory, unlike those in ``offered_claims``.
    "standby_claims": ("CREATE TABLE standby_claims (claim TEXT NOT NULL PRIMARY KEY) STRICT, WITHOUT ROWID",),
    # The newest version of the rules in the log, from version 10 on; at most one row.
    "adopted_rules": ("CREATE TABLE adopted_rules (version INTEGER PRIMARY KEY) STRICT",),
}

FORMAT_13_SCHEMA: Final[dict[str, tuple[str, ...]]] = {
    # These two find the invitations that a user has sent to any chat. Earlier releases need those of format 6.
    "sent_invitations": ("CREATE INDEX sent_invitations ON invitations (invited_by, chat_id, user_id)",),
    "sent_replaced": ("CREATE INDEX sent_replaced ON replaced_invitations (invited_by, chat_id, user_id)",),
}

ADDITIONS: Final[dict[int, Mapping[str, Sequence[str]]]] = {
    3: FORMAT_3_SCHEMA,
    5: FORMAT_5_SCHEMA,
    6: FORMAT_6_SCHEMA,
    9: FORMAT_9_SCHEMA,
    10: FORMAT_10_SCHEMA,
    12: FORMAT_12_SCHEMA,
    13: FORMAT_13_SCHEMA,
}
"""The additions of each format."""

REPLACEMENTS: Final[dict[int, Mapping[str, Sequence[str]]]] = {
    8: {"reaction_taken_back": ("DROP TRIGGER reaction_added", "DROP TRIGGER reaction_erased", *reactions.TRIGGERS)},
}
"""Like ``ADDITIONS``, but only for files in which an earlier release has made an addition in its older form."""

log = structlog.get_logger()


def migrate(connection: sqlite3.Connection, folder: Path) -> None:
    """Create the tables and indexes that a database of an earlier format lacks, each in its own transaction.

    ``folder`` holds the temporary files for sorting. No transaction may be open. Raises ``sqlite3.Error``.
    """
    for version, schema in sorted([*ADDITIONS.items(), *REPLACEMENTS.items()], key=itemgetter(0)):
        present = {name for (name,) in connection.execute("SELECT name FROM sqlite_schema")}
        missing = [name for name in schema if name not in present]
        if not missing:
            continue

        sort_in(connection, folder)
        for number, name in enumerate(missing, 1):
            log.info(f"upgrading the database to format {version}", creating=name, step=number, steps=len(missing))
            with connection:
                for statement in ("BEGIN", *schema[name]):
                    connection.execute(statement)
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        log.info(f"upgraded the database to format {version}")
