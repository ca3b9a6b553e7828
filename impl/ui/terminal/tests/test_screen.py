"""What stands on the terminal, to the letter."""

from datetime import datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rich.cells import cell_len

from telegraft.impl.node.tests.counting import counted_calls
from telegraft.impl.ui.terminal.screen import Screen, Tab, View
from telegraft.impl.ui.terminal.scroll_position import Row, ScrollPosition
from telegraft.impl.ui.terminal.tests.people import plain

NOON = datetime(2026, 5, 1, 12, 0)
VIEW = View(
    "tea · ann",
    "node 2 leads",
    [
        Row(NOON, "", "ann created this chat"),
        Row(NOON, "ann", "a text that is longer than the line of the terminal"),
        Row(NOON, "a-very-long-name", "two\nlines"),
        Row(NOON, "bob", "wide: 漢字漢字漢字漢字漢字漢字漢字"),
    ],
    [Tab("tea", 0, True), Tab("coffee", 3, False)],
    "hello",
    2,
)


def draw(width, height, view, scroll=None):
    lines, column = Screen(width, height).draw(view, scroll)
    return plain(lines), column


def test_screen_renders_the_view():
    lines, column = draw(40, 12, VIEW)
    assert (
        "\n".join(line.rstrip() for line in lines)
        == """\
 tea · ann                 node 2 leads
12:00 * ann created this chat
12:00 ann        a text that is longer
                 than the line of the
                 terminal
12:00 a-very-long-… two
                    lines
12:00 bob        wide:
                 漢字漢字漢字漢字漢字漢
                 字漢字
 1 tea  2 coffee (3)
> hello"""
    )
    assert column == 4


def test_scrolling_up_shows_older_lines():
    lines, _ = draw(60, 7, VIEW, ScrollPosition(2))
    assert [line.rstrip() for line in lines[1:6]] == [
        "12:00 * ann created this chat",
        "12:00 ann        a text that is longer than the line of the",
        "                 terminal",
        "12:00 a-very-long-name two",
        " 2 lines below, Page Down  1 tea  2 coffee (3)",
    ]
    farthest, _ = draw(60, 7, VIEW, ScrollPosition(999))
    assert farthest[1:5] == lines[1:5]


def test_the_text_stays_while_lines_are_added_below_and_above_it():
    rows = [Row(NOON + timedelta(minutes=number), "ann", f"line {number}") for number in range(40)]
    scroll = ScrollPosition()

    def shown(rows, width=40):
        lines, _ = draw(width, 8, VIEW._replace(rows=rows), scroll)
        return [line.split()[-1] for line in lines[1:6]]

    assert shown(rows[10:30]) == ["25", "26", "27", "28", "29"]
    scroll.scrolled += 10
    read = ["15", "16", "17", "18", "19"]
    assert shown(rows[10:30]) == read
    assert shown(rows[10:]) == read
    assert shown(rows) == read
    longer = [*rows[:35], rows[35]._replace(text="edited " * 20), *rows[36:]]
    assert shown(longer) == read
    assert shown(longer, width=60) == read
    scroll.scrolled = 0
    assert shown(rows[:39]) == ["34", "35", "36", "37", "38"]
    assert shown(rows) == ["35", "36", "37", "38", "39"]


@pytest.mark.parametrize(
    "hostile", ["\x1b[2J\x1b]0;mine\x07", "\x9b2J", "a\rb", "\u202eright to left", "a\u2028b", "a\n\tb", "[red]x[/red]"]
)
def test_control_characters_are_never_drawn(hostile):
    view = View(hostile, "", [Row(NOON, hostile, hostile)], [Tab(hostile, 0, False)], hostile, 0, hostile, hostile)
    drawn = "".join(draw(80, 24, view)[0])
    assert not set(drawn) & {"\x1b", "\x9b", "\x07", "\r", "\n", "\t", "\u202e", "\u2028"}
    assert hostile != "[red]x[/red]" or drawn.count(hostile) == 7


@pytest.mark.parametrize("text", ["x" * 100, "漢" * 100])
@pytest.mark.parametrize(("width", "query"), [(40, None), (20, "q" * 30)])
def test_the_cursor_stays_in_the_line(text, width, query):
    for at in range(0, 101, 5):
        lines, column = draw(width, 8, VIEW._replace(text=text, at=at, query=query))
        assert 2 <= column < width
        assert cell_len(lines[-1]) <= width


def message_lines(text, width=40):
    """The lines of one message, without the time and the name."""
    lines, _ = draw(width, 200, VIEW._replace(rows=[Row(NOON, "ann", text)]))
    return [line[17:] for line in lines[1:-2] if line]


def test_code_keeps_its_lines_and_tab_stops():
    code = "if a:\r\n\tb()\r\n\r\n漢\tc\ne\u0301\td"
    assert message_lines(code) == ["if a:", "    b()", "", "漢  c", "e\u0301   d"]


def test_a_joiner_between_letters_does_not_hide_their_width():
    assert message_lines("x\u200d" * 30) == ["x" * 23, "x" * 7]


PIECES = st.lists(st.sampled_from(["a", "word", " ", " " * 9, "\t", "\n", "漢", "e\u0301", "👩\u200d💻", "❤\ufe0f"]))


@pytest.mark.long
@settings(max_examples=30, derandomize=True, deadline=None)
@given(PIECES, st.integers(20, 30), st.integers(0, 50))
def test_wrapped_text_is_complete_and_fits_the_terminal(pieces, width, at):
    text = "".join(pieces)
    view = View(text, "node 2 leads", [Row(NOON, text, text)], [Tab(text, 1, True)] * 2, text, min(at, len(text)))
    lines, column = draw(width, 30, view)
    assert len(lines) == 30
    assert max(map(cell_len, lines)) <= width > column
    assert lines[0].endswith(" node 2 leads ")
    shown = message_lines(text, width)
    assert "".join("".join(shown).split()) == "".join(text.split())
    assert not any(line.startswith(("\u0301", "\u200d", "\ufe0f", "💻")) for line in shown)


def test_overlong_text_ends_in_an_ellipsis():
    view = View("t" * 50, "", [], [Tab("n" * 50, 100, True, True)], "x" * 200, 100)
    lines, _ = draw(40, 8, view)
    assert lines[0].strip() == "t" * 36 + "…"
    assert lines[-2] == f" 1 {'n' * 19}… (99+) @ "
    assert lines[-1] == f"> …{'x' * 35}…"
    assert draw(20, 8, view)[0][-2] == f" 1 {'n' * 16}…"


@pytest.mark.long
def test_the_open_chat_is_always_in_the_tab_bar():
    for current in range(30):
        tabs = [Tab(f"chat{number}", 0, number == current) for number in range(30)]
        assert f" chat{current} " in draw(40, 8, VIEW._replace(tabs=tabs))[0][-2]


def calls_per_key(rows, text, scrolled=0):
    view, screen = VIEW._replace(rows=rows, text=text, at=len(text) // 2), Screen(80, 24)
    screen.draw(view, ScrollPosition(scrolled))
    with counted_calls() as calls:
        screen.draw(view, ScrollPosition(scrolled))
    return calls.total()


@pytest.mark.long
def test_the_work_per_key_does_not_grow_with_what_is_not_visible():
    pastes = [Row(NOON, "ann", f"{number} 漢\n" * 500) for number in range(10)]
    usual = calls_per_key([Row(NOON, "ann", "0 漢\n" * 30)], "漢" * 3000)
    assert calls_per_key(pastes, "漢" * 3000, scrolled=2000) < 1.2 * usual
    assert calls_per_key(pastes[:1], "漢" * 4000) < 1.2 * usual
