"""Diagnoses request bodies that fail to parse because they are compressed or not UTF-8 (RFC 8259, section 8.1).

The bytes take precedence over the headers: ``charset`` has no meaning for JSON, and many clients send a wrong one.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from starlette.datastructures import Headers


COMPRESSIONS = {
    b"\x1f\x8b": "gzip",
    b"\x78\x01": "deflate",
    b"\x78\x5e": "deflate",
    b"\x78\x9c": "deflate",
    b"\x78\xda": "deflate",
    b"\x28\xb5\x2f\xfd": "zstd",
}
"""Magic bytes -> ``Content-Encoding``. No JSON text starts with any of them."""


def encoding_fault(body: bytes, headers: Headers) -> str | None:
    """Describe the encoding error in an unparsable body, or return None if it is valid UTF-8."""
    named = headers.get("Content-Encoding", "identity").strip().lower()
    compression = next((name for start, name in COMPRESSIONS.items() if body.startswith(start)), named)
    if compression != "identity":
        return f"it is compressed ({compression[:64]}): send it as it is, without Content-Encoding"
    encoding = json.detect_encoding(body)
    if not encoding.startswith("utf-8"):
        return f"it is in {encoding[:6].upper()}: send it in UTF-8"
    try:
        body.decode("utf-8")
    except UnicodeDecodeError as error:
        media_type = headers.get("Content-Type", "")
        said = f" (Content-Type: {media_type[:64]})" if "charset" in media_type.lower() else ""
        return f"its byte {error.start + 1:,}, 0x{body[error.start]:02X}, is not UTF-8{said}: send it in UTF-8"
    return None
