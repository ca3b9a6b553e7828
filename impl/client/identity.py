"""Builds the headers that identify a user on a cluster that does not require login."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from impl.http.wire import USER_HEADER

Credentials: TypeAlias = Callable[[int], Mapping[str, str]]
"""A function from a user id to the request headers that identify that user."""


def user_header(user_id: int) -> dict[str, str]:
    """Return the ``Telegraft-User`` header, which a development cluster trusts."""
    return {USER_HEADER: str(user_id)}
