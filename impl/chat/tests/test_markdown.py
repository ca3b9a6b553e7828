"""The Markdown dialect of messages, and the parser's limits."""

import re
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.chat import markdown
from impl.chat.markdown import MarkdownNode, parse


def outline(node):
    if isinstance(node, str):
        return node
    attributes = "".join(f" {value}" for value in (node.href, node.start, node.language) if value is not None)
    return f"{{{node.tag}{attributes}|{''.join(map(outline, node.children))}}}"


def outline_of(text):
    return "".join(map(outline, parse(text)[0]))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("*a* **b** ~~c~~ `*d*`", "{p|{em|a} {strong|b} {s|c} {code|*d*}}"),
        ("[tea](https://example.org/?a=1&b=2)", "{p|{a https://example.org/?a=1&b=2|tea}}"),
        ("<mailto:ann@example.org>", "{p|{a mailto:ann@example.org|mailto:ann@example.org}}"),
        ("[](https://example.org)", "{p|{a https://example.org|https://example.org}}"),
        ("[https://a.example](https://b.example)", "{p|{a https://b.example|https://a.example}}"),
        ("**https://example.org/a**", "{p|{strong|https://example.org/a}}"),
        ("- a\n  - b", "{ul|{li|{p|a}{ul|{li|{p|b}}}}}"),
        ("0. a\r\n1. b", "{ol 0|{li|{p|a}}{li|{p|b}}}"),
        ("> a\n> b\n\nc", "{blockquote|{p|a\nb}}{p|c}"),
        ("```py\nif a:\n\t*b*\n```", "{pre py|if a:\n\t*b*}"),
        ("```print(1)\nprint(2)", "{pre print(1)|print(2)}"),
        ("def f():\n    *a*\n\n  b", "{p|def f():\n    {em|a}}{p|  b}"),
        ("    a\n      *b*", "{pre|a\n  *b*}"),
        (r"\*a\*", "{p|*a*}"),
    ],
)
def test_markup(text, expected):
    assert outline_of(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "<b onclick=x>a</b> &amp; <!-- b -->",
        "![a](https://example.org/a.png)",
        "[a](javascript:alert(1))",
        "[a](JaVaScRiPt&#58;alert(1))",
        "<javascript:alert(1)>",
        "[a](data:image/png;base64,AAAA)",
        "[a](//example.org) [b](/v1/status) [c](#5) [d]()",
        "[a]: https://example.org",
        "# 1\n---",
        "https://example.org/__init__.py and snake_case_name, 2 * 3 * 4",
        "make \\\ntest",
        "-",
        "```",
        "> " * 30 + "too deep",
        "a\n" + "- " * 30 + "too deep",
        "*" * 200 + "too deep" + "*" * 200,
    ],
)
def test_what_stays_text(text):
    assert outline_of(text) == f"{{p|{text}}}"


@pytest.mark.parametrize("unit", ["[a](", "[[a]", "[`", "*_", "*", "-\n", "- a\n", "> > > a\nb\n", "<a:"])
def test_the_steps_for_a_costly_text_are_counted_and_bounded(unit):
    _, steps = parse(unit * (4000 // len(unit)))
    assert steps <= markdown.MAX_STEPS + 1
    assert steps >= 2000 or "[" in unit, "unclosed brackets end at the limit on nesting"


def test_the_parser_releases_the_gil(monkeypatch):
    pauses = []
    parse("")
    monkeypatch.setattr(markdown.time, "sleep", pauses.append)
    _, steps = parse("!" * 1000)
    assert len(pauses) == steps // markdown.STEPS_PER_YIELD > 0


def test_a_long_formatted_message_is_within_the_limit():
    (block,), _ = parse("- **tea**: `a` [b](http://c.d)\n" * 129)
    assert (block.tag, len(block.children)) == ("ul", 129)


PIECES = [
    "*",
    "**",
    "_",
    "~~",
    "`",
    "```",
    "[",
    "]",
    "![",
    "<",
    ">",
    "\\",
    "- ",
    "1. ",
    "\n",
    "\r",
    " ",
    "\t",
    "\u2028",
]
PIECES += ["](javascript:a)", "](http://a)", "http://a", "\x0b", "\xa0", "Ж", "Ж"]


@given(st.lists(st.sampled_from(PIECES), max_size=40).map("".join))
def test_no_word_is_lost_and_every_link_is_safe(text):
    shown = outline_of(text)
    assert shown.count("Ж") + shown.count("%D0%96") >= text.count("Ж")
    assert all(href.startswith("http://") for href in re.findall(r"\{a ([^|]*)\|", shown))
    assert all(isinstance(block, MarkdownNode) for block in parse(text)[0])


def test_a_node_starts_without_importing_the_parser():
    program = "import sys, impl.api.app, impl.client.client; sys.exit('markdown_it' in sys.modules)"
    assert subprocess.run([sys.executable, "-P", "-c", program], check=False).returncode == 0
