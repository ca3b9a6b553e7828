"""The explorer beside TLC: the same model, the same machine, the same run.

Theory of operation
-------------------
Both run as commands, each in a process of its own, from start to end: the start of Java counts, and so does that of
Python. Runs are interleaved, one of each again and again, and medians are compared, so that a machine that is slow for
a while slows down both. Both get the same number of workers. TLC checks no invariant; ours checks all invariants of the
specification.

If the counts differ, nothing is compared: ``Disagreement``.

A machine that is busy with other things gives both less of its cores, and not in equal parts: the ratio of processor
time stands beside that of wall time, as a second opinion.

Memory per state is the growth of the process divided by the number of states that it kept, in a run with one worker.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from harness.bench import tlc
from harness.bench.figures import Figure
from harness.bench.tlc import Bounds, TlcResult
from impl.runtime.shutdown import ending_with_this_process

WORKERS = 2

AT_MOST_OF_TLC = 0.5
"""The bound on our time, as a share of TLC's; 0.2 is the aim."""

STATES_IN_MEMORY = 10_000_000
MEMORY_BYTES = 4 * (1 << 30)

THREE_SERVERS = Bounds(servers=3, values=1, max_term=2, max_log=1, max_messages=1)
TWO_SERVERS = Bounds(servers=2, values=1, max_term=2, max_log=1, max_messages=2)

RUNS = 3

PROGRAM = "import sys; from impl.cli.app import main; sys.exit(main())"


class Disagreement(RuntimeError):
    """The two checkers count differently: one of them, or one of the models, is wrong."""


class ExplorerFailed(RuntimeError):
    """Our own command failed."""


class Ours(NamedTuple):
    answer: dict[str, Any]
    seconds: float
    processor_s: float


def explored(bounds: Bounds, *, symmetry: bool, workers: int) -> Ours:
    """One run of ``telegraft model check``. Raises ``ExplorerFailed``."""
    arguments = ["model", "check", "--profile", "raft-tla", "--json", "--workers", str(workers)]
    for name, value in bounds._asdict().items():
        arguments += ["--" + name.replace("_", "-"), str(value)]
    if symmetry:
        arguments.append("--symmetry")
    began, used_s = time.perf_counter(), tlc.processor_s_of_children()
    command = [sys.executable, "-P", "-c", PROGRAM, *arguments]
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=ending_with_this_process(),
    )
    seconds = time.perf_counter() - began
    if done.returncode != 0:
        raise ExplorerFailed(f"telegraft model check ended with {done.returncode}: {done.stderr.strip()[-500:]}")
    return Ours(json.loads(done.stdout), seconds, tlc.processor_s_of_children() - used_s)


def compared(
    jar: Path | None,
    model: str | None,
    *,
    quick: bool,
    told: Callable[[str], None],
    workers: int = WORKERS,
    runs: int = RUNS,
) -> list[Figure]:
    """All figures; without a jar or a model those of ours alone."""
    bounds = TWO_SERVERS if quick else THREE_SERVERS
    figures: list[Figure] = []
    with tempfile.TemporaryDirectory(prefix="telegraft-tlc-") as folder:
        for symmetry in (False, True):
            figures += _row(jar, model, bounds, symmetry, 1 if quick else runs, Path(folder), told, workers)
    told("memory, with one worker")
    alone = explored(bounds, symmetry=False, workers=1)
    figures.append(Figure("one worker", alone.seconds, "s", detail=_named(bounds, False)))
    per_state = alone.answer["bytes_per_state"]
    if per_state is not None:
        figures.append(
            Figure(
                "memory for each distinct state",
                per_state,
                "bytes",
                bound=MEMORY_BYTES / STATES_IN_MEMORY,
                detail=f"of {alone.answer['distinct']:,} states; the bound is 4 GiB for 10^7",
            )
        )
    return figures


def _row(
    jar: Path | None,
    model: str | None,
    bounds: Bounds,
    symmetry: bool,
    runs: int,
    folder: Path,
    told: Callable[[str], None],
    workers: int,
) -> list[Figure]:
    name = _named(bounds, symmetry)
    ours: list[Ours] = []
    theirs: list[TlcResult] = []
    for n in range(runs):
        told(f"{name}: run {n + 1} of {runs}")
        ours.append(explored(bounds, symmetry=symmetry, workers=workers))
        if jar is not None and model is not None:
            place = folder / f"{'orbits' if symmetry else 'states'}-{n}"
            theirs.append(tlc.run(jar, model, bounds, place, symmetry=symmetry, workers=workers))
            agree(ours[-1].answer, theirs[-1])
    seconds = statistics.median(each.seconds for each in ours)
    found = ours[0].answer
    kind = "with symmetry" if symmetry else "without symmetry"
    detail = f"{name}: {found['distinct']:,} distinct, {found['generated']:,} generated, depth {found['depth']}"
    figures = [Figure(f"explorer, {kind}", seconds, "s", detail=detail)]
    if theirs:
        tlc_seconds = statistics.median(each.seconds for each in theirs)
        figures.append(Figure(f"TLC, {kind}", tlc_seconds, "s", detail=f"{workers} workers, the same counts"))
        figures.append(Figure(f"explorer / TLC, {kind}", seconds / tlc_seconds, "", bound=AT_MOST_OF_TLC))
        used = [statistics.median(each.processor_s for each in runs) for runs in (ours, theirs)]
        figures.append(
            Figure(
                f"explorer / TLC, {kind}, processor time",
                used[0] / used[1],
                "",
                detail=f"{used[0]:.1f} s and {used[1]:.1f} s of all cores together",
            )
        )
    return figures


def agree(ours: dict[str, Any], theirs: TlcResult) -> None:
    """Raises ``Disagreement``. TLC's depth is exact with one worker only."""
    mine = ours["distinct"], ours["generated"]
    if mine != (theirs.distinct, theirs.generated) or abs(ours["depth"] - theirs.depth) > 1:
        raise Disagreement(
            f"explorer: {mine[0]:,} distinct, {mine[1]:,} generated, depth {ours['depth']}; "
            f"TLC: {theirs.distinct:,}, {theirs.generated:,}, {theirs.depth}"
        )


def _named(bounds: Bounds, symmetry: bool) -> str:
    return "raft.tla " + ", ".join(f"{k} {v}" for k, v in bounds._asdict().items()) + (", symmetry" if symmetry else "")
