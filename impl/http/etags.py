"""``ETag`` and ``If-None-Match`` support, so that polling clients do not download unchanged responses.

The tag is a cryptographic digest of the body, so a 304 (RFC 9110, section 15.4.5) is never wrong, even for crafted
messages. The query still runs at the requested consistency; only the transfer and the client's work are saved.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import Final

DIGEST_BYTES: Final = 12
"""The size of the digest: finding two bodies with the same tag takes 2**48 attempts."""

ETAG_CACHE_SIZE: Final = 256
"""Size of the tag cache. Many clients get the same response."""

CACHED_BODY_MAX_BYTES: Final = 64 * 1024
"""The largest body that is cached, which limits the cache to 16 MiB."""

IF_NONE_MATCH = b"if-none-match"


def etag_of(body: bytes) -> bytes:
    """Return the ``ETag`` value for a response body."""
    return _cached_tag(body) if len(body) <= CACHED_BODY_MAX_BYTES else _tag(body)


def _tag(body: bytes) -> bytes:
    return b'"%b"' % hashlib.blake2b(body, digest_size=DIGEST_BYTES).hexdigest().encode("ascii")


_cached_tag = lru_cache(ETAG_CACHE_SIZE)(_tag)


def etag_matches(etag: bytes, if_none_match: bytes) -> bool:
    """Return whether ``If-None-Match`` (empty if absent) matches ``etag``.

    A substring search suffices, as tags have no inner quotes, and it also matches tags that a proxy has made weak.
    """
    return etag in if_none_match or if_none_match == b"*"
