"""Memory and CPU time show whether a member is at work."""

import subprocess
import sys

import pytest

from telegraft.harness.cluster import process_usage
from telegraft.harness.cluster.machine_load import CpuTimes
from telegraft.harness.cluster.process_usage import Usage


def test_memory_counts_above_its_peak(monkeypatch):
    sizes = iter([50, 20, 50, 52])
    monkeypatch.setattr(process_usage, "_resident_bytes", lambda pid: next(sizes) << 20)
    usage = Usage()
    assert [usage.has_grown([1]) for _ in range(4)] == [True, False, False, True]


@pytest.mark.parametrize(
    ("cpu_s", "living", "is_busy"),
    [
        (0.5, CpuTimes(0.5, 0), False),
        (5, CpuTimes(5, 0), True),
        (1, CpuTimes(1, 9), True),  # it never sleeps
        (0.1, CpuTimes(0.1, 5), False),  # it polls on a busy machine
        (1, CpuTimes(0.1, 0.9), True),  # its children do most of the work
    ],
)
def test_cpu_time_counts_above_a_share_of_the_time_outside_the_run_queue(cpu_s, living, is_busy, monkeypatch):
    clock = iter([0, 10, 20])
    monkeypatch.setattr(process_usage, "_cpu_s", lambda pid: cpu_s)
    monkeypatch.setattr(process_usage, "_thread_times", lambda pid: [(pid, living)])
    monkeypatch.setattr(process_usage, "time", type("Clock", (), {"monotonic": lambda: next(clock)}))
    usage = Usage()
    assert [usage.is_busy([1]) for _ in range(2)] == [is_busy, False]


@pytest.mark.long
def test_cpu_time_of_a_process_includes_its_ended_children():
    command = ["sh", "-c", '"$0" -S -c "$1"; echo; read line', sys.executable]
    work = "import time\nwhile time.process_time() < 0.1: pass"
    with subprocess.Popen([*command, work], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        assert process_usage._cpu_s(shell.pid) > 0.05
        assert [thread.name for thread, _ in process_usage._thread_times(shell.pid)] == [str(shell.pid)]
