"""Header names and formats shared by the server and its clients. Imports no web framework, to keep clients light.

A problem (RFC 9457) is identified by its ``type``, a URN that never changes; ``title`` and ``detail`` may be reworded.
A problem with both ``reason`` and ``as_of`` is the state machine's reply ``Rejected(reason, as_of)``.
"""

import re

# --- headers -----------------------------------------------------------------------------------------------------

USER_HEADER = "Telegraft-User"
"""Request: the id of the calling user, in decimal. Trusted only by a cluster that requires no login."""

AUTHENTICATE = f"Bearer, {USER_HEADER}"
"""The ``WWW-Authenticate`` value of a 401: the supported authentication schemes."""

TXN_HEADER = "Idempotency-Key"
"""Request: the transaction id of a write that has none in its path."""

REQUEST_ID_HEADER = "X-Request-Id"
"""Request and response: names one request in the logs of client and server."""

NODE_HEADER = "Telegraft-Node"
"""Response: the id of the node that answered, in decimal."""

LEADER_HEADER = "Telegraft-Leader"
"""Response: the HTTP address of the leader as the node knows it; absent while it knows none."""

LEADER_ID_HEADER = "Telegraft-Leader-Id"
"""Response: the id of the leader, in decimal; absent while the node knows none. For clients that reach the nodes under
other addresses than the nodes advertise."""

TERM_HEADER = "Telegraft-Term"
"""Response: the node's current term, in decimal."""

SNAPSHOT_CONFIRMED_HEADER = "Telegraft-Snapshot-Confirmed"
SNAPSHOT_INDEX_HEADER = "Telegraft-Snapshot-Index"
"""Response: the log index at which the snapshot in the body ends, in decimal."""

CLUSTER_HEADER = "Telegraft-Cluster"
"""Response: the name of the cluster whose snapshot is in the body."""

BINARY_MEDIA_TYPE = "application/octet-stream"
"""The ``Content-Type`` of files and their chunks."""

# --- problems ----------------------------------------------------------------------------------------------------

PROBLEM_MEDIA_TYPE = "application/problem+json"
"""RFC 9457, section 3."""

PROBLEM_PREFIX = "urn:telegraft:problem:"

NOT_DONE = PROBLEM_PREFIX + "not-done"
"""503: the request did not and will not take effect; see ``reason``."""

OUTCOME_UNKNOWN = PROBLEM_PREFIX + "outcome-unknown"
"""504: the request may have taken effect, or may still do so."""

# --- text and numbers --------------------------------------------------------------------------------------------

TXN_ID_PATTERN = r"[\x21-\x7e]{1,128}"
"""Visible ASCII, so that it fits a header and, percent-encoded, a path; 128 holds any UUID, ULID or hash in use."""

ID_MAX = 2**63 - 1
"""Ids are positive 64-bit signed integers: what SQLite and every client language can hold."""

JOIN_FRAGMENT = "#join/"
"""What precedes the secret in a join link. Browsers do not send the fragment of a URL."""

_TOKEN = re.compile(r"tgs_([1-9][0-9]{0,18})_([A-Za-z0-9_-]{43})")
"""A session token: ``tgs_<session>_<secret>``. The prefix is for secret scanners."""


def token_of(session_id: int, secret: str) -> str:
    return f"tgs_{session_id}_{secret}"


def read_token(token: str) -> tuple[int, str]:
    """Return a token's session id and secret. Raises ``ValueError`` if it is malformed."""
    found = _TOKEN.fullmatch(token)
    if found is None:
        raise ValueError("this is no token of a session")
    return int(found[1]), found[2]
