"""Parses a message's Markdown into a small tree that clients can display without an HTML sanitizer.

The dialect is CommonMark's emphasis, links, lists, quotes and code, plus strikethrough. Everything else stays
text: HTML, entities, images, headings, link definitions, and links other than HTTP and ``mailto``. Line breaks and
indentation stay in the strings. A text past a limit, or with nothing but markers, is one paragraph, unchanged.

Most people who type a message do not mean it as Markdown, so the dialect is narrower wherever CommonMark would change
what a text says. ``telegraft.impl.chat.emphasis`` has the rule for emphasis. If a list, quote or fence would hide a
number, a sign or an operator, the text is parsed again without that kind of block.
"""

import re
import time
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Final, Literal, TypeAlias, get_args

import msgspec
lazy from markdown_it import MarkdownIt
lazy from markdown_it.rules_block import StateBlock
lazy from markdown_it.rules_inline import StateInline, backtick
lazy from markdown_it.token import Token

from telegraft.impl.chat import emphasis

MAX_STEPS: Final = 4000
"""The parser's steps for one text. A step reads a block, a run of plain text or a punctuation mark in 5 to 10 us."""

MAX_DEPTH: Final = 12
"""The nesting of a tree. It is below the parser's own limit, past which the parser drops text."""

BYTES_PER_STEP: Final = 64
"""The plain text that takes as long to read as one step."""

STEPS_PER_YIELD: Final = 32
"""How often the parser releases the GIL. Otherwise the event loop would wait 5 ms for it after every system call."""

Tag: TypeAlias = Literal["p", "blockquote", "ul", "ol", "li", "pre", "code", "em", "strong", "s", "a"]

EMPHASIS: Final[dict[str, tuple[Tag, ...]]] = {
    "*": ("em",),
    "_": ("em",),
    "**": ("strong",),
    "***": ("em", "strong"),
    "~~": ("s",),
}
"""The elements that each marker stands for, the outer one first."""

SAFE_URL: Final = re.compile(r"https?://|mailto:", re.ASCII | re.IGNORECASE)

_TAGS: Final[dict[str, Tag]] = {tag: tag for tag in get_args(Tag)}
_BLOCK_RULES: Final = frozenset({"blockquote", "code", "fence", "list"})
_LITERAL: Final = re.compile(
    r"""
      !\[                   # an image
    | \\ (?:`+|[\\\[\]<])   # the backslash prevents markup, but stays: it may be part of a path or a pattern
    | (?<=[a-zA-Z0-9]) `+   # an apostrophe
    | (?:(?<=http)|(?<=https)) :// [^\s<>\[\]`]* [^\s<>\[\]`*_~.,;:!?)]  # a bare URL has no emphasis
    """,
    re.VERBOSE,
)
_LINK_TARGET: Final = re.compile(r"\]\(((?:[^\s()]|\([^\s()]*\))++)\)")
_AUTOLINK: Final = re.compile(r"<[a-zA-Z][^<> ]*>")

_NUMBER: Final = r"(?![0-9]+\.[ ])[-+$\u00a3\u00a5\u20ac.]{0,2}\d"
_OPERAND: Final = re.compile(rf"=|{_NUMBER}")
_COMPARISON: Final = re.compile(rf"(?:[-*>\s]|[0-9]+\.)*>(?:\S|\s+(?:=|{_NUMBER}))")


class MarkdownNode(msgspec.Struct, omit_defaults=True):
    """An element of a parsed text, named as in HTML. The strings among its children are text, never markup."""

    tag: Tag
    children: list[MarkdownNode | str]
    href: str | None = None  # the target of a link
    start: int | None = None  # the first number of an ordered list, if it is not 1
    language: str | None = None  # the text after the opening fence of a code block


class _TooComplex(Exception):
    """The text exceeds ``MAX_STEPS`` or ``MAX_DEPTH``."""


def parse(text: str) -> tuple[list[MarkdownNode], int]:
    """Return a text's blocks, and the number of steps that parsing took. Call it on a worker thread."""
    # Charge for delimiters and line breaks in advance: the parser counts a run of them as one step, but does work for
    # each.
    delimiters = sum(map(text.count, "*_~\n\r"))
    environment = {"steps": min(2 * delimiters, MAX_STEPS)}

    lines = re.split(r"\r\n?|\n", text)
    rules = _BLOCK_RULES
    try:
        tokens = _parser(rules).parse(text, environment)
        while misread := set(_misread_blocks(tokens, lines)):
            rules -= misread
            tokens = _parser(rules).parse(text, environment)
        blocks = _blocks(tokens, lines)
    except _TooComplex:
        blocks = []

    if not any(map(_has_text, blocks)):
        blocks = [MarkdownNode("p", [text])]
    return blocks, environment["steps"]


def steps_for_size(text: str) -> int:
    """Return the work that ``parse`` does not count, because a run of text or a URL of any length is one step."""
    # Outside ASCII, each byte of a URL is percent-encoded or converted to Punycode.
    urls = "".join(_LINK_TARGET.findall(text) + _AUTOLINK.findall(text))
    converted_bytes = len(urls.encode()) - len(urls.encode("ascii", "ignore"))
    return len(text.encode()) // BYTES_PER_STEP + converted_bytes


# --- the parser and its rules -----------------------------------------------------------------------------------------


@cache
def _parser(block_rules: frozenset[str]) -> MarkdownIt:
    class Parser(MarkdownIt):
        def validateLink(self, url: str) -> bool:
            return SAFE_URL.match(url) is not None

        def normalizeLinkText(self, link: str) -> str:
            return link  # decoding could make it look like another URL

    parser = Parser("zero", {"maxNesting": 2 * MAX_DEPTH}).enable(
        [*block_rules, "autolink", "backticks", "emphasis", "link"]
    )

    parser.block.ruler.before("table", "step", _step)
    parser.block.ruler.before("paragraph", "quote_end", _quote_end, {"alt": ["blockquote"]})
    parser.block.ruler.before("paragraph", "item_end", _item_end, {"alt": ["paragraph"]})

    parser.inline.ruler.before("text", "step", _step)
    parser.inline.ruler.after("text", "literal", _literal)
    parser.inline.ruler.at("backticks", _code_span)
    parser.inline.ruler.at("emphasis", _marker_run)
    parser.inline.ruler.at("link", _link)

    parser.parse("*a*")  # compiles the rules, which is not thread-safe
    return parser


def _step(state: StateBlock | StateInline, *_: object) -> bool:
    """A parser rule that runs before the others and matches nothing. Raises ``_TooComplex``."""
    steps = state.env.get("steps", 0) + 1
    state.env["steps"] = steps
    if steps > MAX_STEPS or state.level > MAX_DEPTH:
        raise _TooComplex
    if steps % STEPS_PER_YIELD == 0:
        time.sleep(0)
    return False


def _literal(state: StateInline, silent: bool) -> bool:
    """A parser rule that keeps ``_LITERAL`` as text."""
    literal = _LITERAL.match(state.src, state.pos, state.posMax)
    if literal is None:
        return False
    if not silent:
        state.pending += literal[0]
    state.pos = literal.end()
    return True


def _quote_end(_state: StateBlock, _line: int, _end: int, silent: bool) -> bool:
    """A parser rule that ends a quote at the first line without ">". That line is the writer's answer."""
    return silent


def _item_end(state: StateBlock, line: int, _end: int, silent: bool) -> bool:
    """A parser rule that ends a list item at the first line that is not indented."""
    return silent and state.sCount[line] < state.blkIndent


def _code_span(state: StateInline, silent: bool) -> bool:
    """CommonMark's rule for inline code, except that line breaks stay."""
    if state.src[state.pos] != "`":
        return False
    start = state.pos
    backtick(state, silent)
    code = state.src[start : state.pos].strip("`")
    if "\n" in code and not silent:
        state.tokens[-1].content = code
    return True


def _marker_run(state: StateInline, silent: bool) -> bool:
    """A parser rule that makes a token of each run that may mark emphasis. ``_with_emphasis`` pairs them."""
    run = emphasis.RUN.match(state.src, state.pos, state.posMax)
    if run is None:
        return False
    if not silent:
        token = state.push("run", "", 0)
        token.content = run[0]
        token.meta["run"] = run
    state.pos = run.end()
    return True


def _link(state: StateInline, silent: bool) -> bool:
    """A parser rule for ``[label](URL)``. CommonMark's would hide a title, and decode escapes in the URL."""
    if state.src[state.pos] != "[":
        return False
    label_end = state.md.helpers.parseLinkLabel(state, state.pos, True)
    if label_end < 0:
        return False
    target = _LINK_TARGET.match(state.src, label_end, state.posMax)
    if target is None or not SAFE_URL.match(target[1]):
        return False

    if not silent:
        # The label has markup of its own, so the parser runs again, confined to it.
        end = state.posMax
        state.pos += 1
        state.posMax = label_end
        state.push("link_open", "a", 1).attrSet("href", state.md.normalizeLink(target[1]))
        state.md.inline.tokenize(state)
        state.push("link_close", "a", -1)
        state.posMax = end
    state.pos = target.end()
    return True


# --- blocks that would change the meaning ----------------------------------------------------------------------------


def _misread_blocks(tokens: Sequence[Token], lines: Sequence[str]) -> Iterator[str]:
    """Yield the name of the parser rule behind each block that the writer probably did not mean as Markdown.

    Such a block is empty, or its marker is part of the content, as in "> 5".
    """
    numbers: dict[int, int] = {}  # nesting level -> the number that its next list item would display
    for at, token in enumerate(tokens):
        first, end = token.map or (0, 0)
        is_empty = token.nesting > 0 and tokens[at + 1].nesting < 0
        match token.type:
            case "ordered_list_open":
                numbers[token.level + 1] = int(token.attrs.get("start", 1))
            case "list_item_open" if token.info:  # a numbered item
                typed_marker = token.info + token.markup
                displayed_marker = f"{numbers[token.level]}."
                if is_empty or typed_marker != displayed_marker:
                    yield "list"
                numbers[token.level] += 1
            case "list_item_open" if _is_misread_bullet(token.markup, lines, first, end):
                yield "list"
            case "blockquote_open" if is_empty or any(map(_COMPARISON.match, lines[first:end])):
                yield "blockquote"
            case "fence" if not token.content.strip():
                yield "fence"


def _is_misread_bullet(bullet: str, lines: Sequence[str], first: int, end: int) -> bool:
    """Return whether the list item in ``lines[first:end]`` is empty, or its bullet is really a sign or a wildcard."""
    neighbors = lines[max(first - 1, 0) : end + 1]
    is_diff = bullet == "+" or any(line.startswith("+") for line in neighbors)
    content = lines[first].partition(bullet)[2].lstrip()
    is_repeated = content.startswith(("- ", "* "))  # as in a crontab
    return not content or is_diff or is_repeated or bool(_OPERAND.match(content))


# --- the tree --------------------------------------------------------------------------------------------------------


def _blocks(tokens: Sequence[Token], lines: Sequence[str]) -> list[MarkdownNode]:
    """Build the tree from the parser's tokens. Raises ``_TooComplex``."""
    path = [MarkdownNode("p", [])]  # the open elements, below a root
    for token in _flattened(tokens):
        children = path[-1].children
        if token.nesting > 0:
            if len(path) > MAX_DEPTH:
                raise _TooComplex
            node = _new_element(token, lines)
            children.append(node)
            path.append(node)
        elif token.nesting < 0:
            closed = path.pop()
            if closed.href and not _has_text(closed):  # a link without a label would be invisible
                closed.children = [closed.href]
        elif token.type in ("fence", "code_block"):
            children.append(
                MarkdownNode("pre", [token.content.removesuffix("\n")], language=token.info.strip() or None)
            )
        elif token.type == "code_inline":
            children.append(MarkdownNode("code", [token.content]))
        elif children and isinstance(children[-1], str):  # clients look for mentions and URLs within one string
            children[-1] += token.content
        elif token.content:
            children.append(token.content)
    return [block for block in path[0].children if isinstance(block, MarkdownNode)]


def _new_element(token: Token, lines: Sequence[str]) -> MarkdownNode:
    """Return the element that an opening token begins."""
    node = MarkdownNode(_TAGS[token.tag], [])
    if "href" in token.attrs:
        node.href = str(token.attrs["href"])
    if "start" in token.attrs:
        node.start = int(token.attrs["start"])

    # Restore the indentation of a top-level paragraph's first line, which the parser strips.
    if token.tag == "p" and token.level == 0 and token.map:
        line_number, _ = token.map
        line = lines[line_number]
        indentation = line.removesuffix(line.lstrip())
        if indentation:
            node.children.append(indentation)
    return node


def _flattened(tokens: Sequence[Token]) -> Iterator[Token]:
    for token in tokens:
        if token.type == "inline":
            yield from _with_emphasis(token.children or ())
        else:
            yield token


def _with_emphasis(tokens: Sequence[Token]) -> Iterator[Token]:
    """Yield a paragraph's tokens, with opening and closing tags in place of the runs that mark emphasis."""
    replacements: dict[emphasis.Run | None, list[Token]] = {}
    for runs in _runs_by_element(tokens):
        for opener, closer in emphasis.pairs(runs, EMPHASIS):
            marker = emphasis.marker_of(opener)
            if emphasis.is_escaped(opener):
                replacements[opener] = replacements[closer] = [Token("text", "", 0, content=marker)]
            else:
                replacements[opener] = [Token("emphasis", tag, 1) for tag in EMPHASIS[marker]]
                replacements[closer] = [Token("emphasis", tag, -1) for tag in reversed(EMPHASIS[marker])]

    for token in tokens:
        yield from replacements.get(token.meta.get("run"), [token])


def _runs_by_element(tokens: Sequence[Token]) -> Iterator[list[emphasis.Run]]:
    """Yield the runs in each link's label, and then those outside links."""
    path: list[list[emphasis.Run]] = [[]]
    for token in tokens:
        if token.nesting > 0:
            path.append([])
        elif token.nesting < 0:
            yield path.pop()
        elif token.type == "run":
            path[-1].append(token.meta["run"])
    yield path.pop()


def _has_text(node: MarkdownNode | str) -> bool:
    if isinstance(node, str):
        return bool(node.strip())
    return any(map(_has_text, node.children))
