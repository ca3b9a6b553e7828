"""The tokens of EDN, and the values that tokens and collections stand for (see ``edn``)."""

import re
from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
lazy from decimal import Decimal
lazy from fractions import Fraction

from linearizability.formats.reader import SHOWN_CHARACTERS
from linearizability.values import PLAIN, ByContent, Keyword, Tagged, value_key

TOKEN = re.compile(
    r"""
      (?P<space> (?:[\s,]+|;[^\n]*)+ )
    | (?P<text> "[^"\\]*+(?:\\.[^"\\]*+)*" )
    | (?P<pattern> \#"(?:[^"\\\n]|\\[^\n])*" )
    | (?P<unreadable> \#<[^>\n]*> | \#'[^\s,()\[\]{}";]+ )
    | (?P<open> \#?\{ | [(\[] )
    | (?P<close> [)\]}] )
    | (?P<discard> \#_ )
    | (?P<number> \#\#(?:Inf|-Inf|NaN)\b | [-+]?[0-9][^\s,()\[\]{}";]* )
    | (?P<namespace> \#:[^\s,()\[\]{}";:]+ (?=[ \t,]*\{) )
    | (?P<tag> \#[A-Za-z][^\s,()\[\]{}";]* )
    | (?P<character> \\(?:[^\s][^\s,()\[\]{}";]*) )
    | (?P<name> [^\s,()\[\]{}";\#\\^`'~@] [^\s,()\[\]{}";\\^`~@]* )
    """,
    re.VERBOSE | re.DOTALL,
)

CLOSED_BY = {"[": "]", "(": ")", "{": "}", "#{": "}"}
CONSTANTS = {"nil": None, "true": True, "false": False}
NOT_FINITE = {"##Inf": float("inf"), "##-Inf": float("-inf"), "##NaN": float("nan")}
CHARACTERS = {"newline": "\n", "return": "\r", "space": " ", "tab": "\t", "formfeed": "\f", "backspace": "\b"}
ESCAPES = {"n": "\n", "r": "\r", "t": "\t", "f": "\f", "b": "\b", '"': '"', "\\": "\\"}

# These are compiled on first use, because most files have only decimal integers.
INTEGER = r"([-+]?)(?:(0|[1-9][0-9]*)|0[xX]([0-9a-fA-F]+)|0([0-7]+)|([1-9][0-9]?)[rR]([0-9a-zA-Z]+))N?"
REAL_NUMBER = r"[-+]?[0-9]+(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?"
RATIO = r"[-+]?[0-9]+/[0-9]+"

ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-3]?[0-7]{1,2}|.)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Symbol:
    name: str

    def __repr__(self) -> str:
        return self.name


class FrozenMap(dict[Any, Any]):
    """A hashable map for use in a set element or a map key. It equals the same ``dict``; do not modify it."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


def build_set(items: Sequence[Any]) -> frozenset[Any]:
    """Return the set of ``items``. Raise ``ValueError`` for a duplicate."""
    with suppress(TypeError):
        if len(elements := frozenset(items)) == len(items):
            return elements
    return frozenset(_unique_keys(items, "a set holds an element twice"))


def build_map(items: Sequence[Any], namespace: str = "") -> dict[Any, Any]:
    """Return the map of alternating keys and values. Raise ``ValueError`` for a duplicate key or a missing value."""
    if len(items) % 2:
        raise ValueError("a map has a key without a value")
    keys = items[::2]
    if not PLAIN.issuperset(map(type, keys)) or len(set(keys)) < len(keys):
        strings = {key for key in keys if type(key) is str}
        keys = _unique_keys([_map_key(key, namespace, strings) for key in keys], "a map holds a key twice")
    return dict(zip(keys, items[1::2], strict=True))


def _unique_keys(items: Sequence[Any], fault: str) -> Sequence[Hashable]:
    """Return set elements or map keys in a form that Python can hash and distinguish. Reject duplicates."""
    with suppress(TypeError):
        if len(set(items)) == len(items):
            return items
    if len(set(map(value_key, items))) < len(items):
        raise ValueError(fault)
    counts = Counter(frozen := list(map(_frozen, items)))
    return [item if counts[item] == 1 else ByContent(item) for item in frozen]


def parse_string(content: str) -> str:
    """Return the string with ``content`` between its quotes. Raise ``ValueError`` for an unknown escape."""
    if "\\" not in content:
        return content
    text = ESCAPE.sub(_unescape, content)
    if "\\u" in content:  # join surrogate pairs
        text = text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")
    return text


def parse_word(text: str) -> Any:
    """Return the value of a name or a number. Raise ``ValueError`` for anything else."""
    match = TOKEN.match(text)
    if match is None or match.end() != len(text) or match.lastgroup not in ("name", "number"):
        raise ValueError(text)
    return parse_atom(match.lastgroup, text)


def parse_atom(kind: str, token: str) -> Any:
    """Return the value of a token of ``TOKEN``. Raise ``ValueError`` if it is malformed."""
    if kind == "text":
        return parse_string(token[1:-1])
    if kind == "pattern":
        return Tagged("pattern", token[2:-1])
    if kind == "unreadable":
        return Symbol(token)
    if kind == "number":
        return _parse_number(token)
    if kind == "character":
        return _parse_character(token)

    if token in CONSTANTS:
        return CONSTANTS[token]
    if not token.startswith(":"):
        return Symbol(token)
    if len(token) == 1 or token.startswith("::"):
        raise ValueError(f"not a keyword: {token!r}")
    return Keyword(token[1:])


def _parse_character(token: str) -> str:
    name = token[1:]
    if len(name) == 1 or name in CHARACTERS:
        return CHARACTERS.get(name, name)
    if re.fullmatch(r"u[0-9a-fA-F]{4}", name):
        return chr(int(name[1:], 16))
    if re.fullmatch(r"o[0-3]?[0-7]{1,2}", name):
        return chr(int(name[1:], 8))
    raise ValueError(f"unknown character {token!r}")


def _unescape(escape: re.Match[str]) -> str:
    name = escape[1]
    if name[0] in "01234567":
        return chr(int(name, 8))
    if len(name) > 1:
        return chr(int(name[1:], 16))
    if name not in ESCAPES:
        raise ValueError(f"a string has the escape {name!r}")
    return ESCAPES[name]


def _parse_number(token: str) -> Any:
    if token in NOT_FINITE:
        return NOT_FINITE[token]
    with suppress(ValueError, ArithmeticError):
        if token.isascii() and token.isdecimal() and (token[0] != "0" or token == "0"):
            return int(token)
        if whole := re.fullmatch(INTEGER, token):
            sign, decimal, hexadecimal, octal, radix, digits = whole.groups()
            if decimal:
                return int(sign + decimal)
            if hexadecimal:
                return int(sign + hexadecimal, 16)
            if octal:
                return int(sign + octal, 8)
            return int(sign + digits, int(radix))
        if re.fullmatch(RATIO, token):
            ratio = Fraction(token)
            return ratio.numerator if ratio.denominator == 1 else ratio
        if re.fullmatch(REAL_NUMBER, token.removesuffix("M")) and not token.lstrip("+-").isdigit():
            return Decimal(token[:-1]) if token.endswith("M") else float(token)
    raise ValueError(f"not a number: {token[:SHOWN_CHARACTERS]!r}")


def _map_key(value: Any, namespace: str, strings: Collection[str]) -> Any:
    """Convert a keyword key to a string with the map's namespace, unless that string is already among ``strings``."""
    if not isinstance(value, Keyword):
        return value
    name = value.name
    if namespace:
        name = name.removeprefix("_/") if "/" in name else f"{namespace}/{name}"
    return Keyword(name) if name in strings else name


def _frozen(value: Any) -> Any:
    """Return an equal value that is hashable."""
    if type(value) is dict:
        return FrozenMap({key: _frozen(each) for key, each in value.items()})
    if type(value) is tuple:
        return tuple(map(_frozen, value))
    return Tagged(value.tag, _frozen(value.value)) if type(value) is Tagged else value
