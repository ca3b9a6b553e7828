"""Each answer of ``check`` is a function of the time and the node, and gives its status, stdout and stderr."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.commands.check_calls import CheckCall, FaultExcuses
from telegraft.harness.checks.commands.check_command import CALM_S, CheckCommand, Complaint
from telegraft.harness.checks.tests.support import FAULT, VALID, check_of, cluster_of, keys_in, merged, outcome, record
from telegraft.harness.cluster.restart_policy import RestartPolicy
from telegraft.harness.cluster.tests.test_log_errors import UNCAUGHT
from telegraft.harness.faults.nemesis import RECOVERY_S
from telegraft.harness.report.check_section import check_section
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.service.tests.test_commands import BOTH, adapter
from telegraft.harness.systems.system import NotDone
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.recorded_calls import SetUpFailed

PASS = (0, "", "")
ROWS = (0, "row\n", "")
FAILS = (1, "the total is 99\n", "")
RESET = (1, "", "ConnectionResetError: [Errno 104] Connection reset by peer")
QUIET_CURL = (22, "", "")
NO_TABLE = (0, "", "Error: no such table: orders")
REFUSED = (2, "", "psql: Connection refused")
HANG = (None, "", "")

UNDECIDED = "unknown check-undecided"


def answering(check, answer):
    began_s = trio.current_time()

    async def run_check(call, site):
        status, stdout, stderr = answer(trio.current_time() - began_s, site.node) if callable(answer) else answer
        if status is None:
            await trio.sleep_forever()
        call.status = status
        call.stdout.add(stdout.encode())
        call.stderr.add(stderr.encode())

    check.system.run_check = run_check


@pytest.fixture
def prepared(tmp_path):
    async def prepared(more="", before=PASS):
        check = check_of(CheckCommand, cluster_of(4), adapter(tmp_path, f"{BOTH}patience_s = 20\n{more}")())
        for node in check.cluster.nodes.values():
            node.starts = 1
        check.system.is_healthy = AsyncMock()
        record(check, tmp_path, [FAULT])
        check.run.recorder.now_ns = lambda: round((1 + trio.current_time()) * 1e9)
        answering(check, before)
        await check.before_workload()
        return check

    return prepared


@pytest.mark.parametrize("answer", [ROWS, REFUSED, HANG, NO_TABLE])
async def test_failure_before_the_workload_is_a_mistake(prepared, autojump_clock, answer):
    with pytest.raises(SetUpFailed, match="before the workload"):
        await prepared(before=answer)


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (PASS, "valid"),
        ((0, "", "NOTICE: all is well"), UNDECIDED),
        ((0, "", " \n"), "valid"),
        ((0, "", "ERROR: no such table"), UNDECIDED),
        (lambda at_s, node: (0, "", "ERROR: shutting down") if at_s < 5 else PASS, "valid"),
        ((0, "\n\n", ""), UNDECIDED),
        (lambda at_s, node: (0, " \n", "") if node == 3 else PASS, UNDECIDED),
        (lambda at_s, node: ROWS if at_s < 19 else PASS, "valid"),
        (ROWS, "invalid"),
        (lambda at_s, node: ROWS if node == 3 else PASS, "invalid"),
        (lambda at_s, node: (1, "", f"{at_s} AssertionError"), "invalid"),
        (lambda at_s, node: (0, f"{min(at_s, 14)}", ""), "invalid"),
        (lambda at_s, node: (0, f"{min(at_s, 16)}", ""), UNDECIDED),
        (lambda at_s, node: (0, f"batch {at_s // 7}", ""), UNDECIDED),
        ((1, "", "AssertionError: 3 jobs timed out"), "invalid"),
        ((28, "", "curl: (28) Connection timed out"), UNDECIDED),
        (HANG, UNDECIDED),
        (REFUSED, UNDECIDED),
        ((-9, "row", ""), UNDECIDED),
        ((127, "", "jq: not found"), UNDECIDED),
    ],
)
async def test_only_a_complaint_that_stays_is_a_violation(prepared, autojump_clock, answer, expected):
    check = await prepared()
    answering(check, answer)
    await check.after_final_reads()
    assert outcome(check, VALID) == expected


async def test_tier_that_exits_by_design_excuses_no_complaint(prepared, autojump_clock):
    check = await prepared()
    check.cluster.nodes[4].restart_policy = RestartPolicy()
    check.cluster.nodes[4].state = "down"
    answering(check, ROWS)
    await check.after_final_reads()
    assert outcome(check, VALID) == "invalid"


@pytest.mark.parametrize("trouble", ["down", "crash loop", "unhealthy", "backlog"])
async def test_complaint_proves_nothing_before_a_recovery(prepared, autojump_clock, trouble):
    check = await prepared()
    database = check.cluster.nodes[4]

    def answer(at_s, node):
        match trouble:
            case "down":
                database.state = "down"
            case "crash loop":
                database.restart_policy = RestartPolicy()
                database.crashed = "it keeps exiting"
            case "unhealthy":
                check.system.is_healthy.side_effect = NotDone()
            case "backlog":
                set_course(check.run, shortfall=Shortfall(20, was_gaining=True))
        return ROWS

    answering(check, answer)
    await check.after_final_reads()
    assert outcome(check, VALID) == UNDECIDED


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (lambda at_s, node: ROWS if 2 < at_s < 3 else PASS, "invalid"),
        (lambda at_s, node: ROWS if at_s > 1 else HANG, "invalid"),
        (lambda at_s, node: FAILS if 2 < at_s < 3 else PASS, UNDECIDED),
        (lambda at_s, node: (1, "", "AssertionError") if 2 < at_s < 3 else PASS, UNDECIDED),
        (lambda at_s, node: (0, "", "ERROR: division by zero") if 2 < at_s < 3 else PASS, UNDECIDED),
        (lambda at_s, node: (0, "\n", "") if 2 < at_s < 3 else PASS, UNDECIDED),
        (lambda at_s, node: (1, "", "database is locked") if 2 < at_s < 3 else PASS, "valid"),
        (REFUSED, UNDECIDED),
    ],
)
async def test_under_load_a_failure_is_a_doubt_and_output_a_violation(prepared, autojump_clock, answer, expected):
    check = await prepared("check_always = true")
    cause = await run_under_load(check, answer)
    assert outcome(check, VALID) == expected
    assert cause == ("failed-check" if expected == "invalid" else None)


async def run_under_load(check, answer, fault_s=(), duration_s=5.1, afterwards=PASS):
    """The times of ``answer`` and of the fault count from the start of the workload. Return why the faults end."""
    cause = None

    async def watch():
        nonlocal cause
        cause = await check.during_workload()

    nemesis = check.run.nemesis = SimpleNamespace(started={}, active={})
    began_s = trio.current_time()
    answering(check, answer)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        await check.before_faults(None)
        if fault_s:
            await trio.sleep_until(began_s + fault_s[0])
            nemesis.started["kill"] = nemesis.active[0] = "kill"
            await trio.sleep_until(began_s + fault_s[1])
            nemesis.active.clear()
        await trio.sleep_until(began_s + duration_s)
        answering(check, afterwards)
        await check.after_final_reads()
    return cause


@pytest.mark.parametrize(
    ("fault_s", "failure", "spans_s", "expected"),
    [
        ((4.2, 6.2), FAILS, [(4.2, 6.2)], "valid"),
        ((4.2, 6.2), FAILS, [(4.2, 20)], "valid"),
        ((4.2, 6.2), FAILS, [(4.2, 6.2), (8, 8.6)], "valid"),
        ((4.2, 14.2), FAILS, [(12, 13)], "valid"),
        ((4.1, 4.2), FAILS, [(4.2, 9)], "valid"),
        ((4.2, 6.2), RESET, [(15, 16)], "valid"),
        ((4.2, 6.2), QUIET_CURL, [(15, 16)], "valid"),
        ((4.2, 6.2), QUIET_CURL, [(2, 3)], UNDECIDED),
        ((4.2, 6.2), (1, "", ""), [(15, 16)], UNDECIDED),
        ((4.2, 6.2), (22, "22 orders are missing", ""), [(15, 16)], UNDECIDED),
        ((4.2, 6.2), (0, "\n", "curl: (52) Empty reply from server"), [(4.2, 6.2)], "valid"),
        ((4.2, 6.2), (0, "\n", ""), [(4.2, 6.2)], UNDECIDED),
        ((4.2, 6.2), FAILS, [(2, 3)], UNDECIDED),
        ((4.2, 6.2), FAILS, [(4.2, 8), (15, 16)], UNDECIDED),
        ((4.2, 6.2), FAILS, [(4.2, 29)], UNDECIDED),
        ((4.2, 6.2), RESET, [(28, 29)], UNDECIDED),
    ],
)
async def test_fault_excuses_failures_until_its_recovery(prepared, autojump_clock, fault_s, failure, spans_s, expected):
    check = await prepared("check_always = true")

    def answer(at_s, node):
        return failure if any(from_s < at_s < until_s for from_s, until_s in spans_s) else PASS

    await run_under_load(check, answer, fault_s, duration_s=30)
    assert outcome(check, VALID) == expected


async def test_each_node_recovers_for_itself(prepared, autojump_clock):
    check = await prepared("check_always = true")
    await run_under_load(check, lambda at_s, node: FAILS if node == 3 and 4.2 < at_s < 15 else PASS, (4.2, 6.2), 20)
    assert outcome(check, VALID) == "valid"


@pytest.mark.parametrize(("time_scale", "is_excused"), [(1, False), (2, True)])
def test_recovery_may_take_longer_on_a_busy_machine(time_scale, is_excused):
    excuses = FaultExcuses(20, time_scale)
    excuses.note_faults(SimpleNamespace(started=["kill"], active={}), 0)
    assert excuses.explain(CheckCall(node=1, began_ns=30 * 10**9, status=1)) == is_excused


@pytest.mark.parametrize(("passed_s", "is_excused"), [(100.1, True), (100 + RECOVERY_S, False)])
def test_pass_right_after_a_fault_does_not_end_its_recovery(passed_s, is_excused):
    excuses = FaultExcuses(20, 1)
    excuses.note_faults(SimpleNamespace(started=["kill"], active={}), 100 * 10**9)
    excuses.note_pass(CheckCall(node=1, began_ns=round(passed_s * 10**9), status=0))
    assert excuses.explain(CheckCall(node=1, began_ns=115 * 10**9, status=1)) == is_excused


@pytest.mark.parametrize("event", ["fault", "exit", "restart"])
async def test_event_within_a_call_excuses_it(prepared, autojump_clock, event):
    check = await prepared("check_always = true")

    def answer(at_s, node):
        if at_s != 2:
            return PASS
        match event:
            case "fault":
                check.run.nemesis.started["kill"] = "kill"
            case "exit":
                check.cluster.nodes[node].state = "down"
            case "restart":
                check.cluster.nodes[node].starts += 1
        return FAILS

    await run_under_load(check, answer)
    assert outcome(check, VALID) == "valid"
    assert "1 call failed harmlessly" in check._reason


async def test_usual_empty_line_may_come_from_one_node(prepared, autojump_clock):
    def answer(at_s, node):
        return (0, "\n", "") if node == 3 else PASS

    check = await prepared(before=answer)
    await check.after_final_reads()
    assert outcome(check, VALID) == "valid"


async def test_faults_wait_for_some_calls_that_they_cannot_excuse(prepared, autojump_clock):
    check = await prepared("check_always = true")
    await run_under_load(check, lambda at_s, node: FAILS if at_s > 2 else PASS, fault_s=(0, 5))
    assert outcome(check, VALID) == UNDECIDED


@pytest.mark.parametrize(
    ("faults", "nodes", "waits"),
    [(("kill",), 1, True), (("kill", "crash-images"), 3, True), (("crash-images",), 1, False), ((), 3, False)],
)
async def test_only_real_faults_wait_for_those_calls(prepared, autojump_clock, faults, nodes, waits):
    check = await prepared("check_always = true")
    check.params = check.params.model_copy(update={"faults": faults, "nodes": nodes})
    began_s = trio.current_time()
    await check.before_faults(None)
    assert trio.current_time() - began_s == (CALM_S if waits else 0)


async def test_call_that_times_out_is_not_repeated(prepared, autojump_clock):
    check = await prepared()
    answering(check, lambda at_s, node: HANG if at_s < 1 else ROWS)
    await check.after_final_reads()
    assert outcome(check, VALID) == UNDECIDED


async def test_notice_before_the_workload_gets_advice(prepared, autojump_clock):
    with pytest.raises(SetUpFailed, match=r"wrote to stderr: hello\. .*silence"):
        await prepared(before=(0, "", "hello"))


async def test_first_failure_after_the_workload_counts_too(prepared, autojump_clock):
    check = await prepared("check_always = true")
    await run_under_load(check, PASS, afterwards=lambda at_s, node: FAILS if at_s < 0.1 else PASS)
    assert outcome(check, VALID) == UNDECIDED


async def test_failed_calls_are_logged_and_the_first_is_shown(prepared, autojump_clock, caplog):
    check = await prepared("check_always = true")
    await run_under_load(check, lambda at_s, node: (1, f"total {at_s}", "") if 2 < at_s < 3.2 else PASS)
    keys = keys_in(merged(check, VALID))
    assert (keys.check.stdout, keys.check.status) == (["total 2.5"], 1)
    assert keys.check.passed_ns < keys.check.failed_ns
    assert [record.getMessage().split()[-1] for record in caplog.records] == ["2.5", "3.0"]
    keys.check.passed_ns = None  # leaves out the chart
    assert "The call shown here had node" in check_section(SimpleNamespace(verdict=keys)).source


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ((0, "\n", ""), (0, "\n", ""), "valid"),
        ((0, "\n", ""), (0, " \n\n", ""), UNDECIDED),
    ],
)
@pytest.mark.parametrize("more", ["", "check_always = true"])
async def test_output_before_the_workload_is_compared(prepared, autojump_clock, more, before, after, expected):
    check = await prepared(more, before)
    await run_under_load(check, lambda at_s, node: before if at_s < 1 else after, afterwards=after)
    assert outcome(check, VALID) == expected


@pytest.mark.parametrize(("answer", "passes"), [(PASS, True), (NO_TABLE, False), (ROWS, False)])
async def test_crash_image_must_pass(prepared, autojump_clock, answer, passes):
    check = await prepared()
    answering(check, answer)
    assert isinstance(await check.wait_for_pass(1, 1), Complaint) != passes


async def test_output_during_a_power_loss_of_its_node_does_not_count(prepared, autojump_clock):
    check = await prepared("check_always = true")
    check.params = check.params.model_copy(update={"lose_unsynced": True})
    for node in check.cluster.nodes.values():
        node.state = "down"
    answering(check, ROWS)
    await check.before_faults(None)
    with trio.move_on_after(5):
        await check.during_workload()
    assert check.verdict == "unknown"


async def test_violation_has_both_streams_and_its_faults(prepared, autojump_clock):
    check = await prepared()
    answering(check, (1, "row", "why"))
    await check.after_final_reads()
    [found] = merged(check, VALID).violations
    assert found.evidence == ["`check` exited with status 1", "stdout: row", "stderr: why"]
    assert found.faults == ["pause node 1"]
    keys = keys_in(merged(check, VALID))
    assert keys.check.verdict == "invalid"


@pytest.mark.parametrize("status", [0, 1])
@pytest.mark.parametrize(("error", "log"), UNCAUGHT.items(), ids=lambda text: text[:30])
def test_complaint_quotes_an_uncaught_error_and_not_its_trace(error, log, status):
    call = CheckCall(node=1, began_ns=0, status=status)
    call.stderr.add(log.encode())
    assert call.complaint.endswith(f": {error}")
    assert not call.has_passed


@pytest.mark.parametrize(("answer", "passes"), [(PASS, True), (FAILS, False)])
async def test_the_closing_kill_needs_a_pass_through_every_node(answer, passes, prepared, autojump_clock):
    check = await prepared()
    answering(check, lambda at_s, node: answer if node == 3 else PASS)
    assert await check.passes_in_time([1, 2, 3]) == passes
