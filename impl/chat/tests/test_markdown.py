"""The Markdown dialect of messages, and the parser's limits."""

import re
import subprocess
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.chat import markdown
from telegraft.impl.chat.markdown import MarkdownNode, parse
from telegraft.impl.chat.tests.formatting import AS_TYPED, PIECES, TEXTS, WORDS
from telegraft.impl.tests.budget import examples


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
        ("[https://a.example](https://b.example)", "{p|{a https://b.example|https://a.example}}"),
        ("**https://example.org/a**", "{p|{strong|https://example.org/a}}"),
        ("0. a\r\n1. b", "{ol 0|{li|{p|a}}{li|{p|b}}}"),
        ("> a\n> b\n\nc", "{blockquote|{p|a\nb}}{p|c}"),
        ("```py\nif a:\n\t*b*\n```", "{pre py|if a:\n\t*b*}"),
        ("```print(1)\nprint(2)", "{pre print(1)|print(2)}"),
        ("def f():\n    *a*\n\n  b", "{p|def f():\n    {em|a}}{p|  b}"),
        (r"\**a** \_b_", "{p|**a** _b_}"),
        ("_a b_, (*c*) ***d*** **_e_**", "{p|{em|a b}, ({em|c}) {em|{strong|d}} {strong|{em|e}}}"),
        ("**Note:** **Ann**'s **2*3*4** **-5**", "{p|{strong|Note:} {strong|Ann}'s {strong|2*3*4} {strong|-5}}"),
        ("这是**重点**内容", "{p|这是{strong|重点}内容}"),
        ("**[*a*](http://b/c_(d)?e&copy;)**", "{p|{strong|{a http://b/c_(d)?e&copy;|{em|a}}}}"),
        ("*a [b* c](http://d)", "{p|*a {a http://d|b* c}}"),
        ("*a **b* c**", "{p|{em|a **b} c**}"),
        ("`cd a\nrm b`", "{p|{code|cd a\nrm b}}"),
        ("> ship it\nno", "{blockquote|{p|ship it}}{p|no}"),
        ("> 1. a\n>\n> > b", "{blockquote|{ol|{li|{p|a}}}{blockquote|{p|b}}}"),
        ("1. a\n   b\nboth failed", "{ol|{li|{p|a\nb}}}{p|both failed}"),
        ("3. **a**\n7. b\n> c", "{p|3. {strong|a}\n7. b}{blockquote|{p|c}}"),
        ("- 5 *a*\n> b", "{p|- 5 {em|a}}{blockquote|{p|b}}"),
        ("> " * 11 + "a", "{blockquote|" * 11 + "{p|a}" + "}" * 11),
    ],
)
def test_markup_is_parsed_into_its_tree(text, expected):
    assert outline_of(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        *AS_TYPED,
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
        *("-", "+a\n- b", "* * a", "- a\n-", "1. a\n3. b", "*a\nb*", "  a\n b", "[a", "` `"),
        "> " * 12 + "too deep",
        pytest.param("*a* " * 1000, id="too costly"),
        "```",
        "> " * 30 + "too deep",
        "a\n" + "- " * 30 + "too deep",
        "*" * 200 + "too deep" + "*" * 200,
    ],
)
def test_unsupported_markup_stays_text(text):
    assert outline_of(text) == f"{{p|{text}}}"


EMPHASES = {"*": "{em|%s}", "_": "{em|%s}", "**": "{strong|%s}", "~~": "{s|%s}", "***": "{em|{strong|%s}}"}
LITERALS = [
    *("2*3*4", "2**3**4", "__a__", "*.a.*", "a_b_", "src/**/a/**", "*a*.log", "*a*b*", "'*a*'", "a*b*", "x**a**"),
    *("**a**x", "**/a**", "**a/**", "*-a*", "*a-*", "~a~", "*(char*)", "*C:\\*", "don`t", "a[0]()", "<ftp://a.test>"),
    *("https://a.test/(_a_)/b", "C:\\a\\.config", "\\[a](https://a.test)"),
]


def paragraphs(word, url, markers):
    """Return the source and the outline of a paragraph for each kind of span."""
    outer, inner, *_ = markers
    emphasized = EMPHASES[outer] % word
    labels = {
        word: word,
        f"`*{word}*`": f"{{code|*{word}*}}",
        outer + word + outer: emphasized,
        "don`t [a]": "don`t [a]",
    }
    spans = {
        **{f"{marker}{word} b{marker}": shown % f"{word} b" for marker, shown in EMPHASES.items()},
        f"{outer}a {inner}{word}{inner} b{outer}": EMPHASES[outer] % f"a {EMPHASES[inner] % word} b",
        f"{outer}a {inner}b{outer} c{inner}": EMPHASES[outer] % f"a {inner}b" + f" c{inner}",
        f"({outer}{word}{outer}),": f"({emphasized}),",
        "茶**-5 +**'s": "茶{strong|-5 +}'s",
        f"\\{outer}{word}{outer}": outer + word + outer,
        f"\\*{word}\\*": f"*{word}*",
        "`` a`b ``": "{code|a`b}",
        f"<{url}>": f"{{a {url}|{url}}}",
        f"[]({url})": f"{{a {url}|{url}}}",
        **{f"[{label}]({url})": f"{{a {url}|{shown}}}" for label, shown in labels.items()},
        **labels,
        **{literal: literal for literal in LITERALS},
    }
    return [(f"see {source} or not", f"{{p|see {shown} or not}}") for source, shown in spans.items()]


PARAGRAPHS = st.builds(
    paragraphs,
    st.sampled_from(["tea", "Kettle", "café", "x"]),
    st.sampled_from(["https://a.test/b_(c)?d=1&e", "http://a.test/%41", "mailto:ann@a.test"]),
    st.permutations(["*", "_", "**", "~~"]),
)


def joined(*blocks):
    return "\n".join(source for source, _ in blocks), "".join(shown for _, shown in blocks)


def listed(tag, markers, *items):
    lines = [
        marker + item[0].replace("\n", "\n" + " " * len(marker)) for marker, item in zip(markers, items, strict=True)
    ]
    return "\n".join(lines), f"{{{tag}|" + "".join(f"{{li|{shown}}}" for _, shown in items) + "}"


@pytest.mark.long
@settings(max_examples=examples(15))
@given(
    PARAGRAPHS.flatmap(st.permutations),
    st.sampled_from(["- ", "* "]),
    st.sampled_from([0, 2, 9]),
    st.sampled_from(["\n", "\r\n"]),
)
def test_a_composed_document_is_parsed_into_its_composition(texts, bullet, start, line_break):
    bullets = listed("ul", [bullet] * 2, *texts[:2])
    nested = joined(texts[2], bullets)
    blocks = [
        bullets,
        listed("ol", ["1. ", "2. "], nested, ("a\nb", "{p|a\nb}")),
        listed(f"ol {start}", [f"{start}. ", f"{start + 1}. "], *texts[:2]),
        ("> " + nested[0].replace("\n", "\n> "), f"{{blockquote|{nested[1]}}}"),
        ("```py\n*a*\n\n  b\n```", "{pre py|*a*\n\n  b}"),
        ("    *a*\n     b", "{pre|*a*\n b}"),
    ]
    for source, shown in [*texts, *(joined(block, texts[3]) for block in blocks)]:
        assert outline_of(source.replace("\n", line_break)) == shown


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


SOURCES = {
    "p": "{}",
    "li": "{}",
    "ul": "{}",
    "ol": "{}",
    "blockquote": ">{}",
    "em": "[*_]{}[*_]",
    "strong": r"\*\*{}\*\*",
    "s": "~~{}~~",
    "code": "`+{}`+",
    "pre": "(?:```+|~~~+)?{}(?:>*```+|>*~~~+)?",
    "a": r"(?:<{0}>|\[(?:{0}|`*)\]\(http://.*\))",
}
"""All that may disappear from a text, apart from white space: the markers of an element that is displayed."""


def source_pattern(node, gap=""):
    """Return a pattern for the texts, without white space, that may be displayed as this node."""
    if isinstance(node, str):
        escape = dict.fromkeys("*_~", r"\\?")
        return "".join(gap + escape.get(one, "") + re.escape(one) for one in "".join(node.split()))

    inner_gap = ">*" if node.tag == "blockquote" else gap
    parts = [source_pattern(child, inner_gap) for child in node.children]
    if node.tag == "ul":
        parts = [f"{gap}[-*]{part}" for part in parts]
    if node.tag == "ol":
        numbered = enumerate(parts, 1 if node.start is None else node.start)
        parts = [rf"{gap}{number}\.{part}" for number, part in numbered]
    return gap + SOURCES[node.tag].format(source_pattern(node.language or "") + "".join(parts) + inner_gap)


@pytest.mark.long
@settings(max_examples=examples(150))
@given(TEXTS)
def test_only_the_markers_of_displayed_elements_disappear(text):
    assert re.fullmatch("".join(map(source_pattern, parse(text)[0])), "".join(text.split())), outline_of(text)


@pytest.mark.long
@settings(max_examples=examples(150))
@given(st.lists(st.sampled_from(WORDS), min_size=1, max_size=8), st.sampled_from([" ", ", ", "\n"]))
def test_technical_words_never_combine_into_markup(words, separator):
    text = separator.join(words)
    assert parse(text)[0] == [MarkdownNode("p", [text])]


@pytest.mark.long
@settings(max_examples=examples(150))
@given(st.lists(st.text("*_~\\`-+>.&;/", min_size=1, max_size=2).filter(lambda signs: "`" not in signs[1:])))
def test_punctuation_within_a_word_is_never_markup(separators):
    text = "a" + "".join(f"{signs}2" for signs in separators)
    assert parse(text)[0] == [MarkdownNode("p", [text])]


@pytest.mark.long
@given(st.lists(st.sampled_from(PIECES), max_size=40).map("".join))
def test_no_word_is_lost_and_every_link_is_safe(text):
    shown = outline_of(text)
    assert shown.count("Ж") + shown.count("%D0%96") >= text.count("Ж")
    assert all(href.startswith("http://") for href in re.findall(r"\{a ([^|]*)\|", shown))
    assert all(isinstance(block, MarkdownNode) for block in parse(text)[0])


@pytest.mark.long
def test_a_node_starts_without_importing_the_parser():
    program = "import sys, telegraft.impl.api.app, telegraft.impl.client.client\n"
    program += "sys.exit('markdown_it' in sys.modules)"
    assert subprocess.run([sys.executable, "-P", "-c", program], check=False).returncode == 0
