"""``bank-total`` accepts any snapshot with the right total, once money has been seen to move."""

from decimal import Decimal

import pytest

from linearizability import HistoryError, check
from linearizability.__main__ import main
from linearizability.model import ModelError
from linearizability.models import find
from linearizability.tests.support import sequence

MOVE = (("transfer", {"from": 0, "to": 1, "amount": 3}), None)


def checked(*steps, **options):
    """A step other than ``MOVE`` is the reply to a read."""
    calls = [step if step is MOVE else (("read", None), step) for step in steps]
    return check(find("bank-total"), sequence(*calls), **options)


@pytest.mark.parametrize(
    "reply",
    [
        {0: 7, 1: 3},
        {"1": 10},
        {"0": "6.90", "1": Decimal("3.1"), "unused": 0},
        {"0": {"balance": 7}, "1": {"balance": 3.0}},
        [[1, 3], [0, 7]],
        [{"owner": 0, "balance": 7}, {"id": 1, "balance": 3, "currency": "EUR"}],
        [6.9000001, 3.1],
        ["6.90000000000000036", "3.1"],
        [-1e-15, 10],
    ],
)
def test_every_form_of_a_right_total_is_valid_even_before_a_stale_read(reply):
    result = checked([10, 0], MOVE, reply, [10, 0])
    assert (result.verdict, result.warnings) == ("valid", ())


@pytest.mark.parametrize(
    ("reply", "anomaly", "core", "words"),
    [
        ([10, 3], "wrong-total", [0, 2], "a total of 13, which is 3 more than the 10 in read 0"),
        ({0: 7}, "wrong-total", [0, 2], "lacks account 1"),
        (None, "wrong-total", [0, 2], "lacks accounts 0, 1"),
        ([[0, 7], [1, 3], [1, 3]], "wrong-total", [0, 2], "3 more"),
        ([6.99, 3], "wrong-total", [0, 2], "0.01 less"),
        (["7.00000001", 3], "wrong-total", [0, 2], "10.00000001"),
        ([-2, 12], "negative-balance", [2], "-2 in account 0"),
        ([10, None], "null-balance", [2], "account 1"),
        ([7, 0, 3], "unexpected-account", [0, 2], "account 2"),
    ],
)
def test_a_wrong_read_is_classified_and_counted(reply, anomaly, core, words):
    result = checked([10, 0], MOVE, reply, reply)
    assert (result.verdict, result.anomalies) == ("invalid", {anomaly: 2})
    assert [op.index for op in result.core] == core
    assert words in result.reason


@pytest.mark.parametrize("rich", [10**30, 1e9 + 0.5])
def test_a_large_total_hides_no_loss(rich):
    assert checked([rich, 0], MOVE, [rich - 3, 2]).verdict == "invalid"


def test_without_an_opening_read_the_rare_total_is_blamed():
    assert [op.index for op in checked(MOVE, [7, 0], [7, 3], [7, 3]).core] == [1, 2]
    assert checked(MOVE, [7, 0], [7, 3], [7, 3]).anomalies == {"wrong-total": 1}


def test_a_wrong_total_is_shown_beside_the_last_right_one():
    assert [op.index for op in checked([10, 0], MOVE, [7, 3], MOVE, [4, 3]).core] == [2, 4]


def test_only_the_initial_value_shows_a_loss_before_the_first_read():
    steps = (MOVE, [7, 0], MOVE, [4, 3])
    assert "--initial" in checked(*steps).warnings[0]
    assert [checked(*steps, initial=given).verdict for given in (7, 10, {"0": 10})] == ["valid", "invalid", "invalid"]
    with pytest.raises(ModelError, match="Give the total"):
        checked(*steps, initial={"0": -1})


@pytest.mark.parametrize(
    "steps", [[MOVE], [{}, MOVE, {}], [[0, 0], MOVE, [0, 0]], [[9, 0], MOVE, {0: 9}], [[9, 0], [0, 9]]]
)
def test_a_history_in_which_no_money_moves_is_unknown(steps):
    assert checked(*steps).verdict == "unknown"


@pytest.mark.parametrize("reply", [10, {"error": "busy"}, [True], [float("nan")], [{"id": 0, "name": 1, "balance": 1}]])
def test_an_unclear_reply_gets_no_verdict(reply):
    with pytest.raises(HistoryError, match="operation 2 read"):
        checked([10, 0], MOVE, reply)


@pytest.mark.long
@pytest.mark.parametrize(("last", "code"), [("{0 7N, 1 3M}", 0), ("{0 7, 1 nil}", 1), ("[7 4]", 1)])
def test_jepsens_records_are_checked_and_explained(tmp_path, last, code):
    move = "{:from 0, :to 1, :amount 3}"
    calls = [
        ("read", "nil", "ok", "{0 10, 1 0}"),
        ("transfer", move, "fail", "[:negative 0 -1]"),
        ("transfer", move, "ok", move),
        ("read", "nil", "ok", last),
    ]
    lines = [
        f"{{:type :{kind}, :f :{f}, :value {value}, :process 0}}\n"
        for f, request, outcome, reply in calls
        for kind, value in (("invoke", request), (outcome, reply))
    ]
    (tmp_path / "history.edn").write_text("".join(lines))
    page = tmp_path / "report.html"
    assert main([str(tmp_path / "history.edn"), "--model", "bank-total", "--explain", "--html", str(page)]) == code
    assert "No short history" not in page.read_text()


def test_a_core_with_a_read_for_comparison_is_not_called_minimal():
    result = checked([10, 0], MOVE, [10, 3], initial=[10, 0])
    assert (len(result.core), result.core_is_minimal) == (2, False)


@pytest.mark.parametrize(
    ("total", "tolerance"), [(10.0, 1e-5), (1e6, 0.006), (1e12, 1.0)], ids=["single", "transfer", "double"]
)
@pytest.mark.parametrize(("share", "verdict"), [(0.99, "valid"), (1.01, "invalid")])
def test_a_rounding_error_is_accepted_only_within_the_tolerance(total, tolerance, share, verdict):
    error = share * tolerance
    for reply in ([total - 3, 3 + error], [total - 3, 3 - error], [-error, total + error]):
        assert checked([total, 0], MOVE, reply).verdict == verdict


@pytest.mark.parametrize(("error", "verdict"), [(0.0059, "valid"), (0.0061, "invalid")])
def test_the_tolerance_follows_the_smallest_transfer_that_moves_money(error, verdict):
    moves = [(("transfer", {"from": 0, "to": 1, "amount": amount}), None) for amount in (97, 0, 3)]
    calls = sequence((("read", None), [1e6, 0]), *moves, (("read", None), [1e6 - 100, 100 + error]))
    assert check(find("bank-total"), calls).verdict == verdict


@pytest.mark.parametrize(("usual", "wrong"), [(2, 3), (3, 2)])
def test_the_usual_total_replaces_the_first_only_in_more_than_half_of_the_reads(usual, wrong):
    assert checked(MOVE, [7, 0], [7, 1], *[[7, 3]] * usual).anomalies == {"wrong-total": wrong}
