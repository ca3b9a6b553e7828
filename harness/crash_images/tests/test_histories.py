"""Which calls of a recovery count for an image."""

import json

import pytest

from telegraft.harness.checks.history.lost_writes import lost_writes
from telegraft.harness.crash_images.histories import Histories
from telegraft.harness.crash_images.tests.stand_ins import prepared, take
from telegraft.harness.params.base import Checker
from telegraft.harness.run.tests.conclusion import set_course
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


def histories_of(check):
    return Histories(check.run, check.system, CheckedWorkload(check.run.course.workload))


def test_read_of_a_key_counts_only_from_its_first_recorded_use(tmp_path):
    check = prepared(tmp_path, [])
    with check.run.folder.history.open("a") as history:
        history.write(call("write", "probe", at_ns=50, value=3) + call("write", PROGRESS_KEY, at_ns=60, value=4))
    histories = histories_of(check)
    recovery = call("read", "k", reply=2) + call("read", "probe", reply=3) + call("read", PROGRESS_KEY)

    def replies_at(at_ns):
        histories.write(tmp_path / "joined", take(at_ns=at_ns), recovery.encode())
        records = map(json.loads, (tmp_path / "joined").read_text().splitlines())
        return [record["value"]["reply"] for record in records if (record["type"], record["f"]) == ("ok", "read")]

    assert replies_at(45) == [2, None]
    assert replies_at(55) == [2, 3, None]


def test_keys_are_in_the_order_of_their_last_use_before_the_image(tmp_path):
    check = prepared(tmp_path, [])
    with check.run.folder.history.open("a") as history:
        history.write(call("write", "new", at_ns=50, value=3) + call("write", "k", at_ns=60, value=4))
    histories = histories_of(check)
    assert [histories.keys_at(take(at_ns=at_ns)) for at_ns in (45, 55, 65)] == [["k"], ["k", "new"], ["new", "k"]]


@pytest.mark.parametrize("level", ["read-committed", "serializable", "strict-serializable"])
async def test_an_image_without_its_appends_is_invalid_at_any_level(level, tmp_path):
    check = prepared(tmp_path, [])
    checker = Checker(model="list-append", partition_by="", options={"level": level})
    check.run.params = check.run.params.model_copy(update={"checker": checker})
    set_course(check.run, workload=WORKLOADS["list-append"])
    append = [["append", "k", 1]]
    check.run.folder.history.write_text(call("txn", None, at_ns=10, value=append, reply=append))
    histories = histories_of(check)

    async def checked(elements):
        read = call("txn", None, value=[["r", "k", None]], reply=[["r", "k", elements]])
        return await histories.check(take(at_ns=20), read.encode())

    assert (await checked([1])).verdict == "valid"
    assert (await checked([])).verdict == "invalid"


@pytest.mark.parametrize(("kept", "count"), [([9], "2 of 2"), ([], "3 of 3")])
def test_the_write_of_a_recovery_counts_only_if_it_is_lost(kept, count, tmp_path):
    check = prepared(tmp_path, [])
    set_course(check.run, workload=WORKLOADS["set"])
    check.run.folder.history.write_text(call("add", "k", at_ns=10, value=1) + call("add", "k", at_ns=20, value=2))
    histories = histories_of(check)
    recovery = call("read", "k", at_ns=1, reply=[]) + call("add", PROGRESS_KEY, at_ns=2, value=9)
    recovery += call("read", PROGRESS_KEY, at_ns=3, reply=kept)

    file = tmp_path / "joined"
    histories.write(file, take(at_ns=30), recovery.encode(), [0, 5])
    records = [json.loads(line) | {"index": index} for index, line in enumerate(file.read_text().splitlines())]
    assert (records[4]["f"], records[4]["time"], records[4]["value"]) == ("crash", 30, {"proof": [0, 5]})
    file.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    assert lost_writes(file).summary.startswith(f"{count} acknowledged adds are missing")
