r"""Parses EDN, Clojure's data notation, incrementally.

Open collections are kept on a stack, so nesting needs no recursion and a value may span lines. Top-level values are
returned as soon as they are complete, and so are the elements of a list or vector that encloses the whole text.
Most maps at the top level take the fast path of ``edn_templates``.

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

from collections.abc import Callable, Collection, Iterable, Iterator
from functools import cached_property
from itertools import accumulate, chain, repeat
from typing import Any, NamedTuple, TypeAlias

from linearizability.formats.edn_templates import TemplateParser, cut_records
from linearizability.formats.edn_values import CLOSED_BY, TOKEN, Symbol, build_map, build_set, parse_atom
from linearizability.formats.reader import SHOWN_CHARACTERS
from linearizability.history import HistoryError
from linearizability.values import Keyword, Tagged

MAX_DEPTH = 100
"""Deeper values are rejected, because the code that processes values is recursive."""

Form: TypeAlias = tuple[int, Any]
"""The line on which a value at the top level began, and the value."""


class _Frame(NamedTuple):
    """An open collection, or a prefix ("#_" or a tag) that awaits its value."""

    opened: str
    line: int
    items: list[Any]


class Scanner:
    """Parses EDN text in pieces that end at line boundaries. ``source`` is the file name for errors.

    If ``keys`` is given, malformed values under a record's other keys become symbols, since programs print
    arbitrary objects there.
    """

    def __init__(self, source: str, keys: Collection[str] | None = None) -> None:
        self.source = source
        self._keys = keys
        self._stack: list[_Frame] = []
        self._outer: str | None = None  # the list or vector that holds all forms, once it has begun
        self.is_closed = False
        self._has_begun = False
        self._rest = ""  # a string that continues in the next line
        self._rest_line = 0

    @cached_property
    def _templates(self) -> TemplateParser:
        return TemplateParser()

    def take(self, line: int, text: str) -> Iterator[Form]:
        """Parse the next lines, and yield the top-level values that they complete. A map loses its tag there.

        Raise ``HistoryError`` if the text is invalid, after yielding the values before the error.
        """
        is_between_records = not (self._stack or self._rest or self.is_closed)
        if is_between_records and (records := self._templates.parse_lines(text)):
            self._has_begun = True
            return enumerate(records, line)
        return chain.from_iterable(self._batches(line, text))

    def _batches(self, line: int, text: str) -> Iterator[Iterable[Form]]:
        if self._rest:
            text = self._rest + text
            line = self._rest_line
            self._rest = ""

        position = 0
        while position < len(text):
            texts = [] if self._stack or self.is_closed else cut_records(text, position)
            if texts:
                *lines, line = accumulate(map(str.count, texts, repeat("\n")), initial=line)
                position += sum(map(len, texts))
                yield self._parse_records(lines, texts)
            else:
                forms, line, position = self._scan(line, text, position)
                yield [(began, _without_tag(value)) for began, value in forms]

    def _parse_records(self, lines: list[int], texts: list[str]) -> Iterable[Form]:
        self._has_begun = True
        records = self._templates.parse(texts)
        if None not in records:
            return zip(lines, records, strict=True)
        return (
            (line, record or _without_tag(self.first_value(line, text)[0]))
            for line, text, record in zip(lines, texts, records, strict=True)
        )

    def first_value(self, line: int, text: str) -> tuple[Any, str]:
        """Return the value at the start of ``text``, and the text after it. May raise ``HistoryError``."""
        self._has_begun = True  # a vector is a value here
        position = 0
        while position < len(text):
            forms, line, position = self._scan(line, text, position)
            if forms:
                return forms[0][1], text[position:]
        raise self.error(line, f"not one value: {text.strip()[:SHOWN_CHARACTERS]!r}")

    def _scan(self, line: int, text: str, position: int) -> tuple[list[Form], int, int]:
        """Parse tokens until the top level is reached. Return any completed value, the line and the position."""
        forms: list[Form] = []
        while position < len(text):
            match = TOKEN.match(text, position)
            if match is None and text[position] == '"':
                self._rest = text[position:]
                self._rest_line = line
                return forms, line, len(text)
            if match is None:
                shown = text[position : position + SHOWN_CHARACTERS].partition("\n")[0]
                raise self.error(line, f"not EDN: {shown.strip()!r}")

            self._process_token(match.lastgroup or "", match[0], line, forms)
            line += match[0].count("\n")
            position = match.end()
            if not self._stack:
                break
        return forms, line, position

    def finish(self) -> None:
        """Raise ``HistoryError`` if the text ends inside a value."""
        advice = "The file was truncated: record again"
        if self._rest or self._stack:
            opened = self._stack[0].line if self._stack else self._rest_line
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
            if not self._stack and self._outer is None and not self._has_begun and token in "[(":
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
            self._complete(lambda: parse_atom(kind, token), line, forms)

    def _is_required(self) -> bool:
        """Return whether the current value must be well-formed: False only under a record key outside ``keys``."""
        record = next((frame for frame in self._stack if frame.opened == "{"), None)
        if self._keys is None or record is None or len(record.items) % 2 == 0:
            return True
        key = record.items[-1]
        name = key.name if type(key) is Keyword else key
        return type(name) is str and name in self._keys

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
            value = Symbol(f"#<{error}>")  # with nil, the field would look absent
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
            self._has_begun = True
            forms.append((first_line, value))

    def _build_frame(self, frame: _Frame) -> Any:
        items = frame.items
        if frame.opened in "[(":
            return tuple(items)
        if frame.opened == "#{":
            return build_set(items)
        enclosing = self._stack[-1].opened if self._stack else ""
        return build_map(items, namespace=enclosing[2:] if enclosing.startswith("#:") else "")


def _without_tag(value: Any) -> Any:
    return value.value if type(value) is Tagged and type(value.value) is dict else value
