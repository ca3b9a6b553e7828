"""Stores password reset codes, and ends them when their issuer stops being an administrator.

An administrator may have issued a code for every user, so a demotion changes none of them. It raises the issuer's
*tenure*, a counter, and a code is valid only during the tenure in which it was issued. Codes from before ``RULES_V7``
belong to ``UNKNOWN_ISSUER``, whose tenure ends with that of any administrator.

A missing row means 0 in both tables, so they stay empty while the cluster has nodes of an earlier release.
"""

from __future__ import annotations

from typing import Final

from impl.chat.commands import RULES_V7
from impl.chat.rules.context import State
from impl.chat.store.database import update_user_version

UNKNOWN_ISSUER: Final = 0

SELECT_CODE: Final = """
    SELECT user_id, secret,
           CASE WHEN coalesce(issued.tenure, 0) = coalesce(tenures.tenure, 0) THEN ends_ms ELSE 0 END,
           coalesce(issued.issuer, 0)
    FROM reset_codes LEFT JOIN reset_code_issuers AS issued USING (user_id)
    LEFT JOIN tenures ON tenures.issuer = coalesce(issued.issuer, 0)
"""


def find(state: State, username: str, secret: str) -> tuple[int, int]:
    """Return the user of a code and the log time at which the code ends; both are 0 if there is no such code."""
    select = f"{SELECT_CODE} WHERE user_id = (SELECT user_id FROM users WHERE username = ?) AND secret = ?"
    row = state.database.conn.execute(select, (username, secret)).fetchone()
    if row is None:
        return 0, 0
    user_id, _, ends_ms, _ = row
    return user_id, ends_ms


def save(state: State, user_id: int, secret: str, ends_ms: int, issuer: int = UNKNOWN_ISSUER) -> None:
    """Replace a user's code. A retry neither extends the code nor revives it."""
    connection = state.database.conn
    if connection.execute("SELECT 1 FROM reset_codes WHERE user_id = ? AND secret = ?", (user_id, secret)).fetchone():
        return

    connection.execute("DELETE FROM reset_codes WHERE user_id = ?", (user_id,))  # a trigger deletes its issuer
    connection.execute("INSERT INTO reset_codes VALUES (?, ?, ?)", (user_id, secret, ends_ms))

    (tenure,) = connection.execute("SELECT tenure FROM tenures WHERE issuer = ?", (issuer,)).fetchone() or (0,)
    if issuer or tenure:  # a missing row means 0 for both
        connection.execute("INSERT INTO reset_code_issuers VALUES (?, ?, ?)", (user_id, issuer, tenure))
    update_user_version(connection)


def end_for_user(state: State, user_id: int) -> None:
    """End a user's code. Its row stays, so that retries are recognized."""
    state.database.conn.execute("UPDATE reset_codes SET ends_ms = 0 WHERE user_id = ?", (user_id,))


def end_for_issuer(state: State, issuer: int) -> None:
    """End the codes that an administrator issued or may have issued."""
    connection = state.database.conn
    end_tenure = "INSERT INTO tenures VALUES (?, 1) ON CONFLICT DO UPDATE SET tenure = tenure + 1"
    # This holds under any rules: a new leader that has not heard of a member's upgrade selects the earlier ones.
    if connection.execute("SELECT 1 FROM reset_code_issuers LIMIT 1").fetchone():
        connection.execute(end_tenure, (issuer,))
    if state.rules_version >= RULES_V7:
        connection.execute(end_tenure, (UNKNOWN_ISSUER,))
        update_user_version(connection)
