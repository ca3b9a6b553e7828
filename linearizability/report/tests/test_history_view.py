"""Tests the text, kinds and lanes that the charts show."""

import re
from random import Random

import pytest

from linearizability import Operation, Outcome, models
from linearizability.model import initial_operations
from linearizability.report import sections
from linearizability.report.fault_intervals import FaultPairing, leaderships
from linearizability.report.history_view import (
    MAX_KINDS,
    OTHER_KINDS,
    HistoryView,
    display_text,
    display_value,
    format_value,
    infer_clients,
)
from linearizability.report.tests.fixtures import done, history, lost


@pytest.mark.parametrize(
    ("value", "words"),
    [
        (None, "null"),
        (True, "true"),
        (1.5, "1.5"),
        ('a "b"', '"a \\"b\\""'),
        (["a", 2], '["a", 2]'),
        (list(range(100)), "[0, 1, 2, … 94 more …, 97, 98, 99]"),
        ({"key": [1]}, '{"key": [1]}'),
        (frozenset({"b", "a"}), '["a", "b"]'),
        ([[[[[[1]]]]]], "[[[[…]]]]"),
        ("x" * 1000, '"' + "x" * 120 + '"'),
    ],
)
def test_values_are_formatted_as_json_and_abbreviated(value: object, words: str) -> None:
    assert format_value(value) == words


def test_requests_and_responses_are_formatted_as_text() -> None:
    shown = HistoryView(history([]))
    words = [
        (shown.request_text(op), shown.response_text(op))
        for op in (
            done(0, 0, 0, 1, "read", None, ["a"]),
            lost(1, 0, 2, "append", "b"),
            Operation(2, 0, 0, None, 7, outcome=Outcome.PENDING),
            Operation(3, 0, 0, 1, ("write", 1)),
        )
    ]
    assert words == [
        ("read", '["a"]'),
        ('append "b"', "outcome unknown"),
        ("7", "still pending at the end of the history"),
        ("write 1", "reply not recorded"),
    ]


def test_very_many_kinds_share_a_name() -> None:
    view = HistoryView(history([done(n, n, n, n + 1, f"f{n % 100}", None, None) for n in range(200)]))
    assert len(view.kinds) == MAX_KINDS
    assert view.kinds[-1] == OTHER_KINDS
    assert {view.kind(op) for op in view.operations} == set(view.kinds)


@pytest.mark.parametrize(
    ("processes", "unknown", "clients"),
    [
        ([0, 1, 2], [], 3),
        ([0, 1, 2, 4], [1], 3),
        ([0, 1, 2, 4, 7], [1, 4], 3),
        ([0, 1, 2, 4], [], None),  # nobody says that 1 ended, and 3 is missing
        ([0, 1], [0], 1),  # 1 may be a second client, or the first one again: fewer lanes cannot overlap
        ([0, 5], [0], None),
        ([1, 2], [], None),
        ([-1, 0], [], None),
        ([], [], None),
    ],
)
def test_the_number_of_clients_is_inferred(processes: list[int], unknown: list[int], clients: int | None) -> None:
    assert infer_clients(processes, unknown) == clients


def test_a_client_keeps_its_lane_under_its_new_number() -> None:
    operations = [done(n, n, 0, 10, "size", None, 0) for n in (0, 2)]
    operations += [lost(1, 1, 0, "append", "x"), done(4, 4, 11, 12, "size", None, 0)]
    view = HistoryView(history(operations))
    assert view.lanes == ("client 0", "client 1", "client 2")
    assert view.lane_of == {0: 0, 1: 1, 2: 2, 4: 1}


def test_an_initial_value_is_no_operation_of_the_charts() -> None:
    calls = [done(0, 0, 0, 10, "read", None, 0), lost(1, 1, 0, "write", 1), done(4, 3, 11, 12, "read", None, 0)]
    model = models.find("register")
    view = HistoryView(history([*initial_operations(model, 0, calls), *calls]))
    assert view.lanes == ("client 0", "client 1")
    assert view.operations == calls


def test_the_oldest_of_equal_faults_ends_first_and_one_may_never_end() -> None:
    pairing = FaultPairing()
    for at, phase in ((1, "start"), (2, "start"), (5, "end"), (7, "start")):
        pairing.add(at, "kill", {"phase": phase, "nodes": [1]})
    assert [(fault.start, fault.end) for fault in pairing.faults()] == [(1, 5), (2, None), (7, None)]


def test_a_fault_without_details_is_named_once() -> None:
    pairing = FaultPairing()
    pairing.add(1, "kill", "isolated")
    pairing.add(2, "stop", None)
    assert [fault.label for fault in pairing.faults()] == ["kill: isolated", "stop"]


def test_a_leader_that_is_seen_again_still_leads() -> None:
    found = leaderships([(0, "a", 1), (3, "a", 1), (4, "b", 2)], 9)
    assert [(leader.node, leader.start, leader.end) for leader in found] == [("a", 0, 4), ("b", 4, 9)]


def test_operations_that_are_called_all_are_counted_once() -> None:
    view = HistoryView(history([done(0, 0, 0, 1, "all", None, []), done(2, 0, 2, 3, "one", 1, 1)]))
    rows = re.findall(r'<th scope="row".*?</tr>', sections.operations_table(view).source)
    assert [re.findall(r'<td class="n">(\d+)', row)[0] for row in rows] == ["1", "1", "2"]


def random_value(rng, depth):
    size = rng.choice([0, 1, 2, 7, 8])
    if not depth or rng.random() < 0.3:
        return rng.choice([None, True, 1.5, 12345, "a" * 36, "e\u0301" * 30, "\u0301" * 100, "日本語" * size, "\n …"])
    items = [random_value(rng, depth - 1) for _ in range(size)]
    return rng.choice([items, tuple(items), dict(enumerate(items))])


def test_a_displayed_value_is_the_whole_text_cut():
    rng = Random(0)
    for _ in range(300):
        value = random_value(rng, 3)
        assert display_value(value, "txn ") == display_text(f"txn {format_value(value)}")


def test_the_part_of_a_value_that_is_cut_is_not_formatted():
    formatted = []

    class Item:
        def __repr__(self):
            formatted.append(self)
            return "x" * 50

    display_value([{key: [Item()] * 7 for key in "abc"}] * 7)
    assert len(formatted) == 3
