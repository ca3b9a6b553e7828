"""Small histories, their reports, and a parser that checks the guarantees of every page."""

import base64
import hashlib
import json
import re
from collections.abc import Iterable
from html.parser import HTMLParser
from typing import Any

from linearizability import History, Operation, Outcome, Record, check, models
from linearizability.report import page
from linearizability.report.sections import script

MS = 1_000_000
VOID = {"meta", "input", "br", "link", "img", "hr"}


def done(index: int, process: int, call: int, ret: int, f: str, value: Any, output: Any) -> Operation:
    """Return an operation with a response."""
    return Operation(index, process, call, ret, (f, value), output)


def lost(index: int, process: int, call: int, f: str, value: Any) -> Operation:
    """Return an operation of unknown outcome."""
    return Operation(index, process, call, None, (f, value), outcome=Outcome.UNKNOWN)


def fault(at: int, family: str, value: Any) -> Record:
    return Record(0, at, "nemesis", "info", family, value)


def history(operations: Iterable[Operation], **more: Any) -> History:
    return History(**({"source": "runs/history.jsonl", "operations": tuple(operations)} | more))


STALE_LOG = (
    done(0, 0, 0, 4 * MS, "append", "a", 1),
    done(2, 1, 5 * MS, 9 * MS, "append", "b", 2),
    done(4, 0, 20 * MS, 23 * MS, "read", None, ["a"]),
    lost(6, 1, 21 * MS, "append", "c"),
)
"""``b`` was acknowledged 11 ms before the call of a read that shows only ``a``."""

GOOD_LOG = (*STALE_LOG[:2], done(4, 0, 20 * MS, 23 * MS, "read", None, ["a", "b"]), STALE_LOG[3])


def page_of(model: str, recorded: History, **how: Any) -> str:
    """Check the history and return its report."""
    chosen = models.find(model)
    return page.render(chosen, recorded, check(chosen, recorded.operations, **how))


class Document(HTMLParser):
    """Checks that elements nest, and collects what tests look for."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open: list[str] = []
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.texts: dict[str, list[str]] = {}
        self.feed(text)
        self.close()
        assert self.open == []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))
        if tag not in VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_endtag(self, tag: str) -> None:
        assert self.open, f"</{tag}> closes nothing"
        assert self.open[-1] == tag, f"</{tag}> closes <{self.open[-1]}>, line {self.getpos()[0]}"
        self.open.pop()

    def handle_data(self, data: str) -> None:
        if self.open:
            self.texts.setdefault(self.open[-1], []).append(data)

    def scripts(self) -> list[str]:
        return self.texts.get("script", [])

    def ids(self) -> list[str]:
        return [attrs["id"] or "" for _, attrs in self.tags if "id" in attrs]


def checked(text: str) -> Document:
    """Parse a page and assert that it is well formed, loads nothing and runs only its own script."""
    document = Document(text)
    assert len(document.ids()) == len(set(document.ids())), "ids are unique"
    assert [tag for tag, _ in document.tags].count("h1") == 1
    for tag, attrs in document.tags:
        assert tag not in {"link", "iframe", "img", "object", "embed", "base"}
        assert not {"src", "srcset", "href", "action", "data"} & set(attrs)
        assert not [name for name in attrs if name.startswith("on")], "no inline handlers"
    policy = next(attrs["content"] or "" for _, attrs in document.tags if attrs.get("http-equiv"))
    digest = base64.b64encode(hashlib.sha256(script().encode()).digest()).decode()
    assert document.scripts()[1:] == [script()]
    assert policy.startswith("default-src 'none';")
    assert f"script-src 'sha256-{digest}';" in policy
    assert "\x00" not in text
    assert "\u202e" not in text
    return document


HOSTILE = (
    "</script><script>alert(1)</script>",
    "<img src=x onerror=alert(1)>",
    "'\"><svg/onload=alert(1)>",
    "<!--",
    "]]>",
    "${x} $title $$",
    "\u2028\u2029\u0000\u001b[31m\u202e",
    "&lt;b&gt; &amp;",
)


def data_of(text: str) -> dict[str, Any]:
    """Return the chart data embedded in a page."""
    found = re.search(r'<script type="application/json" id="run-data">(.*?)</script>', text, re.DOTALL)
    assert found
    value = json.loads(found[1])
    assert isinstance(value, dict)
    return value


def without_script(text: str) -> str:
    """Return the static HTML body of a page."""
    return text[text.index("<body>") : text.index('id="run-data"')]
