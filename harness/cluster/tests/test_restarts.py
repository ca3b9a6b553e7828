"""A node that a supervisor restarts, and one that is shut down with SIGTERM."""

import shlex
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.checks.setup.crash_loops import CrashLoops
from telegraft.harness.checks.tests.support import check_of
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.restart_policy import RestartPolicy

SERVER = "trap 'sleep 0.1; echo flushed; exit 3' TERM; sleep 60 >&2 & echo ready; wait"


def shell_node(folder, script, **options):
    return SupervisedNode(1, folder / "1.log", lambda: [["sh", "-c", script]], directory=folder, **options)


@pytest.mark.parametrize(
    ("uptimes_s", "sends", "loops"),
    [
        ([], False, False),
        ([0.2] * 4, False, False),  # until its database had started
        ([1] * 31, False, False),  # in one fault after the other
        ([4] * 50, True, False),  # after each batch of jobs
        ([0.2] * 500, True, True),
        ([1.9] * 100, True, True),  # its starts do not add up
        ([8] * 20, False, True),
        ([20] + [0.5] * 200, False, True),
    ],
)
async def test_only_a_node_that_does_not_stay_up_is_given_up(autojump_clock, nursery, uptimes_s, sends, loops):
    policy = RestartPolicy(trio.current_time)
    node = SimpleNamespace(node_id=1, starts=0, restart_policy=policy, crashed=False, move_on_after=trio.move_on_after)
    links = SimpleNamespace(sent_bytes=lambda: {1: trio.current_time() if sends else 0})

    async def run():
        for uptime_s in (*uptimes_s, 1000):
            node.starts += 1
            policy.note_state(is_up=True)
            await trio.sleep(uptime_s)
            node.crashed |= policy.is_exhausted
            policy.note_exit()

    nursery.start_soon(run)
    await trio.sleep(30)
    await check_of(CrashLoops, SimpleNamespace(nodes={1: node}, links=links)).after_faults(None)
    await trio.sleep(30)
    assert node.crashed == loops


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


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "grace_s", "is_clean"),
    [
        (SERVER, 60, True),
        (f"sh -c {shlex.quote(SERVER)}; true", 60, True),
        (f"sh -c {shlex.quote(SERVER)} | cat", 60, True),
        (f"sleep 60 & first=$!; sh -c {shlex.quote(SERVER)} & wait $first", 60, True),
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


@pytest.mark.parametrize(("uptime_s", "is_steady"), [(9.99, False), (10, True)])
def test_policy_takes_a_restart_for_steady_after_ten_seconds(uptime_s, is_steady):
    now_s = 100
    policy = RestartPolicy(lambda: now_s)
    assert policy.is_steady
    policy.note_exit()
    now_s += 50
    assert not policy.is_steady

    policy.note_state(is_up=True)
    now_s += uptime_s
    assert policy.is_steady == is_steady
    policy.note_state(is_up=False)  # a kill
    assert policy.is_steady == is_steady


def test_policy_is_exhausted_by_its_last_allowed_exit():
    policy = RestartPolicy(float)
    policy.max_exits = 2
    for is_exhausted in (False, True, True):
        policy.note_exit()
        assert policy.is_exhausted == is_exhausted


def test_policy_delays_restarts_longer_until_one_is_steady():
    clock = SimpleNamespace(now_s=0)
    policy = RestartPolicy(lambda: clock.now_s)
    for uptime_s, delay_s in ((1, 0.1), (1, 0.2), (1, 0.5), (1, 1), (1, 1), (11, 0.1)):
        policy.note_state(is_up=True)
        clock.now_s += uptime_s
        policy.note_exit()
        due_s = clock.now_s + delay_s
        clock.now_s = due_s - 0.001
        assert not policy.is_due
        clock.now_s = due_s
        assert policy.is_due


@pytest.mark.long
async def test_node_starts_empty_after_an_action_has_removed_its_folder(tmp_path):
    node = SupervisedNode(1, tmp_path / "1.log", lambda: [["sleep", "60"]], directory=tmp_path / "1")
    await node.start()
    await node.kill()
    assert (node.starts, list((tmp_path / "1").iterdir())) == (1, [])
