"""``ETag`` and conditional requests (RFC 9110, section 13), so that polling clients skip unchanged responses.

The tag is a cryptographic digest of the body, so a 304 (RFC 9110, section 15.4.5) is never wrong, even for crafted
messages. The query still runs at the requested consistency; only the transfer and the client's work are saved.
Responses have no modification date and no ranges, so the other conditional headers are ignored, as the RFC requires.
"""

import hashlib
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from telegraft.impl.http.parser import list_items
from telegraft.impl.http.problems import PRECONDITION_FAILED, Problem
from telegraft.impl.runtime.byte_limit import STEP_BYTES
from telegraft.impl.runtime.event_loop import current_time, give_way

DIGEST_BYTES: Final = 12
"""The size of the digest: finding two bodies with the same tag takes 2**48 attempts."""

ETAG_CACHE_SIZE: Final = 256
"""Size of the tag cache. Many clients get the same response."""

CACHED_BODY_MAX_BYTES: Final = 64 * 1024
"""The largest body that is cached, which limits the cache to 16 MiB."""

IF_MATCH = b"if-match"
IF_NONE_MATCH = b"if-none-match"
ANY = b"*"


def etag_of(body: bytes) -> bytes:
    """Return the ``ETag`` value for a response body."""
    return _cached_tag(body) if len(body) <= CACHED_BODY_MAX_BYTES else _tag(body)


async def etag_in_steps(body: bytes) -> bytes:
    """Return the same as ``etag_of``, and let other tasks run meanwhile."""
    digest = hashlib.blake2b(digest_size=DIGEST_BYTES)
    began_s = current_time()
    for start in range(0, len(body), STEP_BYTES):
        await give_way(began_s)
        digest.update(memoryview(body)[start : start + STEP_BYTES])
    return b'"%b"' % digest.hexdigest().encode("ascii")


def _tag(body: bytes) -> bytes:
    return b'"%b"' % hashlib.blake2b(body, digest_size=DIGEST_BYTES).hexdigest().encode("ascii")


_cached_tag = lru_cache(ETAG_CACHE_SIZE)(_tag)


def etag_matches(etag: bytes, if_none_match: bytes) -> bool:
    """Return whether ``If-None-Match`` (empty if absent) matches ``etag``.

    A substring search suffices, as tags have no inner quotes, and it also matches tags that a proxy has made weak.
    """
    return etag in if_none_match or if_none_match == ANY


def is_not_modified(headers: Iterable[tuple[bytes, bytes]], etag: bytes | None) -> bool:
    """Evaluate the conditions of a read whose response has this tag, or none. Return whether to respond with 304.
    Raises ``Problem`` (412)."""
    if_match, if_none_match = _conditions(headers)
    if if_match is not None and if_match != ANY and etag not in list_items(if_match):  # weak tags never match
        raise Problem(PRECONDITION_FAILED, "If-Match does not list the current ETag: read again without it.")
    return if_none_match == ANY if etag is None else etag_matches(etag, if_none_match)


def check_write_conditions(headers: Iterable[tuple[bytes, bytes]], *, creates: bool) -> None:
    """Evaluate the conditions of a write, whose target has no tag, and exists unless the write ``creates`` it. Raises
    ``Problem`` (412)."""
    if_match, if_none_match = _conditions(headers)
    is_met = (if_match is None) if creates else (if_match in (None, ANY) and if_none_match != ANY)
    if not is_met:
        detail = "This write cannot be conditional, and was not done: send it without If-Match and If-None-Match."
        raise Problem(PRECONDITION_FAILED, detail)


def _conditions(headers: Iterable[tuple[bytes, bytes]]) -> tuple[bytes | None, bytes]:
    """Return ``If-Match`` (None if absent) and ``If-None-Match`` (empty if absent), with repeated headers joined."""
    found: dict[bytes, bytes] = {}
    for name, value in headers:
        if name in (IF_MATCH, IF_NONE_MATCH):
            found[name] = found[name] + b"," + value if name in found else value
    return found.get(IF_MATCH), found.get(IF_NONE_MATCH, b"")
