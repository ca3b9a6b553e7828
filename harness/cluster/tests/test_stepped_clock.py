"""Clock steps affect running programs, and programs that bypass the library are reported."""

import json
import os
import shutil
import subprocess
import sys
import time
from types import SimpleNamespace

import pytest
import trio

from harness.cluster.fault_interface import FaultUnsupported
from harness.cluster.ld_preload import SteppedClock, merge_environments
from harness.cluster.node import SupervisedCluster
from harness.cluster.vdso import GO_MARK
from harness.faults.clock_step import STEPS_S
from harness.faults.family import FaultPlan, Target
from harness.faults.registry import FAMILIES
from harness.systems import System
from harness.systems.cluster import prepare

NEAR_S = 20
"""Far less than the steps below, far more than a question takes."""

TELLS_THE_TIME = """
import json, socket, sys, time
with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as listener:
    while True:
        with listener.accept()[0] as connection:
            connection.sendall(json.dumps([time.time(), time.monotonic()]).encode())
"""


class Clocks(System):
    """Nodes that report their wall-clock time."""

    ports = ("client",)

    def commands(self, site):
        return [[sys.executable, "-P", "-c", TELLS_THE_TIME, str(site.bind["client"])]]

    def is_healthy(self, sites): ...

    def leader(self, sites): ...

    def connect(self, site): ...

    def ask(self, connection, f, key, value): ...


async def offsets(site):
    """By how much the clocks of a node differ from those here: the wall clock and the monotonic one."""
    with trio.fail_after(60):
        while True:
            try:
                stream = await trio.open_tcp_stream("127.0.0.1", site.bind["client"])
                break
            except OSError:
                await trio.sleep(0.05)
        async with stream:
            wall, monotonic = json.loads(b"".join([part async for part in stream]))
    return wall - time.time(), monotonic - time.monotonic()


@pytest.mark.long
async def test_a_fault_steps_the_clocks_of_its_nodes_and_restores_them(tmp_path):
    (tmp_path / "nodes").mkdir()
    cluster = await prepare(Clocks(), tmp_path, 2, lose_unsynced=True, step_clocks=True)
    sites, target = cluster.sites, Target(cluster, lambda: 2)

    def plan(step_s):
        return FaultPlan(STEPS_S.index(step_s), 0, 0, "clock-step", "one", "leader", 1, (1, 2), reset=False)

    ahead, back = (FAMILIES["clock-step"].prepare(plan(step_s), target) for step_s in (3600, -60))
    assert ahead.description == "the clock of node 2 (leader) jumps 3600 s ahead"
    assert back.description == "the clock of node 2 (leader) jumps 60 s back"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        try:
            await cluster.start()
            assert await offsets(sites[2]) == pytest.approx((0, 0), abs=NEAR_S)
            await ahead.start()
            assert await offsets(sites[2]) == pytest.approx((3600, 0), abs=NEAR_S)
            assert await offsets(sites[1]) == pytest.approx((0, 0), abs=NEAR_S)
            await back.start()
            await cluster.nodes[2].kill()
            await cluster.nodes[2].start()
            assert await offsets(sites[2]) == pytest.approx((3540, 0), abs=NEAR_S)
            await ahead.heal()
            assert await offsets(sites[2]) == pytest.approx((-60, 0), abs=NEAR_S)
            await back.heal()
            assert await offsets(sites[2]) == pytest.approx((0, 0), abs=NEAR_S)
            assert cluster.nodes[2].clock.bypass_reason([cluster.nodes[2].pids[0]]) == ""
        finally:
            await cluster.stop()
            nursery.cancel_scope.cancel()
    assert {path.name for path in (tmp_path / "nodes").iterdir()} == {"1", "1.log", "2", "2.log"}


def test_libraries_of_several_faults_are_all_loaded():
    assert merge_environments({"LD_PRELOAD": "a.so", "x": "1"}, {"LD_PRELOAD": "b.so"}) == {
        "LD_PRELOAD": "b.so:a.so",
        "x": "1",
    }
    assert merge_environments({"x": "1"}, {"y": "2"}) == {"x": "1", "y": "2"}


@pytest.mark.long
async def test_a_run_refuses_to_step_clocks_that_its_system_does_not_read(tmp_path):
    clock = SteppedClock(tmp_path / "1.clock", tmp_path / "none.so")
    without_library = SimpleNamespace(pid=os.getpid())
    node = SimpleNamespace(traced_disk=None, clock=clock, all_pids=lambda: [without_library.pid])
    with pytest.raises(
        FaultUnsupported, match=r"--faults clock-step is not supported .* node 1: \S+ did not load the preloaded"
    ):
        await SupervisedCluster({1: node}).check_fault_support()


WAITS = """
import ctypes, time
class Timespec(ctypes.Structure):
    _fields_ = [("s", ctypes.c_long), ("ns", ctypes.c_long)]
soon = Timespec(int(time.time()) + 1, 0)
libc, words = ctypes.CDLL(None), [ctypes.create_string_buffer(64) for _ in range(3)]
libc.sem_init(words[0], 0, 0)
print(libc.sem_timedwait(words[0], ctypes.byref(soon)))
libc.pthread_mutex_lock(words[1])
print(libc.pthread_mutex_timedlock(words[1], ctypes.byref(soon)))
print(libc.pthread_cond_timedwait(words[2], words[1], ctypes.byref(soon)))
"""


@pytest.mark.long
def test_a_wait_until_a_time_of_day_ends_when_the_stepped_clock_shows_it(tmp_path):
    clock = SteppedClock(tmp_path / "1.clock", SteppedClock.compile_library(tmp_path))
    clock.step(86400)
    command = [sys.executable, "-P", "-c", WAITS]
    done = subprocess.run(command, env=os.environ | clock.environment, capture_output=True, timeout=120, check=True)
    timed_out = 110
    assert list(map(int, done.stdout.split())) == [-1, timed_out, timed_out]


@pytest.mark.long
def test_a_program_that_does_not_see_the_steps_is_named(tmp_path):
    clock = SteppedClock(tmp_path / "1.clock", SteppedClock.compile_library(tmp_path))
    in_go = tmp_path / "in-go"
    shutil.copy(shutil.which("sleep"), in_go)
    with in_go.open("ab") as file:
        file.write(GO_MARK)
    for command, environment, output in (
        ("sleep", {}, "sleep did not load the preloaded library"),
        (in_go, clock.environment, "in-go is written in Go"),
    ):
        with subprocess.Popen([command, "1000"], env=os.environ | environment) as program:
            try:
                assert output in clock.bypass_reason([program.pid])
            finally:
                program.kill()


def test_without_a_compiler_the_advice_is_to_install_one(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FaultUnsupported, match="install gcc"):
        SteppedClock.compile_library(tmp_path)
