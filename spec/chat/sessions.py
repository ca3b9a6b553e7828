"""Passwords and sessions: login, expiry, reset codes, and the scopes of tokens. See ``spec.chat.accounts``."""

from __future__ import annotations

from spec import chat
from spec.chat import Rejected, user_views
from spec.chat.account_types import (
    UNKNOWN_ISSUER,
    AccountQuery,
    AccountWrite,
    Done,
    EndOtherSessions,
    EndSession,
    FindSession,
    IssueResetCode,
    ListSessions,
    LogIn,
    MakeToken,
    Password,
    RedeemResetCode,
    Reply,
    Request,
    ResetCode,
    ResetPassword,
    Session,
    SessionOpened,
    Sessions,
    SetPassword,
    State,
    UseSession,
)
from spec.chat.user_views import PersonalWrite

IDLE_MS = 30 * 24 * 60 * 60 * 1000
LIFETIME_MS = 180 * 24 * 60 * 60 * 1000

USE_STEP_MS = 60 * 60 * 1000
"""A use is recorded only if the last recorded one is older than this."""

MAX_SESSIONS = 50
"""Maximum login sessions per account. A further login ends the least recently used one."""

NO_CHAT = -1
"""What a token is limited to if the requested chat id is out of range. 0 would mean all chats."""

MAX_TOKENS = 50
"""Maximum API tokens per account. A further one is rejected, since the others may still be in use."""

RESET_CODE_MS = 24 * 60 * 60 * 1000
"""The lifetime of a password reset code."""


def is_open(state: State, session: Session) -> bool:
    """Return whether the session has not expired."""
    now_ms = state.chat.time_ms
    if session.scope:
        return not session.ends_ms or now_ms < session.ends_ms
    return now_ms - session.used_ms <= IDLE_MS and now_ms - session.opened_ms <= LIFETIME_MS


def open_session(state: State, session_id: int) -> Session | None:
    """Return the session with this id, unless it has ended or expired."""
    return next((s for s in state.sessions if s.session_id == session_id and is_open(state, s)), None)


def may_administer(state: State, user_id: int) -> bool:
    """Return whether the user is an administrator, or the cluster trusts every caller."""
    return not state.needs_sessions or user_id in state.administrators


def scope_allows(session: Session, request: Request) -> bool:
    """Return whether the session has the rights for this request. Only API tokens have restricted rights."""
    if not session.scope:
        return True
    if session.scope == "webhook":
        return isinstance(request, chat.Send) and request.chat_id == session.only_chat
    if isinstance(request, AccountWrite | AccountQuery | chat.CreateUser | user_views.SetProfile):
        return False
    if isinstance(request, chat.Write | PersonalWrite) and not allows_write(session.scope, request):
        return False
    if isinstance(request, chat.LookUpUsers | chat.FindUser):  # needed to identify the authors in a chat
        return True
    return session.only_chat in (0, getattr(request, "chat_id", 0))


def allows_write(scope: str, request: chat.Write | PersonalWrite) -> bool:
    """Return whether a scope includes a write. "post" only adds messages, and records how far it has read."""
    if scope != "post":
        return scope == "write"
    if isinstance(request, chat.SendAbout):
        return request.kind in ("reply", "react")
    return isinstance(request, chat.Send | user_views.MoveMarker)


def record_use(state: State, session: Session) -> State:
    """Set the session's last-use time to now, if the recorded one is older than ``USE_STEP_MS``."""
    if state.chat.time_ms - session.used_ms <= USE_STEP_MS:
        return state
    now = session._replace(used_ms=state.chat.time_ms)
    return state._replace(sessions=tuple(now if s.session_id == session.session_id else s for s in state.sessions))


def log_in(state: State, command: LogIn) -> tuple[State, Reply]:
    """Open a session, ending the least recently used ones if the user would have too many."""
    if password_of(state, command.user_id) != command.password or not command.password:
        return state, Rejected("password-changed", 0)
    known = next((s for s in state.sessions if s.secret == command.secret), None)
    if known is not None:
        return state, SessionOpened(known.session_id)

    state = remove_expired_sessions(state, command.user_id)
    mine = sorted(
        (s for s in state.sessions if s.user_id == command.user_id and not s.scope),
        key=lambda s: (s.used_ms, s.session_id),
    )
    for session in mine[: -(MAX_SESSIONS - 1)]:
        state = remove_session(state, command.user_id, session.session_id)
    now_ms = state.chat.time_ms
    return add_session(state, Session(0, command.user_id, command.secret, command.label, now_ms, now_ms), command)


def make_token(state: State, command: MakeToken) -> tuple[State, Reply]:
    """Create an API token."""
    known = next((s for s in state.sessions if s.secret == command.secret), None)
    if known is not None:
        return state, SessionOpened(known.session_id)
    state = remove_expired_sessions(state, command.actor)
    if sum(1 for s in state.sessions if s.user_id == command.actor and s.scope) >= MAX_TOKENS:
        return state, Rejected("too-many-tokens", 0)
    now_ms = state.chat.time_ms
    scope = command.scope or ("write" if command.may_write else "read")
    ends_ms = min(now_ms + command.lasts_ms, chat.ID_MAX) if command.lasts_ms else 0
    only_chat = command.only_chat if abs(command.only_chat) <= chat.ID_MAX else NO_CHAT
    new = Session(0, command.actor, command.secret, command.label, now_ms, now_ms, scope, only_chat, ends_ms)
    return add_session(state, new, command)


def use_session(state: State, command: UseSession) -> tuple[State, Reply]:
    """Record a use of a session. This does not revive an expired one."""
    session = open_session(state, command.session_id)
    if session is None:
        return state, Done()
    return record_use(state, session), Done()


def end_session(state: State, command: EndSession) -> tuple[State, Reply]:
    """End one of the actor's sessions. The response does not reveal whether it existed."""
    return remove_session(state, command.actor, command.session_id), Done()


def end_other_sessions(state: State, command: EndOtherSessions, session_id: int) -> tuple[State, Reply]:
    """End all of the actor's sessions and API tokens, except the one in use."""
    return remove_other_sessions(state, command.actor, session_id), Done()


def find_session(state: State, command: FindSession) -> Sessions:
    session = open_session(state, command.session_id)
    return Sessions((session,) if session else (), state.chat.time_ms)


def list_sessions(state: State, command: ListSessions) -> Sessions:
    sessions = tuple(s for s in state.sessions if s.user_id == command.actor and is_open(state, s))
    return Sessions(sessions, state.chat.time_ms)


def add_session(state: State, session: Session, command: LogIn | MakeToken) -> tuple[State, Reply]:
    """Add the session under a new id."""
    new_id = max(state.chat.last_id + 1, command.proposed_id)
    sessions = (*state.sessions, session._replace(session_id=new_id))
    return state._replace(chat=state.chat._replace(last_id=new_id), sessions=sessions), SessionOpened(new_id)


def remove_expired_sessions(state: State, user_id: int) -> State:
    """Drop the user's sessions that have expired."""
    return state._replace(sessions=tuple(s for s in state.sessions if s.user_id != user_id or is_open(state, s)))


def remove_session(state: State, user_id: int, session_id: int) -> State:
    """Remove a session if it belongs to the user."""
    kept = tuple(s for s in state.sessions if s.session_id != session_id or s.user_id != user_id)
    return state._replace(sessions=kept)


def remove_other_sessions(state: State, user_id: int, session_id: int) -> State:
    """Remove all of the user's sessions except ``session_id``."""
    kept = tuple(s for s in state.sessions if s.user_id != user_id or s.session_id == session_id)
    return state._replace(sessions=kept)


def password_of(state: State, user_id: int) -> str:
    """Return the user's password hash, or an empty string if there is none."""
    return next((p.password for p in state.passwords if p.user_id == user_id), "")


def with_password(state: State, user_id: int, password: str) -> State:
    """Set a user's password, which voids the user's reset code."""
    others = tuple(p for p in state.passwords if p.user_id != user_id)
    codes = tuple(code._replace(ends_ms=0) if code.user_id == user_id else code for code in state.reset_codes)
    return state._replace(passwords=(*others, Password(user_id, password)), reset_codes=codes)


def set_password(state: State, command: SetPassword, session_id: int) -> tuple[State, Reply]:
    """Change the actor's password, and end the actor's other sessions."""
    current = password_of(state, command.actor)
    if current == command.password:  # a retry
        return state, Done()
    if current != command.before:
        return state, Rejected("password-changed", 0)

    state = with_password(state, command.actor, command.password)
    return remove_other_sessions(state, command.actor, session_id), Done()


def reset_password(state: State, command: ResetPassword) -> tuple[State, Reply]:
    """Let an administrator set a user's password, and end all of that user's sessions."""
    if not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)
    if not chat.user_exists(state.chat, command.user_id):
        return state, Rejected("unknown-user", 0)

    state = with_password(state, command.user_id, command.password)
    return remove_other_sessions(state, command.user_id, 0), Done()


def issue_reset_code(state: State, command: IssueResetCode, rules_version: int = chat.RULES_V7) -> tuple[State, Reply]:
    """Store a user's reset code. A retry neither extends it nor revives it after its use."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if not chat.user_exists(state.chat, command.user_id):
        return state, Rejected("no-such-user", 0)
    issuer = command.actor if rules_version >= chat.RULES_V7 else UNKNOWN_ISSUER
    return with_reset_code(state, command.user_id, command.secret, issuer), Done()


def with_reset_code(state: State, user_id: int, secret: str, issuer: int = UNKNOWN_ISSUER) -> State:
    """Replace a user's reset code, unless it has this secret."""
    if any(code[:2] == (user_id, secret) for code in state.reset_codes):
        return state
    others = tuple(code for code in state.reset_codes if code.user_id != user_id)
    issued = ResetCode(user_id, secret, state.chat.time_ms + RESET_CODE_MS, issuer)
    return state._replace(reset_codes=(*others, issued))


def demote(state: State, user_id: int, rules_version: int) -> State:
    """End a user's administrator role, and the reset codes that the user issued or may have issued."""
    if user_id not in state.administrators:
        return state
    issuers = {user_id, UNKNOWN_ISSUER} if rules_version >= chat.RULES_V7 else {user_id}
    codes = tuple(code._replace(ends_ms=0) if code.issuer in issuers else code for code in state.reset_codes)
    return state._replace(administrators=state.administrators - {user_id}, reset_codes=codes)


def without_claims(state: State) -> State:
    return state._replace(claim="", offered_claims=frozenset())


def redeem_reset_code(state: State, command: RedeemResetCode) -> tuple[State, Reply]:
    """Set a password with a code. The rejection does not reveal whether the user exists or has a code."""
    user_id = next((u.user_id for u in state.chat.users if u.username == command.username), 0)
    if command.secret in state.offered_claims and user_id in state.administrators:
        state = with_reset_code(without_claims(state), user_id, command.secret)

    code = next((code for code in state.reset_codes if code[:2] == (user_id, command.secret)), None)
    if code is not None and password_of(state, user_id) == command.password:  # a retry
        return state, Done()
    if code is None or state.chat.time_ms >= code.ends_ms:
        return state, Rejected("wrong-reset-code", 0)
    return remove_other_sessions(with_password(state, user_id, command.password), user_id, 0), Done()
