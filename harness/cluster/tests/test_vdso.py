"""Clock steps reach Go programs. A C program with Go's mark stands in for them where Go is not installed."""

import os
import platform
import shutil
import subprocess
import sys
import time
from contextlib import asynccontextmanager, closing
from functools import partial

import pytest
import trio

from telegraft.harness.cluster import vdso
from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.ld_preload import SteppedClock
from telegraft.harness.cluster.machines.image import unpack
from telegraft.harness.cluster.machines.tests.local_images import programs, save_image
from telegraft.harness.cluster.machines.tests.test_node_root import Node, as_ordinary_user
from telegraft.harness.cluster.tests.test_stepped_clock import Clocks
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.systems.clusters.system_cluster import prepare

pytestmark = [pytest.mark.long, pytest.mark.skipif(platform.machine() != "x86_64", reason="needs x86-64")]

HOUR_S = 3600

# Each program keeps printing its monotonic time, followed by the time of day from several sources.
MARKED = r"""
#include <stdio.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
const char mark[] = "\xff Go buildinf:";
int main(int count, char **arguments) {
    if (count > 1 && fork())
        pause();
    for (;; usleep(10000)) {
        struct timespec monotonic, exact, coarse;
        struct timeval day;
        time_t stored;
        clock_gettime(CLOCK_MONOTONIC, &monotonic);
        clock_gettime(CLOCK_REALTIME, &exact);
        clock_gettime(CLOCK_REALTIME_COARSE, &coarse);
        gettimeofday(&day, NULL);
        time(&stored);
        dprintf(1, "%ld %ld %ld %ld %ld %ld\n", monotonic.tv_sec, exact.tv_sec, coarse.tv_sec, day.tv_sec, stored,
                time(NULL));
    }
}
"""

GO = """package main
%s
import ("os"; "strconv"; "syscall"; "time")
func main() {
    began := time.Now()
    base, _ := strconv.ParseFloat(os.Args[1], 64)
    for ; ; time.Sleep(10 * time.Millisecond) {
        var day syscall.Timeval
        syscall.Gettimeofday(&day)
        println(int(base + time.Since(began).Seconds()), time.Now().Unix(), day.Sec, %s)
    }
}
"""


def compile_marked(folder, *flags):
    subprocess.run(["gcc", "-xc", "-", "-o", folder / "program", *flags], input=MARKED, text=True, check=True)
    return folder / "program"


@asynccontextmanager
async def running(folder, command, **options):
    class Program(Clocks):
        def commands(self, site):
            return [command]

    cluster = await prepare(Program(), folder, 1, step_clocks=True, **options)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        try:
            await cluster.start()
            await fresh_line(cluster.nodes[1])
            yield cluster
        finally:
            await cluster.stop()
            nursery.cancel_scope.cancel()


async def fresh_line(node):
    """Return a line that the node has begun after this call."""
    known = node.log_path.read_text().count("\n")
    with trio.fail_after(60):
        while len(lines := node.log_path.read_text().split("\n")) < known + 3:
            assert not node.has_exited, node.log_tail()
            await trio.sleep(0.01)
    return lines[-2]


async def hours_ahead(node):
    return hours_in(await fresh_line(node))


def hours_in(line):
    monotonic, *walls = map(int, line.split())
    assert abs(monotonic - time.monotonic()) < HOUR_S / 2
    return {round((wall - time.time()) / HOUR_S) for wall in walls}


async def check_steps(folder, command, **options):
    async with running(folder, command, **options) as cluster:
        node = cluster.nodes[1]
        assert await hours_ahead(node) == {0}
        node.clock.step(HOUR_S)
        assert await hours_ahead(node) == {1}

        await node.kill()
        node.clock.step(-3 * HOUR_S)
        await node.start()
        assert await hours_ahead(node) == {-2}
        node.clock.step(2 * HOUR_S)
        assert await hours_ahead(node) == {0}
        await cluster.check_fault_support()


@pytest.mark.parametrize(("flag", "lose_power"), [("-static", False), ("-pie", True)])
async def test_a_forked_program_below_a_script_is_shifted_once(flag, lose_power, tmp_path):
    program = compile_marked(tmp_path, flag)
    await check_steps(tmp_path, ["sh", "-c", '"$0" fork; exit', program], lose_power=lose_power)


@pytest.mark.skipif(not shutil.which("go"), reason="needs Go: apt install golang-go")
@pytest.mark.parametrize("cgo", ["0", "1"])
async def test_a_go_program_is_shifted_once(cgo, tmp_path):
    parts = ('// #include <time.h>\nimport "C"', "C.time(nil)") if cgo == "1" else ("", "")
    (tmp_path / "main.go").write_text(GO % parts)
    await trio.run_process(["go", "build", "main.go"], cwd=tmp_path, env=os.environ | {"CGO_ENABLED": cgo})
    await check_steps(tmp_path, [tmp_path / "main", time.monotonic()])


@pytest.mark.parametrize("flag", ["-static", "-pie"])
@as_ordinary_user
def test_a_program_is_shifted_in_an_image_and_a_nested_user_namespace(flag, tmp_path):
    program = compile_marked(tmp_path, flag)
    image = unpack(save_image(tmp_path / "image.tar", [programs("sh")]), tmp_path / "image")
    pids = []
    clock = SteppedClock(tmp_path / "clock", SteppedClock.compile_library(tmp_path), lambda: pids)
    node = Node(tmp_path, image, user="70", shared=[program, *clock.files])
    node.root.environment |= clock.environment
    settings = TracerSettings(node.home, tmp_path / "disk", clock_file=tmp_path / "clock")

    clock.step(HOUR_S)
    with closing(TracedDisk(settings)) as disk:
        disk.begin()
        process = disk.spawn(partial(node.start, f"exec {program}"))
        pids.append(process.pid)
        assert hours_in(process.stdout.readline()) == {1}
        clock.step(HOUR_S)
        assert any(hours_in(process.stdout.readline()) == {2} for _ in range(2000))
        assert clock.bypass_reason(pids) == ""
    process.communicate()


async def test_an_untraced_go_program_is_reported(tmp_path):
    async with running(tmp_path, [compile_marked(tmp_path)], avoid_tracer=True) as cluster:
        with pytest.raises(FaultUnsupported, match="program is written in Go, and needs a tracer"):
            await cluster.check_fault_support()


async def test_a_go_library_in_another_program_is_reported(tmp_path):
    library = compile_marked(tmp_path, "-shared", "-fPIC")
    command = [sys.executable, "-P", "-c", "import ctypes, sys; ctypes.CDLL(sys.argv[1]).main(0)", library]
    async with running(tmp_path, command) as cluster:
        with pytest.raises(FaultUnsupported, match="has loaded program, whose Go code"):
            await cluster.check_fault_support()


async def test_a_program_that_could_not_be_patched_is_reported_after_its_exit(tmp_path):
    async with running(tmp_path, [compile_marked(tmp_path)]) as cluster:
        node = cluster.nodes[1]
        await node.kill()
        node.clock.remove()
        await node.start()
        await fresh_line(node)
        await node.kill()
        with pytest.raises(FaultUnsupported, match="the clock of program cannot be shifted"):
            await cluster.check_fault_support()


@pytest.mark.parametrize("architecture", [(1, 3), (1, 62), (2, 183)], ids=["i386", "x32", "aarch64"])
def test_another_architecture_is_refused(architecture):
    with pytest.raises(OSError, match="not an x86-64 program"):
        vdso._patched(vdso.HEADER.pack(*architecture, 0, 0), bytes(8))
