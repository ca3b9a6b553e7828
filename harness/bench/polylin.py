"""Collections beside PolyLin, a checker in C++, on the same histories.

Theory of operation
-------------------
PolyLin knows no calls of unknown outcome, so these histories have none. Each is written in its format, and it prints
the time of its check alone; ours is timed likewise, in turns with it. Its verdicts are not looked at: some are wrong.

Nothing of PolyLin is part of this project. ``MISSING`` says where to get it.
"""

from __future__ import annotations

import gc
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from harness.bench import collection_histories
from harness.bench.figures import Figure
from harness.bench.growth import COLLECTION_CLIENTS, TIMEOUT_S, MeasurementFailed
from harness.bench.long_histories import Shape
from impl.runtime.shutdown import ending_with_this_process
from linearizability import Operation, Verdict, check
from linearizability.models import find

MISSING = """To compare with PolyLin, give its program:
  git clone https://github.com/solarrabbit99/PolyLin
  cmake -S PolyLin -B PolyLin/build && cmake --build PolyLin/build
  telegraft bench check --only polylin --polylin PolyLin/build/polylin"""

SHAPE = Shape(100_000, COLLECTION_CLIENTS, unknown=0.0)
QUICK = Shape(1_000, COLLECTION_CLIENTS, unknown=0.0)

AT_MOST = 10.0

NAMES = {
    "queue": ("queue", {"enqueue": "enq", "dequeue": "deq"}),
    "stack": ("stack", {"push": "push", "pop": "pop"}),
    "priority-queue": ("pqueue", {"enqueue": "insert", "dequeue": "poll"}),
    "set": ("set", {"add": "insert", "remove": "remove", "contains": "contains"}),
}
"""Its names of our models, and of their operations."""

EMPTY = -1


def measured(program: Path, *, quick: bool, rounds: int, told: Callable[[str], None]) -> Iterator[Figure]:
    """One figure for each model. Raises ``MeasurementFailed``."""
    with tempfile.TemporaryDirectory(prefix="telegraft-polylin-") as folder:
        for model in NAMES:
            told(f"beside PolyLin: {model}")
            operations = collection_histories.history(collection_histories.SUBJECTS[model](), QUICK if quick else SHAPE)
            path = Path(folder) / f"{model}.log"
            path.write_text(in_its_format(model, operations), encoding="utf-8")
            runs = [(_ours_s(model, operations), _its_s(program, path)) for _ in range(rounds)]
            ours_s, its_s = map(statistics.median, zip(*runs, strict=True))
            detail = f"{len(operations):,} operations: {ours_s:.3f} s, PolyLin {its_s:.3f} s"
            yield Figure(f"{model}, ours / PolyLin", ours_s / its_s, "", bound=AT_MOST, detail=detail)


def in_its_format(model: str, operations: Sequence[Operation]) -> str:
    """Values become small numbers, the least value the greatest: that is the one which its priority queue gives."""
    kind, methods = NAMES[model]
    values = sorted({op.input[1] for op in operations} - {None}, reverse=True)
    number = {value: place for place, value in enumerate(values, start=1)}
    lines = [f"# {kind}"]
    for op in operations:
        f, value = op.input
        told = str(number.get(op.output if value is None else value, EMPTY))
        if model == "set":
            told += f" {int(op.output is not False)}"
        assert op.ret is not None
        lines.append(f"{methods[f]} {told} {2 * op.call + 1} {2 * op.ret + 2}")  # at one instant, calls come first
    return "\n".join(lines) + "\n"


def _ours_s(model: str, operations: Sequence[Operation]) -> float:
    gc.collect()
    began_s = time.perf_counter()
    result = check(find(model), operations, explain=False)
    seconds = time.perf_counter() - began_s
    if result.verdict is not Verdict.VALID:
        raise MeasurementFailed(f"{model}: {result.verdict}: {result.reason}")
    return seconds


def _its_s(program: Path, path: Path) -> float:
    command = [str(program.resolve()), "-t", str(path)]
    try:
        done = subprocess.run(
            command, capture_output=True, timeout=TIMEOUT_S, check=True, preexec_fn=ending_with_this_process()
        )
        _, seconds = done.stdout.split()
        return max(float(seconds), 1e-6)
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise MeasurementFailed(f"{program} has told no verdict and time: {error}\n{MISSING}") from None
