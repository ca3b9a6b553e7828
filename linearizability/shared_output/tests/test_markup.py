"""Tests that ``html`` escapes everything but markup, and that text cannot pass for markup."""

import unicodedata
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

import pytest
from hypothesis import given
from hypothesis import strategies as st

from linearizability.shared_output.html_document import Column, document, filled, section, table
from linearizability.shared_output.markup import EMPTY, Html, block, html, prose

HOSTILE = "<a href='x'>\"&"
ESCAPED = "&lt;a href=&#x27;x&#x27;&gt;&quot;&amp;"


@pytest.mark.long
@given(st.text(alphabet=st.characters(), max_size=80))
def test_escaped_text_has_no_markup_and_can_be_encoded(text):
    shown = html(t"{text}").source
    assert not set(shown) & set("<>\"'")
    assert not {unicodedata.category(char) for char in shown.replace("\u200d", "")} & {"Cc", "Cf", "Cs", "Zl", "Zp"}
    shown.encode("utf-8")


@pytest.mark.parametrize("value", [HOSTILE, PurePosixPath(HOSTILE), ValueError(HOSTILE), [HOSTILE], [[HOSTILE]]])
def test_a_value_of_any_type_is_escaped(value):
    assert html(t'<p title="{value}">{value}</p>').source == f'<p title="{ESCAPED}">{ESCAPED}</p>'


def test_hidden_characters_are_shown_only_in_values():
    text = "a\n\u202e"
    assert html(t"{text}\n").source == "a\\n\\u202e\n"


def test_format_specs_and_conversions_apply_before_escaping():
    assert html(t"{0.25:.1f} {1234:,} {'<':>3} {'<'!r} {7:<<2}").source == "0.2 1,234   &lt; &#x27;&lt;&#x27; 7&lt;"


def test_nested_markup_is_escaped_only_once():
    item = t"<li>{HOSTILE}</li>"
    for nested in (item, html(item), [html(item)], (item, EMPTY), iter([item])):
        assert html(t"<ul>{nested}</ul>").source == f"<ul><li>{ESCAPED}</li></ul>"


def test_parts_are_concatenated_or_joined():
    assert html(t"<a>", (t"{n}" for n in range(2)), html(t"</a>")) == html(t"<a>01") + html(t"</a>")
    assert html(t"<br>").join([t"{'<'}", html(t"b")]).source == "&lt;<br>b"
    assert not html([], t"{''}")
    assert html(t" ")


def test_blocks_keep_their_lines_and_prose_formats_code():
    assert block("<\n\n\t").source == "&lt;\n\n\\t"
    assert prose("<`a<b`> '`c`'").source == "&lt;<code>a&lt;b</code>&gt; &#x27;`c`&#x27;"


def test_an_asset_is_filled_with_escaped_values(monkeypatch):
    monkeypatch.setattr("linearizability.shared_output.html_document.asset", lambda name, package: "<p>$name$more</p>")
    assert filled("page.html", None, name=HOSTILE, more=t"<br>").source == f"<p>{ESCAPED}<br></p>"


def test_markup_is_no_text():
    """If it were a ``str``, or had a ``str`` among its operands, mypy would let one stand for the other."""
    assert not issubclass(Html, str | Iterable)
    with pytest.raises(TypeError, match="use a t-string"):
        f"<p>{EMPTY}</p>"
    with pytest.raises(TypeError):
        HOSTILE + EMPTY
    with pytest.raises(AttributeError):
        EMPTY + HOSTILE


def test_text_in_the_place_of_markup_is_escaped_even_without_a_type_checker():
    parts = html(HOSTILE), section("id", HOSTILE, HOSTILE), table([Column(HOSTILE)], [[HOSTILE]])
    page = document(HOSTILE, HOSTILE, HOSTILE, name=HOSTILE, footer=HOSTILE, links=HOSTILE)
    assert "<a " not in html(parts).source + page


def test_only_two_modules_declare_text_to_be_markup():
    root = Path(__file__).resolve().parents[3]
    files = [file for name in ("linearizability", "harness", "model_checks") for file in (root / name).rglob("*.py")]
    sources = [file for file in files if "tests" not in file.relative_to(root).parts]
    assert {file.name for file in sources if b"Html(" in file.read_bytes()} == {"markup.py", "html_document.py"}
