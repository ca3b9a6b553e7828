"""Tests the order, the drawing and the plain text of a contradiction."""

import re
from itertools import combinations

import pytest

from linearizability.report.contradiction import (
    LINE_HEIGHT,
    MAX_ROWS,
    Contradiction,
    Precedence,
    Row,
    Strip,
    contradiction_lines,
    precedences,
    ticks_of,
    window_of,
)
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.shared_output.formatting import LINES, NANOSECONDS
from linearizability.shared_output.palette import family_colors


def row(index: int, call: int, end: int | None, request: str = "x", timeout_at: int | None = None) -> Row:
    outcome = DisplayOutcome.UNKNOWN if end is None else DisplayOutcome.OK
    return Row(index, f"process {index}", f"#{index}", request, "", call, end, outcome, timeout_at)


def draw(rows, strips=()):
    return Contradiction(rows).svg(strips).source


def listed(rows, strips=()):
    return Contradiction(rows).html_list(strips).source


def test_precedences_are_strict_and_transitively_reduced() -> None:
    rows = [row(0, 0, 10), row(1, 10, 20), row(2, 21, 30), row(3, 31, 40), row(4, 5, None)]
    assert precedences(rows) == [Precedence(0, 2, 11), Precedence(1, 2, 1), Precedence(2, 3, 1)]


def test_the_window_never_begins_before_the_clock() -> None:
    assert window_of([row(0, 0, 100)]) == (0, 103)
    assert window_of([row(0, 1000, 2000)]) == (970, 2030)
    assert window_of([row(0, 7, 7)]) == (6, 8)


def test_the_text_is_drawn_to_scale() -> None:
    lines = contradiction_lines([row(0, 1000, 1500), row(1, 1960, None), row(2, 2000, 2000)], NANOSECONDS)
    assert lines[1] == "#0 process 0   |============================|"
    assert lines[2].endswith("|==>"), "its end is unknown"
    assert "#0 returned 460 ns before #1 was called." in lines
    assert "#1 process 1, 0.00000196 s to no end" in lines


def test_operations_are_drawn_below_each_other_and_faults_above_them():
    drawing = draw([row(n, 10 * n, 10 * n + 5) for n in range(4)], [Strip("red", "kill of node 1", 5, 15, True)])
    heights = {words: float(y) for y, words in re.findall(r'<text x="[^"]*" y="([^"]*)"[^>]*>([^<]*)<', drawing)}
    names = ["kill of node 1", "#0", "#1", "#2", "#3", "time, to scale"]
    assert sorted(heights.keys() & set(names), key=heights.get) == names


@pytest.mark.parametrize("count", [2, 3, 11, 12, 20])
def test_fault_families_of_equal_lightness_have_distant_hues(count):
    names = [f"family {number}" for number in range(count)]
    colors = family_colors(names)
    assert colors == family_colors([*reversed(names), *names])
    parsed = [re.fullmatch(r"oklch\((\S+) \S+ (\d+)\)", colors[name]).groups() for name in names]
    for (lightness, hue), (other_lightness, other_hue) in combinations(parsed, 2):
        distance = abs((int(hue) - int(other_hue) + 180) % 360 - 180)
        assert distance >= (1 + (lightness == other_lightness)) * 360 // (count + 1) - 1


def test_many_arrows_have_no_labels() -> None:
    few, many = ([row(n, 10 * n, 10 * n + (5 if width == 1 else 15)) for n in range(MAX_ROWS)] for width in (1, 2))
    assert draw(few[:4]).count(" later<") == 3
    assert " later<" not in draw(many)
    assert "marker-end" in draw(many)


def test_concurrent_operations_are_labeled() -> None:
    rows = [row(0, 0, 10), row(1, 5, 15)]
    assert contradiction_lines(rows)[-1].startswith("All of these operations are concurrent")
    assert "all concurrent" in draw(rows)


@pytest.mark.parametrize("count", [2, 3])
def test_the_label_of_concurrent_operations_has_a_line_of_its_own(count) -> None:
    drawing = draw([row(n, n, 100) for n in range(count)])
    [label] = re.findall(r'y="([\d.]+)" class="gap"', drawing)
    times = re.findall(r'y="([\d.]+)" class="time"', drawing)
    assert min(abs(float(label) - float(y)) for y in times) >= LINE_HEIGHT


def test_an_operation_without_an_end_is_open_and_marked_where_its_client_gave_up() -> None:
    drawing = draw([row(0, 0, None, timeout_at=40), row(1, 50, 60)])
    assert 'class="bar open"' in drawing
    assert 'class="mark"' in drawing
    assert "may take effect at any later time" in drawing
    assert "marker-end" not in drawing, "it precedes nothing"


def test_long_contradictions_are_truncated_with_a_note() -> None:
    rows = [row(n, 10 * n, 10 * n + 5) for n in range(MAX_ROWS + 3)]
    assert draw(rows).count('class="operation ok"') == MAX_ROWS
    assert contradiction_lines(rows)[-1] == "... and 3 more operations."


def test_a_truncated_contradiction_is_not_labeled_concurrent() -> None:
    rows = [row(n, 0, 10 * n) for n in range(MAX_ROWS + 1)]
    assert "all concurrent" not in draw(rows)
    assert "concurrent" not in "\n".join(contradiction_lines(rows))
    assert "all concurrent" in draw(rows[:3])


def test_an_empty_contradiction_is_not_drawn() -> None:
    assert contradiction_lines([]) == []


def test_untrusted_text_is_escaped() -> None:
    rows = [row(0, 0, 1, "\x1b[31m<b>\u202e"), row(1, 2, 3)]
    assert "\x1b" not in "\n".join(contradiction_lines(rows))
    drawing = draw(rows)
    assert "&lt;b&gt;" in drawing
    assert "\u202e" not in drawing


@pytest.mark.parametrize(
    ("span", "decimals"), [(2_000_000_000, 3), (100_000_000, 3), (99_000_000, 4), (1_000_000, 5), (50, 9), (0, 9)]
)
def test_instants_have_the_digits_that_the_window_needs(span: int, decimals: int) -> None:
    assert NANOSECONDS.decimals_for(span) == decimals


def test_a_history_without_times_is_labeled_in_lines() -> None:
    assert (LINES.instant(7), LINES.duration(1), LINES.duration(1200)) == ("line 7", "1 line", "1,200 lines")
    assert "#0 returned 11 lines before #1 was called." in contradiction_lines([row(0, 2, 4), row(1, 15, 16)], LINES)


@pytest.mark.parametrize(("start", "until"), [(0, 1000), (13_196_000_000, 14_098_000_000), (5, 6), (7, 70_000_000_000)])
def test_ticks_are_round_few_and_inside(start: int, until: int) -> None:
    ticks, step = ticks_of(start, until, 5)
    assert all(start <= tick <= until and tick % step == 0 for tick in ticks)
    assert len(ticks) <= 6
    assert str(step).rstrip("0") in {"1", "2", "5"}


def test_narrow_screens_have_everything_in_lines_of_their_own() -> None:
    words = "a long text, which a narrow screen wraps and does not cut, whatever it says " * 3
    rows = [row(0, 0, 10, words), row(1, 5, None), row(2, 60, 70, "<b>")]
    narrow = listed(rows, [Strip("red", "kill: node 1", 30, 90, is_shade=True)])
    assert f'<p class="request">{words}</p>' in narrow
    assert '<p class="request">&lt;b&gt;</p><p class="gap">called 50 ns after #0 returned</p>' in narrow
    assert "may take effect at any later time" in narrow
    assert "kill: node 1" in narrow
    bars = [tuple(map(float, bar)) for bar in re.findall(r'x="([\d.]+)" y="0" width="([\d.]+)"', narrow)]
    assert all(left + wide <= 100.01 for left, wide in bars)
    assert bars[2][0] - bars[0][0] == pytest.approx(6 * bars[0][1], abs=0.1), "all share one axis, to scale"
    assert "all concurrent" in listed([row(0, 0, 9), row(1, 3, 9)])
