"""Withholds the values that the name of a credential labels, in a payload of an unknown format.

The name is the value's key, or it stands beside the value:

- in another field of the same object: ``{"key": "DB_PASSWORD", "value": "a"}``;
- before it in a list: ``[["Cookie", "a"]]`` or ``["--token", "a"]``;
- at the same index of another list: ``{"columns": ["user", "password"], "rows": [["ann", "a"]]}``;
- before it in a string, which ``credentials`` handles.

The name and the other fields stay, because they tell what happened.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from impl.api.slack import credentials
from impl.api.slack.credentials import REDACTED

MAX_NAME_WORDS: Final = 4
"""A longer text that ends in a word such as "password" is a sentence, and labels nothing."""

_VALUES: Final = frozenset({"value", "values", "val", "v", "string", "answer"})
"""The last words of keys that hold what any name in their object labels. No known format shows them as its text."""

_CONTENTS: Final = frozenset(
    {"content", "contents", "body", "data", "text", "plaintext", "raw", "default", "input", "rows", "spec"}
    | {"old", "new", "from", "to", "before", "after", "previous", "current"}
)
"""The same for keys that hold other things too, and so need a label under one of ``_NAMES``."""

_NAMES: Final = frozenset(
    {"name", "key", "k", "label", "field", "variable", "var", "env", "parameter", "param", "header", "column"}
    | {"property", "attribute", "setting", "option", "path", "ref"}
)
_KINDS_OF_NAMES: Final = _NAMES | {"secret", "credential"}
"""The words of keys such as ``secret_name``. In contrast, ``thread_name`` does not name a message's text."""

_PROSE: Final = frozenset({"description", "message", "msg", "summary", "reason", "error", "event", "metric", "unit"})
"""The last words of keys whose text describes something, and names no value."""

_MONITORS: Final = frozenset({"alarm", "alert", "check", "metric", "monitor", "rule", "service", "trigger"})
"""The words of keys that name what is being watched. An alert about tokens has a count or a state as its value."""

_KINDS_OF_SECRETS: Final = ("api ", "access ", "auth ", "client ", "database ", "private ", "secret ")
"""The beginnings of phrases that name a credential. Other phrases, such as "Reset password", may name an event."""

_LISTS_OF_PAIRS: Final = frozenset({"header", "env", "environment", "variable", "var", "parameter", "param", "pair"})
_LISTS_OF_NAMES: Final = frozenset({"tag", "label", "scope", "name", "key", "column", "added", "modified", "removed"})
"""The last words of keys, in the singular, whose lists alternate between names and values, or have only names."""

_MESSAGE_TEXTS: Final = frozenset({"content", "body", "text"})
_SENTENCE: Final = re.compile(r"(?!-----BEGIN)[^a-z\s]\S*+\s++\S++\s++\S")
_WORD: Final = re.compile(r"[A-Z]?[a-z]+?(?=(?:name|value)s?(?![a-z])|[^a-z]|$)|[A-Z]+(?![a-z])|[0-9]+")


class _Key(NamedTuple):
    """A key in two parts. ``env[0][name]`` has the role "name", and shares its stem with ``env[0][value]``."""

    role: str
    stem: tuple[str, ...]


def without_secrets(value: Any, key: str = "", *, is_labeled: bool = False) -> Any:
    """Return a copy of the value under a key without its credentials. The parser has limited the depth.

    ``is_labeled`` means that an object is the content of a credential, as ``spec`` is in ``{"name": ..., "spec": {}}``.
    """
    if isinstance(value, str):
        return _string_without_secrets(value)
    if isinstance(value, list):
        return _list_without_secrets(value, key)
    if not isinstance(value, dict):
        return value

    fields = _with_columns_withheld(value)
    labeled = _labeled_keys(fields, is_labeled=is_labeled)
    kept = {}
    for name, item in fields.items():
        if credentials.is_credential(name) or credentials.is_password_under_pass(name, item):
            continue
        if name not in labeled:
            kept[name] = without_secrets(item, name)
        elif isinstance(item, dict) and _parsed(name).role in _CONTENTS:
            kept[name] = without_secrets(item, name, is_labeled=True)
        else:
            kept[name] = _withheld(item)
    return kept


def without_secret_values(pairs: Iterable[tuple[str, Any]]) -> Iterator[tuple[str, Any]]:
    """Withhold the labeled values among fields whose keys may repeat, as in ``name=a&value=1&name=TOKEN&value=2``.

    This needs their order, so the parser calls it. Text that a known format would show stays, except for
    ``secret_texts``.
    """
    for record in _records(pairs):
        labeled = _labeled_keys(record)
        texts = secret_texts(record)
        for key, value in record.items():
            is_secret = key in texts or (key in labeled and _parsed(key).role in _VALUES)
            yield key, _withheld(value) if is_secret else value


def secret_texts(fields: dict[str, Any]) -> set[str]:
    """Return the visible keys that hold a credential, as in ``{"name": "TOKEN", "content": "a"}``.

    A name that has a value of its own, as in ``{"name": "TOKEN", "value": "a", "content": "Done"}``, labels only that.
    """
    texts = [key for key, item in fields.items() if key.lower() in _MESSAGE_TEXTS and not isinstance(item, dict)]
    if not texts:
        return set()

    labels = [key for key, item in fields.items() if _is_name(item) and not _may_be_event(item)]
    names = [fields[key] for key in labels if _KINDS_OF_NAMES.issuperset((_parsed(key).role, *_parsed(key).stem))]
    if not names or any(_parsed(key).role in _VALUES for key in fields):
        return set()

    is_variable = any(name.isupper() for name in names)
    return {key for key in texts if not _is_message(key, str(fields[key]), is_variable=is_variable)}


def _is_message(key: str, text: str, *, is_variable: bool) -> bool:
    """Return whether a text beside a credential's name was written for people. Under Slack's key, most are."""
    if key.lower() == "text":
        has_words = " " in text and not text.startswith("-----BEGIN")
        return has_words or credentials.resembles_reading(text)
    return not is_variable and bool(_SENTENCE.match(text))


def _records(pairs: Iterable[tuple[str, Any]]) -> Iterator[dict[str, Any]]:
    """Group fields into objects. A repeated key begins the next one."""
    record: dict[str, Any] = {}
    for key, value in pairs:
        if key in record:
            yield record
            record = {}
        record[key] = value
    yield record


# --- objects ---------------------------------------------------------------------------------------------------------


def _labeled_keys(fields: dict[str, Any], *, is_labeled: bool = False) -> set[str]:
    """Return the keys of the values that another field of the object labels as a credential."""
    labels = [key for key, item in fields.items() if _is_label(key, item)]
    if not labels and not is_labeled:
        return set()

    keys = {key: _parsed(key) for key in fields if not key.endswith(" ")}  # the parser has seen to repeated ones
    values = {key: parsed for key, parsed in keys.items() if parsed.role in _VALUES or parsed.role in _CONTENTS}
    value_stems = {parsed.stem for parsed in values.values()}
    named_stems = {stem for key, (role, stem) in keys.items() if role in _NAMES or (stem and key not in values)}

    # A label with a value of its own, as ``header_name`` has in ``header_value``, spares those with other labels.
    stems: set[tuple[str, ...]] = {()} if is_labeled else set()
    strict_stems = set(stems)
    for label in labels:
        role, stem = _parsed(label)
        stem = stem if stem in value_stems else ()
        stems.add(stem)
        if role in _NAMES and not (role == "name" and _may_be_event(fields[label])):
            strict_stems.add(stem)

    labeled = set()
    for key, (role, stem) in values.items():
        if role in _VALUES or "value" in stem:
            is_secret = stem in stems or stem not in named_stems
        else:
            is_secret = stem in strict_stems
        if is_secret:
            labeled.add(key)

    if not is_labeled and all(map(_names_monitor, labels)):
        return {key for key in labeled if not credentials.resembles_reading(str(fields[key]))}
    return labeled


def _may_be_event(name: Any) -> bool:
    return isinstance(name, str) and " " in name and not name.lower().startswith(_KINDS_OF_SECRETS)


def _names_monitor(key: str) -> bool:
    """Return whether a key is like ``rule`` or ``AlarmName``, and unlike ``service_variable``."""
    role, stem = _parsed(key)
    return role in _MONITORS or (role in ("name", "id") and not _MONITORS.isdisjoint(stem[-1:]))


def _is_label(key: str, item: Any) -> bool:
    """Return whether a field holds the name of a credential, perhaps in an object: ``"field": {"ref": "password"}``."""
    if isinstance(item, dict):
        names = [name for name, inner in item.items() if _is_name(inner)]
        return any(_parsed(name).role not in _PROSE for name in names) and _parsed(key).role in _NAMES
    if not _is_name(item):
        return False
    role = _parsed(key).role
    return role not in _VALUES and role not in _CONTENTS and role not in _PROSE


def _with_columns_withheld(fields: dict[str, Any]) -> dict[str, Any]:
    """Withhold the items of lists whose names are in another list of the object."""
    columns: dict[int, set[int]] = {}  # the indexes of credentials, by the length of the list of names
    for key, item in fields.items():
        indexes = {at for at, name in enumerate(item) if _is_name(name)} if isinstance(item, list) else None
        if indexes and not key.endswith(" ") and _parsed(key).role.removesuffix("s") in _NAMES:
            columns.setdefault(len(item), set()).update(indexes)
    if not columns:
        return fields

    def without_columns(row: Any) -> Any:
        if not isinstance(row, list):
            return row
        if all(isinstance(cell, list) for cell in row):
            return [without_columns(inner) for inner in row]
        return [_withheld(cell) if at in columns.get(len(row), ()) else cell for at, cell in enumerate(row)]

    tables = [key for key in fields if _parsed(key).role in ("values", "value", "rows", "row", "data")]
    return fields | {key: without_columns(fields[key]) for key in tables}


# --- lists and strings -----------------------------------------------------------------------------------------------


def _list_without_secrets(items: list[Any], key: str, *, is_row: bool = False) -> list[Any]:
    role = _parsed(key).role.removesuffix("s")
    kept: list[Any] = []
    for at, item in enumerate(items):
        if at and _is_name(kept[-1]) and _labels_next(items, at - 1, role, is_row=is_row):
            kept.append(_withheld(item))
        elif isinstance(item, list):
            kept.append(_list_without_secrets(item, "", is_row=True))
        elif isinstance(item, str):
            kept.append(_string_without_secrets(credentials.without_assigned_value(item)))
        else:
            kept.append(without_secrets(item))
    return kept


def _labels_next(items: list[Any], at: int, role: str, *, is_row: bool) -> bool:
    """Return whether the name at an index labels the next item. In ``["password", "email"]`` it is one of several."""
    following = items[at + 1]
    if items[at].startswith("-"):
        return not (isinstance(following, str) and following.startswith("-"))
    if is_row and at == 0:
        return True
    if role in _LISTS_OF_PAIRS and at % 2 == 0 and len(items) % 2 == 0:
        return not (isinstance(following, str) and following.isupper() and _is_name(following))
    if role in _LISTS_OF_NAMES or not isinstance(following, str):
        return False
    folder, slash, _ = items[at].partition("/")
    if folder and slash and following.startswith(folder + slash):  # a list of paths
        return False
    return credentials.resembles_secret(following, items[at])


def _string_without_secrets(text: str) -> str:
    if not credentials.names_credential(text):
        return text
    if text.lstrip().startswith(("{", "[")):  # senders wrap JSON in JSON
        with suppress(ValueError, RecursionError):
            return _json_without_secrets(text)
    return credentials.without_named_values(text)


def _json_without_secrets(text: str) -> str:
    value = json.loads(text)
    kept = without_secrets(value)
    if kept == value:
        return text
    return json.dumps(kept, ensure_ascii=False).encode(errors="replace").decode()  # it may have half a surrogate pair


def _is_name(item: Any) -> bool:
    if not isinstance(item, str) or "=" in item or ": " in item:  # that is a name with its value
        return False
    if "://" in item or item.startswith("refs/"):  # an endpoint such as /oauth/token, or a branch such as fix-token
        return False
    item = item.rstrip(" *?")  # as in a form
    return credentials.is_credential(item) and item.count(" ") < MAX_NAME_WORDS


def _withheld(value: Any) -> Any:
    """Return what stands for a secret. That there is none, or that a setting is on, gives nothing away."""
    return value if isinstance(value, bool) or value in (None, "") else REDACTED


def _parsed(key: str) -> _Key:
    words = [word.lower() for word in _WORD.findall(key)]
    last = max((at for at, word in enumerate(words) if word.isalpha()), default=None)
    if last is None:
        return _Key("", tuple(words))
    return _Key(words[last], (*words[:last], *words[last + 1 :]))
