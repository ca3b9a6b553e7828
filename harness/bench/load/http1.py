"""HTTP/1.1 for the generator: whole requests as bytes, and the ends of answers.

Of an answer it reads the status, the length, and when to ask again.
"""

from __future__ import annotations

import re

_LENGTH = re.compile(rb"\r\nContent-Length:[ \t]*([0-9]+)", re.IGNORECASE)
_RETRY_AFTER = re.compile(rb"\r\nRetry-After:[ \t]*([0-9]+)", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\nTransfer-Encoding:[ \t]*chunked", re.IGNORECASE)


class NotHttp(ValueError):
    """A server sent something that the generator does not understand as an answer."""


def encoded(method: str, path: str, headers: dict[str, str], body: bytes | None) -> bytes:
    """A whole request; the length of its body is added to the headers."""
    if body is not None:
        headers = {**headers, "Content-Length": str(len(body))}
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    return "\r\n".join(lines).encode("ascii") + (body or b"")


def end_of(answer: bytes) -> int:
    """The length of the answer that begins here; 0 if it is not complete. Raises ``NotHttp``."""
    head = answer.find(b"\r\n\r\n")
    if head < 0:
        return 0
    if found := _LENGTH.search(answer, 0, head):
        end = head + 4 + int(found[1])
        return end if len(answer) >= end else 0
    if _CHUNKED.search(answer, 0, head) is None:
        raise NotHttp(f"an answer does not say how long it is: {answer[:80]!r}")
    return _end_of_chunks(answer, head + 4)


def _end_of_chunks(answer: bytes, at: int) -> int:
    while (line := answer.find(b"\r\n", at)) >= 0:
        size = int(answer[at:line].partition(b";")[0], 16)
        at = line + 2 + size + 2
        if size == 0:
            return at if len(answer) >= at else 0
    return 0


def retry_after_s(answer: bytes) -> int:
    """The seconds that the answer asks its client to wait; 0 if it does not say."""
    found = _RETRY_AFTER.search(answer, 0, answer.find(b"\r\n\r\n"))
    return int(found[1]) if found else 0


def body_of(answer: bytes) -> bytes:
    """The body of a whole answer."""
    head, _, body = answer.partition(b"\r\n\r\n")
    if _LENGTH.search(head):
        return body
    parts, at = [], 0
    while size := int(body[at : body.index(b"\r\n", at)].partition(b";")[0], 16):
        start = body.index(b"\r\n", at) + 2
        parts.append(body[start : start + size])
        at = start + size + 2
    return b"".join(parts)
