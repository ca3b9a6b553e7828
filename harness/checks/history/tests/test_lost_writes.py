"""Lost writes are counted if they are the history's first violation."""

from types import SimpleNamespace

import pytest

from telegraft.harness.campaign.real.suspects import read_timeline, suspects
from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.history.lost_writes import Losses, _episodes, lost_writes
from telegraft.harness.checks.tests.support import VALID, beside, check_of, invalid, merged, params_of, record
from telegraft.harness.faults.tests.support import plan
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.result import Result
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.recorder import Recorder


@pytest.mark.parametrize(
    ("history", "is_shown"),
    [
        (invalid("stale-read", core=[2]), True),
        (invalid("stale-read", core=[1]), False),
        (invalid("phantom"), False),
        (VALID, False),
    ],
)
def test_loss_is_shown_unless_another_violation_precedes_it(tmp_path, history, is_shown):
    check = check_of(Losses, system=Table("set"))
    record(
        check, tmp_path, [("add", "a", 1, None), ("add", "a", 2, None), ("read", "a", None, [1]), ("add", "a", 3, None)]
    )
    assert [loss.claim.split(";")[0] for loss in merged(check, history).violations if loss.is_first] == (
        ["1 of 3 acknowledged adds is missing"] if is_shown else []
    )


@pytest.mark.parametrize(("later_s", "node", "episodes"), [(2, 1, 1), (2.01, 1, 2), (1, 2, 2)])
def test_episode_ends_after_two_seconds_or_at_another_node(later_s, node, episodes):
    writes = [SimpleNamespace(index=0, ret=0), SimpleNamespace(index=1, ret=later_s * 1e9)]
    assert len(_episodes(writes, {0: 1, 1: node})) == episodes


@pytest.mark.parametrize("unsettled", ["", "the reads were still gaining"])
def test_writes_that_may_still_arrive_are_not_counted(tmp_path, unsettled):
    check = check_of(Losses, system=Table("eventual-set"))
    set_course(check.run, has_read_everything=True, shortfall=Shortfall(0, was_gaining=bool(unsettled)))
    assert beside(check, LateUpdates).unsettled == unsettled
    record(check, tmp_path, [("add", "a", 1, None), ("read", "a", None, [])])
    assert bool(merged(check, invalid()).violations) != bool(unsettled)


def write_history(folder, steps, update="add", read="read"):
    """Record a step every two seconds: ``a+1`` adds to a key, ``a=12`` reads two elements, and ``K1`` is a kill.

    A call goes through node 1, unless it ends like ``@2``.
    """
    with (path := folder / "history.jsonl").open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
        for step in steps.split():
            if step in ("start", "end"):
                recorder.nemesis("slow-link", {"phase": step, "description": "delay", "nodes": [1]})
            elif step[0] == "K":
                for phase in ("start", "end"):
                    recorder.nemesis("kill", {"phase": phase, "description": step, "nodes": [1]})
            else:
                digits, _, node = step[2:].partition("@")
                values = list(map(int, digits))
                f = update if "+" in step else read
                request = {"key": step[0]} | ({"value": values[0]} if f == update else {})
                recorder.invoke(0, f, request)
                reply = values if f == "read" else None
                recorder.complete(0, "ok", {"request": request, "reply": reply, "node": int(node or 1)})
    return path


@pytest.mark.parametrize(
    ("steps", "blamed"),
    [
        ("a+1 K1 a=1 K2 a= K3 a=", ("K2",)),
        ("c+1 c+2 K1 a+3 K2 a=3 K3 a= K4 c=", ("K1", "K2", "K3", "K4")),  # c is read only at the end
        ("c+1 a+2 K1 a=2 K2 a= K3 c=", ("K2",)),  # a write of the same episode narrows it down
        ("a+1 K1 a= b+2 K2 b=", ("K1",)),
        ("a+1 a= K1 a=", ()),
        ("start a+1 end a=1 a=1 K1 a=", ("K1",)),
        ("start a+1 end a=1 K1 a=", ("delay", "K1")),
    ],
)
def test_blame_begins_at_the_last_read_that_had_the_value(tmp_path, steps, blamed):
    assert lost_writes(write_history(tmp_path, steps)).faults == list(blamed)


def test_write_is_lost_if_any_node_lacks_it(tmp_path):
    sentence = lost_writes(write_history(tmp_path, "a+1 a+2 a+3 a=12 a=1@2")).summary
    assert sentence.startswith("2 of 3 acknowledged adds are missing")
    assert "node 2 lacks 1 that node 1 has, no node has the other 1" in sentence


@pytest.mark.parametrize(
    ("faults", "ending"),
    [
        ("K1", "before: K1 at 3.0 s"),
        ("K1 start end", "before one of: K1 at 3.0 s; delay at 5.0 s"),
        ("K1 K2 K3 K4 K5", "and any of 5 faults between 1.0 and 14.0 s may be the cause"),
    ],
)
def test_all_candidates_are_named_or_else_the_interval(tmp_path, faults, ending):
    assert lost_writes(write_history(tmp_path, f"a+1 {faults} a=")).summary.endswith(ending)


def test_only_the_writes_of_the_first_loss_are_tied_to_its_fault(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.harness.checks.history.lost_writes.SAME_EPISODE_S", 60)
    lost = lost_writes(write_history(tmp_path, "a+1 a+2 K1 a+3 a=3 a+4 a+5 a+6 K2 a+7 a=7 K3 a="))
    assert (lost.missing, lost.together, lost.faults) == (7, 2, ["K1"])


def test_old_element_of_a_queue_may_be_lost_in_any_later_kill(tmp_path):
    history = write_history(tmp_path, "c+1 K1 a+2 K2 a= K3 c=", "enqueue", "dequeue")
    assert lost_writes(history).faults == ["K1", "K2", "K3"]


def test_shrinking_begins_with_the_blamed_kill(tmp_path):
    write_history(tmp_path, "a+1 K1 a=1 K2 K3 a=")
    schedule = tuple(plan("kill", "one", index=index) for index in range(3))
    params = params_of().model_copy(update={"schedule": schedule})
    outcome = SimpleNamespace(folder=tmp_path, result=Result.model_construct(core=[0], faults_at_loss=["K2"]))
    assert next(suspects(params, read_timeline(params, outcome))) == [schedule[1]]
