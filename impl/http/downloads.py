"""The headers of a file download, and the part of the file that a request asks for (RFC 9110, section 14)."""

import re
from typing import Final, NamedTuple
from urllib.parse import quote

from telegraft.impl.http.header_formats import BINARY_MEDIA_TYPE, ID_MAX
from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import RANGE_NOT_SATISFIABLE, Problem

PARTIAL_CONTENT: Final = 206

_HEADERS: Final = {
    # A file that ran as a page of this origin could read the web UI's token.
    "Content-Type": BINARY_MEDIA_TYPE,
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "default-src 'none'; sandbox; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "Accept-Ranges": "bytes",
    "X-Accel-Buffering": "no",  # or nginx would copy the file to its disk
}

_RANGE: Final = re.compile(r"bytes=([0-9]{1,30})-([0-9]{0,30})", re.IGNORECASE)

# ``curl -OJ`` saves under the plain name, which must become neither a hidden file nor an option.
_UNSAFE_IN_PLAIN_NAME: Final = re.compile(r"[^A-Za-z0-9 ._+-]|^[ .-]")


class ByteRange(NamedTuple):
    start: int
    stop: int  # exclusive; may lie beyond the end of the file


def requested_range(head: Head) -> ByteRange | None:
    """Parse ``Range: bytes=N-`` or ``bytes=N-M``. Other forms get the whole file, as the RFC allows."""
    if head.method != "GET" or head.values_of("If-Range"):  # files have no validator that could match
        return None
    positions = _RANGE.fullmatch(",".join(head.values_of("Range")))
    if positions is None:
        return None

    first = min(int(positions[1]), ID_MAX)
    last = int(positions[2] or ID_MAX)
    return ByteRange(first, last + 1) if first <= last else None


def describe_download(name: str, size: int, wanted: ByteRange | None) -> tuple[int, dict[str, str], ByteRange]:
    """Return the status and the headers of a download, and the part to send. Raises ``Problem`` (416)."""
    plain_name = _UNSAFE_IN_PLAIN_NAME.sub("_", name)
    disposition = f"attachment; filename=\"{plain_name}\"; filename*=UTF-8''{quote(name, safe='')}"
    headers = _HEADERS | {"Content-Disposition": disposition, "Content-Length": str(size)}
    if wanted is None or wanted.start == size == 0:  # Content-Range cannot describe an empty file
        return 200, headers, ByteRange(0, size)

    if wanted.start >= size:
        detail = f"The file has {size:,} bytes: begin the range below that, or send no Range header."
        raise Problem(RANGE_NOT_SATISFIABLE, detail, headers={"Content-Range": f"bytes */{size}"})
    part = ByteRange(wanted.start, min(wanted.stop, size))
    headers["Content-Length"] = str(part.stop - part.start)
    headers["Content-Range"] = f"bytes {part.start}-{part.stop - 1}/{size}"
    return PARTIAL_CONTENT, headers, part
