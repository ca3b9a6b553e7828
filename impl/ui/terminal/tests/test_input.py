"""From the bytes of a terminal to the line that is sent."""

import tracemalloc
from contextlib import ExitStack

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from prompt_toolkit.input.ansi_escape_sequences import ANSI_SEQUENCES

from telegraft.impl.client.client import Client
from telegraft.impl.ui.terminal.line_editor import HISTORY_LINES, MAX_PASTE_CHARACTERS
from telegraft.impl.ui.terminal.tests.people import Person

UP, DOWN, RIGHT, LEFT, DELETE = "\x1b[A", "\x1b[B", "\x1b[C", "\x1b[D", "\x1b[3~"


def typed(*pieces):
    """Return a controller that has received the pieces. It is not running, so all that was entered is unsent."""
    controller = Person(Client(["http://127.0.0.1:1"]).as_user(1), "ann").controller
    for piece in pieces:
        controller.line.feed(piece if isinstance(piece, bytes) else piece.encode())
    return controller


@pytest.mark.long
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
        ("a\x1b[?1;2cb\x1b\x02c", "acb"),  # a report of the terminal, and Esc
        ("one two\x1b\x1b[D-\x1b[1;3D\x1b[1;3C+", "one+ -two"),  # Alt+Left, in both encodings
        ("a\x1b[15~\x1bxb\x00\x1b[1;5Cc", "abc"),  # keys that mean nothing here
        ("a\x1a\x1b[5;5~\x1b[1;5P\x1b[97;5u\x1bOz\x1b[3;7R\x85\x1b#\x1b/\x0cb", "ab"),
        ("one two\x1b[1;5D-\x1b[1;5D\x1b[1;5C+", "one+ -two"),
        ("one, two\x1bb\x1bb\x1bf!", "one!, two"),
        ("Grüße dir\x01\x1bd", " dir"),
        ("un cafe\u0301\x1b\x7f", "un "),
        ("one two\x17\x01\x19", "twoone "),
        ("one two\x17\x15\x19\x1by", "two"),
        ("one\x1b\rtwo\x15\x15x\x19", "xone\ntwo"),
        ("one\x1b\rtwo\x01\x0b", ""),
        ("one\x1b\rtwo\x01<\x05>", "<one\ntwo>"),
        ("a\x1b[27;2;13~b\x1b[27;5;13~c\x1b\nd", "a\nb\nc\nd"),  # Enter with Shift, Ctrl and Alt
        ("see you\x13 soon", "see you soon"),
        ("น้ำ\x7f", "น้"),
        ("नमस्ते\x7f", "नमस्"),
        ("teh\x14", "the"),
        ("hte\x01\x14\x06\x14!", "th!e"),
        ("one two\x17\x1f", "one two"),
        ("one\x1b[200~ two\x1b[201~\x1f", "one"),
        ("one\x02\x02\x04", "oe"),
        (f"sent\rdraft\x1b\rmore{UP}{DOWN}!", "draft\nmore!"),
        (f"draft{UP}{LEFT}{DOWN}!", "draf!t"),
        ("tea\rmilk\r\x12te\r\x05!", "tea!"),
        ("tea 1\rtea 2\r\x12tea\x12\r", "tea 1"),
        ("tea\rdraft\x12te\x03", "draft"),
    ],
)
def test_keys_edit_the_line(data, text):
    controller = typed(data)
    assert controller.line.text == text
    assert not controller.has_ended.is_set()


@pytest.mark.parametrize("one", ["👨\u200d👩\u200d👧\u200d👦", "🇩🇪", "👍🏽", "e\u0301", "1\ufe0f\u20e3"])
def test_keys_act_on_whole_graphemes(one):
    assert typed(f"a{one * 20}\x7f").line.text == f"a{one * 19}"
    assert typed(f"{one * 3}\x01{DELETE}\x04").line.text == one
    assert typed(f"{one * 3}{LEFT}\x02\x02{RIGHT}-\x06+").line.text == f"{one}-{one}+{one}"
    assert typed(f"a{one}\x14").line.text == f"{one}a"


@pytest.mark.parametrize("data", ["\x04", "draft\x03", "draft\x1b\x03", "draft\x1b[1\x03", "draft\x18\x03"])
def test_keys_that_quit(data):
    assert typed(data).has_ended.is_set()


@pytest.mark.long
@pytest.mark.parametrize("before", ["", "\x1b", "\x12"], ids=["alone", "alt", "search"])
def test_no_key_fails_or_types_its_escape_sequence(before):
    controller = typed("sent\r")
    for key in [*ANSI_SEQUENCES.keys() - {"\x1b[200~"}, *map(chr, range(0xA0))]:
        controller.line.feed(f"a b{before}{key}".encode())
        text, _, query = controller.line.shown()
        assert f"{text}{query}".replace("\n", "").isprintable(), repr(key)
        controller.line.feed(b"\x07\x05\x15")


def test_search_shows_its_match_until_esc_takes_it():
    controller = typed("green tea\rmilk\r\x12tea")
    assert controller.line.shown() == ("green tea", 6, "tea")
    controller.line.feed(b"\x1b")
    assert controller.line.shown() == ("green tea", 6, None)
    assert controller.unsent() == ["green tea", "milk"]


def test_invalid_utf8_is_replaced():
    assert typed(b"a\xffb").line.text == "a�b"


def test_pasted_code_keeps_the_indentation_of_its_first_line():
    assert typed("\x1b[200~\r    a()\r    b()\r\x1b[201~\r").unsent() == ["    a()\n    b()"]


@pytest.mark.parametrize("excess", [0, 1, 7, 50_000])
def test_a_paste_is_taken_whole_or_not_at_all(excess):
    text = "x" * (MAX_PASTE_CHARACTERS + excess)
    controller = typed(f"\x1b[200~{text}", "\x1b[201", "~a")
    assert controller.line.text == ("a" if excess else f"{text}a")
    assert any("Nothing was pasted" in row.text for row in controller.view().rows) == bool(excess)


def test_an_endless_paste_takes_bounded_memory():
    line = typed("\x1b[200~").line
    with ExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for _ in range(20):
            line.feed(b"x" * MAX_PASTE_CHARACTERS)
        assert tracemalloc.get_traced_memory()[0] < 3 * MAX_PASTE_CHARACTERS


def test_entered_lines_can_be_recalled():
    controller = typed(f"one\r two \n\r{UP}{UP}")
    assert (controller.unsent(), controller.line.text) == (["one", "two"], "one")
    controller.line.feed(f"{DOWN}!".encode())
    assert controller.line.text == "two!"


def test_the_history_is_bounded():
    lines = [f"{number}\r" for number in range(HISTORY_LINES + 1)]
    assert typed(*lines, UP * len(lines)).line.text == "1"


@pytest.mark.long
@settings(max_examples=30, derandomize=True, deadline=None)
@given(st.lists(st.sampled_from(["ab", "ü", "👋", "\x1b[D", "\x1b[200~x\ry\x1b[201~", "\x7f", "\x1b[5~"])), st.data())
def test_keys_may_come_in_pieces(parts, data):
    whole = "".join(parts).encode()
    pieces, begin = [], 0
    while begin < len(whole):
        end = data.draw(st.integers(begin + 1, len(whole)))
        pieces.append(whole[begin:end])
        begin = end
    assert typed(*pieces).line.shown() == typed(whole).line.shown()
