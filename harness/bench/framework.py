"""Tools shared by all benchmarks: interleaved rounds, timers, child processes, results with targets, and tables.

Measurements that are compared are interleaved: each round runs every case once, and medians are compared. A temporary
slowdown of the machine then affects all cases alike.
"""

import gc
import math
import os
import resource
import selectors
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec
import rich.table
from rich.console import Console
from rich.text import Text

from telegraft.impl.runtime.processes.shutdown import parent_death_hook

Log: TypeAlias = Callable[[str], None]
"""Receives a line of progress."""

OUTPUT_TAIL = 500
"""Characters of a failed process's output that an error message quotes."""

MAX_OUTPUT_BYTES = 64 * 1024 * 1024
"""A process that prints more to one stream is killed."""

READ_BYTES = 64 * 1024

EXIT_POLL_S = 0.0001
"""Short, because it adds to the measured time of a process."""

MAXRSS_BYTES = 1 if sys.platform == "darwin" else 1024
"""The unit of ``ru_maxrss``."""


class BenchmarkError(Exception):
    """A measurement failed, or produced a wrong result that makes its time meaningless. Exit code 1."""

    outcome = "failed"  # stands in a table in place of the figure


class Refused(BenchmarkError):
    """The measured system answered with an error."""

    outcome = "refused"


class TimedOut(BenchmarkError):
    """The measured system did not finish in time."""

    outcome = "timeout"


class InputError(BenchmarkError):
    """A file or program that a benchmark needs is missing or invalid. Exit code 2."""


def interleave[Case: Hashable, Sample](
    cases: Iterable[Case], measure: Callable[[Case], Sample], rounds: int
) -> dict[Case, list[Sample]]:
    """Measure each case once per round, and return a mapping from each case to its samples."""
    samples: dict[Case, list[Sample]] = {case: [] for case in cases}
    for _ in range(rounds):
        for case, taken in samples.items():
            taken.append(measure(case))
    return samples


def medians[Case: Hashable](cases: Iterable[Case], measure: Callable[[Case], float], rounds: int) -> dict[Case, float]:
    """Measure each case once per round, and return a mapping from each case to the median of its samples."""
    return {case: statistics.median(taken) for case, taken in interleave(cases, measure, rounds).items()}


def timed[Sample](call: Callable[[], Sample], clock: Callable[[], float] = time.perf_counter) -> tuple[float, Sample]:
    """Collect garbage, then return the seconds that ``call`` takes on ``clock``, and its result."""
    gc.collect()
    start_s = clock()
    result = call()
    return clock() - start_s, result


def peak_rss_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * MAXRSS_BYTES


class ProcessResult(NamedTuple):
    """The output of a child process, its wall time, and its CPU time on all cores."""

    stdout: str
    seconds: float
    cpu_s: float


def python(*arguments: str) -> list[str]:
    """Return the command that runs this interpreter without the current folder on its import path."""
    return [sys.executable, "-P", *arguments]


@contextmanager
def launch(
    command: Sequence[str],
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    stderr: int = subprocess.PIPE,
    stdin: int = subprocess.DEVNULL,
) -> Iterator[subprocess.Popen[str]]:
    """Start a process with piped output and extra ``env``. It is killed when the block or this process ends."""
    with subprocess.Popen(
        command,
        cwd=cwd,
        env={**os.environ, **(env or {})},
        stdin=stdin,
        stdout=subprocess.PIPE,
        stderr=stderr,
        errors="replace",
        preexec_fn=parent_death_hook(),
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
) -> ProcessResult:
    """Run a process to its end. Raise ``BenchmarkError``, which mentions ``name``, unless it exits with 0 in time."""
    start_s = time.perf_counter()
    with _named_failures(name, timeout_s), launch(command, cwd, env) as process:
        (stdout, stderr), usage = _finish(name, process, timeout_s)
        seconds = time.perf_counter() - start_s

    if process.returncode != 0:
        raise BenchmarkError(f"{name} {_ending(process.returncode)}: {output_tail(stdout + stderr)}")
    return ProcessResult(stdout, seconds, usage.ru_utime + usage.ru_stime)


class Usage(NamedTuple):
    """Both output streams of a child process, its elapsed and CPU time, and its peak RSS."""

    output: str
    seconds: float
    cpu_s: float
    peak_bytes: int  # at least the RSS of this process, from which the child was forked


def run_measured(name: str, command: Sequence[str], exit_code: int = 0, timeout_s: float | None = None) -> Usage:
    """Run a process to its end. Raise ``BenchmarkError`` unless it exits with ``exit_code`` in time."""
    start_s = time.perf_counter()
    with _named_failures(name, timeout_s), launch(command, stderr=subprocess.STDOUT) as process:
        (output,), usage = _finish(name, process, timeout_s)
        seconds = time.perf_counter() - start_s

    if process.returncode != exit_code:
        expected = f", not {exit_code}" if process.returncode >= 0 else ""
        raise BenchmarkError(f"{name} {_ending(process.returncode)}{expected}: {output_tail(output)}")
    return Usage(output, seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * MAXRSS_BYTES)


def output_tail(output: str) -> str:
    """Return the end of a process's output, for an error message."""
    return output.strip()[-OUTPUT_TAIL:] or "(no output)"


def reported_seconds(text: str) -> float:
    """Parse a time that another program has printed. Raises ``ValueError``."""
    seconds = float(text)
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{text} is not a duration")
    return max(seconds, 1e-6)  # ratios divide by it


def _ending(returncode: int) -> str:
    return f"was killed by signal {-returncode}" if returncode < 0 else f"exited with {returncode}"


@contextmanager
def _named_failures(name: str, timeout_s: float | None) -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise BenchmarkError(f"{name} did not finish within {timeout_s:g} s") from None
    except OSError as error:
        raise BenchmarkError(f"cannot run {name}: {error}") from None


def _finish(
    name: str, process: subprocess.Popen[str], timeout_s: float | None
) -> tuple[list[str], resource.struct_rusage]:
    """Wait for a process, and return the text of each of its pipes and its resource usage. Raises ``TimeoutError``.

    ``Popen.communicate`` would discard the peak RSS, and collect any amount of output.
    """
    deadline_s = math.inf if timeout_s is None else time.monotonic() + timeout_s
    outputs = _read_pipes(name, process, deadline_s)

    # A process can close its pipes and keep running.
    while time.monotonic() < deadline_s:
        pid, status, usage = os.wait4(process.pid, os.WNOHANG)
        if pid:
            process.returncode = os.waitstatus_to_exitcode(status)
            return outputs, usage
        time.sleep(EXIT_POLL_S)
    raise TimeoutError


def _read_pipes(name: str, process: subprocess.Popen[str], deadline_s: float) -> list[str]:
    outputs = {pipe.fileno(): bytearray() for pipe in (process.stdout, process.stderr) if pipe is not None}
    with selectors.DefaultSelector() as selector:
        for descriptor in outputs:
            selector.register(descriptor, selectors.EVENT_READ)

        while selector.get_map():
            left_s = deadline_s - time.monotonic()
            if left_s <= 0:
                raise TimeoutError
            for key, _ in selector.select(None if left_s == math.inf else left_s):
                chunk = os.read(key.fd, READ_BYTES)
                if not chunk:
                    selector.unregister(key.fd)
                outputs[key.fd] += chunk
                if len(outputs[key.fd]) > MAX_OUTPUT_BYTES:
                    raise BenchmarkError(f"{name} printed more than {MAX_OUTPUT_BYTES:,} bytes")
    return [output.decode(errors="replace") for output in outputs.values()]


Relation: TypeAlias = Literal["at least", "at most", "below"]

PIPE_WIDTH = 200
"""Line width when printing to a file or pipe: enough for every table."""

TEXT_COLUMNS = ("figure", "workload", "errors", "")
"""Headings of the left-aligned columns. All others hold numbers."""


class Figure(msgspec.Struct, frozen=True):
    """One measured value, and its target if it has one."""

    name: str
    value: float
    unit: str  # "entries/s", "ms", ...; empty for a ratio
    sense: Relation = "at most"
    target: float | None = msgspec.field(default=None, name="bound")
    detail: str = ""  # the method, or the values behind a ratio

    @property
    def met(self) -> bool | None:
        """Whether the value meets the target; None if there is no target."""
        if self.target is None:
            return None
        if self.sense == "at least":
            return self.value >= self.target
        return self.value < self.target if self.sense == "below" else self.value <= self.target

    def to_json(self) -> dict[str, Any]:
        return {**msgspec.to_builtins(self), "met": self.met}


class Table(NamedTuple):
    """Formatted results, and the notes to print below them."""

    headings: Sequence[str]
    rows: Sequence[Sequence[str | Text]]
    notes: Sequence[str] = ()
    title: str = ""

    def print(self) -> None:
        console = Console(highlight=False, markup=False)
        if not console.is_terminal:
            console.width = max(console.width, PIPE_WIDTH)
        table = rich.table.Table(box=None, pad_edge=False)
        for heading in self.headings:
            justify: Literal["left", "right"] = "left" if heading in TEXT_COLUMNS else "right"
            # A narrow terminal must not cut off digits.
            table.add_column(heading, justify=justify, no_wrap=heading == "workload", overflow="fold")
        for row in self.rows:
            table.add_row(*row)

        if self.title:
            console.print(f"\n{self.title}", style="bold")
        if self.rows:
            console.print(table)
        for note in self.notes:
            console.print(note, soft_wrap=not console.is_terminal)


def summary(figures: Sequence[Figure]) -> str:
    """Return one line that says that all targets are met, or lists those that are not."""
    targets = sum(figure.met is not None for figure in figures)
    missed = [figure.name for figure in figures if figure.met is False]
    if not targets:
        return "no figure has a target"
    if not missed:
        return "the target is met" if targets == 1 else f"all {targets} targets are met"
    return f"{len(missed)} of {targets} targets are NOT MET: {'; '.join(missed)}"


def figure_table(figures: Sequence[Figure]) -> Table:
    """Return a table of the figures with their targets, and the summary below."""
    rows: list[list[str | Text]] = [
        [
            Text.assemble(figure.name, (figure.detail and f"\n  {figure.detail}", "dim")),
            f"{format_number(figure.value)} {figure.unit}".strip(),
            "" if figure.target is None else f"{figure.sense} {format_number(figure.target)}",
            {True: Text("met", "green"), False: Text("NOT MET", "bold red"), None: Text()}[figure.met],
        ]
        for figure in figures
    ]
    return Table(("figure", "measured", "target", ""), rows, ["", summary(figures)])


def format_number(value: float | None) -> str:
    """Format a value with about three significant digits, or a count in full; None and NaN as ``?``."""
    if value is None or math.isnan(value):
        return "?"
    if isinstance(value, int):
        return f"{value:,}"
    if abs(value) >= 100:
        return f"{value:,.0f}"
    if abs(value) >= 10:
        return f"{value:.1f}"
    return f"{value:.2f}"
