"""Passwords and sessions: login, expiry, reset codes, and the scopes of tokens. See ``accounts``."""

from collections.abc import Callable
from typing import TypeAlias

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat import user_views
from telegraft.spec.chat.account_types import (
    UNKNOWN_ISSUER,
    AccountQuery,
    AccountWrite,
    Done,
    EndOtherSessions,
    EndSession,
    FindSession,
    ListSessions,
    LogIn,
    MakeToken,
    MayBackUp,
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
from telegraft.spec.chat.file_types import FILE_ADMINISTRATION, FileWrite, FindFileUsage
from telegraft.spec.chat.types import Rejected
from telegraft.spec.chat.user_views import PersonalWrite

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

Revocation: TypeAlias = Callable[[State, int, int], State]
"""A function such as ``revoke_all``."""


def is_open(state: State, session: Session) -> bool:
    """Return whether the session has not expired."""
    now_ms = state.chat.time_ms
    if session.scope:  # an API token, which has no idle timeout
        return not session.ends_ms or now_ms < session.ends_ms
    return now_ms - session.used_ms <= IDLE_MS and now_ms - session.opened_ms <= LIFETIME_MS


def open_session(state: State, session_id: int) -> Session | None:
    """Return the session with this id, unless it has ended or expired."""
    for session in state.sessions:
        if session.session_id == session_id and is_open(state, session):
            return session
    return None


def session_with_secret(state: State, secret: str) -> Session | None:
    """Return the session that an earlier attempt of a command has opened, if any."""
    return next((session for session in state.sessions if session.secret == secret), None)


def may_administer(state: State, user_id: int) -> bool:
    """Return whether the user is an administrator, or the cluster trusts every caller."""
    return not state.needs_sessions or user_id in state.administrators


def scope_allows(session: Session, request: Request) -> bool:
    """Return whether the session has the rights for this request. A login session may do all but pose as a bot."""
    if session.scope == "backup":
        return isinstance(request, MayBackUp) and not session.only_chat  # a backup holds all chats
    if session.scope == "webhook":
        return isinstance(request, chat.Send | chat.SendAsBot) and request.chat_id == session.only_chat
    if isinstance(request, chat.SendAsBot):
        return False
    if not session.scope:  # a login session
        return True

    if isinstance(
        request, (AccountWrite, AccountQuery, chat.DENIED_TO_TOKENS, user_views.SetProfile, FILE_ADMINISTRATION)
    ):
        return False
    if isinstance(request, chat.Write | PersonalWrite | FileWrite) and not allows_write(session.scope, request):
        return False

    if isinstance(request, chat.LookUpUsers | chat.FindUser):  # needed to identify the authors in a chat
        return True
    if isinstance(request, FindFileUsage):  # needed to know whether a file fits
        return True

    # A token that is limited to one chat allows only requests that name that chat.
    all_chats = 0
    requested_chat = getattr(request, "chat_id", all_chats)
    return session.only_chat in (all_chats, requested_chat)


def allows_write(scope: str, request: chat.Write | PersonalWrite | FileWrite) -> bool:
    """Return whether a scope permits a write. "post" permits only texts, replies, files, reactions and read markers."""
    if scope != "post":
        return scope == "write"
    if isinstance(request, chat.SendAbout):
        return request.kind in ("reply", "react")
    return isinstance(request, chat.Send | user_views.MoveMarker | FileWrite)


def record_use(state: State, session: Session) -> State:
    """Set the session's last-use time to now, if the recorded one is older than ``USE_STEP_MS``."""
    if state.chat.time_ms - session.used_ms <= USE_STEP_MS:
        return state

    used = session._replace(used_ms=state.chat.time_ms)
    sessions = tuple(used if other.session_id == session.session_id else other for other in state.sessions)
    return state._replace(sessions=sessions)


def log_in(state: State, command: LogIn) -> tuple[State, Reply]:
    """Open a session, ending the least recently used ones if the user would have too many.

    ``command.password`` is the hash against which a node verified the password, and must still be the user's hash. A
    retry, recognized by its secret, gets the session that it opened before.
    """
    if password_of(state, command.user_id) != command.password or not command.password:
        return state, Rejected("password-changed", 0)
    existing = session_with_secret(state, command.secret)
    if existing is not None:
        return state, SessionOpened(existing.session_id)

    state = remove_expired_sessions(state, command.user_id)
    logins = [session for session in state.sessions if session.user_id == command.user_id and not session.scope]
    logins.sort(key=lambda session: (session.used_ms, session.session_id), reverse=True)
    for session in logins[MAX_SESSIONS - 1 :]:  # leaves room for the new one
        state = remove_session(state, command.user_id, session.session_id)

    now_ms = state.chat.time_ms
    login = Session(0, command.user_id, command.secret, command.label, opened_ms=now_ms, used_ms=now_ms)
    return add_session(state, login, command)


def make_token(state: State, command: MakeToken) -> tuple[State, Reply]:
    """Create an API token for the actor. A retry, recognized by its secret, gets the token that it created before."""
    if command.scope == "backup" and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    existing = session_with_secret(state, command.secret)
    if existing is not None:
        return state, SessionOpened(existing.session_id)

    state = remove_expired_sessions(state, command.actor)
    tokens = [session for session in state.sessions if session.user_id == command.actor and session.scope]
    if len(tokens) >= MAX_TOKENS:
        return state, Rejected("too-many-tokens", 0)

    now_ms = state.chat.time_ms
    default_scope = "write" if command.may_write else "read"
    token = Session(
        session_id=0,  # assigned by ``add_session``
        user_id=command.actor,
        secret=command.secret,
        label=command.label,
        opened_ms=now_ms,
        used_ms=now_ms,
        scope=command.scope or default_scope,
        only_chat=command.only_chat,
    )
    if abs(command.only_chat) > chat.ID_MAX:
        token = token._replace(only_chat=NO_CHAT)
    if command.lasts_ms:
        token = token._replace(ends_ms=min(now_ms + command.lasts_ms, chat.ID_MAX))
    return add_session(state, token, command)


def use_session(state: State, command: UseSession) -> tuple[State, Reply]:
    """Record a use of a session. This does not revive an expired one."""
    session = open_session(state, command.session_id)
    if session is None:
        return state, Done()
    return record_use(state, session), Done()


def end_session(state: State, command: EndSession) -> tuple[State, Reply]:
    """End one of the actor's sessions. The response does not reveal whether it existed."""
    return remove_session(state, command.actor, command.session_id), Done()


def revoke_all(state: State, user_id: int, session_id: int) -> State:
    """End the user's sessions and API tokens except ``session_id``, and the codes and links that the user issued."""
    if user_id in state.administrators:  # nobody else has any that are valid
        state = without_issued(state, user_id)
    return remove_other_sessions(state, user_id, session_id)


def without_issued(state: State, administrator: int) -> State:
    """End the reset codes and join links that an administrator issued."""
    issuers = {administrator, UNKNOWN_ISSUER}  # a code without a recorded issuer may be this user's
    codes = tuple(code._replace(ends_ms=0) if code.issuer in issuers else code for code in state.reset_codes)
    links = tuple(link for link in state.join_links if link.issuer != administrator)
    return state._replace(reset_codes=codes, join_links=links)


def end_other_sessions(state: State, command: EndOtherSessions, session_id: int) -> tuple[State, Reply]:
    """Revoke all of the actor's secrets, except the session in use."""
    return revoke_all(state, command.actor, session_id), Done()


def find_session(state: State, command: FindSession) -> Sessions:
    session = open_session(state, command.session_id)
    if session is None:
        return Sessions((), state.chat.time_ms)
    return Sessions((session,), state.chat.time_ms)


def list_sessions(state: State, command: ListSessions) -> Sessions:
    sessions = tuple(
        session for session in state.sessions if session.user_id == command.actor and is_open(state, session)
    )
    return Sessions(sessions, state.chat.time_ms)


def add_session(state: State, session: Session, command: LogIn | MakeToken) -> tuple[State, Reply]:
    """Add the session under a new id."""
    new_id = chat.next_id(state.chat, command.proposed_id)
    sessions = (*state.sessions, session._replace(session_id=new_id))
    return state._replace(chat=state.chat._replace(last_id=new_id), sessions=sessions), SessionOpened(new_id)


def remove_expired_sessions(state: State, user_id: int) -> State:
    """Drop the user's sessions that have expired."""
    kept = tuple(session for session in state.sessions if session.user_id != user_id or is_open(state, session))
    return state._replace(sessions=kept)


def remove_session(state: State, user_id: int, session_id: int) -> State:
    """Remove a session if it belongs to the user."""
    kept = tuple(other for other in state.sessions if other.session_id != session_id or other.user_id != user_id)
    return state._replace(sessions=kept)


def remove_other_sessions(state: State, user_id: int, session_id: int) -> State:
    """Remove all of the user's sessions except ``session_id``."""
    kept = tuple(other for other in state.sessions if other.user_id != user_id or other.session_id == session_id)
    return state._replace(sessions=kept)


def password_of(state: State, user_id: int) -> str:
    """Return the user's password hash, or an empty string if there is none."""
    return next((stored.password for stored in state.passwords if stored.user_id == user_id), "")


def with_password(state: State, user_id: int, password: str) -> State:
    """Set a user's password, which voids the user's reset code."""
    others = tuple(stored for stored in state.passwords if stored.user_id != user_id)
    codes = tuple(code._replace(ends_ms=0) if code.user_id == user_id else code for code in state.reset_codes)
    return state._replace(passwords=(*others, Password(user_id, password)), reset_codes=codes)


def set_password(
    state: State, command: SetPassword, session_id: int, revoke: Revocation = revoke_all
) -> tuple[State, Reply]:
    """Change the actor's password, and revoke the actor's secrets, except the session in use."""
    current = password_of(state, command.actor)
    if current == command.password:  # a retry
        return state, Done()
    if current != command.before:
        return state, Rejected("password-changed", 0)

    state = with_password(state, command.actor, command.password)
    return revoke(state, command.actor, session_id), Done()


def reset_password(state: State, command: ResetPassword, revoke: Revocation = revoke_all) -> tuple[State, Reply]:
    """Let an administrator set a user's password, and revoke all of that user's secrets."""
    if not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)
    if not chat.user_exists(state.chat, command.user_id):
        return state, Rejected("unknown-user", 0)

    state = with_password(state, command.user_id, command.password)
    return revoke(state, command.user_id, 0), Done()


def find_reset_code(state: State, user_id: int, secret: str) -> ResetCode | None:
    """Return the user's reset code if it has this secret, even if it has ended."""
    for code in state.reset_codes:
        if (code.user_id, code.secret) == (user_id, secret):
            return code
    return None


def with_reset_code(state: State, user_id: int, secret: str, issuer: int = UNKNOWN_ISSUER) -> State:
    """Replace a user's reset code, unless it has this secret."""
    if find_reset_code(state, user_id, secret) is not None:
        return state
    others = tuple(code for code in state.reset_codes if code.user_id != user_id)
    issued = ResetCode(user_id, secret, state.chat.time_ms + RESET_CODE_MS, issuer)
    return state._replace(reset_codes=(*others, issued))


def without_claims(state: State) -> State:
    return state._replace(claim="", offered_claims=frozenset(), standby_claims=frozenset())


def redeem_reset_code(state: State, command: RedeemResetCode, revoke: Revocation = revoke_all) -> tuple[State, Reply]:
    """Set a user's password with a reset code, and revoke all of that user's secrets.

    Every failure gets the same rejection, so it does not reveal whether the user exists or has a code.
    """
    user_id = next((user.user_id for user in state.chat.users if user.username == command.username), 0)
    if command.secret in state.offered_claims and user_id in state.administrators:
        # An administrator who is locked out may use a claim, a secret from a node's disk, as a reset code.
        state = with_reset_code(without_claims(state), user_id, command.secret)

    code = find_reset_code(state, user_id, command.secret)
    if code is not None and password_of(state, user_id) == command.password:  # a retry
        return state, Done()
    if code is None or state.chat.time_ms >= code.ends_ms:
        return state, Rejected("wrong-reset-code", 0)

    state = with_password(state, user_id, command.password)
    return revoke(state, user_id, 0), Done()
