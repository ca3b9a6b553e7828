"""Decodes the bytes that webhooks receive."""

import json
import re
from contextlib import suppress
from encodings.aliases import aliases
from typing import Final

_CHARSET: Final = re.compile(r'charset\s*=\s*"?([\w-]+)', re.IGNORECASE)
_CODECS: Final = {codec: codec for codec in aliases.values()} | aliases
"""Other names are not looked up, because Python caches each of them, and has slow codecs that are no charsets."""

_BINARY: Final = re.compile(r"[\x00-\x06\x0e-\x19]")


def decode(data: bytes, content_type: str) -> str:
    """Decode Unicode, or else the declared charset, which senders often get wrong. Raises ``UnicodeDecodeError``."""
    try:
        return data.decode(json.detect_encoding(data), "surrogatepass")
    except UnicodeDecodeError:
        if declared := _CHARSET.search(content_type):
            with suppress(LookupError):
                return data.decode(_CODECS[declared[1].lower().replace("-", "_")])
        raise


def decode_or_guess(data: bytes, content_type: str = "") -> str:
    """Like ``decode``, but fall back on Latin-1, which loses no byte."""
    try:
        return decode(data, content_type)
    except UnicodeDecodeError:
        return data.decode("latin-1")


def text_of_file(data: bytes) -> str | None:
    """Return the text in a file, or None if it is binary."""
    text = decode_or_guess(data)
    if _BINARY.search(text):
        return None
    return text.encode(errors="replace").decode()  # without halves of surrogate pairs
