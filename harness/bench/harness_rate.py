"""Benchmarks ``telegraft harness run`` at full rate: operations per second, and the harness's CPU time for each.

A run is measured from outside, by the growth of its history, so that every release is measured in the same way.
"""

import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.bench import etcd_machines
from telegraft.harness.bench.framework import (
    OUTPUT_TAIL,
    BenchmarkError,
    Figure,
    InputError,
    Log,
    interleave,
    launch,
    python,
)
from telegraft.harness.cluster.machine_load import process_cpu_s
from telegraft.harness.cluster.machines.private_network import describe_obstacle

OURS = "ours"
BASELINE = "baseline"
FORWARDER = "forwarder"

FORWARDER_TARGET = 1.2
"""The most CPU time per operation with a network for each node, relative to that with proxies."""

TARGETS = {"etcd": 2.0, "chat": None}
"""By system: our minimum rate relative to a baseline whose adapters use httpx2, such as release 0.5."""

LOAD = ("--nodes=3", "--clients=32", "--rate=1000", "--faults=none", "--seed=1", "--no-report")

WARM_UP_S = 1.0
SLACK_S = 1.0
"""How long the workload continues after the measurement."""

POLL_S = 0.1

SUCCESS = b'"type":"ok"'


class Sample(NamedTuple):
    per_s: float
    cpu_us: float  # of the harness's process, per operation


def figures(
    systems: Sequence[str], baseline: Path | None, directory: Path | None, *, seconds: float, rounds: int, log: Log
) -> Iterator[Figure]:
    """Yield our results for each system, and their ratios to those of ``baseline``. Raises ``BenchmarkError``."""
    if unknown := set(systems) - TARGETS.keys():
        raise InputError(f"unknown system {min(unknown)!r}; expected any of {', '.join(TARGETS)}")
    programs = {OURS: python("-m", "telegraft.impl")}
    if baseline is not None:
        programs[BASELINE] = ["env", "-u", "PYTHONPATH", str(baseline.absolute())]  # it may lead to our code

    def run_once(system: str, program: str) -> Sample:
        adapter = etcd_machines.__file__ if program == FORWARDER else system
        with tempfile.TemporaryDirectory(prefix="telegraft-bench-", dir=directory) as folder:
            sample = measure(programs.get(program, programs[OURS]), adapter, Path(folder), seconds)
        log(f"{system}, {program}: {sample.per_s:,.0f} operations/s, {sample.cpu_us:,.0f} µs of CPU time each")
        return sample

    for system in systems:
        compared = list(programs)
        if system == "etcd":
            if obstacle := describe_obstacle():
                log(f"the forwarder is not measured: {obstacle}")
            else:
                compared.append(FORWARDER)
        yield from comparison(system, interleave(compared, partial(run_once, system), rounds))


def measure(program: Sequence[str], system: str, folder: Path, seconds: float) -> Sample:
    """Measure ``seconds`` of one run. Raise ``BenchmarkError`` unless it is valid."""
    options = [f"--system={system}", f"--duration={WARM_UP_S + seconds + SLACK_S}", f"--out={folder}"]

    with launch([*program, "harness", "run", *LOAD, *options], stderr=subprocess.STDOUT) as process:
        sample = _observe(process, folder, seconds)
        output, _ = process.communicate()  # a run limits its own time
    if process.returncode != 0 or sample is None:
        raise BenchmarkError(f"cannot measure {system}; exit code {process.returncode}: {output[-OUTPUT_TAIL:]}")
    return sample


def _observe(process: subprocess.Popen[str], folder: Path, seconds: float) -> Sample | None:
    """Wait until operations succeed, and measure them. Return None if none does."""
    while not (histories := [file for file in folder.glob("*/*/history.jsonl") if SUCCESS in file.read_bytes()]):
        if process.poll() is not None:
            return None
        time.sleep(POLL_S)
    history = histories[0]  # the other path leads to it through a link
    time.sleep(WARM_UP_S)

    def read_counters() -> tuple[float, int, float]:
        return time.perf_counter(), history.stat().st_size, process_cpu_s(process.pid) or float("nan")

    start_s, start_bytes, start_cpu_s = read_counters()
    time.sleep(seconds)
    end_s, end_bytes, end_cpu_s = read_counters()

    operations = history.read_bytes().count(SUCCESS, start_bytes, end_bytes)
    if not operations:
        return None
    return Sample(operations / (end_s - start_s), (end_cpu_s - start_cpu_s) / operations * 1e6)


def comparison(system: str, samples: Mapping[str, Sequence[Sample]]) -> Iterator[Figure]:
    """Yield our medians, and their ratios to those of the baseline."""
    per_s = {program: statistics.median(run.per_s for run in runs) for program, runs in samples.items()}
    cpu_us = {program: statistics.median(run.cpu_us for run in runs) for program, runs in samples.items()}

    yield Figure(f"{system}, rate", per_s[OURS], "operations/s", "at least")
    yield Figure(f"{system}, harness CPU time per operation", cpu_us[OURS], "µs")
    if FORWARDER in samples:
        detail = f"{FORWARDER}: {cpu_us[FORWARDER]:,.0f} µs, {per_s[FORWARDER]:,.0f} operations/s"
        ratio = cpu_us[FORWARDER] / cpu_us[OURS]
        yield Figure(f"{system}, CPU time, {FORWARDER} / proxies", ratio, "", target=FORWARDER_TARGET, detail=detail)
    if BASELINE in samples:
        detail = f"{BASELINE}: {per_s[BASELINE]:,.0f} operations/s"
        ratio = per_s[OURS] / per_s[BASELINE]
        yield Figure(f"{system}, rate, ours / {BASELINE}", ratio, "", "at least", TARGETS[system], detail)
        detail = f"{BASELINE}: {cpu_us[BASELINE]:,.0f} µs"
        yield Figure(f"{system}, CPU time, ours / {BASELINE}", cpu_us[OURS] / cpu_us[BASELINE], "", detail=detail)
