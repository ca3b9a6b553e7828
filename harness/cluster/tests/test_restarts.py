"""A node that a supervisor restarts, and one that is shut down with SIGTERM."""

import shlex
from types import SimpleNamespace

import pytest
import trio

from harness.cluster.node import SupervisedCluster, SupervisedNode
from harness.cluster.restart_policy import RestartPolicy
from harness.cluster.topology import NO_TIERS
from harness.systems.crash_loops import CrashLoopCheck

SERVER = "trap 'echo flushed; exit 3' TERM; echo ready; sleep 60 & wait"


def shell_node(folder, script, **options):
    return SupervisedNode(1, folder / "1.log", lambda: [["sh", "-c", script]], directory=folder, **options)


@pytest.mark.parametrize(
    ("uptimes_s", "workload_s", "loops"),
    [
        ([], 2, False),
        ([0.2, 0.2, 0.2, 0.2], 30, False),  # until its database had started
        ([20, 0.2, 0.2, 0.2, 5], 26, False),  # in two faults
        ([0.2] * 500, 30, True),
        ([8] * 20, 30, True),
        ([1] * 29, 30, False),  # in one fault after the other
        ([20] + [0.5] * 200, 30, True),
    ],
)
async def test_only_a_node_that_does_not_stay_up_is_a_doubt(autojump_clock, nursery, uptimes_s, workload_s, loops):
    policy = RestartPolicy(trio.current_time)
    check = CrashLoopCheck(
        {1: SimpleNamespace(restart_policy=policy, crashed="", move_on_after=trio.move_on_after)}, NO_TIERS
    )

    async def run():
        for uptime_s in uptimes_s:
            policy.note_state(is_up=True)
            await trio.sleep(uptime_s)
            policy.note_exit("it exited")
        policy.note_state(is_up=True)

    nursery.start_soon(run)
    await trio.sleep(workload_s)
    await check.wait_until_steady()
    assert bool(check.doubts()) == loops
    assert loops or check.restarts == {"node1": len(uptimes_s)}


@pytest.mark.long
async def test_exit_is_restarted_and_counted_but_a_killed_node_stays_down(tmp_path, nursery):
    node = shell_node(tmp_path, "echo no database; exit 1")
    node.restart_policy = policy = RestartPolicy()
    second_exit = trio.Event()
    node.on_restart = lambda _: policy.exits == 2 and second_exit.set()
    failures = []
    await node.start()
    nursery.start_soon(SupervisedCluster({1: node}).watch_for_crashes, failures.append)
    with trio.fail_after(60):
        await second_exit.wait()

    await node.kill()
    assert not node.awaits_restart
    assert not failures
    assert "no database" in policy.last_exit


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "grace_s", "is_clean"),
    [
        (SERVER, 60, True),
        (f"sh -c {shlex.quote(SERVER)}; true", 60, True),
        ("trap '' TERM; echo ready; exec sleep 60", 0.1, False),
    ],
)
async def test_sigterm_reaches_the_server_and_sigkill_follows_the_grace_period(tmp_path, script, grace_s, is_clean):
    node = shell_node(tmp_path, script, is_ready_line=lambda line: b"ready" in line)
    await node.start()
    assert await node.shut_down(grace_s) == is_clean
    assert ("flushed" in node.log_tail()) == is_clean
    assert node.has_exited
    assert not node.failures
