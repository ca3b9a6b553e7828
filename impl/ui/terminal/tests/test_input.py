"""From the bytes of a terminal to the line that is sent."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from telegraft.impl.ui.terminal.line_editor import MAX_PASTE_CHARACTERS, KeyDecoder, LineEditor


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
        ("\x1b[200~two\r\n  lines\x1b[201~!", "two\n  lines!"),
        ("\x1b[200~if a:\r\tb()\r\x1b[201~", "if a:\n\tb()\n"),
        ("one\x1b\rtwo", "one\ntwo"),
        ("one\x1b\rtwo\x17", "one\n"),
        ("می\u200cروم\u3000👩\u200d💻\U0001fae8", "می\u200cروم\u3000👩\u200d💻\U0001fae8"),
        ("ae\u0301👩\u200d💻\x7f\x7f", "a"),
        ("e\u0301o\u0308\x1b[D\x1b[D\x1b[C-\x1b[3~", "e\u0301-"),
        ("a\x1b[?1;2cb\x1b\x1b[Dc", "acb"),  # a report of the terminal, and Esc
        ("a\x1b[15~\x1bxb\x00\x1b[1;5Cc", "abc"),  # keys that mean nothing here
    ],
)
def test_keys_edit_the_line(data, text):
    assert typed(data.encode())[1].text == text


def test_pasted_code_keeps_the_indentation_of_its_first_line():
    assert typed(b"\x1b[200~\r    a()\r    b()\r\x1b[201~\r")[0] == ["    a()\n    b()"]


@pytest.mark.parametrize("excess", [0, 1, 7, 50_000])
def test_a_paste_is_taken_whole_or_not_at_all(excess):
    text, keys = "x" * (MAX_PASTE_CHARACTERS + excess), KeyDecoder()
    pieces = (f"\x1b[200~{text}", "\x1b[201", "~a")
    found = [key for piece in pieces for key in keys.feed(piece.encode())]
    assert found == ["paste-too-long" if excess else f" {text}", " a"]


def test_entered_lines_can_be_recalled():
    sent, line = typed(b"one\r two \r\r\x1b[A\x1b[A")
    assert (sent, line.text) == (["one", "two", ""], "one")
    assert typed(b"\x1b[B!", line)[1].text == "two!"


@pytest.mark.long
@given(st.lists(st.sampled_from(["ab", "ü", "👋", "\x1b[D", "\x1b[200~x\ry\x1b[201~", "\x7f", "\x1b[5~"])), st.data())
def test_keys_may_come_in_pieces(parts, data):
    whole = "".join(parts).encode()
    keys, found, begin = KeyDecoder(), [], 0
    while begin < len(whole):
        end = data.draw(st.integers(begin + 1, len(whole)))
        found += keys.feed(whole[begin:end])
        begin = end
    assert found == KeyDecoder().feed(whole)
