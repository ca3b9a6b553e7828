"""A limit on the size of replies is told from lost writes."""

import json

import pytest

from telegraft.harness.checks.history.paged_reads import PagedReads, page_size_of_sets
from telegraft.harness.checks.setup.tests.test_control import controlled
from telegraft.harness.checks.tests.support import VALID, MemoryStore, beside, invalid, outcome
from telegraft.harness.workloads.workload import Request


def history(folder, calls):
    records = ({"type": "ok", "f": one.f, "value": {"request": one.recorded, "reply": reply}} for one, reply in calls)
    (folder / "history.jsonl").write_text("\n".join(map(json.dumps, records)))
    return folder / "history.jsonl"


@pytest.mark.parametrize(
    ("added", "read", "size"),
    [
        ((30, 34, 7), (20, 20, 7), 20),
        ((30, 34, 7), (20, 20, 6), None),
        ((30, 34, 31), (27, 27, 26), None),
        ((30, 30), (27, 27), None),
        ((30, 34), (1, 1), None),
        ((6, 7), (4, 4), None),
        ((6, 7), (5, 5), 5),
        ((5, 7), (5, 5), None),
    ],
)
def test_sets_are_paged_only_if_all_stop_at_one_size(tmp_path, added, read, size):
    calls = [(Request("add", str(key), n), None) for key, adds in enumerate(added) for n in range(adds)]
    calls += [(Request("read", str(key)), list(range(length))) for key, length in enumerate(read)]
    assert page_size_of_sets(history(tmp_path, calls)) == size


@pytest.mark.long
async def test_pages_fail_the_control_and_excuse_only_losses(tmp_path, autojump_clock):
    system = MemoryStore("set", lambda apply, *call: (reply := apply(*call)) and reply[:10])
    control, result = await controlled(tmp_path, system, first_updates=True)
    check = beside(control, PagedReads)
    assert control.run.course.has_ended_early
    assert outcome(check, result) == outcome(check, invalid(follows_fault=True)) == "unknown reads-paged"
    for anomaly in ("phantom", "duplicate-element", "duplicate-delivery", "overcount"):
        assert outcome(check, invalid(anomaly)) == "invalid reads-paged"
    assert outcome(check, VALID) == "valid"
