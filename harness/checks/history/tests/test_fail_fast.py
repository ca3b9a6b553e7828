"""When ``--fail-fast`` ends the faults, and what the verdict then says. The follower is a stand-in."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.history import fail_fast
from telegraft.harness.checks.history.fail_fast import EVIDENCE_CALLS, FailFast
from telegraft.harness.checks.history.paged_reads import PagedReads
from telegraft.harness.checks.setup.control import EVIDENCE
from telegraft.harness.checks.tests.support import VALID, beside, check_of, invalid, merged, outcome, service
from telegraft.harness.faults.tests.support import plan
from telegraft.harness.run.fault_phase import FaultPhase
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.recorded_calls import Completion


@pytest.fixture
def follower(monkeypatch):
    monkeypatch.setattr(fail_fast, "follow_in_subprocess", follow := AsyncMock(return_value=invalid(core=[0])))
    return follow


def new_check(system=None, **params):
    check = check_of(FailFast, system=system, **{"fail_fast": True} | params)
    check.run.folder = SimpleNamespace(history="history.jsonl")
    faults = [plan("kill", "one", index=index) for index in range(5)]
    check.run.schedule = SimpleNamespace(faults=faults)
    check.run.nemesis = SimpleNamespace(started=[*faults[:2], plan("compact", "repeated", index=-1)])
    return check


async def ended_after_s(check, calls_per_s=1000, *, meanwhile=None):
    """Run faults of a minute, and return when the check ended them, or None."""
    recorder = check.run.recorder
    phase = FaultPhase(check.run, None, [check], is_replay=False)

    async def watch():
        if cause := await check.during_workload():
            phase.end(cause)

    began_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        with trio.move_on_after(60) as phase._limit:
            await check.before_faults(None)
            if meanwhile:
                nursery.start_soon(meanwhile)
            while True:
                await trio.sleep(1)
                recorder.tallies["read"] = SimpleNamespace(completed=recorder.operations_completed + calls_per_s)
        phase._limit = None
        ended_s = trio.current_time()
        await check.after_faults(None)
    return ended_s - began_s if check.run.course.faults_end else None


@pytest.mark.parametrize(
    ("calls_per_s", "expected_s"), [(1000, 2.4), (EVIDENCE_CALLS // 6, 6), (1, EVIDENCE.longest_s)]
)
async def test_faults_end_once_other_checks_have_had_their_evidence(autojump_clock, follower, calls_per_s, expected_s):
    check = new_check()
    assert await ended_after_s(check, calls_per_s) == pytest.approx(expected_s, abs=0.2)
    [hint] = merged(check, invalid()).hints
    assert (hint.left_out, hint.planned, check.run.course.faults_end) == (3, 5, "fail-fast")


async def test_violation_that_the_whole_check_does_not_confirm_is_never_valid(autojump_clock, follower):
    check = new_check()
    await ended_after_s(check)
    assert (outcome(check, VALID), outcome(check, invalid())) == ("unknown violation-not-confirmed", "invalid")


async def test_without_the_option_nothing_is_followed_or_said(autojump_clock, follower):
    check = new_check(fail_fast=False)
    assert await ended_after_s(check) is None
    follower.assert_not_called()
    set_course(check.run, faults_end="failed-check")  # as by `check_always`
    assert (outcome(check, VALID), merged(check, VALID).hints) == ("valid", [])


async def test_run_goes_on_and_says_so_if_the_follower_gives_up(autojump_clock, follower):
    follower.return_value = HistoryCheck("unknown", "the checker crashed")
    check = new_check()
    assert await ended_after_s(check) is None
    assert outcome(check, VALID) == "valid run-not-shortened"


async def test_load_without_check_always_says_what_it_lacks(autojump_clock, follower, tmp_path):
    check = new_check(service(tmp_path), adapter="store.toml", model="load")
    assert await ended_after_s(check) is None
    assert "check_always" in merged(check, VALID).warnings[0].detail


async def test_crash_images_without_kills_need_no_follower(autojump_clock, follower):
    check = new_check(faults=("crash-images",))
    check.run.schedule.faults = ()
    assert await ended_after_s(check) is None
    follower.assert_not_called()


async def test_violation_after_the_last_fault_ends_nothing(autojump_clock, follower):
    async def late(*arguments):
        await trio.sleep(61)
        return invalid()

    follower.side_effect = late
    check = new_check()
    assert await ended_after_s(check) is None
    assert (outcome(check, invalid()), merged(check, invalid()).hints) == ("invalid", [])


@pytest.mark.parametrize(
    ("anomaly", "later_size", "expected_s"), [("lost-write", 20, None), ("lost-write", 21, 30), ("phantom", 20, 2.4)]
)
async def test_wrong_read_may_be_a_page_until_a_larger_one_comes(
    autojump_clock, follower, anomaly, later_size, expected_s
):
    follower.return_value = invalid(anomaly, core=[0])
    check = new_check(model="set")
    store = SimpleNamespace(call=AsyncMock())
    check._pages = beside(check, PagedReads)
    caller = check._pages.watching(store, ["read"])

    async def read(process, size):
        check.run.recorder.invoke(process, "watch", {})
        store.call.return_value = Completion("ok", {"reply": list(range(size))})
        await caller.call("read", {}, node=1, timeout_s=1)

    async def reads():
        await read(0, 20)
        await trio.sleep(30)
        await read(1, later_size)

    assert await ended_after_s(check, meanwhile=reads) == pytest.approx(expected_s, abs=0.2)
