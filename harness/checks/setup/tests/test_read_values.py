"""A client's mistake shows in nearly all reads, and a bug in only some."""

from collections import defaultdict
from random import Random

import pytest

from telegraft.harness.checks.setup.read_values import WrittenValues, classify
from telegraft.harness.checks.tests.support import (
    FAULT,
    check_of,
    cluster_of,
    invalid,
    outcome,
    record,
)
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import Client


def reads_of(tmp_path, model, read, *, swaps=True):
    """``read`` gets the key's last value, the last value of any key, and the number of the call."""
    workload = MIXES[model]
    client = Client(Random(1), 1)
    values = defaultdict(list)
    last = None
    with (tmp_path / "history.jsonl").open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        for client.operations in range(600):
            request = workload.generate(client)
            reply = swaps if request.f == "cas" else None
            if request.f == workload.read and values[request.key]:
                reply = read(values[request.key][-1], last, client.operations)
                reply = [reply] if model == "set" else reply
            elif request.f != workload.read:
                last = request.value[1] if request.f == "cas" else request.value
                values[request.key].append(last)
            workload.observe(client, request, reply)
            recorder.invoke(0, request.f, request.recorded)
            recorder.complete(0, "ok", {"request": request.recorded, "reply": reply})
    return classify(tmp_path / "history.jsonl", workload)


@pytest.mark.long
@pytest.mark.parametrize("model", MIXES)
@pytest.mark.parametrize(
    ("read", "kind", "misses_all"),
    [
        (lambda own, last, n: own, "written", False),
        (lambda own, last, n: own if n % 4 else {"value": own}, "written", False),
        (lambda own, last, n: own if n % 4 else last, "written", False),
        (lambda own, last, n: {"value": own, "version": 1}, "wrapped", True),
        (lambda own, last, n: [own], "wrapped", True),
        (lambda own, last, n: f"b'{own}'", "wrapped", True),
        (lambda own, last, n: last, "of another key", False),
        (lambda own, last, n: 42, "foreign", True),
        (lambda own, last, n: None, "nothing", True),
        (lambda own, last, n: "", "nothing", True),
    ],
)
def test_kind_of_most_reads(tmp_path, model, read, kind, misses_all):
    reads = reads_of(tmp_path, model, read)
    assert reads.are_mostly(kind)
    assert not any(reads.are_mostly(other) for other in {"wrapped", "of another key"} - {kind})
    assert reads.miss_all_writes == misses_all


@pytest.mark.parametrize("swaps", [True, False])
def test_compare_that_never_succeeds_is_noticed(tmp_path, swaps):
    assert reads_of(tmp_path, "cas-register", lambda own, last, n: own, swaps=swaps).have_no_swap != swaps


def reads(value, times):
    return [("read", "a", None, value)] * times


@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        (reads(2, 9), "invalid"),
        (reads(2, 10), "unknown key-ignored"),
        (reads(2, 59) + reads(1, 41), "invalid"),
        (reads(2, 60) + reads(1, 40), "unknown key-ignored"),
        (reads(1, 30) + reads(2, 60), "invalid"),
        (reads(1, 29) + reads(2, 60), "unknown key-ignored"),
        ([*reads(1, 1), FAULT, *reads(2, 20)], "invalid"),
        ([*reads(None, 1), FAULT, *reads(2, 20)], "unknown key-ignored"),
        (reads([1], 10) + reads(1, 1), "invalid"),
        (reads([1], 10), "unknown value-wrapped"),
        (reads(None, 9), "invalid"),
        (reads(None, 10), "invalid writes-never-read"),
        ([("cas", "a", [1, 3], False)] * 9, "invalid"),
        ([("cas", "a", [1, 3], False)] * 10, "invalid cas-never-swapped"),
    ],
)
def test_mistake_must_show_often_and_from_the_start(tmp_path, calls, expected):
    check = check_of(WrittenValues)
    record(check, tmp_path, [("write", "a", 1, None), ("write", "b", 2, None), *calls])
    assert outcome(check, invalid(follows_fault=FAULT in calls)) == expected


@pytest.mark.parametrize(
    ("total", "expected"),
    [
        (1, "invalid"),
        (2, "unknown amount-ignored"),
        (8, "unknown amount-ignored"),
        (9, "invalid"),
        (40, "invalid"),
        (41, "unknown key-ignored"),
    ],
)
def test_sum_is_excused_only_if_no_loss_or_retry_gives_it(tmp_path, total, expected):
    check = check_of(WrittenValues, system=Table("counter"))
    record(check, tmp_path, [("add", "a", 10, None), *reads(total, 10)])
    assert outcome(check, invalid()) == expected


@pytest.mark.parametrize(("value", "expected"), [(None, "unknown node-crashed"), (1, "invalid")])
def test_crashed_worker_is_an_excuse_only_if_no_write_has_arrived(tmp_path, value, expected):
    check = check_of(WrittenValues, cluster_of(4), tiers={"worker": 1})
    check.cluster.nodes[4].crashed = "exit"
    record(check, tmp_path, [("write", "a", 1, None), *reads(value, 1)])
    assert outcome(check, invalid()) == expected


@pytest.mark.parametrize(("model", "f", "value"), [("counter", "add", 2), ("register", "write", [10])])
def test_no_pattern_excuses_a_violation_that_begins_after_a_fault(tmp_path, model, f, value):
    check = check_of(WrittenValues, system=Table(model))
    record(check, tmp_path, [(f, "a", 10, None), *reads(value, 10)])
    assert outcome(check, invalid()).startswith("unknown")
    assert outcome(check, invalid(follows_fault=True)).startswith("invalid")
