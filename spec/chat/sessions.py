"""Passwords and sessions: login, expiry, and the commands allowed in a session. See ``spec.chat.accounts``."""

from __future__ import annotations

from spec import chat
from spec.chat import Rejected, user_views
from spec.chat.account_types import (
    AccountQuery,
    AccountWrite,
    LogIn,
    MakeToken,
    Password,
    Reply,
    Session,
    SessionOpened,
    State,
)
from spec.chat.user_views import PersonalQuery, PersonalWrite

IDLE_MS = 30 * 24 * 60 * 60 * 1000
LIFETIME_MS = 180 * 24 * 60 * 60 * 1000

USE_STEP_MS = 60 * 60 * 1000
"""A use is noted if the last one that was noted is longer ago than this."""

MAX_SESSIONS = 50
"""The most sessions of one account. One more ends the session that was not used for longest."""

MAX_TOKENS = 50
"""The most tokens for programs of one account. One more is refused, and ends no other, which may still be in use."""


def lives(state: State, session: Session) -> bool:
    """Whether the session has not expired."""
    now_ms = state.chat.time_ms
    if session.scope:
        return not session.ends_ms or now_ms < session.ends_ms
    return now_ms - session.used_ms <= IDLE_MS and now_ms - session.opened_ms <= LIFETIME_MS


def covers(session: Session, asked: chat.Command | AccountWrite | AccountQuery | PersonalWrite | PersonalQuery) -> bool:
    """Whether this may be asked in the session: everything, except with the token of a program."""
    if not session.scope:
        return True
    if isinstance(asked, AccountWrite | AccountQuery | chat.CreateUser | user_views.SetProfile):
        return False
    if isinstance(asked, chat.Write | PersonalWrite) and session.scope != "write":
        return False
    if isinstance(asked, chat.LookUpUsers | chat.FindUser):  # who wrote the messages of a chat
        return True
    return session.only_chat in (0, getattr(asked, "chat_id", 0))


def used(state: State, session: Session) -> State:
    """Note a use, if the last one that was noted is long ago."""
    if state.chat.time_ms - session.used_ms <= USE_STEP_MS:
        return state
    now = session._replace(used_ms=state.chat.time_ms)
    return state._replace(sessions=tuple(now if s.session_id == session.session_id else s for s in state.sessions))


def log_in(state: State, command: LogIn) -> tuple[State, Reply]:
    """Open a session. If the user has too many then, those that were not used for longest end."""
    state = without_expired(state, command.user_id)
    mine = sorted(
        (s for s in state.sessions if s.user_id == command.user_id and not s.scope),
        key=lambda s: (s.used_ms, s.session_id),
    )
    for session in mine[: -(MAX_SESSIONS - 1)]:
        state = without(state, command.user_id, session.session_id)
    now_ms = state.chat.time_ms
    return opened(state, Session(0, command.user_id, command.secret, command.label, now_ms, now_ms), command)


def make_token(state: State, command: MakeToken) -> tuple[State, Reply]:
    """Open a session for a program."""
    known = next((s for s in state.sessions if s.secret == command.secret), None)
    if known is not None:
        return state, SessionOpened(known.session_id)
    state = without_expired(state, command.actor)
    if sum(1 for s in state.sessions if s.user_id == command.actor and s.scope) >= MAX_TOKENS:
        return state, Rejected("too-many-tokens", 0)
    now_ms = state.chat.time_ms
    scope = "write" if command.may_write else "read"
    ends_ms = now_ms + command.lasts_ms if command.lasts_ms else 0
    new = Session(0, command.actor, command.secret, command.label, now_ms, now_ms, scope, command.only_chat, ends_ms)
    return opened(state, new, command)


def opened(state: State, session: Session, command: LogIn | MakeToken) -> tuple[State, Reply]:
    """Add the session under a new id."""
    new_id = max(state.chat.last_id + 1, command.proposed_id)
    sessions = (*state.sessions, session._replace(session_id=new_id))
    return state._replace(chat=state.chat._replace(last_id=new_id), sessions=sessions), SessionOpened(new_id)


def without_expired(state: State, user_id: int) -> State:
    """Drop the user's sessions that have expired."""
    return state._replace(sessions=tuple(s for s in state.sessions if s.user_id != user_id or lives(state, s)))


def without(state: State, user_id: int, session_id: int) -> State:
    """The state without one session, if it is the user's."""
    kept = tuple(s for s in state.sessions if s.session_id != session_id or s.user_id != user_id)
    return state._replace(sessions=kept)


def without_others(state: State, user_id: int, session_id: int) -> State:
    """The state without the user's sessions, except one."""
    kept = tuple(s for s in state.sessions if s.user_id != user_id or s.session_id == session_id)
    return state._replace(sessions=kept)


def password_of(state: State, user_id: int) -> str:
    """The hash, or an empty text for a user without a password."""
    return next((p.password for p in state.passwords if p.user_id == user_id), "")


def with_password(state: State, user_id: int, password: str) -> State:
    others = tuple(p for p in state.passwords if p.user_id != user_id)
    return state._replace(passwords=(*others, Password(user_id, password)))
