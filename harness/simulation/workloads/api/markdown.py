"""Composes documents from the elements in ``docs/chat/text.md``, and checks that parsing finds that composition."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from harness.randomness import deck
from harness.simulation.workloads.api.caller import Caller, Draft

WORDS = ("tea", "Kettle", "caf\u00e9", "x")
MARKERS = {"*": ("em",), "_": ("em",), "**": ("strong",), "~~": ("s",), "***": ("em", "strong")}
MAX_DEPTH = 12

LITERAL_WORDS = (
    *("2*3*4", "2**3**4", "__{0}__", "*.{0}.*", "{0}_{0}_", "src/**/{0}/**", "*{0}*.log", "*{0}*{0}*", "'*{0}*'"),
    *("{0}*{0}*", "x**{0}**", "**{0}**x", "**/{0}**", "**{0}/**", "*-{0}*", "*{0}-*", "~{0}~", "*(char*)", "*C:\\*"),
    *("don`t", "{0}[0]()", "[{0}](javascript:a)", "<ftp://a.test>", "<b>", "&amp;", "![{0}](https://a.test)"),
    *("https://a.test/(_{0}_)/b", "C:\\{0}\\.config", "\\[{0}](https://a.test)"),
)
LITERAL_TEXTS = (
    *(
        "- 5 {0}",
        "- {0}\n+{0}",
        "+{0}\n- {0}",
        "+ {0}",
        "* * {0}",
        "- {0}\n-",
        "1) {0}",
        "1. {0}\n3. {0}",
        "1. {0}\n2.",
    ),
    *(">= 5", "> 5 {0}", "> {0}\n>= {0}", "{0}\n>", "{0}\n```", "# {0}", "*{0}\n{0}*", "  {0}\n {0}", "[{0}", "` `"),
)
"""Arithmetic, names, paths, diffs and markup of other dialects, which stay as typed."""


class Piece(NamedTuple):
    source: str
    nodes: Sequence[Any]  # strings and elements, as JSON


def _text(source: str, shown: str | None = None) -> Piece:
    return Piece(source, [source if shown is None else shown])


def _element(tag: str, source: str, children: Sequence[Any], **attributes: object) -> Piece:
    return Piece(source, [{"tag": tag, "children": list(children), **attributes}])


def _joined(*pieces: Piece) -> Piece:
    nodes: list[Any] = []
    for node in (node for piece in pieces for node in piece.nodes if node):
        if nodes and isinstance(node, str) and isinstance(nodes[-1], str):
            nodes[-1] += node
        else:
            nodes.append(node)
    return Piece("".join(piece.source for piece in pieces), nodes)


def _emphasized(marker: str, inner: Piece) -> Piece:
    for tag in reversed(MARKERS[marker]):
        inner = _element(tag, inner.source, inner.nodes)
    return inner._replace(source=marker + inner.source + marker)


def _spans(random: Random) -> Iterator[Piece]:
    word = random.choice(WORDS)
    plain = _text(word)
    url = random.choice(("https://a.test/b_(c)?d=1&e", "http://a.test/%41", "mailto:ann@a.test"))
    for marker in MARKERS:
        yield _emphasized(marker, _text(" ".join(random.sample(WORDS, 2))))
    outer, inner = random.sample(("*", "_", "**", "~~"), 2)
    yield _emphasized(outer, _joined(_text("a "), _emphasized(inner, plain), _text(" b")))
    yield _joined(_emphasized(outer, _text(f"a {inner}b")), _text(f" c{inner}"))  # they cannot overlap
    yield _joined(_text("("), _emphasized(outer, plain), _text("),"))
    yield _joined(_text("\u8336"), _emphasized("**", _text("-5 +")), _text("'s"))
    yield _text(f"\\{outer}{word}{outer}", f"{outer}{word}{outer}")
    yield _text(f"\\*{word}\\*", f"*{word}*")

    code = _element("code", f"`*{word}*`", [f"*{word}*"])
    yield code
    yield _element("code", "`` a`b ``", ["a`b"])
    yield _element("a", f"<{url}>", [url], href=url)
    yield _element("a", f"[]({url})", [url], href=url)
    for label in (plain, code, _emphasized(outer, plain), _text("don`t [a]")):
        yield _element("a", f"[{label.source}]({url})", label.nodes, href=url)
    yield _emphasized("**", _element("a", f"[{word}]({url})", [word], href=url))
    for literal in LITERAL_WORDS:
        yield _text(literal.format(word))


def _paragraph(*spans: Piece) -> Piece:
    content = _joined(*(piece for span in spans for piece in (_text("see "), span, _text(" or "))), _text("not"))
    return _element("p", content.source, content.nodes)


def _quote(inner: Piece) -> Piece:
    return _element("blockquote", "> " + inner.source.replace("\n", "\n> "), inner.nodes)


def _list(tag: str, markers: Sequence[str], items: Sequence[Piece], **attributes: object) -> Piece:
    lines = [
        mark + item.source.replace("\n", "\n" + " " * len(mark)) for mark, item in zip(markers, items, strict=True)
    ]
    return _element(tag, "\n".join(lines), [{"tag": "li", "children": item.nodes} for item in items], **attributes)


def _documents(random: Random) -> Iterator[Piece]:
    all_spans = list(_spans(random))
    spans = deck(random, all_spans)
    line_break = _text(random.choice(("\n", "\r\n")), "")

    def paragraph() -> Piece:
        return _paragraph(next(spans))

    for span in all_spans:
        yield _paragraph(span)
    for literal in LITERAL_TEXTS:
        text = literal.format(random.choice(WORDS))
        yield _element("p", text, [text])

    start = random.choice((0, 2, 9))
    bullets = _list("ul", [random.choice(("- ", "* "))] * 2, [paragraph(), paragraph()])
    for block in (
        bullets,
        _list("ol", ("1. ", "2. "), [_joined(paragraph(), line_break, bullets), _paragraph(_text("a\nb"))]),
        _list("ol", (f"{start}. ", f"{start + 1}. "), [paragraph(), paragraph()], start=start),
        _quote(_joined(paragraph(), line_break, bullets)),
        _element("pre", "```py\n*a*\n\n  b\n```", ["*a*\n\n  b"], language="py"),
        _element("pre", "    *a*\n     b", ["*a*\n b"]),
    ):
        yield _joined(block, line_break, paragraph())
    yield _paragraph(_element("code", "`a\nb`", ["a\nb"]))
    yield _joined(
        _element("p", "- 5 *a*", ["- 5 ", *_emphasized("*", _text("a")).nodes]), line_break, _quote(paragraph())
    )

    # A text that is too deep or too costly stays as typed.
    deepest = _paragraph()
    for _ in range(MAX_DEPTH - 1):
        deepest = _quote(deepest)
    yield deepest
    for text in (_quote(deepest).source, "*a* " * 1000, "> " * 40 + "a"):
        yield _element("p", text, [text])


async def parse_markdown(caller: Caller) -> None:
    user = await caller.new_user()
    documents = list(_documents(caller.random))
    caller.random.shuffle(documents)
    texts = [document.source for document in documents]
    trees = (await caller.succeed(Draft(user, "POST", "/v1/markdown", {"texts": texts})))["items"]

    caller.require(len(trees) == len(texts), "markdown", f"{len(texts)} texts are parsed into {len(trees)} trees")
    for document, tree in zip(documents, trees, strict=False):
        detail = f"{document.source[:200]!r} is parsed as {tree}, but was composed as {document.nodes}"
        caller.require(tree == document.nodes, "markdown", detail)
