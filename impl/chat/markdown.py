"""Parses a message's Markdown into a small tree that clients can display without an HTML sanitizer.

The dialect is CommonMark's emphasis, links, lists, quotes and code, plus strikethrough. Everything else stays
text: HTML, entities, images, headings, link definitions, and links other than HTTP and ``mailto``. Line breaks and
indentation stay in the strings. A text past a limit, or with nothing but markers, is one paragraph, unchanged.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final, Literal, TypeAlias, get_args

import msgspec

if TYPE_CHECKING:
    from markdown_it import MarkdownIt
    from markdown_it.rules_block import StateBlock
    from markdown_it.rules_inline import StateInline
    from markdown_it.token import Token

MAX_STEPS: Final = 4000
"""The parser's steps for one text. A step reads a block, a run of plain text or a punctuation mark in 5 to 10 us."""

MAX_DEPTH: Final = 12
"""The nesting of a tree. It is below the parser's own limit, past which the parser drops text."""

STEPS_PER_YIELD: Final = 32
"""How often the parser releases the GIL. Otherwise the event loop would wait 5 ms for it after every system call."""

Tag: TypeAlias = Literal["p", "blockquote", "ul", "ol", "li", "pre", "code", "em", "strong", "s", "a"]

_TAGS: Final[dict[str, Tag]] = {tag: tag for tag in get_args(Tag)}
_BLOCK_RULES: Final = ("blockquote", "code", "fence", "list")
_INLINE_RULES: Final = ("autolink", "backticks", "emphasis", "escape", "link", "strikethrough")
_SAFE_URL: Final = re.compile(r"https?://|mailto:", re.ASCII | re.IGNORECASE)
# The start of an image, or the rest of a bare URL, in which "_" and "*" are not emphasis.
_LITERAL: Final = re.compile(r"!\[|(?:(?<=http)|(?<=https))://[^\s<>\[\]`]*[^\s<>\[\]`*_~.,;:!?)]")


class MarkdownNode(msgspec.Struct, omit_defaults=True):
    """An element of a parsed text, named as in HTML. The strings among its children are text, never markup."""

    tag: Tag
    children: list[MarkdownNode | str]
    href: str | None = None  # of a link
    start: int | None = None  # of an ordered list that does not start at 1
    language: str | None = None  # of a code block: the text after its opening fence


class _TooComplex(Exception):
    """The text exceeds ``MAX_STEPS`` or ``MAX_DEPTH``."""


def parse(text: str) -> tuple[list[MarkdownNode], int]:
    """Return a text's blocks, and the number of steps that parsing took. Call it on a worker thread."""
    # The parser reads a run of delimiters or of empty list items in one step, but then handles each by itself.
    environment = {"steps": min(2 * sum(map(text.count, "*_~\n\r")), MAX_STEPS)}
    try:
        blocks = _blocks(_parser().parse(text, environment), re.split(r"\r\n?|\n", text))
    except _TooComplex:
        blocks = []
    return blocks if any(map(_has_text, blocks)) else [MarkdownNode("p", [text])], environment["steps"]


@cache
def _parser() -> MarkdownIt:
    from markdown_it import MarkdownIt  # takes 0.1 s, which would delay every start

    class Parser(MarkdownIt):
        def validateLink(self, url: str) -> bool:
            return _SAFE_URL.match(url) is not None

        def normalizeLinkText(self, link: str) -> str:
            return link  # decoding could make it look like another URL

    parser = Parser("zero", {"maxNesting": 2 * MAX_DEPTH}).enable(_BLOCK_RULES + _INLINE_RULES)
    parser.block.ruler.before("table", "step", _step)
    parser.inline.ruler.before("text", "step", _step)
    parser.inline.ruler.after("text", "literal", _literal)
    parser.parse("*a*")  # compiles the rules, which is not thread-safe
    return parser


def _step(state: StateBlock | StateInline, *_: object) -> bool:
    """A parser rule that runs before the others and matches nothing. Raises ``_TooComplex``."""
    steps = state.env["steps"] = state.env.get("steps", 0) + 1
    if steps > MAX_STEPS or state.level > MAX_DEPTH:
        raise _TooComplex
    if steps % STEPS_PER_YIELD == 0:
        time.sleep(0)
    return False


def _literal(state: StateInline, silent: bool) -> bool:
    """A parser rule that keeps ``_LITERAL`` as text."""
    found = _LITERAL.match(state.src, state.pos, state.posMax)
    if found is None:
        return False
    state.pending += "" if silent else found[0]
    state.pos = found.end()
    return True


def _blocks(tokens: Sequence[Token], lines: Sequence[str]) -> list[MarkdownNode]:
    """Build the tree from the parser's tokens. Raises ``_TooComplex``."""
    path = [MarkdownNode("p", [])]  # the open elements, below a root
    for token in _flattened(tokens):
        children = path[-1].children
        if token.nesting > 0:
            if len(path) > MAX_DEPTH:
                raise _TooComplex
            href, start = token.attrs.get("href"), token.attrs.get("start")
            node = MarkdownNode(_TAGS[token.tag], [], href=str(href) if href else None)
            node.start = None if start is None else int(start)
            if token.tag == "p" and token.level == 0 and token.map:  # the parser strips the first line's indentation
                first = lines[token.map[0]]
                node.children += filter(None, [first.removesuffix(first.lstrip())])
            children.append(node)
            path.append(node)
        elif token.nesting < 0:
            if (closed := path.pop()).href and not _has_text(closed):
                closed.children = [closed.href]
            elif closed.tag == "a" and not closed.href:  # code such as handlers[0]()
                path[-1].children[-1:] = ["[", *closed.children, "]()"]
        elif token.type in ("fence", "code_block"):
            children.append(
                MarkdownNode("pre", [token.content.removesuffix("\n")], language=token.info.strip() or None)
            )
        elif token.type == "code_inline":
            children.append(MarkdownNode("code", [token.content]))
        elif token.type == "hardbreak":  # a backslash at the end of a line, as in a shell command
            children.append("\\\n")
        elif token.content:
            children.append(token.content)
    return [block for block in path[0].children if isinstance(block, MarkdownNode)]


def _flattened(tokens: Sequence[Token]) -> Iterator[Token]:
    for token in tokens:
        yield from (token.children or ()) if token.type == "inline" else (token,)


def _has_text(node: MarkdownNode | str) -> bool:
    return bool(node.strip()) if isinstance(node, str) else any(map(_has_text, node.children))
