"""The token format ``tgs_<session>_<secret>``, shared by nodes and clients. The prefix is for secret scanners.

Must not import the web framework.
"""

from __future__ import annotations

import re

_TOKEN = re.compile(r"tgs_([1-9][0-9]{0,18})_([A-Za-z0-9_-]{43})")


def token_of(session_id: int, secret: str) -> str:
    return f"tgs_{session_id}_{secret}"


def read_token(token: str) -> tuple[int, str]:
    """Return a token's session id and secret. Raises ``ValueError`` if it is malformed."""
    found = _TOKEN.fullmatch(token)
    if found is None:
        raise ValueError("this is no token of a session")
    return int(found[1]), found[2]
