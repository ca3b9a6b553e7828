"""Refuses a request whose headers say that its body is only a part, or is encoded. A node would store it as it is.

A header that changes nothing is accepted, such as a range that covers the whole body or ``Content-Encoding: utf-8``.
"""

import re
from typing import Final

from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import MALFORMED_REQUEST, Problem

PART_HEADERS: Final = frozenset(
    {b"content-range", b"x-update-range", b"upload-offset", b"upload-length", b"upload-complete", b"upload-incomplete"}
)
"""Those of a partial PUT (RFC 9110, section 14.5), of WebDAV servers, and of protocols for resumable uploads."""

CODINGS: Final[dict[str, tuple[str, ...]]] = {
    "gzip": (".gz", ".tgz", ".svgz"),
    "deflate": (".zz",),
    "br": (".br",),
    "zstd": (".zst", ".tzst"),
    "compress": (".z",),
    "bzip2": (".bz2", ".tbz2"),
    "xz": (".xz", ".txz"),
    "lz4": (".lz4",),
    "snappy": (".sz", ".snappy"),
    "base64": (".b64",),
    "quoted-printable": (),
    "aws-chunked": (),
    "aes128gcm": (),
    "dcb": (),
    "dcz": (),
}
"""Coding -> the endings of files that are meant to stay in it. Some clients derive the header from a file's name."""

_RANGE = re.compile(r"(?:bytes[ =])?(\d{1,19})-(-1|\d{1,19})/(\d{1,19}|\*)")


def require_whole_body(head: Head, chunk_start: int | None = None) -> None:
    """Raise ``Problem`` (400) if the body is declared a part. A chunk may state where it starts in its file."""
    for name, value in head.headers:
        if name in PART_HEADERS and not _is_harmless(name, value.decode("latin-1").lower(), head.length, chunk_start):
            detail = (
                f"{name.decode().title()} declares a part, which this request cannot place; nothing was done. Send the "
                "whole body without that header (curl: without -C). To resume uploads, send numbered chunks: see "
                "`telegraft manual chat/files`."
            )
            raise Problem(MALFORMED_REQUEST, detail)


def _is_harmless(name: bytes, value: str, length: int | None, chunk_start: int | None) -> bool:
    is_chunk = chunk_start is not None
    match name:
        case b"content-range":
            return _is_expected_range(value, length, chunk_start)
        case b"upload-offset":
            return value == str(chunk_start or 0)
        case b"upload-length":
            return is_chunk or value == str(length)
        case b"upload-complete":
            return is_chunk or value == "?1"
        case b"upload-incomplete":
            return is_chunk or value == "?0"
    return False


def _is_expected_range(value: str, length: int | None, chunk_start: int | None) -> bool:
    found = _RANGE.fullmatch(value)
    if found is None:
        return not value or (value == "bytes */0" and not length)

    start = int(found[1])
    total = found[3]
    size = int(found[2]) + 1 - start if length is None else length
    return start == chunk_start or (start == 0 and total == str(size))


def require_plain_bytes(head: Head, file_name: str = "") -> None:
    """Raise ``Problem`` (400) if a file's bytes are wrapped or encoded. Such a JSON body fails to parse instead."""
    for value in head.values_of("Content-Type"):
        if value.lower().startswith(("multipart/form-data", "multipart/byteranges")):
            detail = "Send the file itself as the body, not in a form. With curl, use -T FILE instead of -F."
            raise Problem(MALFORMED_REQUEST, detail)

    for name in ("Content-Encoding", "Content-Transfer-Encoding"):
        for item in ",".join(head.values_of(name)).lower().split(","):
            coding = item.strip().removeprefix("x-")
            if coding in CODINGS and not file_name.lower().endswith(CODINGS[coding]):
                detail = f"A node does not decode {coding}; nothing was done. Send the file itself, without {name}."
                raise Problem(MALFORMED_REQUEST, detail)
