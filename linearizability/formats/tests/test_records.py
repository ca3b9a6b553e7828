"""The same records give the same history, or the same error, in every format."""

import gc
import random
import weakref
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from linearizability import History, HistoryError, Outcome, Verdict, check, formats
from linearizability.history import UNKNOWN
from linearizability.limits import gc_paused
from linearizability.models import find
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.layouts import LAYOUTS, LOGS

VALUES = [None, 0, -7, 2.5, True, "a b", 'é\t"]', [], [1, [2, None]], {"key": "k", "value": [1]}]
TIMED = [layout for layout in LAYOUTS if layout not in LOGS]


def read(layout: str, records: list[dict[str, Any]], tmp_path: Path) -> History:
    path = tmp_path / "history"
    path.write_text(LAYOUTS[layout](records), encoding="utf-8")
    return formats.read(path)


def as_lists(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: as_lists(each) for key, each in value.items()}
    return [as_lists(each) for each in value] if isinstance(value, list | tuple) else value


def meaning(history: History) -> History:
    """Without what depends on the layout: the name of the format, line numbers, and tuples for lists."""
    operations, failed = (
        tuple(replace(op, input=as_lists(op.input), output=as_lists(op.output)) for op in group)
        for group in (history.operations, history.failed)
    )
    faults, observations = (
        tuple(replace(record, line=0, value=as_lists(record.value)) for record in group)
        for group in (history.faults, history.observations)
    )
    return replace(history, format="", operations=operations, failed=failed, faults=faults, observations=observations)


def random_records(rng: random.Random, numbers: list[str]) -> list[dict[str, Any]]:
    """Records with the keys ``numbers``. Some files are damaged by a lost or repeated record."""
    records: list[dict[str, Any]] = []
    open_calls: dict[int, dict[str, Any]] = {}
    clocks = [0] * 3  # times are in order only within a process
    for position in range(rng.randrange(2, 14)):
        process, value = rng.randrange(3), rng.choice(VALUES)
        clocks[process] = max(clocks[process], 10 * position + rng.randrange(30))
        given = {key: {"index": 2 * position, "time": clocks[process]}[key] for key in numbers}
        if position != 1 and rng.random() < 0.2:
            name, kind = rng.choice([("nemesis", "info"), ("nemesis", "invoke"), ("disk", "info"), ("cluster", "info")])
            record = {"process": name, "type": kind, "f": "start"}
            given = rng.choice([given, {}, dict.fromkeys(given, -1)])
        elif (call := open_calls.pop(process, None)) is not None:
            record = call | {"type": rng.choice(["ok", "ok", "fail", "info"])}
            value = rng.choice([value, value, {"request": call["value"], "reply": value}])
        else:
            record = {"process": process, "type": "invoke", "f": rng.choice(["read", "put-if"]), "value": value}
            open_calls[process] = record
        record = record | given | {"value": value} | rng.choice([{}, {"error": ["timeout", 1]}, {"node": "n1"}])
        if value is None and rng.random() < 0.7:
            del record["value"]
        records.append(dict(rng.sample(list(record.items()), len(record))))
    if rng.random() < 0.25:
        position = rng.randrange(len(records))
        records[position : position + 1] = [records[position]] * rng.choice([0, 2])
    return records


@pytest.mark.long
@pytest.mark.parametrize("numbers", [[], ["index"], ["time"], ["index", "time"]], ids=str)
def test_the_same_records_give_the_same_history(numbers: list[str], tmp_path: Path) -> None:
    refused = 0
    for seed in range(60):
        records = random_records(random.Random(f"records {numbers} {seed}"), numbers)
        found: list[History | str] = []
        for layout in TIMED if numbers else LAYOUTS:
            try:
                found.append(meaning(read(layout, records, tmp_path)))
            except HistoryError as error:
                found.append(error.advice)
        assert found == [found[0]] * len(found), seed
        refused += isinstance(found[0], str)
    assert 0 < refused < 15


@pytest.mark.parametrize("layout", LAYOUTS)
def test_only_process_type_and_f_are_required(layout: str, tmp_path: Path) -> None:
    records = [{"process": p, "type": kind, "f": "acquire"} for p in (4, 5) for kind in ("invoke", "ok")]
    history = read(layout, records, tmp_path)
    assert [(op.index, op.call, op.ret, op.input, op.output) for op in history.operations] == [
        (0, 0, 1, ("acquire", None), None),
        (2, 2, 3, ("acquire", None), None),
    ]
    assert history.counts_lines
    assert check(find("mutex"), history.operations).verdict is Verdict.INVALID


@pytest.mark.parametrize("layout", TIMED)
def test_a_fault_without_numbers_may_come_first(layout: str, tmp_path: Path) -> None:
    fault = {"process": "nemesis", "type": "info", "f": "start"}
    call = {"process": 0, "type": "invoke", "f": "read", "index": 0, "time": 5}
    assert [(op.index, op.call) for op in read(layout, [fault, call], tmp_path).operations] == [(0, 5)]


@pytest.mark.long
@pytest.mark.parametrize("layout", ["json lines", "edn"])
def test_the_order_of_lines_of_different_clients_changes_no_verdict(layout: str, tmp_path: Path) -> None:
    model, seen = find("register"), set()
    for seed in range(60):
        rng = random.Random(f"unordered {seed}")
        drawn = [op for op in draw(rng, SUBJECTS["register"]) if op.outcome is Outcome.OK and op.output is not UNKNOWN]
        unwritten = {
            op.index: [
                {"process": op.index, "type": kind, "f": op.input[0], "value": value, "time": time}
                for kind, value, time in (("invoke", op.input[1], op.call), ("ok", op.output, op.ret))
            ]
            for op in drawn
        }
        records = [unwritten[process].pop(0) for process in rng.sample([*unwritten] * 2, 2 * len(drawn))]
        operations = read(layout, records, tmp_path).operations
        assert {op.process: (op.call, op.ret) for op in operations} == {op.index: (op.call, op.ret) for op in drawn}
        seen.add(verdict := check(model, operations, allow_vacuous=True).verdict)
        assert verdict is check(model, drawn, allow_vacuous=True).verdict, seed
    assert {Verdict.VALID, Verdict.INVALID} <= seen


@pytest.mark.parametrize("layout", ["json lines", "edn"])
def test_whole_numbers_may_have_a_decimal_point(layout: str, tmp_path: Path) -> None:
    call = {"process": 3.0, "type": "invoke", "f": "read", "index": 1.0, "time": 2000.0}
    assert [repr((op.index, op.process, op.call)) for op in read(layout, [call], tmp_path).operations] == [
        "(1, 3, 2000)"
    ]
    with pytest.raises(HistoryError, match=r"time'? is 1e\+18. Give an integer .* in nanoseconds"):  # it was rounded
        read(layout, [call | {"time": 1e18}], tmp_path)


def test_transactions_may_omit_their_name_and_process(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(
        "{:type :invoke :value [[:r 1 nil]]}\n{:type :invoke :process 3 :value [[:append 1 2]]}\n"
        "{:type :ok :f :txn :value [[:r 1 [2]]]}\n{:type :info :process 3}\n"
    )
    found = [(op.process, op.input[0], op.outcome) for op in formats.read(path).operations]
    assert found == [(0, "txn", Outcome.OK), (3, "txn", Outcome.UNKNOWN)]


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ('{"type": "invoke", "process": 0, "value": []}', "has no 'f'"),
        ('{"type": "invoke", "process": 0, "value": [[1, 2]]}', "has no 'f'"),
        ('{"type": "invoke", "f": "write", "value": [[1, 2, 3]]}', "has no 'process'"),
        ('{"type": "invoke", "value": [["r", 1, null]]}\n' * 2, "process 0 starts 'txn' while"),
    ],
)
def test_other_records_need_their_name_and_process(tmp_path: Path, text: str, fault: str) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    with pytest.raises(HistoryError, match=fault):
        formats.read(path)


def test_reading_many_files_does_not_stop_garbage_collection(tmp_path: Path) -> None:
    class Node:
        def __init__(self) -> None:
            self.next = self

    path = tmp_path / "history.jsonl"
    path.write_text('{"type": "invoke", "process": 0, "f": "read"}\n')
    with gc_paused():  # so that the cycle is still young after the read
        reference = weakref.ref(Node())
        formats.read(path)
        gc.collect(0)
    assert reference() is None
