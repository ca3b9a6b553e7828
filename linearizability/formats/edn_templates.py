"""The fast path of the EDN parser, which parses many records at once.

The records of a history differ in their numbers and strings, but have few shapes. A few passes over the whole text move
the strings, the vectors and sets of integers, and all other digits to four queues. Each leaves a *hole*, written
``""``, ``[]``, ``#{}`` or ``0``. What remains of a value is its *shape*:

    {:f :txn, :value [[:r 17 [4 5]] [:append "k" 6]], :node :n2}
    {:f :txn, :value [[:r 0 []] [:append "" 0]], :node :n0}

A shape is parsed once, into a *template*: an endless iterator that yields values of that shape, and fills their holes
from the queues. The template of a vector is the ``zip`` of its elements' templates, so a typical record is built
without running any Python code. Rare notation and all errors are left to ``edn.Scanner``.
"""

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import repeat
from typing import Any, TypeAlias

from linearizability.formats.edn_values import CLOSED_BY, build_map, build_set, parse_string, parse_word
from linearizability.values import Tagged

Template: TypeAlias = Iterator[Any]

MAX_MAP_DEPTH = 4
MAX_DEPTH = 7
"""Regular expressions match brackets only to a fixed depth. Deeper records are left to the scanner."""

MAX_BATCH_CHARACTERS = 64 * 1024
MAX_CACHED = 10_000
MAX_CACHED_CHARACTERS = 1_000


def _balanced(opening: str, filler: str, closing: str, depth: int, leaf: str = "(?!)") -> str:
    """Return the pattern of a collection in which ``filler`` surrounds leaves and other such collections."""
    inner = leaf if depth == 1 else f"{leaf}|{_balanced(opening, filler, closing, depth - 1, leaf)}"
    return f"{opening}{filler}(?:(?:{inner}){filler})*{closing}"


STRING_CONTENT = r'[^"\\]*+(?:\\.[^"\\]*+)*'
TAG = r'#[A-Za-z][A-Za-z_.$/-]*+(?=[\s,{\[("])[\s,]*'

# A comment, a character and an unreadable object may contain unmatched braces or quotes, so they do not match.
MAP = _balanced(r"\{", r'[^{}";\\<\0]*+', r"\}", MAX_MAP_DEPTH, f'"{STRING_CONTENT}"|<(?<!#<)')
RECORD_OR_REST = rf"(?s)((?:{TAG}|){MAP}[\s,]*)|.+"

RECORD_SHAPE = re.compile(rf",*(?:{TAG}|)\{{(.*)\}},*")
COLLECTION = _balanced(r"[(\[{]", r"[^()\[\]{}]*+", r"[)\]}]", MAX_DEPTH)
ELEMENT = rf'(?:{TAG}|)(?:[^\s,()\[\]{{}}"#][^\s,()\[\]{{}}"]*|#?{COLLECTION}|"")|[^\s,]'
"""Matches an element of a shape. The last alternative takes whatever is left, so that nothing is skipped."""

STRING = re.compile(f'"({STRING_CONTENT})"', re.DOTALL)
INTEGER_VECTOR = re.compile(r"\[([0-9 ,\n]*+)\]")
INTEGER_SET = re.compile(r"#\{([0-9 ,\n]*+)\}")
OCTAL = re.compile(r'0[0-9](?<=[\s,()\[\]{}"]..)')

# With these tables, ``split`` finds the runs of digits, and the text between them, five times as fast as a regular
# expression. In EDN, a comma is white space.
ONLY_DIGITS = bytes(byte if byte in b"0123456789" else ord(" ") for byte in range(256))
WITHOUT_DIGITS = bytes.maketrans(b"0123456789 \t\n\r\f\v", b" " * 10 + b"," * 6)

SEPARATOR = "\0"
"""Joins the records of a batch."""


def cut_records(text: str, position: int) -> list[str]:
    """Return a batch of consecutive maps that starts at ``position``, each with its tag and the space after it."""
    pattern = re.compile(RECORD_OR_REST)  # on first use, because most files do not need it
    first = pattern.match(text, position)
    if first is None or not first[1]:
        return []
    records = [first[1], *pattern.findall(text, first.end(), first.end() + MAX_BATCH_CHARACTERS)]
    return records if records[-1] else records[:-1]


class _Cache(dict[str, Any]):
    """Memoizes a function of a text. Unlike ``lru_cache``, it does not keep long texts."""

    def __init__(self, function: Callable[[str], Any]) -> None:
        self._function = function

    def __missing__(self, text: str) -> Any:
        result = self._function(text)
        if len(self) >= MAX_CACHED:
            self.clear()
        if len(text) <= MAX_CACHED_CHARACTERS:
            self[text] = result
        return result


class TemplateParser:
    """Parses the records of one file, and keeps the templates of their shapes."""

    def __init__(self) -> None:
        self._queues: dict[str, deque[Any]] = {hole: deque() for hole in ('""', "[]", "#{}", "0")}
        self._holes: dict[str, Template] = {
            hole: map(deque.popleft, repeat(queue)) for hole, queue in self._queues.items()
        }
        self._holes["#{}"] = map(build_set, self._holes["#{}"])
        self._digits = self._holes["0"]
        self._holes["0"] = map(int, self._digits)
        self._elements = re.compile(ELEMENT).findall
        self._names = _Cache(_keyword_names).__getitem__
        self._record_template = _Cache(self._compile_record).__getitem__
        self._template = _Cache(self._compile).__getitem__
        self._word = _Cache(parse_word).__getitem__

    def parse_lines(self, text: str) -> list[dict[Any, Any]] | None:
        """Return the maps, without tags, if each line is one that has a template. This saves ``cut_records``."""
        text = text.removesuffix("\n")
        first_line, _, _ = text.partition("\n")
        if not first_line.rstrip(" ,\r").endswith("}") or not text.rstrip(" ,\r").endswith("}") or SEPARATOR in text:
            return None
        try:
            shapes = self._shapes(text.replace("\n", SEPARATOR))
            records = list(map(next, map(self._record_template, shapes)))
        except ValueError:
            return None
        return records if len(records) == text.count("\n") + 1 else None  # or a string spans lines

    def parse(self, texts: Sequence[str]) -> list[dict[Any, Any] | None]:
        """Return the map of each text from ``cut_records``, without its tag, or None if the scanner must parse it."""
        try:
            shapes = self._shapes(SEPARATOR.join(texts))
        except ValueError:
            return [None] * len(texts)

        records: list[dict[Any, Any] | None] = []
        remaining = map(next, map(self._record_template, shapes))
        while len(records) < len(shapes):
            start = len(records)
            sizes = [len(queue) for queue in self._queues.values()]
            try:
                for record in remaining:
                    records.append(record)
            except ValueError:
                records.append(None)
                self._skip_unused(SEPARATOR.join(shapes[start : len(records)]), sizes)
        return records

    def _shapes(self, text: str) -> list[str]:
        """Fill the queues from joined records, and return the shape of each. May raise ``ValueError``."""
        for queue in self._queues.values():
            queue.clear()

        if "\\" in text or text.count('"') % 2:
            text = self._enqueue('""', STRING.split(text), partial(map, parse_string))
        else:
            text = self._enqueue('""', text.split('"'), iter)
        text = self._enqueue("[]", INTEGER_VECTOR.split(text), _integer_tuples)
        text = self._enqueue("#{}", INTEGER_SET.split(text), _integer_tuples)

        if OCTAL.search(text):
            raise ValueError("int would read an octal number as decimal")
        encoded = f" {text} ".encode()
        self._queues["0"].extend(encoded.translate(ONLY_DIGITS).decode().split())
        return b"0".join(encoded.translate(WITHOUT_DIGITS).split())[1:-1].decode().split(SEPARATOR)

    def _enqueue(self, hole: str, parts: list[str], convert: Callable[[list[str]], Iterable[Any]]) -> str:
        """Move every second part to the queue of ``hole``, and return the text that remains."""
        if len(parts) > 1:
            self._queues[hole].extend(convert(parts[1::2]))
        return hole.join(parts[::2])

    def _skip_unused(self, shapes: str, sizes: list[int]) -> None:
        """Drop what a failed record left in the queues. It ends ``shapes``, before which the queues had ``sizes``."""
        for (hole, queue), size in zip(self._queues.items(), sizes, strict=True):
            used = size - len(queue)
            for _ in range(shapes.count(hole) - used):
                queue.popleft()

    def _compile_record(self, shape: str) -> Template:
        match = RECORD_SHAPE.fullmatch(shape)
        if match is None:
            raise ValueError(shape)
        return self._compile_map(self._elements(match[1]))

    def _compile(self, shape: str) -> Template:
        """Return the template of an ``ELEMENT``. Raise ``ValueError`` if it is malformed or its notation is rare."""
        if shape in self._holes:
            return self._holes[shape]
        opening = "#{" if shape.startswith("#{") else shape[0]
        if opening == "#" and (tag := re.match(TAG, shape)):
            return map(Tagged, repeat(tag[0][1:].replace(",", "").rstrip()), self._template(shape[tag.end() :]))
        if CLOSED_BY.get(opening) != shape[-1]:
            return self._compile_word(shape)

        content = shape[len(opening) : -1]
        is_flat = not any(map(content.__contains__, "#()[]{}"))  # as a long read of strings is
        elements = content.replace(",", " ").split() if is_flat else self._elements(content)
        if opening == "{":
            return self._compile_map(elements)
        items = _tuples(*map(self._template, elements))
        return map(build_set, items) if opening == "#{" else items

    def _compile_map(self, elements: list[str]) -> Template:
        names = self._names(" ".join(elements[::2]))
        if 2 * len(names) != len(elements):
            return map(build_map, _tuples(*map(self._template, elements)))
        return map(dict, _tuples(*map(zip, names, map(self._template, elements[1::2]))))

    def _compile_word(self, shape: str) -> Template:
        if "#" in shape or '"' in shape or shape[0] in CLOSED_BY:
            raise ValueError(shape)
        if "0" not in shape:
            return repeat(self._word(shape))
        texts = map(shape.replace("0", "{}").format, *[self._digits] * shape.count("0"))
        return map(float if re.fullmatch(r"-?0\.0", shape) else self._word, texts)


def _tuples(*templates: Template) -> Template:
    return zip(*templates) if templates else repeat(())  # noqa: B905 (they are endless)


def _keyword_names(shapes: str) -> list[Template]:
    """Return the templates of a map's keys that are keywords without holes, each once."""
    keys = dict.fromkeys(shapes.split(" "))
    return [repeat(parse_word(key).name) for key in keys if key.startswith(":") and "0" not in key and "#" not in key]


def _integer_tuples(contents: list[str]) -> Iterator[tuple[int, ...]]:
    """Parse the contents of collections of integers. Raise ``ValueError`` for an octal or a huge one."""
    distinct = dict.fromkeys(contents)
    try:
        lists = json.loads(f"[[{'],['.join(distinct).replace(' ', ',')}]]")
    except ValueError:  # not separated by single spaces
        with_commas = [",".join(content.replace(",", " ").split()) for content in distinct]
        lists = json.loads(f"[[{'],['.join(with_commas)}]]")
    tuples = dict(zip(distinct, map(tuple, lists), strict=True))
    return map(tuples.__getitem__, contents)
