"""Which calls of a recovery count for an image."""

import json

import pytest

from telegraft.harness.crash_images.histories import Histories
from telegraft.harness.crash_images.tests.stand_ins import prepared, take
from telegraft.harness.params.base import Checker
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.keyed_workload import PROGRESS_KEY
from telegraft.harness.workloads.workload import Request


def call(f, key, *, at_ns=0, value=None, reply=None):
    request = Request(f, key, value).recorded
    values = {"invoke": request, "ok": {"request": request, "reply": reply, "node": 1}}
    records = [
        {"index": index, "time": at_ns, "process": 7, "type": kind, "f": f, "value": values[kind]}
        for index, kind in enumerate(values)
    ]
    return "".join(f"{json.dumps(record)}\n" for record in records)


def test_read_of_a_key_counts_only_from_its_first_recorded_use(tmp_path):
    context = prepared(tmp_path, []).context
    with context.run.folder.history.open("a") as history:
        history.write(call("write", "probe", at_ns=50, value=3) + call("write", PROGRESS_KEY, at_ns=60, value=4))
    histories = Histories(context, CheckedWorkload(context.workload))
    recovery = call("read", "k", reply=2) + call("read", "probe", reply=3) + call("read", PROGRESS_KEY)

    def replies_at(at_ns):
        histories.write(tmp_path / "joined", take(at_ns=at_ns), recovery.encode())
        records = map(json.loads, (tmp_path / "joined").read_text().splitlines())
        return [record["value"]["reply"] for record in records if (record["type"], record["f"]) == ("ok", "read")]

    assert replies_at(45) == [2, None]
    assert replies_at(55) == [2, 3, None]


def test_keys_are_in_the_order_of_their_last_use_before_the_image(tmp_path):
    context = prepared(tmp_path, []).context
    with context.run.folder.history.open("a") as history:
        history.write(call("write", "new", at_ns=50, value=3) + call("write", "k", at_ns=60, value=4))
    histories = Histories(context, CheckedWorkload(context.workload))
    assert [histories.keys_at(take(at_ns=at_ns)) for at_ns in (45, 55, 65)] == [["k"], ["k", "new"], ["new", "k"]]


@pytest.mark.parametrize("level", ["read-committed", "serializable", "strict-serializable"])
async def test_an_image_without_its_appends_is_invalid_at_any_level(level, tmp_path):
    context = prepared(tmp_path, []).context
    checker = Checker(model="list-append", partition_by="", options={"level": level})
    context.params = context.params.model_copy(update={"checker": checker})
    context.workload = WORKLOADS["list-append"]
    append = [["append", "k", 1]]
    context.run.folder.history.write_text(call("txn", None, at_ns=10, value=append, reply=append))
    histories = Histories(context, CheckedWorkload(context.workload))

    async def checked(elements):
        read = call("txn", None, value=[["r", "k", None]], reply=[["r", "k", elements]])
        return await histories.check(take(at_ns=20), read.encode())

    assert (await checked([1])).verdict == "valid"
    assert (await checked([])).verdict == "invalid"
