"""Benchmarks how quickly the checker reports a violation: the cost of the explanation, and the delay of ``--follow``.

*Explanation.* Each history is checked with and without an explanation, in CPU time.

*Follow.* A checker process follows a file. A valid history is written at a steady rate, then a violation, then one more
call, which shows that the instant of the wrong response has passed. The delay runs from then until the process exits.
"""

import json
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import TextIO

from linearizability import Operation, Verdict, check
from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.models import find
from telegraft.harness.bench.checker.porcupine import Corpus
from telegraft.harness.bench.framework import BenchmarkError, Figure, Log, launch, medians, python, timed
from telegraft.harness.bench.histories.concurrent_clients import Shape, json_lines
from telegraft.harness.bench.histories.violations import LOG_MODELS, MODELS, QUICK_MODELS, with_violation

EXPLANATION_SHAPES = (Shape(300, clients=3, unknown=0.0), Shape(3_000, clients=5, unknown=0.01))

TARGET_EXPLANATION_RATIO = 3.0
"""Maximum time of the explanation, relative to the check."""

DEADLINE_S = 60.0


FOLLOW_SHAPE = Shape(3_000, clients=20, unknown=0.01)
QUICK_FOLLOW_SHAPE = Shape(200, clients=3, unknown=0.0)

CALLS_PER_S = 1_000
LINES_PER_WRITE = 40

TARGET_FOLLOW_S = 1.0

FOLLOW_TIMEOUT_S = 30.0
"""A checker that is still running after this time is killed, and this is its result."""


def explanation_figures(*, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield the cost of explaining a violation, for each model and history length. Raise ``BenchmarkError`` unless the
    explanation consists of a few operations that include the injected violation."""
    for shape, model in product(EXPLANATION_SHAPES[:1], QUICK_MODELS) if quick else product(EXPLANATION_SHAPES, MODELS):
        name = f"{model}, {shape.operations:,} calls"
        log(f"explaining a violation: {name}")
        valid, last = with_violation(model, shape)
        check_s, explained_s, core = _time_explanation(model, valid + last, rounds)
        if len(core) > MAX_CORE_SIZE or all(op.index < last[0].index for op in core):
            raise BenchmarkError(f"{model}: unexpected core {[op.index for op in core]}")
        yield _explanation_figure(name, check_s, explained_s, f"; core of {len(core)} operations")


def recorded_explanation_figures(corpora: Sequence[Corpus], *, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield the mean extra time that the checker needs to explain the violations in the invalid etcd logs."""
    if invalid := [one for one in corpora if one.task.model == "cas-register" and one.verdict() is Verdict.INVALID]:
        log("explaining a violation: etcd logs")
        times = [_time_explanation(corpus.task.model, corpus.operations, rounds)[:2] for corpus in invalid]
        check_s, explained_s = map(statistics.fmean, zip(*times, strict=True))
        yield _explanation_figure(f"{len(invalid)} etcd logs", check_s, explained_s, "")


def _explanation_figure(name: str, check_s: float, explained_s: float, remark: str) -> Figure:
    detail = f"check {check_s * 1000:.1f} ms, with explanation {explained_s * 1000:.1f} ms{remark}"
    ratio = max(0.0, explained_s - check_s) / check_s
    return Figure(f"{name}, explanation / check", ratio, "", target=TARGET_EXPLANATION_RATIO, detail=detail)


def _time_explanation(
    model: str, operations: Sequence[Operation], rounds: int
) -> tuple[float, float, Sequence[Operation]]:
    """Return a check's median CPU seconds without and with explaining the violation, and the violating operations."""
    cores = {}

    def measure(explain: bool) -> float:
        seconds, result = timed(
            lambda: check(find(model), operations, explain=explain, deadline_s=DEADLINE_S), time.process_time
        )
        if result.verdict is not Verdict.INVALID:
            raise BenchmarkError(f"{model}: {result.verdict}: {result.reason}")
        cores[explain] = result.core
        return seconds

    seconds = medians((False, True), measure, rounds)
    return seconds[False], seconds[True], cores[True]


def follow_figures(*, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield each model's delay from a violation to the checker's exit. Raise ``BenchmarkError`` on a wrong report."""
    shape = QUICK_FOLLOW_SHAPE if quick else FOLLOW_SHAPE
    for model in QUICK_MODELS if quick else (*MODELS, *LOG_MODELS):
        log(f"following a history: {model}")
        times = [_follow_delay_s(model, replace(shape, seed=shape.seed + n)) for n in range(rounds)]
        name = f"{model}, time from violation to exit"
        detail = f"maximum of {rounds} runs: {max(times):.2f} s"
        yield Figure(name, statistics.median(times), "s", target=TARGET_FOLLOW_S, detail=detail)


def _follow_delay_s(model: str, shape: Shape) -> float:
    valid, last = with_violation(model, shape)
    assert last[-1].ret is not None
    lines = json_lines([*valid, *last, replace(last[-1], index=last[-1].index + 1, call=last[-1].ret + 1, ret=None)])
    lines.pop()  # the last call stays open
    with tempfile.TemporaryDirectory(prefix="telegraft-follow-") as folder:
        path = Path(folder) / "history.jsonl"
        # Importing telegraft makes its bundled checker importable after `pip install --target`.
        program = "import sys, telegraft, linearizability.__main__ as checker; sys.exit(checker.main())"
        command = python("-c", program, str(path), "--model", model, "--follow", "--json")
        with path.open("w", encoding="utf-8") as file, launch(command) as checker:
            assert checker.stderr is not None
            checker.stderr.readline()  # wait until it is following
            _write_at_steady_rate(file, lines)
            written_s = time.perf_counter()
            try:
                stdout, stderr = checker.communicate(timeout=FOLLOW_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                return FOLLOW_TIMEOUT_S
            seconds = time.perf_counter() - written_s
    if checker.returncode != 1 or max(json.loads(stdout)["core"], default=0) < 2 * len(valid):
        raise BenchmarkError(f"{model}: the checker exited with {checker.returncode}: {(stdout + stderr)[-400:]!r}")
    return seconds


def _write_at_steady_rate(file: TextIO, lines: Sequence[str]) -> None:
    began_s = time.perf_counter()
    for first in range(0, len(lines), LINES_PER_WRITE):
        time.sleep(max(0.0, began_s + first / 2 / CALLS_PER_S - time.perf_counter()))
        file.writelines(lines[first : first + LINES_PER_WRITE])
        file.flush()
