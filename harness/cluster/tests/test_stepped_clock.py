"""Clock steps affect running programs, and programs that bypass the library are reported."""

import json
import os
import shutil
import subprocess
import sys
import time
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.ld_preload import SteppedClock, merge_environments
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.cluster.vdso import GO_MARK
from telegraft.harness.faults.families.clock_step import STEPS_S
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.systems import System
from telegraft.harness.systems.clusters.system_cluster import prepare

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
    node = SimpleNamespace(label="node 1", traced_disk=None, clock=clock, all_pids=lambda: [without_library.pid])
    with pytest.raises(
        FaultUnsupported, match=r"--faults clock-step is not supported .* node 1: \S+ did not load the preloaded"
    ):
        await SupervisedCluster({1: node}).check_fault_support()


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return SteppedClock.compile_library(tmp_path_factory.mktemp("library"))


def build(output, source, *flags):
    command = ["gcc", "-w", "-o", output, "-x", "c", "-", *flags, "-pthread", "-lrt", "-ldl"]
    subprocess.run(command, input=source, text=True, check=True)
    return str(output)


def output_of(command, environment):
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=True).stdout


@pytest.mark.long
def test_every_wait_ends_when_its_own_clock_shows_the_deadline(library, tmp_path):
    program = build(tmp_path / "waits", Path(__file__).with_name("timed_waits.c").read_text())
    clock = SteppedClock(tmp_path / "1.clock", library)
    for step_s in (3600, -7200):
        clock.step(step_s)
        outcomes = dict(line.split() for line in output_of([program], clock.environment).splitlines())
        assert {name: outcome for name, outcome in outcomes.items() if outcome != "punctual"} == {}
        assert len(outcomes) == 43


TWO_VERSIONS = """
int oldest(void) { return 1; }
int newest(void) { return 2; }
__asm__(".symver oldest, NAME@OLD");
__asm__(".symver newest, NAME@@NEW");
"""

OLD_DLSYM = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <string.h>
void *old_dlsym(void *handle, const char *name) {
    return handle == RTLD_NEXT && !strcmp(name, "NAME") ? dlvsym(handle, name, "OLD") : dlsym(handle, name);
}
"""
"""Finds the oldest version of the next symbol, as glibc did before 2.36."""

CALLS = 'int NAME(); long zeros[9]; int main(void) { printf("%d", NAME(zeros, 0L, zeros, 0L)); }'


@pytest.mark.long
@pytest.mark.parametrize("name", ["pthread_cond_timedwait", "timer_settime"])
def test_a_wrapper_calls_the_default_version_in_the_next_preloaded_library(name, tmp_path):
    (tmp_path / "versions").write_text(f"OLD {{ {name}; }}; NEW {{ {name}; }} OLD;")
    shared = ["-shared", "-fPIC"]
    versions = f"-Wl,--version-script={tmp_path}/versions"
    later = build(tmp_path / "later.so", TWO_VERSIONS.replace("NAME", name), *shared, versions)

    source = (files("telegraft.harness.cluster") / "stepped_clock.c").read_text()
    with_old_dlsym = f"{OLD_DLSYM.replace('NAME', name)}#define dlsym old_dlsym\n{source}"
    clock = SteppedClock(tmp_path / "1.clock", Path(build(tmp_path / "clock.so", with_old_dlsym, *shared)))

    program = build(tmp_path / "calls", f"#include <stdio.h>\n{CALLS.replace('NAME', name)}")
    assert output_of([program], merge_environments({"LD_PRELOAD": later}, clock.environment)) == "2"


CALLS_EARLY = """
#include <errno.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
__attribute__((constructor)) static void early(void) {
    struct timespec now = {0};
    int has_failed = syscall(SYS_close, -1) == -1 && errno == EBADF;
    int has_time = clock_gettime(CLOCK_REALTIME, &now) == 0 && now.tv_sec > 0;
    int has_slept = clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &now, NULL) == 0;
    dprintf(1, "%d %d %d", has_failed, has_time, has_slept);
}
"""


@pytest.mark.long
def test_wrappers_work_before_their_constructors_have_run(library, tmp_path):
    early = build(tmp_path / "early.so", CALLS_EARLY, "-shared", "-fPIC")
    environment = merge_environments({"LD_PRELOAD": early}, SteppedClock(tmp_path / "1.clock", library).environment)
    assert output_of([shutil.which("true")], environment) == "1 1 1"


@pytest.mark.long
def test_a_program_that_does_not_see_the_steps_is_named(library, tmp_path):
    clock = SteppedClock(tmp_path / "1.clock", library)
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
