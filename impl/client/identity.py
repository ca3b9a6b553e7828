"""Identifies the user of a client without a token: the counterpart of ``impl.api.auth.identity``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from impl.http.wire import USER_HEADER

Credentials: TypeAlias = Callable[[int], Mapping[str, str]]
"""Takes the id of a user. Returns the request headers that identify this user."""


def user_header(user_id: int) -> dict[str, str]:
    """The header that the server trusts where nobody has to log in."""
    return {USER_HEADER: str(user_id)}
