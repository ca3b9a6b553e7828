"""How soon ``--follow`` ends after a violation, for each model.

Theory of operation
-------------------
The checker runs as a process of its own and follows a file. A valid history is written into it at a steady rate, then a
violation, and one more call, which tells that the instant of the wrong reply is over. The figure is the time from then
until the process has ended, with the reason.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, TextIO

from harness.bench import stale_logs
from harness.bench.figures import Figure
from harness.bench.growth import MeasurementFailed
from harness.bench.long_histories import Shape
from harness.bench.violations import MODELS, QUICK_MODELS, violated
from impl.runtime.shutdown import ending_with_this_process
from linearizability import Operation

SHAPE = Shape(3_000, clients=20, unknown=0.01)
QUICK = Shape(200, clients=3, unknown=0.0)

CALLS_PER_S = 1_000
LINES_AT_ONCE = 40

AT_MOST_S = 1.0

PATIENCE_S = 30.0
"""A checker that has not ended by then is stopped, and this is its figure."""


def measured(*, quick: bool, rounds: int, told: Callable[[str], None]) -> Iterator[Figure]:
    """One figure for each model. Raises ``MeasurementFailed`` if the checker ends in another way."""
    shape = QUICK if quick else SHAPE
    for model in QUICK_MODELS if quick else (*MODELS, *stale_logs.MODELS):
        told(f"following a history: {model}")
        times = [delay_s(model, replace(shape, seed=shape.seed + n)) for n in range(rounds)]
        detail = f"the longest of {rounds}: {max(times):.2f} s"
        yield Figure(
            f"{model}, from a violation to the end", statistics.median(times), "s", "at most", AT_MOST_S, detail
        )


def delay_s(model: str, shape: Shape) -> float:
    """One measurement."""
    valid, last = (stale_logs.violated if model in stale_logs.MODELS else violated)(model, shape)
    assert last[-1].ret is not None
    lines = lines_of([*valid, *last, replace(last[-1], index=last[-1].index + 1, call=last[-1].ret + 1, ret=None)])
    lines.pop()  # the last call stays open
    with tempfile.TemporaryDirectory(prefix="telegraft-follow-") as folder:
        path = Path(folder) / "history.jsonl"
        command = [sys.executable, "-P", "-m", "linearizability", str(path), "--model", model, "--follow", "--json"]
        pipe = subprocess.PIPE
        with (
            path.open("w", encoding="utf-8") as file,
            subprocess.Popen(command, stdout=pipe, stderr=pipe, preexec_fn=ending_with_this_process()) as checker,
        ):
            try:
                assert checker.stderr is not None
                checker.stderr.readline()  # it says that it follows
                _write(file, lines)
                written_s = time.perf_counter()
                said, errors = checker.communicate(timeout=PATIENCE_S)
            except subprocess.TimeoutExpired:
                return PATIENCE_S
            finally:
                checker.kill()
            seconds = time.perf_counter() - written_s
    first_wrong = 2 * len(valid)
    if checker.returncode != 1 or max(json.loads(said)["core"], default=0) < first_wrong:
        raise MeasurementFailed(f"{model}: the checker ended with {checker.returncode}: {(said + errors)[-400:]!r}")
    return seconds


def _write(file: TextIO, lines: Sequence[str]) -> None:
    began_s = time.perf_counter()
    for first in range(0, len(lines), LINES_AT_ONCE):
        time.sleep(max(0.0, began_s + first / 2 / CALLS_PER_S - time.perf_counter()))
        file.writelines(lines[first : first + LINES_AT_ONCE])
        file.flush()


def lines_of(operations: Sequence[Operation]) -> list[str]:
    """As a recorder writes them. A client that gets no answer gives up at once."""
    events: list[tuple[int, int, dict[str, Any]]] = []
    for op in operations:
        f, value = op.input
        common = {"process": op.process, "f": f}
        events.append((op.call, 0, common | {"type": "invoke", "value": value}))
        if op.ret is None:
            events.append((op.call, 1, common | {"type": "info", "value": None}))
        else:
            events.append((op.ret, 1, common | {"type": "ok", "value": op.output}))
    events.sort(key=lambda event: event[:2])
    return [json.dumps({"index": index, "time": at, **record}) + "\n" for index, (at, _, record) in enumerate(events)]
