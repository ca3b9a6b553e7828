"""Authentication: passwords, sessions and administrators, in the tables of the state.

Theory of operation
-------------------
The executable specification of accounts defines the commands, and explains sessions, secrets and administrators; this
module is compared with it in lockstep. Each command and each query first passes ``refuse_caller``. The other methods
carry out or answer one command each, as in ``impl.chat.rules.chats``.

Nearly every command of a client needs its session, so ``Known`` caches the sessions in use. A statement that deletes
sessions clears that cache: log-outs are rare.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, get_args

from sqlite_utils import Database

from impl.chat.commands import (
    Account,
    AccountQuery,
    AccountWrite,
    AskForSessions,
    CatchUp,
    ClaimAdministration,
    CreateUser,
    Done,
    EndOtherSessions,
    EndSession,
    FindAccount,
    FindSession,
    FindUser,
    ListSessions,
    LogIn,
    LookUpUsers,
    MakeToken,
    MayOperate,
    PersonalWrite,
    PlainQuery,
    PlainWrite,
    Register,
    Rejected,
    ResetPassword,
    Session,
    SessionOpened,
    Sessions,
    SetAdministrator,
    SetPassword,
    SetProfile,
    SetRegistration,
    Transaction,
    UseSession,
)
from impl.chat.store.applied_progress import Progress, storable
from impl.chat.store.cache import Known
from impl.chat.store.database import mark_format_2
from impl.chat.subscriptions.change_log import News

IDLE_MS: Final = 30 * 24 * 60 * 60 * 1000
"""A session ends after this log time without a use."""

LIFETIME_MS: Final = 180 * 24 * 60 * 60 * 1000
"""The greatest age of a session, in log time."""

USE_STEP_MS: Final = 60 * 60 * 1000
"""The least time between two recorded uses of a session."""

MAX_SESSIONS: Final = 50
"""Sessions of one account. One more ends the least recently used one."""

MAX_TOKENS: Final = 50
"""Program tokens of one account. One more is refused: no program would notice that its token has ended."""

EVERY_NAME: Final = "*"
"""Stands in the table ``closed_names``, among digests of names, while registration is closed: nobody gets any name."""

OPEN_TO_ALL: Final = frozenset({Register, LogIn, UseSession, AskForSessions, FindAccount, FindSession})
"""Commands and queries that precede a session, or look one up. The API offers none of them directly."""

FOR_PEOPLE: Final = frozenset(get_args(AccountWrite | AccountQuery | CreateUser | SetProfile))
"""Commands and queries that the token of no program permits."""

WITH_EFFECT: Final = frozenset(get_args(Transaction | PersonalWrite))
"""Commands that only a token for writing permits."""

SELECT_SESSION: Final = """
    SELECT session_id, user_id, secret, label, opened_ms, used_ms,
           coalesce(scope, ''), coalesce(only_chat, 0), coalesce(ends_ms, 0)
    FROM sessions LEFT JOIN programs USING (session_id)
"""


class AccountRules:
    """A part of ``ChatRules``, which begins transactions and knows the time."""

    database: Database
    news: News
    needs_sessions: bool
    """Whether callers have to log in; otherwise the user id in a request is trusted. Once set, it stays set."""
    claim: str
    """The digest of the secret that makes a user the first administrator; empty if there is nothing to claim."""
    _progress: Progress
    _known: Known

    # --- callers -----------------------------------------------------------------------------------------------

    def refuse_caller(self, now_ms: int, session_id: int, asked: PlainWrite | PlainQuery) -> Rejected | None:
        """The reason to refuse this caller, or None. ``session_id`` is 0 for a request without a session."""
        if not session_id:
            needed = self.needs_sessions and type(asked) not in OPEN_TO_ALL
            return Rejected("session-needed", 0) if needed else None
        session = self._session(session_id)
        if session is None or not lives(session, now_ms) or getattr(asked, "actor", session.user_id) != session.user_id:
            return Rejected("session-ended", 0)
        return None if covers(session, asked) else Rejected("out-of-scope", 0)

    def note_use(self, now_ms: int, session_id: int) -> None:
        """Record the use of an open session, at most once in ``USE_STEP_MS``."""
        session = self._session(session_id)
        if session is None or now_ms - session.used_ms <= USE_STEP_MS:
            return
        self.database.conn.execute("UPDATE sessions SET used_ms = ? WHERE session_id = ?", (now_ms, session_id))
        del self._known.sessions[session_id]

    def has_sessions(self) -> bool:
        """Whether anybody has a session, be it an expired one."""
        (found,) = self.database.conn.execute("SELECT EXISTS (SELECT 1 FROM sessions)").fetchone()
        return bool(found)

    def _session(self, session_id: int) -> Session | None:
        session = self._known.sessions.get(session_id)
        if session is None:
            select = f"{SELECT_SESSION} WHERE session_id = ?"
            row = self.database.conn.execute(select, (storable(session_id),)).fetchone()
            if row is not None:
                session = Session(*row)
                self._known.remember_session(session)
        return session

    def _administrators(self) -> frozenset[int]:
        if self._known.administrators is None:
            rows = self.database.conn.execute("SELECT user_id FROM administrators")
            self._known.administrators = frozenset(user_id for (user_id,) in rows)
        return self._known.administrators

    def look_for_administrators(self) -> None:
        """Set ``needs_sessions`` and ``claim`` by the tables, for a state that was opened or installed."""
        self.claim = next((claim for (claim,) in self.database.conn.execute("SELECT claim FROM claims")), "")
        self.needs_sessions = bool(self.claim or self._administrators())

    # --- writing commands --------------------------------------------------------------------------------------

    def _log_in(self, progress: Progress, command: LogIn, _session_id: int) -> Rejected | SessionOpened:
        if not command.password or self._password(command.user_id) != command.password:
            return Rejected("password-changed", 0)
        known = self._opened_before(command.secret)
        if known is not None:
            return known
        living = self._without_expired(progress.time_ms, command.user_id)
        mine = sorted(
            (session for session in living if not session.scope), key=lambda one: (one.used_ms, one.session_id)
        )
        for session in mine[: -(MAX_SESSIONS - 1)]:
            self._end("session_id = :session_id", {"session_id": session.session_id})
        now_ms = progress.time_ms
        new = Session(0, command.user_id, command.secret, command.label, now_ms, now_ms)
        return self._open(progress, new, command.proposed_id)

    def _make_token(self, progress: Progress, command: MakeToken, _session_id: int) -> Rejected | SessionOpened:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        known = self._opened_before(command.secret)
        if known is not None:
            return known
        living = self._without_expired(progress.time_ms, command.actor)
        if sum(1 for session in living if session.scope) >= MAX_TOKENS:
            return Rejected("too-many-tokens", 0)
        now_ms = progress.time_ms
        new = Session(
            0,
            command.actor,
            command.secret,
            command.label,
            now_ms,
            now_ms,
            scope="write" if command.may_write else "read",
            only_chat=storable(command.only_chat),
            ends_ms=now_ms + command.lasts_ms if command.lasts_ms else 0,
        )
        return self._open(progress, new, command.proposed_id)

    def _opened_before(self, secret: str) -> SessionOpened | None:
        """The answer to a repeated command: the session that it has opened before. None for a new command."""
        row = self.database.conn.execute("SELECT session_id FROM sessions WHERE secret = ?", (secret,)).fetchone()
        return None if row is None else SessionOpened(row[0])

    def _without_expired(self, now_ms: int, user_id: int) -> tuple[Session, ...]:
        """End the user's sessions that have expired. Returns the others."""
        mine = self._sessions_of(user_id)
        for session in mine:
            if not lives(session, now_ms):
                self._end("session_id = :session_id", {"session_id": session.session_id})
        return tuple(session for session in mine if lives(session, now_ms))

    def _open(self, progress: Progress, session: Session, proposed_id: int) -> SessionOpened:
        """Add the session under a new id."""
        new_id = progress.next_id(proposed_id)
        connection = self.database.conn
        connection.execute(
            "INSERT INTO sessions (session_id, user_id, secret, label, opened_ms, used_ms) VALUES (?, ?, ?, ?, ?, ?)",
            (new_id, session.user_id, session.secret, session.label, session.opened_ms, session.used_ms),
        )
        if session.scope:
            connection.execute(
                "INSERT INTO programs (session_id, scope, only_chat, ends_ms) VALUES (?, ?, ?, ?)",
                (new_id, session.scope, session.only_chat, session.ends_ms),
            )
            mark_format_2(connection)
        progress.last_id = new_id
        return SessionOpened(new_id)

    def _use_session(self, progress: Progress, command: UseSession, _session_id: int) -> Done:
        session = self._session(command.session_id)
        if session is not None and lives(session, progress.time_ms):
            self.note_use(progress.time_ms, command.session_id)
        return Done()

    def _set_password(self, _progress: Progress, command: SetPassword, session_id: int) -> Rejected | Done:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        now = self._password(command.actor)
        if now == command.password:
            return Done()
        if now != command.before:
            return Rejected("password-changed", 0)
        self._save_password(command.actor, command.password)
        self._end_others(command.actor, session_id)
        return Done()

    def _reset_password(self, _progress: Progress, command: ResetPassword, _session_id: int) -> Rejected | Done:
        if self.needs_sessions and command.actor not in self._administrators():
            return Rejected("not-an-administrator", 0)
        if not self._user_exists(command.user_id):
            return Rejected("unknown-user", 0)
        self._save_password(command.user_id, command.password)
        self._end_others(command.user_id, 0)
        return Done()

    def _end_session(self, _progress: Progress, command: EndSession, _session_id: int) -> Rejected | Done:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        self._end(
            "user_id = :user_id AND session_id = :session_id",
            {"user_id": command.actor, "session_id": storable(command.session_id)},
        )
        return Done()

    def _end_other_sessions(self, _progress: Progress, command: EndOtherSessions, session_id: int) -> Rejected | Done:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        self._end_others(command.actor, session_id)
        return Done()

    def _end_others(self, user_id: int, session_id: int) -> None:
        self._end("user_id = :user_id AND session_id != :session_id", {"user_id": user_id, "session_id": session_id})

    def _end(self, which: str, values: dict[str, int]) -> None:
        users = self.database.conn.execute(f"DELETE FROM sessions WHERE {which} RETURNING user_id", values).fetchall()
        self._known.sessions.clear()
        if self.news.is_wanted:
            for (user_id,) in users:
                self.news.logged_out(user_id)

    def _set_administrator(self, _progress: Progress, command: SetAdministrator, _session_id: int) -> Rejected | Done:
        administrators = self._administrators()
        if self.needs_sessions and command.actor not in administrators:
            return Rejected("not-an-administrator", 0)
        if command.is_one:
            if not self._password(command.user_id):
                return Rejected("no-password", 0)
            statement = "INSERT OR IGNORE INTO administrators (user_id) VALUES (?)"
        elif administrators == {command.user_id}:
            return Rejected("last-administrator", 0)
        else:
            statement = "DELETE FROM administrators WHERE user_id = ?"
        self.database.conn.execute(statement, (storable(command.user_id),))
        self._known.administrators = None
        self.needs_sessions = self.needs_sessions or command.is_one
        return Done()

    def _set_registration(self, _progress: Progress, command: SetRegistration, _session_id: int) -> Rejected | Done:
        if command.actor not in self._administrators():
            return Rejected("not-an-administrator", 0)
        connection = self.database.conn
        if command.is_open:
            connection.execute("DELETE FROM closed_names WHERE name = ?", (EVERY_NAME,))
        else:
            connection.execute("INSERT OR IGNORE INTO closed_names (name) VALUES (?)", (EVERY_NAME,))
            mark_format_2(connection)
        return Done()

    def _is_closed_for(self, session_id: int) -> bool:
        """Whether registration is closed, for all but administrators, and this session is not that of one."""
        row = self.database.conn.execute("SELECT 1 FROM closed_names WHERE name = ?", (EVERY_NAME,)).fetchone()
        session = self._session(session_id) if row is not None and session_id else None
        return row is not None and (session is None or session.user_id not in self._administrators())

    def _ask_for_sessions(self, progress: Progress, command: AskForSessions, _session_id: int) -> Rejected | Done:
        connection = self.database.conn
        if not progress.last_id and not self.needs_sessions:
            connection.execute("INSERT INTO claims (claim) VALUES (?)", (command.claim,))
            mark_format_2(connection)
            self.claim = command.claim
            self.needs_sessions = True
        return Done() if self.claim == command.claim else Rejected("wrong-claim", 0)

    def _claim_administration(
        self, _progress: Progress, command: ClaimAdministration, _session_id: int
    ) -> Rejected | Done:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        if not command.claim or command.claim != self.claim:
            return Rejected("wrong-claim", 0)
        connection = self.database.conn
        connection.execute("DELETE FROM claims")
        self.claim = ""
        connection.execute("INSERT INTO administrators (user_id) VALUES (?)", (command.actor,))
        self._known.administrators = None
        return Done()

    # --- queries -----------------------------------------------------------------------------------------------

    def _find_account(self, query: FindAccount) -> Rejected | Account:
        row = self.database.conn.execute(
            "SELECT user_id, password FROM users LEFT JOIN passwords USING (user_id) WHERE username = ?",
            (query.username,),
        ).fetchone()
        return Rejected("unknown-user", 0) if row is None else Account(row[0], row[1] or "")

    def _find_session(self, query: FindSession) -> Sessions:
        session = self._session(query.session_id)
        return self._living(() if session is None else (session,))

    def _list_sessions(self, query: ListSessions) -> Sessions:
        return self._living(self._sessions_of(query.actor))

    def _living(self, sessions: Iterable[Session]) -> Sessions:
        now_ms = self._progress.time_ms
        return Sessions(tuple(session for session in sessions if lives(session, now_ms)), now_ms)

    def _sessions_of(self, user_id: int) -> tuple[Session, ...]:
        """All sessions of the user, including expired ones."""
        rows = self.database.conn.execute(
            f"{SELECT_SESSION} WHERE user_id = ? ORDER BY session_id", (storable(user_id),)
        )
        return tuple(Session(*row) for row in rows)

    def _may_operate(self, query: MayOperate) -> Rejected | Done:
        administrators = self._administrators()
        allowed = not self.needs_sessions or query.actor in administrators
        return Done() if allowed else Rejected("not-an-administrator", 0)

    # --- looking things up -------------------------------------------------------------------------------------

    def _user_exists(self, user_id: int) -> bool:
        row = self.database.conn.execute("SELECT 1 FROM users WHERE user_id = ?", (storable(user_id),)).fetchone()
        return row is not None

    def _password(self, user_id: int) -> str:
        """The hash, or an empty text for a user without a password."""
        row = self.database.conn.execute(
            "SELECT password FROM passwords WHERE user_id = ?", (storable(user_id),)
        ).fetchone()
        return "" if row is None else row[0]

    def _save_password(self, user_id: int, password: str) -> None:
        self.database.conn.execute(
            "INSERT OR REPLACE INTO passwords (user_id, password) VALUES (?, ?)", (user_id, password)
        )
        mark_format_2(self.database.conn)


def lives(session: Session, now_ms: int) -> bool:
    """Whether the session has not expired."""
    if session.scope:
        return not session.ends_ms or now_ms < session.ends_ms
    return now_ms - session.used_ms <= IDLE_MS and now_ms - session.opened_ms <= LIFETIME_MS


def covers(session: Session, asked: PlainWrite | PlainQuery) -> bool:
    """Whether the session permits this. The token of a program has limits; any other session permits everything."""
    if not session.scope:
        return True
    if type(asked) in FOR_PEOPLE:
        return False
    if type(asked) in WITH_EFFECT and session.scope != "write":
        return False
    if isinstance(asked, LookUpUsers | FindUser):  # names the authors of a chat's messages
        return True
    return session.only_chat in (0, asked.only_chat if isinstance(asked, CatchUp) else getattr(asked, "chat_id", 0))
