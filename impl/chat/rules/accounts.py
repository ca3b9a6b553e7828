"""Implements the commands for passwords, sessions and administrators, and authorizes callers.

Every command and query first passes ``check_caller``. Nearly all of them need their session, so sessions in use are
cached. Deleting any session clears that cache, because logouts are rare.
"""

from collections.abc import Iterable
from typing import Final

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Done, Rejected, Reply, Session, SessionOpened, commands_where
from telegraft.impl.chat.commands.traits import Access
from telegraft.impl.chat.rules import reset_codes
from telegraft.impl.chat.rules.context import Handlers, State, user_exists
from telegraft.impl.chat.snowflake import ID_MAX, TIME_MAX_MS
from telegraft.impl.chat.store.cache import AuthMode
from telegraft.impl.chat.store.corrections import Correction, save_correction
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress, storable

REVOKED_CLAIM: Final = "revoked"
"""The first claim of an unclaimed cluster after a restore. It is the digest of no secret."""

IDLE_MS: Final = 30 * 24 * 60 * 60 * 1000
"""The log time after which an unused session expires."""

LIFETIME_MS: Final = 180 * 24 * 60 * 60 * 1000
"""The maximum age of a session, in log time."""

USE_STEP_MS: Final = 60 * 60 * 1000
"""The minimum interval between two recorded uses of a session."""

MAX_SESSIONS: Final = 50
"""The session limit of an account. One more login ends the least recently used session."""

MAX_TOKENS: Final = 50
"""The API token limit of an account. One more is rejected, because a program would not notice an evicted token."""

RESET_CODE_MS: Final = 24 * 60 * 60 * 1000
"""The lifetime of a password reset code, in log time."""

SESSIONLESS: Final = commands_where(lambda declared: declared.access is Access.ANYONE)
"""Commands and queries that precede a session or look one up."""

DENIED_TO_TOKENS: Final = commands_where(lambda declared: not declared.tokens)
"""Commands and queries that the scopes ``read``, ``post`` and ``write`` do not permit."""

NEED_WRITE_SCOPE: Final = commands_where(lambda declared: declared.tokens and declared.is_write)
"""Commands that an API token permits only with the scope ``write``, or in part with ``post``."""

POSTING_WRITES: Final = frozenset(
    {
        commands.Send,
        commands.MoveMarker,
        commands.BeginUpload,
        commands.PutChunk,
        commands.SendFiles,
        commands.CancelUpload,
    }
)
"""Commands that the scope ``post`` permits, besides replies and reactions."""

NO_CHAT: Final = -1
"""What a token is limited to if the requested chat id is out of range. ``storable`` would give it all chats."""

SELECT_SESSION: Final = """
    SELECT session_id, user_id, secret, label, opened_ms, used_ms,
           iif(session_id IN backup_tokens, 'backup', coalesce(narrow_scope, scope, '')),
           coalesce(only_chat, 0), coalesce(ends_ms, 0)
    FROM sessions LEFT JOIN programs USING (session_id) LEFT JOIN narrow_scopes USING (session_id)
"""

# --- callers ----------------------------------------------------------------------------------------------------


def check_caller(
    state: State, now_ms: int, session_id: int, request: commands.PlainWrite | commands.PlainQuery
) -> Rejected | None:
    """Return the rejection for an unauthorized request, or None. ``session_id`` is 0 without a session."""
    if not session_id:
        auth = state.cache.auth or load_auth_mode(state)  # saves a call for each write
        if auth.needs_sessions and type(request) not in SESSIONLESS:
            return Rejected("session-needed", 0)
        if type(request) is commands.SendAsBot:
            return Rejected("out-of-scope", 0)
        return None

    session = state.cache.sessions.get(session_id) or load_session(state, session_id)
    if session is None or not is_unexpired(session, now_ms):
        return Rejected("session-ended", 0)
    actor = getattr(request, "actor", session.user_id)  # some requests name no user
    if actor != session.user_id:
        return Rejected("session-ended", 0)
    may_exceed_scope = session.scope or type(request) is commands.SendAsBot  # saves a call for each login session
    if may_exceed_scope and not permits(session, request):
        return Rejected("out-of-scope", 0)
    return None


def is_unexpired(session: Session, now_ms: int) -> bool:
    """Return whether the login session or API token is still valid at ``now_ms`` on the replicated clock."""
    if session.scope:  # an API token
        return not session.ends_ms or now_ms < session.ends_ms
    return now_ms - session.used_ms <= IDLE_MS and now_ms - session.opened_ms <= LIFETIME_MS


def permits(session: Session, request: commands.PlainWrite | commands.PlainQuery) -> bool:
    """Return whether the session's scope covers the request. A login session may do all but send as a bot."""
    if type(request) is commands.SendAsBot:
        return session.scope == "webhook" and request.chat_id == session.only_chat
    if not session.scope:
        return True
    if session.scope == "webhook":
        return type(request) is commands.Send and request.chat_id == session.only_chat
    if session.scope == "backup":
        return type(request) is commands.MayBackUp and not session.only_chat  # a backup holds all chats

    if type(request) in DENIED_TO_TOKENS:
        return False
    if type(request) in NEED_WRITE_SCOPE and not _permits_write(session.scope, request):
        return False

    # The token may be restricted to one chat. An ``only_chat`` of 0 permits all chats.
    if type(request) in (commands.LookUpUsers, commands.FindUser):
        return True  # needed to display the authors of a chat's messages
    if type(request) is commands.FindFileUsage:
        return True  # needed to check a file before its upload
    if type(request) is commands.CatchUp:
        return session.only_chat in (0, request.only_chat)
    return session.only_chat in (0, getattr(request, "chat_id", 0))


def _permits_write(scope: str, request: object) -> bool:
    """Return whether an API token with this scope may send the write ``request``."""
    if scope != "post":
        return scope == "write"

    # The scope ``post`` has an allow list, so that existing tokens do not gain the commands of later releases.
    if type(request) is commands.SendAbout:
        return request.kind in ("reply", "react")
    return type(request) in POSTING_WRITES


def record_use(state: State, now_ms: int, session_id: int) -> None:
    """Update the session's last-use time, unless it was updated within the last ``USE_STEP_MS``."""
    session = state.cache.sessions.get(session_id) or load_session(state, session_id)
    if session is None or now_ms - session.used_ms <= USE_STEP_MS:
        return
    state.database.conn.execute("UPDATE sessions SET used_ms = ? WHERE session_id = ?", (now_ms, session_id))
    del state.cache.sessions[session_id]


def load_session(state: State, session_id: int) -> Session | None:
    """Return the session with this id, even if it has expired, or None if there is none. The result is cached."""
    session = state.cache.sessions.get(session_id)
    if session is None:
        select = f"{SELECT_SESSION} WHERE session_id = ?"
        row = state.database.conn.execute(select, (storable(session_id),)).fetchone()
        if row is not None:
            session = Session(*row)
            state.cache.remember_session(session)
    return session


def load_administrators(state: State) -> frozenset[int]:
    return load_auth_mode(state).administrators


def may_administer(state: State, user_id: int) -> bool:
    """Return whether the user is an administrator, or login is not required."""
    auth = load_auth_mode(state)
    return user_id in auth.administrators or not auth.needs_sessions


def load_auth_mode(state: State) -> AuthMode:
    """Return who administers the cluster and whether callers must log in.

    The result is cached, so a handler that changes the administrators or the claims must reset ``state.cache.auth``.
    """
    if state.cache.auth is None:
        state.cache.users.clear()  # each says whether it is an administrator
        connection = state.database.conn
        administrators = frozenset(user_id for (user_id,) in connection.execute("SELECT user_id FROM administrators"))

        # A claim is the digest of a secret with which a user can become an administrator.
        (claim,) = connection.execute("SELECT claim FROM claims").fetchone() or ("",)
        offered = frozenset(claim for (claim,) in connection.execute("SELECT claim FROM offered_claims"))
        standby = frozenset(claim for (claim,) in connection.execute("SELECT claim FROM standby_claims"))
        claims = (offered | standby | {claim}) - {""}
        needs_sessions = bool(claim or offered or administrators)
        (rules_version,) = connection.execute("SELECT version FROM adopted_rules").fetchone() or (0,)
        state.cache.auth = AuthMode(administrators, claim, claims, needs_sessions, rules_version)
    return state.cache.auth


def adopt_rules(state: State) -> None:
    """Record the rules of the write that is being applied, if they are the newest so far. Leaders never go back."""
    if state.rules_version > load_auth_mode(state).rules_version:
        state.database.conn.execute("DELETE FROM adopted_rules")
        state.database.conn.execute("INSERT INTO adopted_rules VALUES (?)", (state.rules_version,))
        update_user_version(state.database.conn)
        state.cache.auth = None


def password_hash(state: State, user_id: int) -> str:
    """Return the user's password hash; empty if the user has no password."""
    select = "SELECT password FROM passwords WHERE user_id = ?"
    row = state.database.conn.execute(select, (storable(user_id),)).fetchone()
    return "" if row is None else row[0]


def save_password(state: State, user_id: int, password: str) -> None:
    """Store the user's new password hash, and invalidate any reset code of that user."""
    state.database.conn.execute(
        "INSERT OR REPLACE INTO passwords (user_id, password) VALUES (?, ?)", (user_id, password)
    )
    reset_codes.end_for_user(state, user_id)
    update_user_version(state.database.conn)


# --- writes -----------------------------------------------------------------------------------------------------


def log_in(state: State, progress: Progress, command: commands.LogIn, _session_id: int) -> Reply:
    """Open a session for a user whose password the API has verified against the hash ``command.password``.

    Reject the login if the password has changed since then. A retry returns the session of the first attempt.
    """
    if not command.password or password_hash(state, command.user_id) != command.password:
        return Rejected("password-changed", 0)
    if existing := _existing_session(state, command.secret):
        return existing

    # Make room by ending the least recently used logins. Sessions with a scope are API tokens, and do not count.
    unexpired = _drop_expired(state, progress.time_ms, command.user_id)
    logins = sorted((session.used_ms, session.session_id) for session in unexpired if not session.scope)
    keep_count = MAX_SESSIONS - 1
    for _, session_id in logins[:-keep_count]:
        delete_sessions(state, "session_id = ?", session_id)
    return _open_session(state, progress, command, command.user_id)


def make_token(state: State, progress: Progress, command: commands.MakeToken, _session_id: int) -> Reply:
    """Create an API token, which is a session with a scope. A retry returns the token of the first attempt."""
    # ``may_administer`` would let anyone prepare a token before login is required.
    if command.scope == "backup" and command.actor not in load_administrators(state):
        return Rejected("not-an-administrator", 0)
    if existing := _existing_session(state, command.secret):
        return existing
    unexpired = _drop_expired(state, progress.time_ms, command.actor)
    tokens = [session for session in unexpired if session.scope]
    if len(tokens) >= MAX_TOKENS:
        return Rejected("too-many-tokens", 0)

    opened = _open_session(state, progress, command, command.actor)
    # Both values must fit SQLite's 64 bits. An ``ends_ms`` of 0 means that the token never expires.
    ends_ms = min(progress.time_ms + command.lasts_ms, ID_MAX) if command.lasts_ms else 0
    only_chat = command.only_chat if abs(command.only_chat) <= ID_MAX else NO_CHAT
    state.database.conn.execute(
        "INSERT INTO programs (session_id, scope, only_chat, ends_ms) VALUES (?, ?, ?, ?)",
        (opened.session_id, "write" if command.may_write else "read", only_chat, ends_ms),
    )

    # A narrow scope overrides the one above.
    if command.scope == "backup":
        state.database.conn.execute("INSERT INTO backup_tokens VALUES (?)", (opened.session_id,))
    elif command.scope:
        state.database.conn.execute("INSERT INTO narrow_scopes VALUES (?, ?)", (opened.session_id, command.scope))
    update_user_version(state.database.conn)
    return opened


def _existing_session(state: State, secret: str) -> SessionOpened | None:
    """Return a ``SessionOpened`` reply if a session with this secret exists (the command is a retry), else None."""
    row = state.database.conn.execute("SELECT session_id FROM sessions WHERE secret = ?", (secret,)).fetchone()
    return None if row is None else SessionOpened(row[0])


def _drop_expired(state: State, now_ms: int, user_id: int) -> tuple[Session, ...]:
    """Delete the user's expired sessions and return the remaining ones."""
    sessions = _sessions_of(state, user_id)
    for session in sessions:
        if not is_unexpired(session, now_ms):
            delete_sessions(state, "session_id = ?", session.session_id)
    return tuple(session for session in sessions if is_unexpired(session, now_ms))


def _open_session(
    state: State, progress: Progress, command: commands.LogIn | commands.MakeToken, user_id: int
) -> SessionOpened:
    """Store a new session for the user, and return the reply that holds its id."""
    new_id = progress.next_id(command.proposed_id)
    progress.last_id = new_id
    state.database.conn.execute(
        "INSERT INTO sessions (session_id, user_id, secret, label, opened_ms, used_ms) VALUES (?, ?, ?, ?, ?, ?)",
        (new_id, user_id, command.secret, command.label, progress.time_ms, progress.time_ms),
    )
    return SessionOpened(new_id)


def use_session(state: State, progress: Progress, command: commands.UseSession, _session_id: int) -> Done:
    """Record a use of the session, to postpone its idle timeout. An expired session stays expired."""
    session = load_session(state, command.session_id)
    if session is not None and is_unexpired(session, progress.time_ms):
        record_use(state, progress.time_ms, command.session_id)
    return Done()


def correct_clock(state: State, progress: Progress, command: commands.CorrectClock, _session_id: int) -> Done:
    """Record how far the time in new ids is ahead of the true time, after a clock was set back."""
    state.cache.flush_readable()  # ``read_messages`` dates buffered messages by the latest correction
    before_ms = progress.clock_ms
    progress.stamp_ms = max(progress.stamp_ms, min(command.skip_to_ms, TIME_MAX_MS))
    ahead_ms = min(max(command.ahead_ms, 0), progress.stamp_ms)
    progress.correction = Correction(progress.last_id, ahead_ms, progress.stamp_ms)
    save_correction(state.database.conn, progress.correction)
    update_user_version(state.database.conn)

    if progress.clock_ms < before_ms:  # this must neither extend nor revive a join link
        state.database.conn.execute("UPDATE join_links SET ends_ms = ends_ms - ?", (before_ms - progress.clock_ms,))
    return Done()


def set_password(state: State, _progress: Progress, command: commands.SetPassword, session_id: int) -> Reply:
    """Change the caller's password, and revoke the caller's secrets, except the session in use."""
    current_hash = password_hash(state, command.actor)
    if current_hash == command.password:  # a retry
        return Done()
    if current_hash != command.before:  # the hash against which the API verified the old password
        return Rejected("password-changed", 0)
    save_password(state, command.actor, command.password)
    revoke_all(state, command.actor, session_id)
    return Done()


def reset_password(state: State, _progress: Progress, command: commands.ResetPassword, _session_id: int) -> Reply:
    """Set a user's password on behalf of an administrator, and revoke all of that user's secrets."""
    if not may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    if not user_exists(state, command.user_id):
        return Rejected("unknown-user", 0)
    save_password(state, command.user_id, command.password)
    revoke_all(state, command.user_id, 0)
    return Done()


def issue_reset_code(state: State, progress: Progress, command: commands.IssueResetCode, _session_id: int) -> Reply:
    """Give a user a one-time code for setting a new password. Only administrators may do so."""
    if command.actor not in load_administrators(state):
        return Rejected("not-an-administrator", 0)
    if not user_exists(state, command.user_id):
        return Rejected("no-such-user", 0)
    issuer = command.actor if state.rules_version >= commands.RULES_V7 else reset_codes.UNKNOWN_ISSUER
    reset_codes.save(state, command.user_id, command.secret, progress.time_ms + RESET_CODE_MS, issuer)
    return Done()


def redeem_reset_code(state: State, progress: Progress, command: commands.RedeemResetCode, _session_id: int) -> Reply:
    """Set a user's password if the reset code is valid, and revoke all of that user's secrets."""
    # A node's claim secret also serves as the reset code of an administrator who is locked out.
    if state.database.conn.execute("SELECT 1 FROM offered_claims WHERE claim = ?", (command.secret,)).fetchone():
        account = find_account(state, commands.FindAccount(command.username))
        if isinstance(account, commands.Account) and account.user_id in load_administrators(state):
            _end_claims(state)
            reset_codes.save(state, account.user_id, command.secret, progress.time_ms + RESET_CODE_MS)

    user_id, ends_ms = reset_codes.find(state, command.username, command.secret)
    if user_id and password_hash(state, user_id) == command.password:  # a retry
        return Done()
    if progress.time_ms >= ends_ms:  # ``ends_ms`` is 0 if the code is unknown or revoked
        return Rejected("wrong-reset-code", 0)
    save_password(state, user_id, command.password)
    revoke_all(state, user_id, 0)
    return Done()


def end_session(state: State, _progress: Progress, command: commands.EndSession, _session_id: int) -> Done:
    delete_sessions(state, "user_id = ? AND session_id = ?", command.actor, storable(command.session_id))
    return Done()


def end_other_sessions(state: State, _progress: Progress, command: commands.EndOtherSessions, session_id: int) -> Done:
    revoke_all(state, command.actor, session_id)
    return Done()


def revoke_all(state: State, user_id: int, session_id: int) -> None:
    """End the user's sessions and API tokens except ``session_id``, and the codes and links that the user issued.

    Pass 0 to keep no session.
    """
    delete_sessions(state, "user_id = ? AND session_id != ?", user_id, session_id)
    if state.rules_version >= commands.RULES_V11 and user_id in load_administrators(state):
        _end_issued(state, user_id)


def _end_issued(state: State, administrator: int) -> None:
    """End the reset codes and join links that an administrator issued."""
    reset_codes.end_for_issuer(state, administrator)
    state.database.conn.execute("DELETE FROM join_links WHERE issuer = ?", (administrator,))


def end_webhooks(state: State, chat_id: int, user_id: int, before_id: int) -> None:
    """End the user's webhooks for a chat that were created before the id ``before_id``."""
    for session in _sessions_of(state, user_id):
        if session.scope == "webhook" and session.only_chat == chat_id and session.session_id < before_id:
            delete_sessions(state, "session_id = ?", session.session_id)


def delete_sessions(state: State, condition: str, *values: int) -> None:
    """Delete the sessions that match an SQL condition, and record the logouts for subscribers."""
    users = state.database.conn.execute(f"DELETE FROM sessions WHERE {condition} RETURNING user_id", values).fetchall()
    state.cache.sessions.clear()
    if state.changes.is_enabled:
        state.changes.current.logged_out += [user_id for (user_id,) in users]


def set_administrator(state: State, _progress: Progress, command: commands.SetAdministrator, _session_id: int) -> Reply:
    """Grant the administrator role to a user if ``command.is_one`` is true, and otherwise revoke it."""
    if not may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)

    if command.is_one:
        if not password_hash(state, command.user_id):
            return Rejected("no-password", 0)
        state.database.conn.execute("INSERT OR IGNORE INTO administrators (user_id) VALUES (?)", (command.user_id,))
        state.database.conn.execute("DELETE FROM standby_claims")
        state.cache.auth = None
        return Done()

    if load_administrators(state) == {command.user_id}:
        return Rejected("last-administrator", 0)
    demote(state, command.user_id)
    return Done()


def demote(state: State, user_id: int) -> None:
    """Revoke the user's administrator role, if any, and end the reset codes, join links and backup tokens it issued."""
    if state.database.conn.execute("DELETE FROM administrators WHERE user_id = ?", (storable(user_id),)).rowcount:
        state.cache.auth = None
        _end_issued(state, user_id)
        delete_sessions(state, "user_id = ? AND +session_id IN backup_tokens", user_id)  # ``+``: search by the user


def ask_for_sessions(state: State, progress: Progress, command: commands.AskForSessions, _session_id: int) -> Reply:
    """Make login mandatory in a new cluster, by storing its first claim.

    A claim is the digest of a secret with which a user can become an administrator. A retry with the same claim
    succeeds.
    """
    connection = state.database.conn
    is_new_cluster = not progress.last_id
    if command.claim and is_new_cluster and not load_auth_mode(state).needs_sessions:
        connection.execute("INSERT INTO claims (claim) VALUES (?)", (command.claim,))
        update_user_version(connection)
        state.cache.auth = None

    if load_auth_mode(state).claim != command.claim:
        return Rejected("wrong-claim", 0)
    return Done()


def offer_claim(state: State, _progress: Progress, command: commands.OfferClaim, _session_id: int) -> Reply:
    """Store a node's claim: the digest of a secret with which a user can become an administrator.

    A claim that an operator has requested revokes all others. Any other is accepted only while there is no
    administrator.
    """
    auth = load_auth_mode(state)
    if state.rules_version >= commands.RULES_V10:
        is_allowed = command.is_requested or not auth.administrators
    elif command.is_requested:
        is_allowed = auth.needs_sessions
    else:
        is_allowed = bool(auth.claim)
    if not command.claim or not is_allowed:
        return Rejected("wrong-claim", 0)

    if command.is_requested:
        _end_claims(state)
    table = "offered_claims" if auth.needs_sessions else "standby_claims"
    state.database.conn.execute(f"INSERT OR IGNORE INTO {table} (claim) VALUES (?)", (command.claim,))
    update_user_version(state.database.conn)
    state.cache.auth = None
    return Done()


def revoke_restored_secrets(state: State) -> None:
    """End a backup's claims, reset codes, join links and opened registration, which may have ended since it was taken.

    The caller has begun a transaction.
    A cluster without an administrator stays unclaimed, so it still requires login, and each node offers a new secret.
    """
    auth = load_auth_mode(state)
    reset_codes.end_all(state)
    state.database.conn.execute("DELETE FROM join_links")
    state.database.conn.execute("DELETE FROM opened_registration")
    _end_claims(state)
    if auth.needs_sessions and not auth.administrators:
        state.database.conn.execute("INSERT INTO claims (claim) VALUES (?)", (REVOKED_CLAIM,))


def _end_claims(state: State) -> None:
    state.database.conn.execute("DELETE FROM claims")
    state.database.conn.execute("DELETE FROM offered_claims")
    state.database.conn.execute("DELETE FROM standby_claims")
    state.cache.auth = None


def claim_administration(
    state: State, _progress: Progress, command: commands.ClaimAdministration, _session_id: int
) -> Reply:
    """Make the caller an administrator if ``command.claim`` is the digest of a node's claim secret.

    Success revokes all claim secrets, so that none can be used afterward.
    """
    if command.claim not in load_auth_mode(state).claims:
        return Rejected("wrong-claim", 0)
    _end_claims(state)
    state.database.conn.execute("INSERT OR IGNORE INTO administrators (user_id) VALUES (?)", (command.actor,))
    state.cache.auth = None
    return Done()


# --- queries ----------------------------------------------------------------------------------------------------


def find_account(state: State, query: commands.FindAccount) -> Rejected | commands.Account:
    """Look up a user's id and password hash by username. The hash is empty if the user has no password."""
    row = state.database.conn.execute(
        "SELECT user_id, password FROM users LEFT JOIN passwords USING (user_id) WHERE username = ?",
        (query.username,),
    ).fetchone()
    if row is None:
        return Rejected("unknown-user", 0)
    user_id, password = row
    return commands.Account(user_id, password or "")


def find_session(state: State, query: commands.FindSession) -> commands.Sessions:
    session = load_session(state, query.session_id)
    return _unexpired(state, () if session is None else (session,))


def list_sessions(state: State, query: commands.ListSessions) -> commands.Sessions:
    return _unexpired(state, _sessions_of(state, query.actor))


def _unexpired(state: State, sessions: Iterable[Session]) -> commands.Sessions:
    now_ms = state.progress.time_ms
    return commands.Sessions(tuple(session for session in sessions if is_unexpired(session, now_ms)), now_ms)


def _sessions_of(state: State, user_id: int) -> tuple[Session, ...]:
    """Return all sessions of the user, including expired ones."""
    rows = state.database.conn.execute(f"{SELECT_SESSION} WHERE user_id = ? ORDER BY session_id", (storable(user_id),))
    return tuple(Session(*row) for row in rows)


def may_operate(state: State, query: commands.MayOperate | commands.MayBackUp) -> Reply:
    """Check that the caller has an operator's rights. ``permits`` has checked the scope of a token."""
    if not may_administer(state, query.actor):
        return Rejected("not-an-administrator", 0)
    return Done()


HANDLERS: Final[Handlers] = {
    commands.LogIn: log_in,
    commands.MakeToken: make_token,
    commands.UseSession: use_session,
    commands.CorrectClock: correct_clock,
    commands.SetPassword: set_password,
    commands.ResetPassword: reset_password,
    commands.IssueResetCode: issue_reset_code,
    commands.RedeemResetCode: redeem_reset_code,
    commands.EndSession: end_session,
    commands.EndOtherSessions: end_other_sessions,
    commands.SetAdministrator: set_administrator,
    commands.AskForSessions: ask_for_sessions,
    commands.OfferClaim: offer_claim,
    commands.ClaimAdministration: claim_administration,
    commands.FindAccount: find_account,
    commands.FindSession: find_session,
    commands.ListSessions: list_sessions,
    commands.MayOperate: may_operate,
    commands.MayBackUp: may_operate,
}
