"""Defines the session records that the account endpoints return."""

from __future__ import annotations

import msgspec

from impl.http.tokens import read_token


class OpenSession(msgspec.Struct, frozen=True):
    token: str
    session_id: str
    user_id: str


class Session(msgspec.Struct, frozen=True):
    """One of the user's login sessions or API tokens."""

    session_id: int
    label: str
    is_this: bool  # the session of the request
    idle_s: int  # since its last recorded use
    scope: str = "all"  # for an API token: "read", or "write", which includes reading
    chat_id: int | None = None  # the only chat in which an API token is valid
    ends_in_s: int | None = None  # until an API token expires; None if it has no fixed lifetime


class SessionList(msgspec.Struct, frozen=True):
    items: tuple[Session, ...]


def session_of(token: str) -> int:
    """Return the id of a token's session. Raises ``ValueError`` for an invalid token."""
    return read_token(token)[0]


decode_opened = msgspec.json.Decoder(OpenSession).decode
decode_sessions = msgspec.json.Decoder(SessionList, strict=False).decode  # ids arrive as strings
