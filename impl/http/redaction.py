"""Keeps the secrets of webhooks and join links, and the name of an uploaded file, out of logs and error messages."""

import re
from urllib.parse import unquote

# A mistyped URL still has most of the secret, so neither the route nor the token has to be valid.
_SECRET = re.compile(
    r"(?:(?<=/webhooks/)|(?<=/uploads/)|(?<=join/)|(?<=/join-links/)|(?<=/join-offers)|tgs_).+",
    re.DOTALL | re.IGNORECASE,
)


def redacted_target(target: str | bytes) -> str:
    """Return a request's decoded path, or its raw target, up to where a token or a file name may begin."""
    return _SECRET.sub("[redacted]", unquote(target) if isinstance(target, bytes) else target)
