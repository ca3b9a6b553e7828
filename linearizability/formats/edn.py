r"""Parses EDN, Clojure's data notation, incrementally.

Open collections are kept on a stack, so nesting needs no recursion and a value may span lines. Top-level values are
returned as soon as they are complete, and so are the elements of a list or vector that encloses the whole text.

    nil, true, 2.5, 1M, 1/3, "text"          None, True, 2.5, Decimal, Fraction, str
    17, 17N, 0x11, 021, 2r10001, 34/2        17
    \a                                       str
    :name, name                              Keyword, Symbol: never equal to a string
    [..], (..)                               tuple; the two are equal, as in Clojure
    {..}                                     dict; keyword keys become strings, as in JSON
    #{..}                                    frozenset
    #tag value, #"pattern"                   Tagged
    #:name{:key 1}                           the dict of {:name/key 1}
    #<Type text>, #'name                     Symbol: how older Clojure prints objects without a notation
    #_ value, ; to the end of the line       ignored

Any value can be a set element or a map key. There, a map becomes a ``FrozenMap``, and values that only Python considers
equal, such as 0 and false, are wrapped in ``ByContent``. A keyword key stays a keyword if its map has a string key of
the same name. Equal elements or keys (``values``), such as 1 and 1.0, are rejected. Metadata (``^``) and reader macros
are not EDN.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Hashable
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Any, NamedTuple

from linearizability.formats.reader import SHOWN_CHARACTERS
from linearizability.history import HistoryError
from linearizability.values import ByContent, value_key
from linearizability.values import Keyword as Keyword
from linearizability.values import Tagged as Tagged

MAX_DEPTH = 100
"""Deeper values are rejected, because the code that processes values is recursive."""

TOKEN = re.compile(
    r"""
      (?P<space> (?:[\s,]+|;[^\n]*)+ )
    | (?P<text> "(?:[^"\\]|\\.)*" )
    | (?P<pattern> \#"(?:[^"\\]|\\.)*" )
    | (?P<unreadable> \#<[^>]*> | \#'[^\s,()\[\]{}";]+ )
    | (?P<open> \#?\{ | [(\[] )
    | (?P<close> [)\]}] )
    | (?P<discard> \#_ )
    | (?P<number> \#\#(?:Inf|-Inf|NaN)\b | [-+]?[0-9][^\s,()\[\]{}";]* )
    | (?P<namespace> \#:[^\s,()\[\]{}";:]+ (?=[\s,]*\{) )
    | (?P<tag> \#[A-Za-z][^\s,()\[\]{}";]* )
    | (?P<character> \\(?:[^\s][^\s,()\[\]{}";]*) )
    | (?P<name> [^\s,()\[\]{}";\#\\^`'~@] [^\s,()\[\]{}";\\^`~@]* )
    """,
    re.VERBOSE | re.DOTALL,
)
MAP_START = re.compile(r" *(?:#([A-Za-z][\w.]*) *)?(?=\{)")
"""Matches the start of a line that may be a simple map, with an optional tag."""

CLOSED_BY = {"[": "]", "(": ")", "{": "}", "#{": "}"}
CONSTANTS = {"nil": None, "true": True, "false": False}
NOT_FINITE = {"##Inf": float("inf"), "##-Inf": float("-inf"), "##NaN": float("nan")}
CHARACTERS = {"newline": "\n", "return": "\r", "space": " ", "tab": "\t", "formfeed": "\f", "backspace": "\b"}
ESCAPES = {"n": "\n", "r": "\r", "t": "\t", "f": "\f", "b": "\b", '"': '"', "\\": "\\"}

INTEGER = re.compile(r"([-+]?)(?:(0|[1-9][0-9]*)|0[xX]([0-9a-fA-F]+)|0([0-7]+)|([1-9][0-9]?)[rR]([0-9a-zA-Z]+))N?")
REAL_NUMBER = re.compile(r"[-+]?[0-9]+(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?")
RATIO = re.compile(r"[-+]?[0-9]+/[0-9]+")
ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-3]?[0-7]{1,2}|.)", re.DOTALL)
SURROGATE = re.compile("[\ud800-\udfff]")


@dataclass(frozen=True, slots=True)
class Symbol:
    name: str

    def __repr__(self) -> str:
        return self.name


MALFORMED = Symbol("#<malformed>")
"""Replaces a malformed value that is tolerated. With nil, its field would look absent."""


class FrozenMap(dict[Any, Any]):
    """A hashable map for use in a set element or a map key. It equals the same ``dict``; do not modify it."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


class Form(NamedTuple):
    """A value at the top level, and the line on which it began."""

    line: int
    value: Any


@dataclass(slots=True)
class _Frame:
    """An open collection, or a prefix ("#_" or a tag) that awaits its value."""

    opened: str
    line: int
    items: list[Any]


class Scanner:
    """Parses EDN text in pieces that end at line boundaries. ``source`` is the file name for errors.

    If ``keys`` is given, malformed values under a record's other keys become ``MALFORMED``, since programs print
    arbitrary objects there.
    """

    def __init__(self, source: str, keys: Collection[str] | None = None) -> None:
        self.source = source
        self._keys = keys
        self._stack: list[_Frame] = []
        self._outer: str | None = None  # the list or vector that holds all forms, once it has begun
        self.is_closed = False
        self._emitted = 0
        self._rest = ""  # a string that continues in the next line
        self._rest_line = 0
        self._simple = SimpleMapParser()

    def take(self, line: int, text: str) -> list[Form]:
        """Parse the next piece of text; return the top-level values it completes. Raise ``HistoryError`` if invalid."""
        if not (self._stack or self._rest or self.is_closed) and (begin := MAP_START.match(text)):
            found = self._simple.parse(text[begin.end() :])
            if found is not None:
                self._emitted += 1
                return [Form(line, found if begin[1] is None else Tagged(begin[1], found))]
        return self._scan(line, text, len(text))

    def value(self, line: int, text: str, *, is_alone: bool) -> Any:
        """Parse the first value of ``text``, which must be the only one if ``is_alone``. May raise ``HistoryError``."""
        plain = self._simple.parse(f"{{0 {text}}}")
        if plain is not None and len(plain) == 1:
            return plain[0]
        self._emitted = 1  # a vector is a value here
        forms = self._scan(line, text, 2 if is_alone else 1)
        if len(forms) != 1:
            raise self.error(line, f"not one value: {text.strip()[:SHOWN_CHARACTERS]!r}")
        return forms[0].value

    def _scan(self, line: int, text: str, max_forms: int) -> list[Form]:
        """Parse ``text`` token by token, and return up to ``max_forms`` top-level values that it completes."""
        if self._rest:
            text = self._rest + text
            line = self._rest_line
            self._rest = ""
        forms: list[Form] = []
        position = 0
        while position < len(text) and len(forms) < max_forms:
            match = TOKEN.match(text, position)
            if match is None:
                if text[position] == '"':
                    self._rest = text[position:]
                    self._rest_line = line
                    break
                raise self.error(line, f"not EDN: {text[position : position + SHOWN_CHARACTERS].strip()!r}")
            self._process_token(match.lastgroup or "", match[0], line, forms)
            line += match[0].count("\n")
            position = match.end()
        return forms

    def finish(self) -> None:
        """Raise ``HistoryError`` if the text ends inside a value."""
        advice = "The file was truncated: record again"
        if self._rest or self._stack:
            opened = self._rest_line or (self._stack[0].line if self._stack else 0)
            raise self.error(opened, "the record that begins here is incomplete", advice)
        if self._outer is not None and not self.is_closed:
            raise self.error(0, "the vector of records is not closed", advice)

    def error(self, line: int, fault: str, advice: str = "Fix the line, or record again") -> HistoryError:
        return HistoryError(fault, source=self.source, line=line, advice=advice)

    def _process_token(self, kind: str, token: str, line: int, forms: list[Form]) -> None:
        if kind == "space":
            return
        if self.is_closed:
            raise self.error(line, "unexpected text after the vector of records", "Two files may have been joined")
        if kind == "open":
            if not self._stack and self._outer is None and not self._emitted and token in "[(":
                self._outer = token
                return
            if len(self._stack) >= MAX_DEPTH:
                raise self.error(line, f"values are nested more than {MAX_DEPTH} deep")
            self._stack.append(_Frame(token, line, []))
        elif kind == "close":
            self._close(token, line, forms)
        elif kind in ("discard", "tag", "namespace"):
            self._stack.append(_Frame(token, line, []))
        else:
            self._complete(lambda: _parse_atom(kind, token), line, forms)

    def _is_required(self) -> bool:
        """Return whether the current value must be well-formed: False only under a record key outside ``keys``."""
        record = next((frame for frame in self._stack if frame.opened == "{"), None)
        if self._keys is None or record is None or len(record.items) % 2 == 0:
            return True
        key = record.items[-1]
        return isinstance(key, Keyword) and key.name in self._keys

    def _close(self, token: str, line: int, forms: list[Form]) -> None:
        if not self._stack:
            if self._outer is None or CLOSED_BY[self._outer] != token:
                raise self.error(line, f"{token!r} closes nothing")
            self.is_closed = True
            return
        frame = self._stack.pop()
        if CLOSED_BY.get(frame.opened) != token:
            raise self.error(line, f"{token!r} does not match the {frame.opened!r} of line {frame.line}")
        self._complete(lambda: self._build_frame(frame), frame.line, forms)

    def _complete(self, build: Callable[[], Any], first_line: int, forms: list[Form]) -> None:
        """Build a value, and add it to the collection around it or to ``forms``."""
        try:
            value = build()
        except ValueError as error:
            if self._is_required():
                raise self.error(first_line, str(error)) from None
            value = MALFORMED
        stack = self._stack
        while stack and stack[-1].opened not in CLOSED_BY:
            before = stack.pop()
            if before.opened == "#_":
                return
            first_line = before.line
            if not before.opened.startswith("#:"):
                value = Tagged(before.opened[1:], value)
        if stack:
            stack[-1].items.append(value)
        else:
            self._emitted += 1
            forms.append(Form(first_line, value))

    def _build_frame(self, frame: _Frame) -> Any:
        items = frame.items
        if frame.opened in "[(":
            return tuple(items)
        if frame.opened == "#{":
            return frozenset(_unique_keys(items, "a set holds an element twice"))
        if len(items) % 2:
            raise ValueError("a map has a key without a value")
        enclosing = self._stack[-1].opened if self._stack else ""
        namespace = enclosing[2:] if enclosing.startswith("#:") else ""
        strings = {key for key in items[::2] if type(key) is str}
        keys = [_map_key(key, namespace, strings) for key in items[::2]]
        return dict(zip(_unique_keys(keys, "a map holds a key twice"), items[1::2], strict=True))


def _unique_keys(items: list[Any], fault: str) -> list[Hashable]:
    """Return set elements or map keys in a form that Python can hash and distinguish. Reject duplicates."""
    with suppress(TypeError):
        if len(set(items)) == len(items):
            return items
    if len(set(map(value_key, items))) < len(items):
        raise ValueError(fault)
    counts = Counter(frozen := list(map(_frozen, items)))
    return [item if counts[item] == 1 else ByContent(item) for item in frozen]


def _parse_atom(kind: str, token: str) -> Any:
    """Return the value of a token of ``TOKEN``. Raise ``ValueError`` if it is malformed."""
    if kind == "text":
        text = ESCAPE.sub(_unescape, token[1:-1])
        if SURROGATE.search(text):  # join a surrogate pair
            text = text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
        return text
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
    with suppress(ValueError, ZeroDivisionError, InvalidOperation):
        if whole := INTEGER.fullmatch(token):
            sign, decimal, hexadecimal, octal, radix, digits = whole.groups()
            if decimal:
                return int(sign + decimal)
            if hexadecimal:
                return int(sign + hexadecimal, 16)
            if octal:
                return int(sign + octal, 8)
            return int(sign + digits, int(radix))
        if RATIO.fullmatch(token):
            ratio = Fraction(token)
            return ratio.numerator if ratio.denominator == 1 else ratio
        if REAL_NUMBER.fullmatch(token.removesuffix("M")) and not token.lstrip("+-").isdigit():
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


SIMPLE_TOKEN = re.compile(r'#\{|[^\s,\[\]{}"]+|"[^"\\]*"|[^\s,]')
"""The last alternative matches brackets, and the opening quote of a string that has escapes or no end."""

SIMPLE_TOKEN_OR_NUMBERS = re.compile(rf"\[[0-9 ]{{40,}}\]|#\{{[0-9 ]{{40,}}\}}|{SIMPLE_TOKEN.pattern}")
"""Matches a long vector or set of integers as one token, which the JSON parser converts in one call."""

LONG_LINE = 200

OPENING = frozenset(("[", "{", "#{"))
OPENED_BY = {"]": ("[",), "}": ("{", "#{")}

MAX_CACHED_ATOMS = 10_000
"""The size of the atom cache. A history has few keywords, but its strings may all differ."""

MAX_SIMPLE_DEPTH = 20

NOT_CACHED = object()


class SimpleMapParser:
    """The fast path for a line that is one complete map of simple values, as nearly all records are.

    It caches the values of its tokens. ``Scanner`` handles all other lines.
    """

    def __init__(self) -> None:
        self._atoms: dict[str, Any] = {}

    def parse(self, text: str) -> dict[Any, Any] | None:
        """Return the map that makes up all of ``text``, or None if it is not simple or not valid."""
        atoms = self._atoms
        items: list[Any] = []
        enclosing: list[tuple[str, list[Any]]] = []

        try:
            for word in _split_tokens(text):
                value = atoms.get(word, NOT_CACHED)
                if value is not NOT_CACHED:
                    items.append(value)
                elif word in OPENING:
                    enclosing.append((word, items))
                    items = []
                elif word in OPENED_BY:
                    opened, outer = enclosing.pop()
                    if opened not in OPENED_BY[word] or len(enclosing) > MAX_SIMPLE_DEPTH:
                        return None
                    outer.append(tuple(items) if opened == "[" else _build_collection(opened, items))
                    items = outer
                elif word.isdecimal() and word[0] != "0" and word.isascii():
                    items.append(int(word))
                elif word[-1] in OPENED_BY:
                    # A long collection of integers is one token, because the JSON parser reads it faster.
                    numbers = json.loads(f"[{word.strip('#{[]} ').replace(' ', ',')}]")
                    items.append(tuple(numbers) if word[0] == "[" else _build_collection("#{", numbers))
                else:
                    items.append(self._cache_atom(word))
        except (ValueError, TypeError, IndexError):
            return None

        return items[0] if not enclosing and len(items) == 1 and type(items[0]) is dict else None

    def _cache_atom(self, word: str) -> Any:
        """Parse and cache a name, number or string. Raise ``ValueError`` for anything else."""
        match = TOKEN.match(word)
        if match is None or match.end() != len(word) or match.lastgroup not in ("name", "number", "text"):
            raise ValueError(word)
        if len(self._atoms) >= MAX_CACHED_ATOMS:
            self._atoms.clear()
        value = self._atoms[word] = _parse_atom(match.lastgroup, word)
        return value


def _split_tokens(text: str) -> list[str]:
    if len(text) > LONG_LINE:
        return SIMPLE_TOKEN_OR_NUMBERS.findall(text)
    if '"' in text or "#" in text:
        return SIMPLE_TOKEN.findall(text)
    spaced = text.replace(",", " ").replace("[", " [ ").replace("]", " ] ").replace("{", " { ").replace("}", " } ")
    return spaced.split()  # the same tokens as the regular expression, faster


def _build_collection(opened: str, items: list[Any]) -> frozenset[Any] | dict[Any, Any]:
    """Build a set or a map. Raise ``ValueError`` for a duplicate, and ``TypeError`` for an unhashable key."""
    if opened == "#{":
        elements = frozenset(items)
        if len(elements) == len(items):
            return elements
    else:
        pairs = iter(items)
        found = {}
        for key in pairs:
            found[key.name if type(key) is Keyword else key] = next(pairs, None)
        if 2 * len(found) == len(items):
            return found
    raise ValueError
