"""A client's mistake shows in nearly all reads, and a bug in only some."""

from collections import defaultdict
from random import Random

import pytest

from harness.run.built_in_workloads import MIXES
from harness.run.recorder import Recorder
from harness.run.workload import Client
from harness.systems.checks.read_values import classify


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
