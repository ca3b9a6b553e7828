"""Kills, pauses and the death of the harness reach a node's server, however its start script launches it."""

import os
import select
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, suppress

import psutil
import pytest
import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.socket_owners import SYS_PIDFD_OPEN, _system_call
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.process_tree import _has_exited

pytestmark = pytest.mark.long

PATIENCE_S = 30
SYS_PIDFD_SEND_SIGNAL = 424

SERVER = """sh -c 'trap "" HUP TERM; echo $$; exec sleep 100'"""
OTHER_USER = "setpriv --reuid=65534" if os.geteuid() == 0 else ""
LAUNCHES = [f"{SERVER} &", f"setsid {SERVER} &", f"({SERVER} &);", f"(setsid env -i {OTHER_USER} {SERVER} &);"]
SCRIPT = f"{' '.join(LAUNCHES)} wait"

HARNESS = """
import pathlib, sys, trio
from telegraft.harness.cluster.node import SupervisedNode
node = SupervisedNode(1, pathlib.Path(sys.argv[1]), lambda: [["sh", "-c", sys.argv[2]]])
trio.run(node.start)
input()
node.pause()
input()
"""


async def until(condition):
    with trio.fail_after(PATIENCE_S):
        while not condition():
            await trio.sleep(0.01)


async def servers_in(log):
    await until(lambda: log.exists() and log.read_text().count("\n") == len(LAUNCHES))
    return [int(line) for line in log.read_text().split()]


def is_stopped(pid):
    return psutil.Process(pid).status() == psutil.STATUS_STOPPED


@asynccontextmanager
async def running(folder, *commands):
    node = SupervisedNode(1, folder / "log", lambda: commands)
    try:
        await node.start()
        yield node
    finally:
        await node.stop()


async def test_a_pause_stops_all_that_the_first_command_started_and_a_kill_ends_every_command(tmp_path):
    async with running(tmp_path, ["sh", "-c", SCRIPT], ["sleep", "100"]) as node:
        servers = await servers_in(node.log_path)
        sidecar = node.pids[1]
        node.pause()
        await until(lambda: all(map(is_stopped, servers)))
        assert not is_stopped(sidecar)

        node.resume()
        assert not any(map(is_stopped, servers))

        await node.kill()
        assert not any(map(psutil.pid_exists, [*servers, sidecar]))
        assert not node.failures


@pytest.mark.parametrize(("number", "ending"), [(signal.SIGUSR1, "exit code 7"), (signal.SIGPIPE, "signal SIGPIPE")])
async def test_a_script_that_exits_is_reported_with_its_status_and_leaves_no_server(number, ending, tmp_path):
    async with running(tmp_path, ["sh", "-c", f"trap 'exit 7' USR1; {SCRIPT}"]) as node:
        servers = await servers_in(node.log_path)
        node.processes[0].send_signal(number)
        await until(node.note_crash)
        assert f"exited unexpectedly ({ending})" in str(node.crashed)
        assert not any(map(psutil.pid_exists, servers))


async def test_an_adapter_can_identify_terminate_and_wait_for_its_own_server(tmp_path):
    async with running(tmp_path, ["sh", "-c", "trap 'exit 3' TERM; echo $$; sleep 100 & wait"]) as node:
        await until(node.log_path.read_text)
        [server] = node.processes
        assert server.pid == int(node.log_path.read_text())
        server.terminate()
        assert server.wait(PATIENCE_S) == server.returncode == 3


async def test_a_process_has_exited_only_when_its_last_thread_has():
    program = "import ctypes, os, threading; threading.Thread(target=os.read, args=(0, 1)).start(); "
    program += "ctypes.CDLL(None).pthread_exit(None)"
    with subprocess.Popen([sys.executable, "-I", "-c", program], stdin=subprocess.PIPE) as server:  # noqa: ASYNC220
        try:
            await until(lambda: psutil.Process(server.pid).status() == psutil.STATUS_ZOMBIE)
            assert not _has_exited(server.pid)
        finally:
            server.kill()
        await until(lambda: _has_exited(server.pid))
    assert _has_exited(server.pid)


async def test_a_missing_program_fails_the_start(tmp_path):
    with pytest.raises(NodeFailed, match="absent cannot be started"):
        await SupervisedNode(1, tmp_path / "log", lambda: [[str(tmp_path / "absent")]]).start()


@pytest.mark.parametrize("is_paused", [False, True])
def test_no_server_outlives_a_harness_whose_process_group_is_killed(is_paused, tmp_path):
    command = [sys.executable, "-P", "-c", HARNESS, tmp_path / "log", SCRIPT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, process_group=0) as harness:
        servers = trio.run(servers_in, tmp_path / "log")
        handles = [_system_call(SYS_PIDFD_OPEN, server, 0) for server in servers]
        try:
            if is_paused:
                harness.stdin.write(b"\n")
                trio.run(until, lambda: all(map(is_stopped, servers)))
            os.killpg(harness.pid, signal.SIGKILL)
            assert all(select.select([handle], [], [], PATIENCE_S)[0] for handle in handles)
        finally:
            for handle in handles:
                with suppress(ProcessLookupError):
                    _system_call(SYS_PIDFD_SEND_SIGNAL, handle, signal.SIGKILL, 0, 0)
                os.close(handle)


async def run_until_exit(node):
    with suppress(NodeFailed):
        await node.start()
    await until(lambda: node.has_exited)
    node.note_crash()


async def test_reopening_the_standard_streams_keeps_the_log_of_every_start(tmp_path):
    script = "echo a; echo b > /dev/stderr; echo c > /dev/stdout; echo d | tee /proc/self/fd/2; echo e >&2"
    node = SupervisedNode(1, tmp_path / "log", lambda: [["sh", "-c", script]])
    for _ in range(2):
        await run_until_exit(node)
    assert node.log_path.read_text().split() == 2 * ["a", "b", "c", "d", "d", "e"]


async def test_output_that_exceeds_a_pipe_is_complete_when_the_exit_is_reported(tmp_path):
    node = SupervisedNode(1, tmp_path / "log", lambda: [["seq", "200000"]])
    await run_until_exit(node)
    assert node.log_path.read_text().split() == [str(n) for n in range(1, 200_001)]
    assert str(node.crashed).endswith("200000")


@pytest.mark.parametrize(
    ("script", "is_explained"), [("setsid sleep 100 &", True), ("sleep 100 & exit 1", False), ("true", False)]
)
async def test_error_says_if_the_command_has_daemonized(tmp_path, script, is_explained):
    node = SupervisedNode(1, tmp_path / "log", lambda: [["sh", "-c", script]])
    await run_until_exit(node)
    assert "exited unexpectedly" in str(node.crashed)
    assert ("a wrapper that stays" in str(node.crashed)) == is_explained


CARELESS_CALLER = """
import pathlib, signal, sys, trio
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk

for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
    signal.signal(number, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())

async def main(folder):
    command = ["grep", "-E", "^Sig(Ign|Blk)", "/proc/self/status", "absent", "-hs"]  # exits with 2
    for way in ("reaper", "alone", "traced"):
        node = SupervisedNode(1, folder / way, lambda: [command], directory=folder, graceful=way == "alone")
        if way == "traced":
            node.traced_disk = TracedDisk(TracerSettings(folder, folder / "disk", loses_unsynced=False))
        for start in range(2):
            await node._spawn()
            while not node.has_exited:
                await trio.sleep(0.01)
            node.note_crash()
            print(node.exit_code, *node.log_tail().split())

trio.run(main, pathlib.Path(sys.argv[1]))
"""


def test_nodes_have_default_signals_and_exit_codes_whatever_the_caller_ignores_or_blocks(tmp_path):
    command = [sys.executable, "-P", "-c", CARELESS_CALLER, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=True)

    # The C library reserves two signals, and lets no program change them. `make` leaves one of those ignored.
    usable = sum(1 << (number - 1) for number in signal.valid_signals())
    rows = [line.split() for line in done.stdout.splitlines()]
    assert [(code, int(blocked, 16), int(ignored, 16) & usable) for code, _, blocked, _, ignored in rows] == [
        ("2", 0, 0)
    ] * 6
