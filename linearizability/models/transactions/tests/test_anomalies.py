"""Checks the name, the weakest level and the explanation of each anomaly, and the limits of a check."""

from itertools import count

import pytest

from linearizability import Verdict, check
from linearizability.limits import Exhausted
from linearizability.models.transactions.dependency_graph import cycles, findings
from linearizability.models.transactions.dependency_graph.inference import NOTHING_OBSERVED
from linearizability.models.transactions.levels import FORBIDDEN_FROM, LOST_WRITE, MISSED_OWN_WRITE
from linearizability.models.transactions.list_append import ListAppend
from linearizability.models.transactions.tests.brute_force import BASES
from linearizability.models.transactions.tests.notation import checked, concurrent, history
from linearizability.models.transactions.tests.stores import run_store, transaction

LADDER = RU, RC, MAV, RA, SI, SER = BASES

NEED_ORDER = (MISSED_OWN_WRITE, LOST_WRITE)  # see test_prefixes and test_final_reads

ANOMALIES = {
    "G0": ("x+1 y+1 | x+2 y+2 | x=12 y=21", RU, "T1 appended 2 to key 'y', and T0 appended 1 later: T2 read [2, 1]"),
    "garbage-read": ("x+1 | x=19", RU, "T1 read key 'x' as [1, 9], but no transaction appended 9"),
    "duplicate-element": ("x+1 | x=11", RU, "T1 read key 'x' as [1, 1], which repeats 1"),
    "incompatible-order": ("x+1 | x+2 | x=12 | x=2", RU, "T3 read key 'x' as [2] and T2 read it as [1, 2]"),
    "internal-inconsistency": ("x+1 x=", RU, "T0 read key 'x' as [], which does not end with its own appends [1]"),
    "future-read": ("x=1 x+1", RU, "T0 read key 'x' as [1] before it appended 1"),
    "reordered-append": ("x+1 x+2 | x=21", RU, "T0 appended 1 and then 2, but T1 read key 'x' as [2, 1]"),
    "G1a": ("x+1 ! | x=1", RC, "T0 appended 1 and failed, but T1 read key 'x' as [1]"),
    "G1b": ("x+1 x+2 | x=1", RC, "T1 saw key 'x' as [1], but T0 appended 2 after 1"),
    "G1c": ("x+1 y=2 | y+2 x=1", RC, "T0 appended 1 to key 'x', and T1 saw it in [1]"),
    "G-single": ("x+1 | x=1 y+2 | y=2 x=", SI, "T2 read key 'x' as [], without the 1 that T0 appended"),
    "G-nonadjacent": ("x+1 | y+2 | x=1 y= | x= y=2", SI, "T3 read key 'x' as [], without the 1 that T0 appended"),
    "lost-update": ("x= x+1 | x= x+2", SI, "T0 and T1 both saw key 'x' as [], and both appended to it"),
    "OTV": ("x+1 y+2 | x=1 y=", MAV, "T1 saw the 1 of T0 in key 'x', [1], but then read key 'y' as [], without the 2"),
    "fractured-read": ("x+1 y+2 | y= x=1", RA, "T1 saw the 1 of T0 in key 'x', [1], but had read key 'y' as []"),
    "non-repeatable-read": ("x+1 | x= x=1", RA, "T1 saw key 'x' as [] and then as [1]"),
    "G2-item": ("x= y+1 | y= x+2", SER, "T0 read key 'x' as [], without the 2 that T1 appended"),
}


@pytest.mark.parametrize("name", [name for name in FORBIDDEN_FROM if name not in NEED_ORDER])
def test_an_anomaly_is_forbidden_from_its_level_on(name: str) -> None:
    text, weakest, sentence = ANOMALIES[name]
    for level in LADDER[: LADDER.index(weakest)]:
        result = checked(text, level)
        assert result.verdict is Verdict.VALID
        assert name in result.allowed_anomalies
    for level in (*LADDER[LADDER.index(weakest) :], f"strong-session-{weakest}", "strict-serializable"):
        result = checked(text, level)
        assert (result.verdict, result.weakest_violated) == (Verdict.INVALID, weakest)
        assert name in result.anomalies
        assert result.anomaly == name
        assert sentence in result.reason
        assert [example.anomaly for example in result.examples if sentence in example.sentence].count(name) == 1


def test_a_stale_read_needs_the_order_that_shows_it() -> None:
    for order, anomaly, weakest, passes, sentence in (
        ("process", "G-single-process", f"strong-session-{RA}", SER, "T0 came before T1 in process 0."),
        ("realtime", "G-single-realtime", f"strong-{SI}", f"strong-session-{SER}", "T0 returned before T1 was called."),
    ):
        result = checked("x+1 | x=", order=order)
        assert (result.examples[-1].anomaly, result.weakest_violated) == (anomaly, weakest)
        assert result.examples[-1].cycle[0] == (0, 1, order, sentence)
        assert checked("x+1 | x= | x=1", passes, order).verdict is Verdict.VALID


def test_equal_instants_are_concurrent() -> None:
    for call, verdict in ((5, Verdict.VALID), (6, Verdict.INVALID)):
        operations = [transaction(0, [["append", "x", 1]], 0, 5, 0), transaction(1, [["r", "x", []]], call, 9, 1)]
        assert check(ListAppend(), operations).verdict is verdict


def test_a_transaction_without_a_reply_commits_late_or_never_but_as_a_whole() -> None:
    assert checked("x+1 ? | x= | x=1", order="realtime").verdict is Verdict.VALID
    assert checked("x+1 y+2 ? | x= y= z+3").verdict is Verdict.VALID
    assert checked("x+1 y+2 ? | x=1 y=").anomaly == "OTV"


def test_an_aborted_read_hides_no_write_cycle() -> None:
    assert checked("x+1 y+1 | x+2 y+2 | x+3 ! | x=132 y=21", RU).anomaly == "G0"


def test_levels_that_do_not_imply_each_other_are_both_named() -> None:
    result = checked("x= y+1 | y= x+2 | z=3 | z+3", order="realtime")
    assert "the weakest levels violated are serializable and strong-read-committed" in result.reason


def test_an_unread_append_follows_the_longest_read() -> None:
    sentence = "T0 appended 1 to key 'x', and T1 appended 2 later: T2 read [1], still without the 2."
    assert checked("x+1 y=3 | x+2 y+3 | x=1").cycle[0] == (0, 1, "ww", sentence)


def test_the_shortest_cycle_is_shown() -> None:
    result = checked("a+1 c=1 | b+1 a=1 | c+1 b=1 | x+1 y=1 | y+1 x=1")
    assert [edge[:3] for edge in result.cycle] == [(3, 4, "wr"), (4, 3, "wr")]
    assert [op.index for op in result.core] == [3, 4]
    assert result.anomalies == {"G1c": 2}


@pytest.mark.parametrize(
    ("text", "anomaly", "edges"),
    [
        ("x+1 | x=1 y+1 | y=1 | z+1 | x=", "G-single-process", [(0, 4, "process"), (4, 0, "rw")]),
        ("x=1 | y+1 | z+1 | x+1", "G1c-process", [(0, 3, "process"), (3, 0, "wr")]),
    ],
)
def test_a_cycle_skips_the_rest_of_a_session(text: str, anomaly: str, edges: list[object]) -> None:
    example = checked(text, order="process").examples[-1]
    assert (example.anomaly, [edge[:3] for edge in example.cycle]) == (anomaly, edges)


def test_snapshot_isolation_tries_each_order_of_unread_appends() -> None:
    hidden = "x+1 y= z+1 | x+2 z= y+1"  # write skew, but whichever appended to x first was not concurrent
    result = checked(hidden, SI)
    assert (result.verdict, result.anomaly, result.is_complete) == (Verdict.INVALID, "G-single", True)
    assert [case.assumption for case in result.cases] == ["T0 committed before T1", "T1 committed before T0"]
    assert checked(hidden, SER).weakest_violated == SI
    assert {checked(f"{hidden} | x={order}", SI).anomaly for order in ("12", "21")} == {"G-single"}
    assert checked("x+1 | x+2 | x=12", SI).reason.startswith("snapshot isolation holds")


def test_a_history_without_observed_appends_is_flagged() -> None:
    assert checked("x+1 | x+2").verdict is Verdict.UNKNOWN
    assert checked("x+1 | y=").warnings == (NOTHING_OBSERVED,)


@pytest.mark.parametrize("element", [None, False, 0.5, "", [1, None], {"a": 1}])
def test_any_value_is_an_element(element: object) -> None:
    appended = [["append", "x", 1], ["append", "x", element]]
    assert check(ListAppend(), concurrent([appended, [["r", "x", [1, element]]]])).verdict is Verdict.VALID


def test_true_is_not_the_element_1() -> None:
    operations = concurrent([[["append", "x", 1]], [["r", "x", [1]]], [["r", "x", [True]]]])
    assert check(ListAppend(), operations).anomaly == "garbage-read"


@pytest.mark.parametrize("text", ["x+1 | x=1", "x= | x+1", "x+1 | x+2 | x=12"])
def test_a_wrong_serial_order_is_not_valid(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(findings, "peel", lambda nodes, *_: ([1, 0, *range(2, nodes)], {}))
    assert "failed its replay" in check(ListAppend(SER), history(text)).reason


@pytest.mark.long
@pytest.mark.parametrize(("store", "anomaly"), [(SER, None), (SI, "G2-item"), (RC, "lost-update")])
def test_a_simulated_database_keeps_its_level_and_no_more(store: str, anomaly: str | None) -> None:
    operations = run_store(1, 1_000, store, clients=5)
    assert check(ListAppend(f"strong-{store}"), operations).verdict is Verdict.VALID
    assert check(ListAppend(), operations).anomaly == anomaly


def test_a_store_that_loses_every_append_takes_bounded_work(monkeypatch: pytest.MonkeyPatch) -> None:
    searches, walks = [], cycles._Search.walks
    monkeypatch.setattr(cycles._Search, "walks", lambda self: searches.append(self) or walks(self))
    monkeypatch.setattr(cycles, "MAX_WORK", 5_000)
    steps = [["r", "x", []] if n % 2 else ["append", "x", n] for n in range(1_000)]
    operations = [transaction(n, [step], 2 * n, 2 * n + 1, n % 5) for n, step in enumerate(steps)]
    assert "G-single-process" in check(ListAppend(), operations).anomalies
    assert max(search.work for search in searches) < 64 * len(operations)


def write_cycle(size: int) -> list[list[list[object]]]:
    """Return transactions that form one cycle along a single list."""
    transactions: list[list[list[object]]] = [[["append", "x", n]] for n in range(size)]
    transactions[0].append(["r", "y", [1]])
    transactions[-1].append(["append", "y", 1])
    return [*transactions, [["r", "x", list(range(size))]]]


@pytest.mark.long
@pytest.mark.parametrize(
    "transactions",
    [
        write_cycle(500),
        [[["r", "x", [0.5]]]] * 500,
        [[step for n in range(500) for step in (["append", "x", n], ["r", "x", []])]],
    ],
    ids=["long cycle", "garbage reads", "long transaction"],
)
def test_the_deadline_interrupts_the_work_on_one_key(transactions: list[object]) -> None:
    operations = concurrent(transactions)
    assert check(ListAppend(), operations).verdict is Verdict.INVALID
    result = check(ListAppend(), operations, deadline_s=400, clock=count().__next__)  # a second for each look
    assert result.verdict is Verdict.UNKNOWN
    assert "the deadline of 400 s was reached" in result.reason


def test_an_unfinished_search_is_not_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise Exhausted("the deadline of 1 s was reached")

    monkeypatch.setattr(findings, "search", interrupted)
    result = checked("x+1 y= z+1 | x+2 z= y+1", SI)
    assert (result.verdict, result.is_complete) == (Verdict.UNKNOWN, False)
    assert "was reached in the search for an order of the appends" in result.reason


@pytest.mark.parametrize("text", ["x+1 ! | x=", "x+1 ? | x=", "x= | y="])
def test_a_history_in_which_no_append_took_effect_is_unknown(text: str) -> None:
    result = checked(text, SER)
    assert result.verdict is Verdict.UNKNOWN
    assert "no update was acknowledged or seen by a read" in result.reason


@pytest.mark.parametrize(
    ("text", "anomaly"),
    [
        ("x+1 ? | x=1 | x+2 | x=2", "incompatible-order"),
        ("x+1 y+1 ? | x+2 y+2 | x=12 y=21", "G0"),
        ("x+1 x+2 ? | x=2", "reordered-append"),
    ],
)
def test_read_uncommitted_allows_a_read_of_what_was_then_rolled_back(text: str, anomaly: str) -> None:
    result = checked(text, RU)
    assert result.verdict is Verdict.VALID
    assert anomaly in result.allowed_anomalies
    assert (checked(text, RC).anomaly, checked(text, RC).weakest_violated) == (anomaly, RC)
    assert checked(text.replace("?", ""), RU).anomaly == anomaly


@pytest.mark.parametrize("level", [RU, RC, f"strong-{RA}", SI, SER])
@pytest.mark.parametrize("text", ["x+1 | x+2 | x+3 | x+4 | x=13", "x+1 | x+2 | x+3 | x+4 | x=1234 | x=12"])
def test_lost_appends_are_mentioned_where_the_level_allows_them(text: str, level: str) -> None:
    order = "" if text.endswith("13") and level.startswith("strong") else "realtime"
    result = checked(text, level, order)
    if order and text.endswith("13"):  # no read shows them
        assert result.verdict is Verdict.UNKNOWN
        assert "2 of the acknowledged appends may be lost" in result.reason
    else:
        assert result.verdict is Verdict.VALID
        assert ["lack 2 of the acknowledged appends" in warning for warning in result.warnings] == [True] * bool(order)


@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        ("x+1 | x=1 | x+2", "valid"),  # nobody reads afterwards
        ("x+1 | x= | x+2", "valid"),
        ("x+1 | x=1 | x+2 | y=", "valid"),
        ("x+1 | x=1 | x+2 | x=1", "unknown"),
        ("x+1 | x+2 | x=2", "unknown"),  # the last append shows, but an earlier one does not
        ("x+1 | y+2 | x=1 | y= | y+3 | x=1", "valid"),
        ("x+1 | y+2 | y= | x+3 | x=13", "unknown"),  # each key has its own last append
    ],
)
def test_appends_that_all_later_reads_lack_give_unknown(text: str, verdict: str) -> None:
    assert checked(text, SER, "realtime").verdict == verdict


def test_an_append_that_is_concurrent_or_doubtful_is_not_lost() -> None:
    assert checked("x+1 | x+2 | x=1", SER).warnings == ()
    assert checked("x+1 | x+2 ? | x=1", SER, "realtime").warnings == ()
    assert checked("x+1 | x=1 | x+2", SER, "realtime").warnings == ()


def test_each_class_has_an_example_of_its_own() -> None:
    result = checked("a+1 ! | a=1 | x= y+1 | y= x+2", SI)
    shown = [
        (each.anomaly, [op.index for op in each.core], len(each.cycle), each.is_allowed) for each in result.examples
    ]
    assert shown == [("G1a", [0, 1], 0, False), ("G2-item", [2, 3], 2, True)]
