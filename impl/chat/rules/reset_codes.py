"""Stores password reset codes, and ends them when their issuer loses the administrator role or all other sessions.

An administrator may have issued a code for every user, so such an event changes none of them. It raises the issuer's
*tenure*, a counter, and a code is valid only during the tenure in which it was issued. Codes from before ``RULES_V7``
belong to ``UNKNOWN_ISSUER``, whose tenure ends with that of any administrator.

A missing row means 0 in both tables, so they stay empty under the rules before ``RULES_V7``.
"""

from typing import Final

from telegraft.impl.chat.commands import RULES_V7
from telegraft.impl.chat.rules.context import State
from telegraft.impl.chat.store.database import update_user_version

UNKNOWN_ISSUER: Final = 0

SELECT_CODE: Final = """
    SELECT user_id, secret,
           CASE WHEN coalesce(issued.tenure, 0) = coalesce(tenures.tenure, 0) THEN ends_ms ELSE 0 END,
           coalesce(issued.issuer, 0)
    FROM reset_codes LEFT JOIN reset_code_issuers AS issued USING (user_id)
    LEFT JOIN tenures ON tenures.issuer = coalesce(issued.issuer, 0)
"""


def find(state: State, username: str, secret: str) -> tuple[int, int]:
    """Return the user id and the expiry time of a user's reset code, or ``(0, 0)`` if there is no such code."""
    select = f"{SELECT_CODE} WHERE user_id = (SELECT user_id FROM users WHERE username = ?) AND secret = ?"
    row = state.database.conn.execute(select, (username, secret)).fetchone()
    if row is None:
        return 0, 0
    user_id, _, ends_ms, _ = row
    return user_id, ends_ms


def save(state: State, user_id: int, secret: str, ends_ms: int, issuer: int = UNKNOWN_ISSUER) -> None:
    """Store a user's password reset code in place of any earlier one.

    Saving the same code again has no effect, so a retry can neither extend nor revive it.
    """
    connection = state.database.conn
    if connection.execute("SELECT 1 FROM reset_codes WHERE user_id = ? AND secret = ?", (user_id, secret)).fetchone():
        return

    connection.execute("DELETE FROM reset_codes WHERE user_id = ?", (user_id,))  # a trigger deletes its issuer
    connection.execute("INSERT INTO reset_codes VALUES (?, ?, ?)", (user_id, secret, ends_ms))

    # The tenure is a counter that ``end_for_issuer`` raises. The code is valid only while it stays the same.
    (tenure,) = connection.execute("SELECT tenure FROM tenures WHERE issuer = ?", (issuer,)).fetchone() or (0,)
    if issuer or tenure:  # a missing row means 0 for both
        connection.execute("INSERT INTO reset_code_issuers VALUES (?, ?, ?)", (user_id, issuer, tenure))
    update_user_version(connection)


def end_for_user(state: State, user_id: int) -> None:
    """Invalidate a user's reset code. Its row stays, so that retries are recognized."""
    state.database.conn.execute("UPDATE reset_codes SET ends_ms = 0 WHERE user_id = ?", (user_id,))


def end_all(state: State) -> None:
    """Invalidate every reset code. The work is not bounded, so no command may do this."""
    state.database.conn.execute("UPDATE reset_codes SET ends_ms = 0")


def end_for_issuer(state: State, issuer: int) -> None:
    """Invalidate the reset codes that an administrator issued or may have issued.

    Each code stores its issuer's *tenure*, a counter, so raising that counter invalidates all of them at once.
    """
    connection = state.database.conn
    end_tenure = "INSERT INTO tenures VALUES (?, 1) ON CONFLICT DO UPDATE SET tenure = tenure + 1"

    # Do this under any rules version: a new leader that has not yet learned of an upgrade uses the earlier rules.
    if connection.execute("SELECT 1 FROM reset_code_issuers LIMIT 1").fetchone():
        connection.execute(end_tenure, (issuer,))

    # Codes from before these rules name no issuer, so any administrator may have issued them.
    if state.rules_version >= RULES_V7:
        connection.execute(end_tenure, (UNKNOWN_ISSUER,))
        update_user_version(connection)
