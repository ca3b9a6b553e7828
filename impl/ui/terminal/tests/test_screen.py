"""What stands on the terminal, to the letter."""

from datetime import datetime, timedelta

import pytest
from rich.cells import cell_len

from impl.ui.terminal.screen import Row, Screen, ScrollPosition, Tab, View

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


def test_the_screen():
    lines, column = Screen(40, 12, colors=False).draw(VIEW)
    assert (
        "\n".join(line.rstrip() for line in lines)
        == """\
 tea · ann                 node 2 leads
12:00 * ann created this chat
12:00 ann        a text that is longer
                 than the line of the
                 terminal
12:00 a-very-lon two
                 lines
12:00 bob        wide:
                 漢字漢字漢字漢字漢字漢
                 字漢字
 1 tea  2 coffee (3)
> hello"""
    )
    assert column == 4


def test_scrolling_up():
    lines, _ = Screen(60, 7, colors=False).draw(VIEW, ScrollPosition(2))
    assert [line.rstrip() for line in lines[1:6]] == [
        "12:00 * ann created this chat",
        "12:00 ann        a text that is longer than the line of the",
        "                 terminal",
        "12:00 a-very-lon two",
        " 2 lines below, Page Down  1 tea  2 coffee (3)",
    ]
    farthest, _ = Screen(60, 7, colors=False).draw(VIEW, ScrollPosition(999))
    assert farthest[1:5] == lines[1:5]


def test_the_text_stays_while_lines_are_added_below_and_above_it():
    rows = [Row(NOON + timedelta(minutes=number), "ann", f"line {number}") for number in range(40)]
    scroll = ScrollPosition()

    def shown(rows, width=40):
        lines, _ = Screen(width, 8, colors=False).draw(VIEW._replace(rows=rows), scroll)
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


@pytest.mark.parametrize("hostile", ["\x1b[2J\x1b]0;mine\x07", "\x9b2J", "a\rb", "\u202eright to left", "[red]x[/red]"])
def test_control_characters_are_never_drawn(hostile):
    view = View(hostile, "", [Row(NOON, hostile, hostile)], [Tab(hostile, 0, False)], hostile, 0)
    drawn = "".join(Screen(80, 24, colors=False).draw(view)[0])
    assert not set(drawn) & {"\x1b", "\x9b", "\x07", "\r", "\u202e"}
    assert hostile != "[red]x[/red]" or drawn.count(hostile) == 4


@pytest.mark.parametrize("text", ["x" * 100, "漢" * 100])
def test_the_cursor_stays_in_the_line(text):
    for at in range(0, 101, 5):
        lines, column = Screen(40, 8, colors=False).draw(VIEW._replace(text=text, at=at))
        assert 2 <= column < 40
        assert cell_len(lines[-1]) <= 40
