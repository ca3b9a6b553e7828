"""``ETag`` and ``If-None-Match``: a client that polls does not get the same answer twice.

Theory of operation
-------------------
The tag of an answer is a digest of its body. So it changes whenever the answer does, and an answer 304 (RFC 9110,
section 15.4.5) is never wrong. The digest is cryptographic: nobody can write a message with which a page would keep its
tag.

The node still carries out the query, with the consistency that the client asks for. This saves the transfer to the
client, and the client's work.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import Final

DIGEST_BYTES: Final = 12
"""The size of the digest: finding two bodies with the same tag takes 2**48 attempts."""

BODIES_KEPT: Final = 256
"""Answers whose tag is cached: many clients get the same one."""

BODY_KEPT_BYTES: Final = 64 * 1024
"""The size up to which an answer is kept for this: all of them take 16 MiB at most."""

IF_NONE_MATCH = b"if-none-match"


def etag_of(body: bytes) -> bytes:
    """The value of ``ETag`` for an answer with this body."""
    return _known_tag(body) if len(body) <= BODY_KEPT_BYTES else _tag(body)


def _tag(body: bytes) -> bytes:
    return b'"%b"' % hashlib.blake2b(body, digest_size=DIGEST_BYTES).hexdigest().encode("ascii")


_known_tag = lru_cache(BODIES_KEPT)(_tag)


def is_known(etag: bytes, if_none_match: bytes) -> bool:
    """Whether the client has the answer, by the value of ``If-None-Match`` (empty without this header). It is a list of
    tags, which a compressing proxy may have made weak. No tag has quotation marks inside, so a search for the text
    finds this one."""
    return etag in if_none_match or if_none_match == b"*"
