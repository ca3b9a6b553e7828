"""The whole values of a page take little room. The tests in a browser check what it shows of them."""

import base64
import random
import zlib

import pytest

from linearizability.report import whole_values
from linearizability.report.chart_data import pack
from linearizability.report.history_view import HistoryView
from linearizability.report.tests.fixtures import done, history
from linearizability.values import Keyword


def packed(replies, core=()):
    reads = [done(n, 0, n, n, "read", None, reply) for n, reply in enumerate(replies)]
    whole = pack(HistoryView(history(reads)), core, [])["whole"]
    return zlib.decompress(base64.b64decode(whole["text"])).decode(), whole["omitted"]


def test_only_abbreviated_values_are_kept():
    steps = [[Keyword("r"), n, {1: "a\tb"}] for n in range(9)]
    text, _ = packed([[1, 2], steps])
    assert text == "1\t\t[" + ", ".join(f'[:r, {n}, {{1: "a\\tb"}}]' for n in range(9)) + "]\n"


@pytest.mark.parametrize(
    "form", [list, frozenset, lambda read: random.Random(1).sample(read, len(read)), lambda read: {"key": read}]
)
def test_the_reads_of_a_growing_set_take_room_for_each_element_once(form):
    text, _ = packed([form(list(range(40_000_000, 40_000_000 + size))) for size in range(100, 1_100, 20)])
    assert text.count("40000011") == 1
    assert len(text) < 1_100 * 10 + 50 * 30


def test_equal_elements_of_different_types_stay_apart():
    text, _ = packed([[1] * 100, [True, 1.0, *[1] * 98]])
    assert [line for line in text.splitlines() if line.startswith("\t")] == ["\t1", "\ttrue", "\t1.0"]


def test_at_the_limit_the_contradiction_is_kept_in_its_order_and_the_others_are_counted(monkeypatch):
    monkeypatch.setattr(whole_values, "MAX_TEXT_CHARACTERS", 10)
    shuffled = random.Random(1).sample(range(200), 200)
    assert packed([list(range(200)), list(range(200)), shuffled], core=[2]) == (f"2\t\t{shuffled}\n", 2)
