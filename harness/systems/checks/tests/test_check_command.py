"""Each answer of ``check`` is a function of the time and the node, and gives its status, stdout and stderr."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from harness.cluster.restart_policy import RestartPolicy
from harness.run.backlog import Shortfall
from harness.run.recorded_calls import Completion, SetUpFailed
from harness.systems.checks.check_command import CheckCommand
from harness.systems.checks.load_command import Balancer, TrafficWatcher
from harness.systems.checks.tests.support import FAULT, VALID, check_of, cluster_of, merged, outcome, record
from harness.systems.service.tests.test_commands import BOTH, adapter
from harness.systems.system import NotDone

PASS = (0, "", "")
ROWS = (0, "row\n", "")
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
        check.run.time_scale = 1
        check.run.display = Mock()
        check.system.is_healthy = AsyncMock()
        check.context.end_faults = Mock()
        record(check, tmp_path, [FAULT])
        answering(check, before)
        await check.before_workload(1, None)
        return check

    return prepared


@pytest.mark.parametrize("answer", [ROWS, REFUSED, HANG])
async def test_failure_before_the_workload_is_a_mistake(prepared, autojump_clock, answer):
    with pytest.raises(SetUpFailed, match="before the workload"):
        await prepared(before=answer)


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (PASS, "valid"),
        ((0, "", "ERROR: no such table"), "valid check-wrote-errors"),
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
                check.context.shortfall = Shortfall(20, was_gaining=True)
        return ROWS

    answering(check, answer)
    await check.after_final_reads()
    assert outcome(check, VALID) == UNDECIDED


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (lambda at_s, node: ROWS if 2 < at_s < 3 else PASS, "invalid"),
        (lambda at_s, node: ROWS if at_s > 1 else HANG, "invalid"),
        (lambda at_s, node: (1, "an error page", "") if at_s > 2 else PASS, "valid"),
        (REFUSED, UNDECIDED),
    ],
)
async def test_under_load_only_the_output_of_a_successful_call_counts(prepared, autojump_clock, answer, expected):
    check = await prepared("check_always = true")
    answering(check, answer)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(check.during_workload)
        await check.before_faults()
        await trio.sleep(5.1)
        answering(check, PASS)
        await check.after_final_reads()
    assert outcome(check, VALID) == expected
    assert check.context.end_faults.called == (expected == "invalid")


async def test_output_during_a_power_loss_of_its_node_does_not_count(prepared, autojump_clock):
    check = await prepared("check_always = true")
    check.params = check.params.model_copy(update={"lose_unsynced": True})
    for node in check.cluster.nodes.values():
        node.state = "down"
    answering(check, ROWS)
    await check.before_faults()
    with trio.move_on_after(5):
        await check.during_workload()
    assert check.verdict == "unknown"


async def test_violation_has_both_streams_and_its_faults(prepared, autojump_clock):
    check = await prepared()
    answering(check, (1, "row", "why"))
    await check.after_final_reads()
    found = merged(check, VALID).history_check
    assert found.evidence == ["`check` exited with status 1", "stdout: row", "stderr: why"]
    assert found.active_faults == ["pause node 1"]


async def test_load_returns_to_a_restarted_node():
    cluster = cluster_of()
    caller = AsyncMock()
    balancer = Balancer(caller, cluster, iter(range(6)))
    for state in ["down"] * 3 + ["up"] * 3:
        cluster.nodes[1].state = state
        await balancer.call("load", 1, node=None, timeout_s=1)
    assert [call.kwargs["node"] for call in caller.call.call_args_list] == [2, 3, 2, 1, 2, 3]


@pytest.mark.parametrize(("node", "sent", "expected"), [(1, 5, "fail"), (1, 6, "ok"), (4, 6, "fail")])
async def test_load_succeeds_only_with_traffic_to_the_front(node, sent, expected):
    link = Mock()
    link.statistics.side_effect = [SimpleNamespace(forward_bytes=total) for total in (5, sent)]
    caller = SimpleNamespace(call=AsyncMock(return_value=Completion("ok", {"node": 1})))
    watcher = TrafficWatcher(caller, SimpleNamespace(from_clients=lambda: [(node, link)]), nodes=(1, 2, 3))
    assert (await watcher.call("load", 1, node=None, timeout_s=1)).outcome == expected
