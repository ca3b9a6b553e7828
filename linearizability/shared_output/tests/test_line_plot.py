"""Tests of line plots and their axes."""

import re

import pytest

from linearizability.shared_output.line_plot import Axis, Line, figure, linear_axis, log_axis


def test_points_are_placed_by_their_axes():
    across, up = Axis([(0, "0"), (10, "10")]), log_axis([3, 700])
    assert [words for _, words in up.ticks] == ["1", "10", "100", "1,000"]
    html = figure("a title", [Line("one", [(0, 1), (5, 1000), (10, 10)])], across, up).source
    (points,) = re.findall(r'<polyline points="([^"]*)"', html)
    places = [tuple(map(float, point.split(","))) for point in points.split()]
    (left, bottom), (middle, top), (right, third) = places
    assert middle == pytest.approx((left + right) / 2, abs=0.1)
    assert third == pytest.approx(bottom - (bottom - top) / 3, abs=0.1)


@pytest.mark.parametrize(("most", "end"), [(0, 0.2), (0.14, 0.15), (1, 1), (101, 150), (4900, 5000), (99_999, 100_000)])
def test_an_axis_ends_at_a_round_value(most, end):
    ticks = linear_axis(most).ticks
    assert ticks[-1][0] == pytest.approx(end)
    assert len(ticks) <= 6


@pytest.mark.parametrize(
    ("values", "multiples", "ticks"),
    [([1], (1,), [1, 10]), ([10, 1000], (1,), [10, 100, 1000]), ([6, 120], (1, 2, 5), [5, 10, 20, 50, 100, 200])],
)
def test_a_logarithmic_axis_encloses_its_values_tightly(values, multiples, ticks):
    assert [tick for tick, _ in log_axis(values, multiples=multiples).ticks] == ticks
