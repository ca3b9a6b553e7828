"""Decides who may create a user, and implements the commands that open and close registration."""

from typing import Final

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Done, Registration, Rejected, Reply
from telegraft.impl.chat.rules import accounts
from telegraft.impl.chat.rules.context import Handlers, State
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress

EVERY_NAME: Final = "*"
"""The row of the table ``closed_names`` that means registration is closed. Its other rows are digests of names."""

CLOSED: Final = Rejected("registration-closed", 0)


def may_register(state: State) -> bool:
    """Return whether the caller of the write that is being applied may create a user without a join link."""
    registration = find_registration(state, commands.FindRegistration())
    if registration.open:
        return True
    if registration.closes_by_default and state.rules_version < commands.RULES_V10:
        return True
    session = accounts.load_session(state, state.session_id)
    return session is not None and session.user_id in accounts.load_administrators(state)


def is_claim(state: State, secret: str) -> bool:
    """Return whether the write that is being applied has a claim, which admits a user, in place of a link's secret."""
    return state.rules_version >= commands.RULES_V10 and secret in accounts.load_auth_mode(state).claims


def set_registration(state: State, _progress: Progress, command: commands.SetRegistration, _session_id: int) -> Reply:
    """Open or close the registration of new users. Only administrators may do so."""
    if command.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)

    # ``closed_names`` lists the usernames that cannot be registered, so a wildcard row closes registration.
    connection = state.database.conn
    if command.is_open:
        connection.execute("DELETE FROM closed_names WHERE name = ?", (EVERY_NAME,))
    else:
        connection.execute("INSERT OR IGNORE INTO closed_names (name) VALUES (?)", (EVERY_NAME,))

    if state.rules_version >= commands.RULES_V10:
        connection.execute("DELETE FROM opened_registration")
        if command.is_open:
            connection.execute("INSERT INTO opened_registration VALUES (1)")
    update_user_version(connection)
    return Done()


def find_registration(state: State, _query: commands.FindRegistration) -> Registration:
    is_closed, is_opened, has_chats = state.database.conn.execute(
        """
        SELECT EXISTS (SELECT 1 FROM closed_names WHERE name = ?),
               EXISTS (SELECT 1 FROM opened_registration),
               EXISTS (SELECT 1 FROM chats)
        """,
        (EVERY_NAME,),
    ).fetchone()
    if is_closed:
        return Registration(open=False)

    auth = accounts.load_auth_mode(state)
    if is_opened or not (auth.administrators or has_chats):
        return Registration(open=True)
    return Registration(open=not auth.needs_sessions, closes_by_default=True)


HANDLERS: Final[Handlers] = {
    commands.SetRegistration: set_registration,
    commands.FindRegistration: find_registration,
}
