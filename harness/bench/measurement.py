"""Shared measurement tools: interleaved rounds, timers, and the launcher for child processes.

Measurements that are compared are interleaved: each round runs every case once, and medians are compared. A temporary
slowdown of the machine then affects all cases alike.
"""

from __future__ import annotations

import gc
import os
import resource
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple, TypeAlias, TypeVar

from impl.runtime.shutdown import ending_with_this_process

Case = TypeVar("Case", bound=Hashable)
Sample = TypeVar("Sample")

Log: TypeAlias = Callable[[str], None]
"""Receives a line of progress."""

OUTPUT_TAIL = 500
"""Characters of a failed process's output that an error message quotes."""


class BenchmarkError(Exception):
    """A measurement failed, or produced a wrong result that makes its time meaningless. Exit code 1."""


class InputError(BenchmarkError):
    """A file or program that a benchmark needs is missing or invalid. Exit code 2."""


def interleave(cases: Iterable[Case], measure: Callable[[Case], Sample], rounds: int) -> dict[Case, list[Sample]]:
    """Measure each case once per round, and return the samples by case."""
    samples: dict[Case, list[Sample]] = {case: [] for case in cases}
    for _ in range(rounds):
        for case, taken in samples.items():
            taken.append(measure(case))
    return samples


def medians(cases: Iterable[Case], measure: Callable[[Case], float], rounds: int) -> dict[Case, float]:
    """Measure each case once per round, and return the median by case."""
    return {case: statistics.median(taken) for case, taken in interleave(cases, measure, rounds).items()}


def timed(call: Callable[[], Sample], clock: Callable[[], float] = time.perf_counter) -> tuple[float, Sample]:
    """Collect garbage, then return the seconds that ``call`` takes on ``clock``, and its result."""
    gc.collect()
    start_s = clock()
    result = call()
    return clock() - start_s, result


def peak_rss_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


class Finished(NamedTuple):
    """The output of a child process, its wall time, and its CPU time on all cores."""

    stdout: str
    seconds: float
    cpu_s: float


def python(*arguments: str) -> list[str]:
    """Return the command that runs this interpreter without the current folder on its import path."""
    return [sys.executable, "-P", *arguments]


@contextmanager
def launch(
    command: Sequence[str], cwd: Path | None = None, env: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[str]]:
    """Start a process with piped output and extra ``env``. It is killed when the block or this process ends."""
    with subprocess.Popen(
        command,
        cwd=cwd,
        env={**os.environ, **(env or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        errors="replace",
        preexec_fn=ending_with_this_process(),
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def run(
    name: str,
    command: Sequence[str],
    *,
    timeout_s: float | None = None,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
) -> Finished:
    """Run a process to its end. Raise ``BenchmarkError``, calling it ``name``, unless it exits with 0 in time."""
    start_s, start_cpu_s = time.perf_counter(), _children_cpu_s()
    try:
        with launch(command, cwd, env) as process:
            stdout, stderr = process.communicate(timeout=timeout_s)
    except subprocess.TimeoutExpired:
        raise BenchmarkError(f"{name} did not finish within {timeout_s:g} s") from None
    except OSError as error:
        raise BenchmarkError(f"cannot run {name}: {error}") from None
    if process.returncode != 0:
        raise BenchmarkError(f"{name} exited with {process.returncode}: {(stdout + stderr).strip()[-OUTPUT_TAIL:]}")
    return Finished(stdout, time.perf_counter() - start_s, _children_cpu_s() - start_cpu_s)


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
