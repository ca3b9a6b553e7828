"""Determines the id of the calling user.

For a request with a token, the application has already looked up the user (``impl.api.auth.sessions``). Otherwise the
``Telegraft-User`` header is trusted; a cluster with an administrator rejects such requests. The client side is
``impl.client.accounts``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from impl.api.schemas import parse_id
from impl.http.problems import unauthenticated
from impl.http.wire import USER_HEADER

if TYPE_CHECKING:
    from starlette.requests import Request

CALLER = "telegraft.caller"
"""The ASGI scope key that holds the user id of a request with a token."""


def identify(request: Request) -> int:
    """Return the caller's user id. Raises ``Problem`` (401) if the request does not identify a user."""
    if CALLER in request.scope:
        caller: int = request.scope[CALLER]
        return caller
    values = request.headers.getlist(USER_HEADER)
    if not values:
        raise unauthenticated(
            "Send the header 'Authorization: Bearer <token>'; POST /v1/sessions creates a token. If login is "
            f"not required, '{USER_HEADER}: <user id>' also works. Create a user with POST /v1/users."
        )
    if len(values) > 1:
        raise unauthenticated(f"The header {USER_HEADER} appears {len(values)} times: send it once.")
    value = values[0]
    user_id = parse_id(value)
    if user_id is None:
        raise unauthenticated(
            f"The header {USER_HEADER} holds {value[:64]!r}, which is not a valid user id: send the decimal "
            "number returned by POST /v1/users."
        )
    return user_id
