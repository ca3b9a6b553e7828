"""Recognizes credentials in the unknown fields of a payload, which its sender did not write for people to read.

This module knows their names, and finds their values within a string. ``labels`` finds those in other fields.
"""

from __future__ import annotations

import re
from typing import Final

REDACTED: Final = "[redacted]"

MIN_SECRET_CHARACTERS: Final = 6
"""Where a name may also be an ordinary word, a shorter value after it is taken for text, such as a status code."""

_KEY_ENDINGS: Final = (
    *("token", "secret", "secrets", "password", "passwd", "passphrase", "authpass", "credential", "credentials"),
    *("apikey", "accesskey", "secretkey", "privatekey", "routingkey", "tlskey", "signingkey", "encryptionkey"),
    *("authorization", "cookie", "cookies", "pwd", "dsn", "connectionstring", "webhookurl"),
    *("secretkeybase", "masterkey", "appkey", "authkey", "accountkey", "clientkey", "deploykey", "licensekey"),
    *("sshkey", "gpgkey", "hmackey", "jwtkey", "sharedkey", "stripekey", "passcode", "passwordhash"),
    *("passwordconfirmation", "dbpass", "databasepass", "sqlpass", "pgpass", "postgrespass", "redispass", "mongopass"),
    *("smtppass", "mailpass", "ftppass", "ldappass", "sshpass", "adminpass", "rootpass", "userpass", "storepass"),
)
_ABBREVIATIONS: Final = ("_PASS", "_PW", "_PAT")
"""These end a credential's name only in a variable such as ``GRAFANA_PASS``. Elsewhere they are words."""

_OTHER_PASS: Final = re.compile(
    r"(?:^|_)(?:TESTS?|CHECKS?|BUILD|LINT|QA|CI|RESULT|STATUS|ALL|NUM|COUNT|TOTAL|MUST|SHOULD|NOT?|BY"
    r"|FIRST|SECOND|LAST|FINAL|ONE|TWO|SINGLE|MULTI|RENDER)_PASS$"
)
_QUALIFIER: Final = re.compile(r"(?:_(?:PROD|PRODUCTION|STAGING|DEV|OLD|NEW|B64|BASE64|HEX|V?[0-9]{1,2})|[0-9])$")
"""The end of a variable such as ``API_KEY_PROD``, which tells one credential from another."""

_SEPARATORS: Final = str.maketrans("", "", " _-.[]:")
_IN_TEXT: Final = (  # each begins with a literal, which makes the search fast
    re.compile(r"(://[^\s/:@]*+:)[^\s/@]++(?=@)"),
    re.compile(r"""([Aa]uthorization["':, ]++(?i:Bearer|Basic) )[\w.~+/=-]+"""),
    re.compile(r"(=(?i:(?<=token=)|(?<=secret=)|(?<=password=)))(?!\[redacted\])[^\s&]+"),
    re.compile(r"(tgs_)[\w.-]{20,}"),
)

_NAME: Final = re.compile(r"[\w.-]++(?:[ ](?i:key|string|url)\b)?")
_LINK_TO_VALUE: Final = re.compile(
    r"""
      \]? (?P<quote>\\{0,3}["'])?
      (?: [\s,;&]{1,40} \\{0,3}["']? (?i:value) \\{0,3}["']? [ ]? [:=]  # name=TOKEN value=...
        | [ \t]{0,40} (?: =>|:?=(?!=) | (?P<colon>:)(?!:|//) )
        | (?P<space>[ ])(?!-) )
      [ \t]*+
    """,
    re.VERBOSE,
)
_QUOTED: Final = r"""\\"[^"\n]*+" | "(?:[^"\\]|\\.)*+"? | '[^']*+'?"""
_VALUE: Final = re.compile(
    rf"""
      {_QUOTED}
    | -----BEGIN (?s:.*?) (?: -----END[A-Z ]*+----- | \Z )
    | (?:(?i:Bearer|Basic|Token)[ ])? (?: [^\s&;,] | [;,](?![ ]|[\w.-]{{1,64}}=) )++
    """,
    re.VERBOSE,
)
_REST_OF_LINE: Final = re.compile(r"[^\r\n]*+")
_REST_OF_QUOTE: Final = re.compile(r"""[^\r\n"']*+""")
_LINE_START: Final = re.compile(r"^[ \t>*-]*\Z", re.MULTILINE)
_MAX_MARGIN_CHARACTERS: Final = 40
_ASSIGNMENT: Final = re.compile(r"[\w.-]++=")
_NEXT_ASSIGNMENT: Final = re.compile(r"[\s&;,][\w.-]++=")
_WORDS: Final = re.compile(r"[^\W\d]++(?:[ '][^\W\d]++)*+[.,:;!?)]*+")
_SENTENCE: Final = re.compile(r"[a-z]++ [a-z]++ \S")
_CAPITALIZED_SENTENCE: Final = re.compile(r"[A-Z]?[a-z]++ [A-Za-z]++ [A-Za-z]++(?![^\s.,:])")
_NUMBER: Final = re.compile(r"-?[0-9]++(?:\.[0-9]++)?(?:e[+-]?[0-9]++)?")
_ELEMENT_TEXT: Final = re.compile(r"[^<]*+(?=</)")
_VARIABLE: Final = re.compile(r"[A-Z][A-Z0-9]*+_[A-Z0-9_]++")


def is_credential(key: str) -> bool:
    """Return whether a key names a credential, in any spelling: ``api_key``, ``X-API-Key`` or ``env[API_KEY]``."""
    if _VARIABLE.fullmatch(key):
        key = _QUALIFIER.sub("", key)
        if key.endswith(_ABBREVIATIONS) and not _OTHER_PASS.search(key):
            return True
    return _folded(key).removesuffix("value").endswith(_KEY_ENDINGS)


def names_credential(text: str) -> bool:
    """Return whether the name of a credential occurs anywhere in a text. This is faster than searching for values."""
    return any(map(text.__contains__, _ABBREVIATIONS)) or any(map(_folded(text).__contains__, _KEY_ENDINGS))


def is_password_under_pass(key: str, value: object) -> bool:
    """Return whether a field is like ``"pass": "hunter2"``, and unlike a test's ``"pass": 12`` or ``"pass": "yes"``."""
    if key.lower() != "pass" or not isinstance(value, str):
        return False
    return " " not in value and not resembles_reading(value.removesuffix("%"))


def resembles_secret(text: str, name: str) -> bool:
    """Return whether a text is the value of the name before it, in a place that also has words and lists of names.

    ``hunter2`` is one after any name. ``expired`` is one only after a name that is no word, such as ``DB_PASSWORD``.
    """
    if len(text) < MIN_SECRET_CHARACTERS or _VARIABLE.fullmatch(text):
        return False
    return _is_identifier(name) or not _WORDS.fullmatch(text)


def resembles_reading(text: str) -> bool:
    """Return whether a text is a number or a state, such as ``17.5`` or ``ALARM``."""
    return len(text) < MIN_SECRET_CHARACTERS or any(form.fullmatch(text) for form in (_NUMBER, _WORDS))


def redacted(text: str) -> str:
    """Hide the credentials in URLs, the values of ``Authorization`` headers, and Telegraft's own tokens."""
    for pattern in _IN_TEXT:
        text = pattern.sub(rf"\1{REDACTED}", text)
    return text


def without_named_values(text: str) -> str:
    """Hide each value that follows the name of a credential: ``API_KEY=a``, ``X-Token: a`` or ``--password a``."""
    pieces = []
    position = 0
    copied = 0
    while name := _NAME.search(text, position):
        position = name.end()
        value = _value_of(name) if is_credential(name[0]) else None
        if value and value[0]:
            pieces += [text[copied : value.start()], REDACTED]
            position = value.end()
            copied = value.end()
    return "".join([*pieces, text[copied:]])


def without_assigned_value(item: str) -> str:
    """Hide all of the value in a list's item such as ``PASSPHRASE=two words``, where a space does not end it."""
    name = _ASSIGNMENT.match(item)
    if name and is_credential(name[0].removesuffix("=")) and not _NEXT_ASSIGNMENT.search(item):
        return name[0] + REDACTED
    return item


def _value_of(name: re.Match[str]) -> re.Match[str] | None:
    """Find the value after the name of a credential. In a sentence such as "Invalid token: expired" there is none."""
    text = name.string
    if text.endswith("<", 0, name.start()) and text.startswith(">", name.end()):
        return _ELEMENT_TEXT.match(text, name.end() + 1)
    if name[0] in ("PWD", "OLDPWD") and text.startswith("=/", name.end()):  # a working directory, as sudo logs it
        return None

    link = _LINK_TO_VALUE.match(text, name.end())
    if link is None or (link["space"] and not name[0].startswith("-")):
        return None
    value = _VALUE.match(text, link.end())
    if value is None or not link["colon"] or link["quote"] or value[0].startswith(('"', "'", "-----BEGIN")):
        return value

    # The value of a header may have spaces. The header is a line, or the quoted argument of a command.
    if _LINE_START.search(text, max(name.start() - _MAX_MARGIN_CHARACTERS, 0), name.start()):
        return None if _begins_sentence(name[0], text, link.end()) else _REST_OF_LINE.match(text, link.end())
    if text.endswith(('"', "'"), 0, name.start()):
        return _REST_OF_QUOTE.match(text, link.end())
    return value if resembles_secret(value[0], name[0]) else None


def _begins_sentence(name: str, text: str, start: int) -> bool:
    """Return whether a line such as ``ExpiredToken: It is too old`` is prose. A password may consist of words."""
    if _folded(name).endswith(("token", "secrets", "credentials")) and _CAPITALIZED_SENTENCE.match(text, start):
        return True
    return not _is_identifier(name) and name.lower() != "passphrase" and bool(_SENTENCE.match(text, start))


def _is_identifier(name: str) -> bool:
    return " " not in name and (not name.isalpha() or not name[1:].islower())


def _folded(text: str) -> str:
    return text.translate(_SEPARATORS).lower()
