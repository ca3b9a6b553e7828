"""Identifies a client to the cluster: session records, tokens, and the user header of a development cluster."""

import re
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import TypeAlias

import msgspec

from telegraft.impl.http.header_formats import USER_HEADER, read_token

_TOKEN_SECRET = re.compile(r"(tgs_\d+_|#join/)[\w-]+")
_URL_PASSWORD = re.compile(r"(//[^/\s:]*:)[^/\s]*(?=@)")


class OpenSession(msgspec.Struct, frozen=True):
    token: str
    session_id: str
    user_id: str


class Session(msgspec.Struct, frozen=True):
    """One of the user's login sessions or API tokens."""

    session_id: int
    label: str
    is_this: bool  # whether this is the session of the request
    idle_s: int  # seconds since its last recorded use
    scope: str = "all"  # for an API token: "read", "post", "write", "webhook" or "backup"
    chat_id: int | None = None  # the only chat in which an API token is valid
    ends_in_s: int | None = None  # seconds until an API token expires; None if it has no fixed lifetime


class SessionList(msgspec.Struct, frozen=True):
    items: tuple[Session, ...]


class Webhook(msgspec.Struct, frozen=True):
    """A new incoming webhook. Its URL is a secret, and its path works on every node."""

    session_id: int  # for ``Client.end_session``, which revokes it
    url: str

    def __repr__(self) -> str:
        return f"Webhook(session_id={self.session_id}, url=...)"


class ResetCode(msgspec.Struct, frozen=True):
    """A one-time code with which a user sets a new password."""

    code: str
    expires_at: datetime


def redacted(text: str) -> str:
    """Mask tokens, join links, and the passwords in URLs. A proxy's error message may quote the request."""
    return _URL_PASSWORD.sub(r"\1***", _TOKEN_SECRET.sub(r"\1***", text))


def trimmed(token: str) -> str:
    """Remove what surrounds a token that was read from a file: a byte order mark, spaces and line breaks."""
    return token and token.lstrip("\ufeff").strip()


def session_of(token: str) -> int:
    """Return the id of a token's session. Raises ``ValueError`` for an invalid token."""
    return read_token(token)[0]


decode_opened = msgspec.json.Decoder(OpenSession).decode
decode_reset_code = msgspec.json.Decoder(ResetCode).decode
decode_sessions = msgspec.json.Decoder(SessionList, strict=False).decode  # ids arrive as strings

Credentials: TypeAlias = Callable[[int], Mapping[str, str]]
"""A function from a user id to the request headers that identify that user."""


def user_header(user_id: int) -> dict[str, str]:
    """Return the ``Telegraft-User`` header, which identifies the user to a cluster that does not require login."""
    return {USER_HEADER: str(user_id)}
