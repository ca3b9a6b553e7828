"""The nemesis runs actions on a cluster without processes, and the verdict follows from what they have done."""

import io
import math
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.commands.actions import Actions
from telegraft.harness.checks.nodes.failed_restarts import Restarts, with_stop
from telegraft.harness.checks.run_view import Course
from telegraft.harness.faults.action_log import ActionLog, Removal
from telegraft.harness.faults.action_schedule import CLOSING
from telegraft.harness.faults.families.action import ALONE, AT_ONCE, IN_TURN, REPEATED, UNDISTURBED
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.family import FaultMissed, Target
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.tests.support import plan, system, target
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.verdict.merge import merge
from telegraft.harness.verdict.violations import FailedRestart
from telegraft.harness.workloads.recorder import Recorder, Tally

DECLARED = (
    AdapterFault("compact", run="compact"),
    AdapterFault("wipe", while_down="wipe"),
    AdapterFault("upgrade", while_down="upgrade"),
    AdapterFault("replace", run="leave", while_down="wipe"),
)
PARAMS = system(adapter_faults=DECLARED)


class World:
    """Members with one file each. A member whose file was removed serves again after ``copy_s``."""

    def __init__(self, folder, size=3):
        self.cluster = target(size).cluster
        self.recorder = Recorder(io.BytesIO(), lanes=1)
        self.target = Target(self.cluster, lambda: 2, call_adapter=self._call, resting=self._resting, patience_s=20)
        self.log = self.target.actions
        self.events = []
        self.copy_s = 3
        self.command_s = 0.2
        self.failures = {}  # how many calls of each method fail
        self._folder = folder
        self.serves_from_s = dict.fromkeys(self.cluster.nodes, 0)
        self._is_resting = False
        for number, node in self.cluster.nodes.items():
            (folder / str(number)).write_text("data")
            node.data_files = lambda number=number: [folder / str(number)]
            node.shut_down = lambda grace_s, node=node: self._shut_down(node)

    @contextmanager
    def _resting(self):
        self._is_resting = True
        yield
        self._is_resting = False

    async def _shut_down(self, node):
        self.events.append("stop at rest" if self._is_resting else "stop")
        node.state = "down"

    def _absent(self):
        now_s = trio.current_time()
        return [n for n, node in self.cluster.nodes.items() if node.state != "up" or now_s < self.serves_from_s[n]]

    async def _call(self, method, node, poll):
        self.events.append(f"{method} without {self._absent()}")
        await trio.sleep(self.command_s)
        if self.failures.get(method):
            self.failures[method] -= 1
            raise FaultMissed("refused")
        if method == "wipe":
            (self._folder / str(node)).unlink(missing_ok=True)
            self.serves_from_s[node] = trio.current_time() + self.copy_s

    async def _serve(self):
        tally = self.recorder.tallies["read"] = Tally()
        self.recorder.ledger.acknowledge([("add", "key")], 0)
        while True:
            await trio.sleep(0.1)
            self.recorder.replies_by_node.update(self.cluster.nodes.keys() - self._absent())
            tally.fail += len(self._absent())

    def _announce(self, fault, description, has_started):
        if has_started and fault.family == "kill":
            self.events.append(f"kill without {self._absent()}")

    async def run(self, *plans, retried=()):
        schedule = Schedule(1, 4, plans)
        nemesis = Nemesis(schedule, self.target, self.recorder, self._announce, 1, PARAMS.families, retried=retried)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve)
            await nemesis.run()
            nursery.cancel_scope.cancel()
        return nemesis

    @property
    def excused(self):
        run = SimpleNamespace(params=PARAMS, recorder=self.recorder, actions=self.log, cluster=self.cluster)
        return Restarts(run).excused


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


def kill(index, start_ms, kind="one"):
    return plan("kill", kind, index=index, start_ms=start_ms, aim="anyone")


async def test_data_is_destroyed_only_between_two_complete_clusters(world, autojump_clock):
    await world.run(kill(1, 500), plan("wipe", ALONE), kill(2, 1100))
    assert world.events == ["kill without []", "stop at rest", "wipe without [2]", "kill without []"]
    assert (world.log.removals, world.log.successes, world.excused) == ([Removal("wipe", 2, 0)], {"wipe": 1}, set())


async def test_the_stop_waits_for_a_peer_that_lags(world, autojump_clock):
    world.serves_from_s[3] = trio.current_time() + 8
    await world.run(plan("upgrade", ALONE))
    assert world.events == ["stop at rest", "upgrade without [2]"]


@pytest.mark.parametrize("lagging", [1, 3, 4, 5])
async def test_the_stop_waits_for_each_of_four_peers(lagging, tmp_path, autojump_clock):
    world = World(tmp_path, size=5)
    world.serves_from_s[lagging] = trio.current_time() + 8
    await world.run(plan("upgrade", ALONE, order=(3, 1, 2, 5, 4)))
    assert world.events == ["stop at rest", "upgrade without [2]"]


async def test_the_stop_waits_for_a_call_that_is_running(world, autojump_clock):
    world.command_s = 8
    nemesis = await world.run(plan("compact", "one", index=1, start_ms=500), plan("upgrade", ALONE))
    call, stop = nemesis.started.values()
    assert call.healed_at < stop.exposed_from


async def test_no_repeated_call_begins_during_a_stop(world, autojump_clock):
    nemesis = await world.run(plan("compact", REPEATED, index=1, start_ms=0), plan("upgrade", ALONE), kill(2, 1500))
    [stop] = [entry for entry in nemesis.started.values() if entry.family == "upgrade"]
    calls = [entry for entry in nemesis.started.values() if entry.family == "compact"]
    assert {call.healed_at < stop.exposed_from for call in calls} == {True, False}
    assert all(call.healed_at < stop.exposed_from or call.exposed_from > stop.healed_at for call in calls)
    assert world.events[world.events.index("upgrade without [2]") + 1] == "compact without []"


async def test_an_upgrade_takes_the_followers_before_the_leader(world, autojump_clock):
    turn = {"aim": "anyone", "order": (2, 3, 1)}
    await world.run(*(plan("upgrade", IN_TURN, index=index, start_ms=500 * index, **turn) for index in range(4)))
    assert world.events[1::2] == [f"upgrade without [{member}]" for member in (3, 1, 2, 3)]


async def test_two_members_never_lose_their_data_together(world, autojump_clock):
    async def are_equal():
        world.log.without_copy.clear()
        return True

    world.target = replace(world.target, wait_until_equal=are_equal)
    await world.run(plan("wipe", ALONE), plan("wipe", ALONE, index=1, aim="anyone"))
    assert sorted(world.events) == ["stop at rest", "stop at rest", "wipe without [2]", "wipe without [3]"]


async def test_an_action_at_once_meets_a_peer_that_is_down(world, autojump_clock):
    await world.run(kill(1, 500), plan("wipe", AT_ONCE))
    assert world.events == ["kill without []", "stop", "wipe without [2, 3]"]


async def test_no_fault_follows_a_member_that_never_catches_up(world, autojump_clock):
    world.copy_s = 1000
    await world.run(plan("wipe", ALONE), kill(1, 1100))
    assert world.events == ["stop at rest", "wipe without [2]"]
    assert world.log.obstacle.endswith("did not catch up after the action wipe")


@pytest.mark.parametrize(
    ("name", "failures", "excused"), [("upgrade", 0, set()), ("upgrade", 1, {2}), ("wipe", 0, {2})]
)
async def test_only_removed_files_or_a_failed_command_excuse_a_failed_restart(
    name, failures, excused, world, autojump_clock
):
    world.cluster.nodes[2].comes_back = False
    world.failures[name] = failures
    await world.run(plan(name, ALONE))
    assert world.excused == excused


@pytest.mark.parametrize(("failures", "rest"), [(0, ["stop at rest", "wipe without [2]"]), (1, [])])
async def test_with_both_commands_the_second_needs_the_success_of_the_first(failures, rest, world, autojump_clock):
    world.failures["leave"] = failures
    await world.run(plan("replace", ALONE))
    assert world.events == ["leave without []", *rest]
    assert (world.log.successes["replace"], world.cluster.nodes[2].state) == (1 - failures, "up")


async def test_the_end_of_the_faults_does_not_leave_a_member_half_replaced(world, autojump_clock):
    world.command_s = 10
    with trio.move_on_after(8):
        await world.run(plan("replace", ALONE))
    assert world.events == ["leave without []", "stop at rest", "wipe without [2]"]
    assert world.cluster.nodes[2].state == "up"


@pytest.mark.parametrize(
    ("later", "cause"), [([], "the action upgrade"), ([plan("kill", "one", index=1, start_ms=3000)], "kill -9")]
)
async def test_a_failed_restart_names_what_took_its_member_down_last(later, cause, world, autojump_clock):
    nemesis = await world.run(plan("upgrade", ALONE), *later)
    failure = FailedRestart(node=2, name="node 2", cannot="restart", lost="", error="unknown format")
    run = SimpleNamespace(nemesis=nemesis, params=PARAMS)
    assert with_stop(failure, run).claim == f"node 2 cannot restart after {cause}"


@pytest.mark.parametrize(("answers", "wipes"), [([False], 0), ([True, False], 1), ([True] * 4, 2)])
async def test_members_that_serve_have_not_caught_up_while_their_digests_differ(answers, wipes, world, autojump_clock):
    async def are_equal():
        return answers.pop(0)

    answers = list(answers)
    world.target = replace(world.target, wait_until_equal=are_equal)
    await world.run(plan("wipe", ALONE), plan("wipe", ALONE, index=1, start_ms=2500, aim="follower"))
    assert (world.log.successes["wipe"], bool(world.log.obstacle)) == (wipes, wipes < 2)


@pytest.mark.parametrize(("kind", "later"), [("one", ["kill without []"]), (UNDISTURBED, [])])
async def test_a_fault_waits_only_for_an_undisturbed_call(kind, later, world, autojump_clock):
    world.command_s = 10
    with trio.move_on_after(5):
        await world.run(plan("compact", kind, start_ms=1000), kill(1, 1100))
    assert world.events == ["compact without []", *later]


async def test_the_closing_kill_waits_for_slow_calls_and_their_retries(world, autojump_clock):
    world.command_s = 10
    world.failures["compact"] = 1
    await world.run(plan("compact", "one"), kill(1, 1100, CLOSING), retried=["compact"])
    assert world.events == ["compact without []", "compact without []", "kill without []"]
    assert (world.log.successes, world.log.failures) == ({"compact": 1}, {"compact": "refused"})
    assert [call[:2] for call in world.log.broken_calls] == [("compact", 2)]


@pytest.mark.parametrize("flaw", ["wait_until_healthy", "wait_until_equal", "shows_everything", "a member refuses"])
async def test_the_closing_kill_is_left_out_if_it_might_cure_a_member(flaw, world, autojump_clock):
    if flaw == "a member refuses":
        world.serves_from_s[3] = math.inf
    else:
        world.target = replace(world.target, **{flaw: AsyncMock(return_value=False)})
    await world.run(kill(1, 1100, CLOSING))
    assert (world.events, world.log.has_left_out_kill) == ([], True)


async def test_calls_of_one_action_do_not_overlap(world, autojump_clock):
    world.command_s = 10
    nemesis = await world.run(plan("compact", "one"), plan("compact", "one", index=1, start_ms=2000))
    assert nemesis.notes == ["compact on node 2 (leader) (missed: its previous call was still running)"]


async def test_a_call_that_hangs_after_the_kill_of_its_member_is_ended(world, autojump_clock):
    world.command_s = 1000
    await world.run(plan("compact", "one", aim="anyone"), kill(1, 1100))
    assert (world.events, world.log.successes) == (["compact without []", "kill without []"], {})


async def test_a_call_goes_to_another_member_if_its_own_is_down(world, autojump_clock):
    nemesis = await world.run(kill(1, 500), plan("compact", "one", aim="anyone"))
    assert [entry.description for entry in nemesis.started.values()][1:] == ["compact on node 1"]


async def judged(log, history, nodes=3):
    params = system(adapter_faults=DECLARED, nodes=nodes).model_copy(update={"faults": ("wipe",)})
    check = Actions(SimpleNamespace(actions=log, params=params, cluster=None), None, None, None)
    await check.before_faults(None)
    return merge(Findings(history, {}, {}, 0), list(check.judge(history)))


async def test_an_action_that_never_succeeded_is_a_doubt_with_its_error():
    findings = await judged(ActionLog(failures={"wipe": "no such file"}), HistoryCheck("valid", ""))
    assert findings.doubts == [doubts.ActionNeverSucceeded(action="wipe", detail="no such file")]


@pytest.mark.parametrize(
    ("nodes", "removed_at", "verdict"),
    [(2, [10], "unknown"), (3, [10], "invalid"), (2, [30], "invalid"), (1, [], "invalid")],
)
async def test_a_loss_is_unknown_only_after_a_removal_in_a_small_cluster(nodes, removed_at, verdict):
    log = ActionLog(removals=[Removal("wipe", 1, at_s) for at_s in removed_at])
    log.successes["wipe"] += 1
    findings = await judged(log, HistoryCheck("invalid", "", anomaly="lost-write", at_s=20), nodes)
    assert findings.history_check.verdict == verdict
    assert findings.doubts == ([doubts.DataRemoved(action="wipe", node=1)] if verdict == "unknown" else [])


@pytest.mark.parametrize(("is_late", "failures", "successes"), [(True, 1, 1), (True, 2, 0), (False, 1, 0)])
async def test_a_run_without_time_for_retries_repeats_a_failed_call_once(
    is_late, failures, successes, world, autojump_clock
):
    world.failures["compact"] = failures
    await world.run(plan("compact", "one"))
    cluster = SimpleNamespace(sites=world.cluster.nodes)
    course = Course(faults_end="time-limit" if is_late else None)
    run = SimpleNamespace(actions=world.log, course=course, cluster=cluster, params=PARAMS)
    await Actions(run, None, None, None).after_faults(world.target)
    assert world.log.successes["compact"] == successes


@pytest.mark.parametrize(("method", "warnings"), [("wipe", []), ("upgrade", ["action-changed-nothing"])])
async def test_a_command_that_misses_the_files_of_its_member_gets_a_warning(method, warnings, world, autojump_clock):
    await world.run(plan(method, ALONE))
    assert world.log.changed_files == {method} - {"upgrade"}  # which does nothing here
    world.log.successes["wipe"] = 1  # which is the action that ``judged`` selects
    findings = await judged(world.log, HistoryCheck("valid", ""))
    assert [warning.code for warning in findings.warnings] == warnings
