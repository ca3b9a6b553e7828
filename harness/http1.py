"""Minimal HTTP/1.1 for the load generator and the clients that test the chat. It also encodes all other requests."""

import re

_LENGTH = re.compile(rb"\r\nContent-Length:[ \t]*([0-9]+)", re.IGNORECASE)
_RETRY_AFTER = re.compile(rb"\r\nRetry-After:[ \t]*([0-9]+)", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\nTransfer-Encoding:[ \t]*chunked", re.IGNORECASE)
_INTERIM = re.compile(rb"HTTP/1\.[01] 1(?!01)[0-9][0-9]")  # 101 is final: another protocol follows it

MAX_INTERIM_RESPONSES = 100
"""Before one final response. A server may send 102 every few seconds while it works."""


class InvalidHttp(ValueError):
    """An HTTP message has neither a length nor chunked encoding."""


def encode_http(method: str, path: str, headers: dict[str, str], body: bytes | None) -> bytes:
    """Encode a request, adding ``Content-Length`` if it has a body."""
    if body is not None:
        headers = {**headers, "Content-Length": str(len(body))}
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    return "\r\n".join(lines).encode("ascii") + (body or b"")


def skip_interim(received: bytes) -> bytes:
    """Return what follows the complete interim responses, such as 103. Raises ``ValueError`` if there are too many.

    Pass everything that has arrived for the request, so that the bound does not depend on the packets.
    """
    at = 0
    for _ in range(MAX_INTERIM_RESPONSES + 1):
        if not _INTERIM.match(received, at) or (end := received.find(b"\r\n\r\n", at)) < 0:
            return received[at:]
        at = end + 4
    raise ValueError(f"the server sent more than {MAX_INTERIM_RESPONSES} interim responses")


def message_length(response: bytes) -> int:
    """Return the length of the HTTP message at the start of the buffer; 0 if incomplete. Raises ``InvalidHttp``."""
    head = response.find(b"\r\n\r\n")
    if head < 0:
        return 0
    if match := _LENGTH.search(response, 0, head):
        end = head + 4 + int(match[1])
        return end if len(response) >= end else 0
    if _CHUNKED.search(response, 0, head) is None:
        raise InvalidHttp(f"the response has no Content-Length: {response[:80]!r}")
    return _end_of_chunks(response, head + 4)


def _end_of_chunks(response: bytes, at: int) -> int:
    while (line := response.find(b"\r\n", at)) >= 0:
        size = int(response[at:line].partition(b";")[0], 16)
        if size == 0:
            end = response.find(b"\r\n\r\n", line)  # after any trailers, which etcd adds to its errors
            return end + 4 if end >= 0 else 0
        at = line + 2 + size + 2
    return 0


def retry_after_s(response: bytes) -> int:
    """Return the seconds in the ``Retry-After`` header; 0 if there is none."""
    match = _RETRY_AFTER.search(response, 0, response.find(b"\r\n\r\n"))
    return int(match[1]) if match else 0


def message_body(response: bytes) -> bytes:
    """Return the body of a complete HTTP message, decoding chunks."""
    head, _, body = response.partition(b"\r\n\r\n")
    if not body or _LENGTH.search(head) or not _CHUNKED.search(head):
        return body
    parts = []
    at = 0
    while size := int(body[at : body.index(b"\r\n", at)].partition(b";")[0], 16):
        start = body.index(b"\r\n", at) + 2
        parts.append(body[start : start + size])
        at = start + size + 2
    return b"".join(parts)
