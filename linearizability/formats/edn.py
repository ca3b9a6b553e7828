"""EDN, the notation of Clojure's values: a reader that takes a text piece by piece.

Theory of operation
-------------------
One regular expression cuts the text into tokens. Collections that are still open are kept on a stack, so nesting needs
no recursion, and a value may continue in the next piece of text. A value at the top level is returned as soon as it is
complete, and so are the elements of a list or vector around the whole text: a file may hold its records one after the
other, or all of them in one vector. A line that is one plain map takes a quicker way (``plain_edn``).

    nil, true, 2.5, 1M, 1/3, "text"          None, True, 2.5, Decimal, Fraction, str
    17, 17N, 0x11, 021, 2r10001, 34/2        17
    \\a                                        str
    :name, name                              Keyword, Symbol: equal to no string
    [..], (..)                               tuple, equal to each other as they are in Clojure
    {..}                                     dict; keys that are keywords become plain strings, as they are in JSON
    #{..}                                    frozenset
    #tag value, #"pattern"                   Tagged
    #:name{:key 1}                           the dict of {:name/key 1}
    #<Type text>, #'name                     Symbol: how older versions of Clojure print what has no notation
    #_ value, ; to the end of the line       nothing

Any value can be an element of a set or a key of a map. There a map is a ``FrozenMap``, and values that only Python
takes for equal, such as 0 and false, are each held by a ``ByContent``. A keyword remains one if its map also has the
same name as a string key. Equal elements or keys (``values``), such as 1 and 1.0, are refused. Metadata (``^``) and
reader macros are not EDN.

A reader of records names the ``keys`` that it uses. Unreadable values of other keys are skipped: programs write objects
there that have no notation.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Hashable
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Any, NamedTuple

from linearizability.formats.edn_fast_path import PlainMaps
from linearizability.history import HistoryError
from linearizability.values import ByContent, value_key
from linearizability.values import Keyword as Keyword
from linearizability.values import Tagged as Tagged

MOST_NESTED = 100
"""Deeper values are refused, because the code that processes values is recursive."""

SHOWN_CHARACTERS = 60

TOKEN = re.compile(
    r"""
      (?P<nothing> (?:[\s,]+|;[^\n]*)+ )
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
PLAIN = re.compile(r" *(?:#([A-Za-z][\w.]*) *)?(?=\{)")
"""The beginning of a line that may be a plain map, perhaps with a tag."""

CLOSED_BY = {"[": "]", "(": ")", "{": "}", "#{": "}"}
CONSTANTS = {"nil": None, "true": True, "false": False}
NOT_FINITE = {"##Inf": float("inf"), "##-Inf": float("-inf"), "##NaN": float("nan")}
CHARACTERS = {"newline": "\n", "return": "\r", "space": " ", "tab": "\t", "formfeed": "\f", "backspace": "\b"}
ESCAPES = {"n": "\n", "r": "\r", "t": "\t", "f": "\f", "b": "\b", '"': '"', "\\": "\\"}

WHOLE_NUMBER = re.compile(r"([-+]?)(?:(0|[1-9][0-9]*)|0[xX]([0-9a-fA-F]+)|0([0-7]+)|([1-9][0-9]?)[rR]([0-9a-zA-Z]+))N?")
REAL_NUMBER = re.compile(r"[-+]?[0-9]+(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?")
EXACT_NUMBER = re.compile(r"([-+]?[0-9]+(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?)M")
RATIO = re.compile(r"[-+]?[0-9]+/[0-9]+")
ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-3]?[0-7]{1,2}|.)", re.DOTALL)
HALF_A_CHARACTER = re.compile("[\ud800-\udfff]")


@dataclass(frozen=True, slots=True)
class Symbol:
    name: str

    def __repr__(self) -> str:
        return self.name


class FrozenMap(dict[Any, Any]):
    """A map within an element of a set or a key of a map. It is equal to the same ``dict``; do not change it."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


class Form(NamedTuple):
    """A value at the top level, and the line on which it began."""

    line: int
    value: Any


@dataclass(slots=True)
class _Frame:
    """Something incomplete: a collection, or the prefix of a value ("#_" or a tag)."""

    opened: str
    line: int
    items: list[Any]


class Scanner:
    """Takes a text piece by piece, each piece ending at the end of a line. ``source`` is for errors.

    ``keys``: the keys of a record that are used; None: all.
    """

    def __init__(self, source: str, keys: Collection[str] | None = None) -> None:
        self.source = source
        self._keys = keys
        self._stack: list[_Frame] = []
        self._around: str | None = None  # the list or vector that holds all forms, once it has begun
        self.is_closed = False
        self._handed_out = 0
        self._rest = ""  # a string that continues in the next line
        self._rest_line = 0
        self._plain = PlainMaps(self._plain_atom)

    def take(self, line: int, text: str) -> list[Form]:
        """The forms that this piece completes. Raises ``HistoryError`` for text that is not EDN."""
        if not (self._stack or self._rest or self.is_closed) and (begin := PLAIN.match(text)):
            found = self._plain.of(text[begin.end() :])
            if found is not None:
                self._handed_out += 1
                return [Form(line, found if begin[1] is None else Tagged(begin[1], found))]
        return self._taken(line, text, len(text))

    def _plain_atom(self, word: str) -> Any:
        """Raises ``ValueError`` for anything but a name, a number or a text."""
        match = TOKEN.match(word)
        if match is not None and match.end() == len(word) and match.lastgroup in ("name", "number", "text"):
            with suppress(HistoryError):
                return self._atom(match.lastgroup, word, 0)
        raise ValueError(word)

    def value(self, line: int, text: str, *, is_alone: bool) -> Any:
        """The value at the beginning of a text, and if ``is_alone`` the only one there. Raises ``HistoryError``."""
        plain = self._plain.of(f"{{0 {text}}}")
        if plain is not None and len(plain) == 1:
            return plain[0]
        self._handed_out = 1  # a vector is a value here
        forms = self._taken(line, text, 2 if is_alone else 1)
        if len(forms) != 1:
            raise self.refusal(line, f"not one value: {text.strip()[:SHOWN_CHARACTERS]!r}")
        return forms[0].value

    def _taken(self, line: int, text: str, most: int) -> list[Form]:
        """The forms that this piece completes, at most ``most`` of them."""
        if self._rest:
            text, line = self._rest + text, self._rest_line
            self._rest = ""
        forms: list[Form] = []
        place = 0
        while place < len(text) and len(forms) < most:
            match = TOKEN.match(text, place)
            if match is None:
                if text[place] == '"':
                    self._rest, self._rest_line = text[place:], line
                    break
                raise self.refusal(line, f"not EDN: {text[place : place + SHOWN_CHARACTERS].strip()!r}")
            kind, token = match.lastgroup, match[0]
            self._token(kind or "", token, line, forms)
            line += token.count("\n")
            place = match.end()
        return forms

    def finish(self) -> None:
        """The text ends here. Raises ``HistoryError`` if something is not complete."""
        opened = self._rest_line or (self._stack[0].line if self._stack else 0)
        if self._rest or self._stack:
            raise self.refusal(opened, "the record that begins here has no end", "The file was cut off: record again")
        if self._around is not None and not self.is_closed:
            raise self.refusal(0, "the vector of records has no end", "The file was cut off: record again")

    def refusal(self, line: int, fault: str, advice: str = "Mend the line, or record again") -> HistoryError:
        return HistoryError(fault, source=self.source, line=line, advice=advice)

    def _token(self, kind: str, token: str, line: int, forms: list[Form]) -> None:
        if kind == "nothing":
            return
        if self.is_closed:
            raise self.refusal(line, "something stands behind the vector of records", "Two files may have been joined")
        if kind == "open":
            if not self._stack and self._around is None and not self._handed_out and token in "[(":
                self._around = token
                return
            if len(self._stack) >= MOST_NESTED:
                raise self.refusal(line, f"values are nested more than {MOST_NESTED} deep")
            self._stack.append(_Frame(token, line, []))
        elif kind == "close":
            self._close(token, line, forms)
        elif kind in ("discard", "tag", "namespace"):
            self._stack.append(_Frame(token, line, []))
        else:
            value = None
            try:
                value = self._atom(kind, token, line)
            except HistoryError:
                if self._is_looked_at():
                    raise
            self._complete(value, line, line, forms)

    def _is_looked_at(self) -> bool:
        """Whether the value that is being read belongs to one of the ``keys`` of its record."""
        record = next((frame for frame in self._stack if frame.opened == "{"), None)
        if self._keys is None or record is None or len(record.items) % 2 == 0:
            return True
        key = record.items[-1]
        return isinstance(key, Keyword) and key.name in self._keys

    def _close(self, token: str, line: int, forms: list[Form]) -> None:
        if not self._stack:
            if self._around is None or CLOSED_BY[self._around] != token:
                raise self.refusal(line, f"{token!r} closes nothing")
            self.is_closed = True
            return
        frame = self._stack.pop()
        expected = CLOSED_BY.get(frame.opened)
        if expected != token:
            raise self.refusal(line, f"{token!r} stands where {frame.opened!r} of line {frame.line} is still open")
        value = None
        try:
            value = self._collection(frame)
        except HistoryError:
            if self._is_looked_at():
                raise
        self._complete(value, frame.line, line, forms)

    def _complete(self, value: Any, began: int, line: int, forms: list[Form]) -> None:
        """Add a complete value to the collection around it, or to ``forms``."""
        stack = self._stack
        while stack and stack[-1].opened not in CLOSED_BY:
            before = stack.pop()
            if before.opened == "#_":
                return
            began = before.line
            if not before.opened.startswith("#:"):
                value = Tagged(before.opened[1:], value)
        if stack:
            stack[-1].items.append(value)
        else:
            self._handed_out += 1
            forms.append(Form(began, value))

    def _collection(self, frame: _Frame) -> Any:
        items, line = frame.items, frame.line
        if frame.opened in "[(":
            return tuple(items)
        if frame.opened == "#{":
            return frozenset(self._distinct(items, line, "a set holds an element twice"))
        if len(items) % 2:
            raise self.refusal(line, "a map has a key without a value")
        around = self._stack[-1].opened if self._stack else ""
        namespace = around[2:] if around.startswith("#:") else ""
        strings = {key for key in items[::2] if type(key) is str}
        keys = [_key(key, namespace, strings) for key in items[::2]]
        return dict(zip(self._distinct(keys, line, "a map holds a key twice"), items[1::2], strict=True))

    def _distinct(self, items: list[Any], line: int, fault: str) -> list[Hashable]:
        """The elements of a set or the keys of a map, in a form that Python can hash and tell apart."""
        with suppress(TypeError):
            if len(set(items)) == len(items):
                return items
        if len(set(map(value_key, items))) < len(items):
            raise self.refusal(line, fault)
        counts = Counter(frozen := list(map(_frozen, items)))
        return [item if counts[item] == 1 else ByContent(item) for item in frozen]

    def _atom(self, kind: str, token: str, line: int) -> Any:
        if kind == "text":
            text = ESCAPE.sub(lambda match: self._escaped(match[1], line), token[1:-1])
            if HALF_A_CHARACTER.search(text):  # two escapes that are one character
                text = text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
            return text
        if kind == "pattern":
            return Tagged("pattern", token[2:-1])
        if kind == "unreadable":
            return Symbol(token)
        if kind == "number":
            return self._number(token, line)
        if kind == "character":
            name = token[1:]
            if len(name) == 1 or name in CHARACTERS:
                return CHARACTERS.get(name, name)
            if re.fullmatch(r"u[0-9a-fA-F]{4}", name):
                return chr(int(name[1:], 16))
            if re.fullmatch(r"o[0-3]?[0-7]{1,2}", name):
                return chr(int(name[1:], 8))
            raise self.refusal(line, f"no character is called {token!r}")
        if token in CONSTANTS:
            return CONSTANTS[token]
        if not token.startswith(":"):
            return Symbol(token)
        if len(token) == 1 or token.startswith("::"):
            raise self.refusal(line, f"not a keyword: {token!r}")
        return Keyword(token[1:])

    def _escaped(self, name: str, line: int) -> str:
        if name[0] in "01234567":
            return chr(int(name, 8))
        if len(name) > 1:
            return chr(int(name[1:], 16))
        if name not in ESCAPES:
            raise self.refusal(line, f"a string has the escape {name!r}")
        return ESCAPES[name]

    def _number(self, token: str, line: int) -> Any:
        try:
            if token in NOT_FINITE:
                return NOT_FINITE[token]
            whole = WHOLE_NUMBER.fullmatch(token)
            if whole is not None:
                sign, decimal, hexadecimal, octal, radix, digits = whole.groups()
                base = 10 if decimal else 16 if hexadecimal else 8 if octal else int(radix)
                return int(sign + (decimal or hexadecimal or octal or digits), base)
            if RATIO.fullmatch(token):
                ratio = Fraction(token)
                return ratio.numerator if ratio.denominator == 1 else ratio
            exact = EXACT_NUMBER.fullmatch(token)
            if exact is not None:
                return Decimal(exact[1])
            if REAL_NUMBER.fullmatch(token) and not (token.lstrip("+-").isdigit()):
                return float(token)
            raise ValueError
        except (ValueError, ZeroDivisionError, InvalidOperation):
            raise self.refusal(line, f"not a number: {token[:SHOWN_CHARACTERS]!r}") from None


def _key(value: Any, namespace: str, strings: Collection[str]) -> Any:
    """A key as it stands in the dict; a keyword without a namespace gets that of its map. ``strings``: the keys of the
    map that are strings."""
    if not isinstance(value, Keyword):
        return value
    name = value.name
    if namespace:
        name = name.removeprefix("_/") if "/" in name else f"{namespace}/{name}"
    return Keyword(name) if name in strings else name


def _frozen(value: Any) -> Any:
    """An equal value that can be hashed."""
    if type(value) is dict:
        return FrozenMap({key: _frozen(each) for key, each in value.items()})
    if type(value) is tuple:
        return tuple(map(_frozen, value))
    return Tagged(value.tag, _frozen(value.value)) if type(value) is Tagged else value
