"""Recognizes credentials in the unknown fields of a payload, which its sender did not write for people to read."""

from __future__ import annotations

import re
from typing import Final

_KEY_ENDINGS: Final = (
    *("token", "secret", "secrets", "password", "passwd", "passphrase", "authpass", "credential", "credentials"),
    *("apikey", "accesskey", "secretkey", "privatekey", "routingkey", "tlskey", "signingkey", "encryptionkey"),
    *("authorization", "cookie", "cookies", "pwd", "dsn", "connectionstring", "webhookurl"),
)
_SEPARATORS: Final = str.maketrans("", "", " _-.")
_IN_TEXT: Final = (  # each begins with a literal, which makes the search fast
    re.compile(r"(://[^\s/:@]*+:)[^\s/@]++(?=@)"),
    re.compile(r"""([Aa]uthorization["':, ]++(?i:Bearer|Basic) )[\w.~+/=-]+"""),
    re.compile(r"(=(?i:(?<=token=)|(?<=secret=)|(?<=password=)))[^\s&]+"),
    re.compile(r"(tgs_)[\w.-]{20,}"),
)


def is_credential(key: str) -> bool:
    """Return whether a key names a credential, in any spelling: ``api_key``, ``apiKey`` or ``X-API-Key``."""
    return key.translate(_SEPARATORS).lower().endswith(_KEY_ENDINGS)


def redacted(text: str) -> str:
    """Hide the credentials in URLs, the values of ``Authorization`` headers, and Telegraft's own tokens."""
    for pattern in _IN_TEXT:
        text = pattern.sub(r"\1[redacted]", text)
    return text
