"""From the bytes of a terminal to the line that is sent."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.ui.terminal.line_editor import KeyDecoder, LineEditor


def typed(data, line=None):
    line, sent = line or LineEditor(), []
    for key in KeyDecoder().feed(data):
        text = line.key(key)
        if text is not None:
            sent.append(text)
    return sent, line


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ("hello", "hello"),
        ("helo\x1b[Dl", "hello"),
        ("ello\x01h\x05!", "hello!"),
        ("hello\x7f\x7fp", "help"),
        ("hello\x1b[H\x1b[3~", "ello"),
        ("one two three\x17", "one two "),
        ("one\x17", ""),
        ("one two\x1b[D\x1b[D\x1b[D\x15", "two"),
        ("one two\x1b[D\x1b[D\x1b[D\x0b", "one "),
        ("Grüße 👋", "Grüße 👋"),
        ("\x1b[200~two\r\n  lines\x1b[201~!", "two lines!"),
        ("a\x1b[15~\x1bxb\x00\x1b[1;5Cc", "abc"),  # keys that mean nothing here
    ],
)
def test_keys_edit_the_line(data, text):
    assert typed(data.encode())[1].text == text


def test_entered_lines_can_be_recalled():
    sent, line = typed(b"one\r two \r\r\x1b[A\x1b[A")
    assert (sent, line.text) == (["one", "two", ""], "one")
    assert typed(b"\x1b[B!", line)[1].text == "two!"


@given(st.lists(st.sampled_from(["ab", "ü", "👋", "\x1b[D", "\x1b[200~x\ry\x1b[201~", "\x7f", "\x1b[5~"])), st.data())
def test_keys_may_come_in_pieces(parts, data):
    whole = "".join(parts).encode()
    keys, found, begin = KeyDecoder(), [], 0
    while begin < len(whole):
        end = data.draw(st.integers(begin + 1, len(whole)))
        found += keys.feed(whole[begin:end])
        begin = end
    assert found == KeyDecoder().feed(whole)
