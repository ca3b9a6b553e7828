"""Finds out the id of the calling user, for all endpoints.

Theory of operation
-------------------
Every endpoint that acts for a user calls ``identify``. If the request has a token, the application has already looked
up its user (``impl.api.auth.sessions``). Otherwise the header ``Telegraft-User`` is trusted; a group that has an
administrator refuses such requests. The client's counterpart is ``impl.client.accounts``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from impl.api.schemas import parse_id
from impl.http.problems import unauthenticated
from impl.http.wire import USER_HEADER

if TYPE_CHECKING:
    from starlette.requests import Request

CALLER = "telegraft.caller"
"""The key for the user's id in the scope of a request with a token."""


def identify(request: Request) -> int:
    """The id of the calling user. Raises ``Problem`` (401), which says what to send, if the request does not identify
    the caller."""
    if CALLER in request.scope:
        caller: int = request.scope[CALLER]
        return caller
    values = request.headers.getlist(USER_HEADER)
    if not values:
        raise unauthenticated(
            "Send the header 'Authorization: Bearer <token>'; POST /v1/sessions makes a token. Where nobody has to log "
            f"in, '{USER_HEADER}: <user id>' does as well. Create a user with POST /v1/users."
        )
    if len(values) > 1:
        raise unauthenticated(f"The header {USER_HEADER} is there {len(values)} times: send it once.")
    value = values[0]
    user_id = parse_id(value)
    if user_id is None:
        raise unauthenticated(
            f"The header {USER_HEADER} holds {value[:64]!r}, which is no user id: send the decimal number "
            "that POST /v1/users answered."
        )
    return user_id
