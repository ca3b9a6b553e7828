"""Benchmarks the CPU time to parse a history: JSON Lines relative to ``json.loads``, and EDN relative to JSON Lines."""

import json
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from linearizability import Operation, formats
from linearizability.limits import gc_paused
from telegraft.harness.bench.framework import BenchmarkError, Figure, Log, medians, timed
from telegraft.harness.bench.histories.concurrent_clients import Shape, edn_lines, history, json_lines
from telegraft.harness.bench.histories.objects import SUBJECTS, ListAppend

SHAPE = Shape(50_000, clients=20, unknown=0.01)
QUICK = Shape(500, clients=20, unknown=0.01)

MODELS = ("cas-register", "multi-register", "set")
"""Values that are numbers or pairs, as in most Jepsen tests; nested lists; long lists."""

SET_READ_SIZE = 200

TARGET_RATIO = 1.5

TRANSACTIONS = Shape(100_000, clients=20, unknown=0.01)
"""About 57 MB of list-append transactions."""

TARGET_RATIO_TO_LOADS = 2.0


def figures(*, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield the ratios of parsing times. Raise ``BenchmarkError`` if the EDN and JSON histories differ."""
    shape = QUICK if quick else SHAPE
    with tempfile.TemporaryDirectory(prefix="telegraft-reading-") as folder:
        as_json = Path(folder) / "history.jsonl"
        as_edn = Path(folder) / "history.edn"
        for name, subject, size in (
            ("list-append", ListAppend(), TRANSACTIONS),
            ("cas-register", SUBJECTS["cas-register"](), SHAPE),
        ):
            log(f"parsing JSON Lines: {name}")
            yield _against_loads(name, history(subject, QUICK if quick else size), as_json, rounds)
        for model in MODELS:
            log(f"parsing a history: {model}")
            operations = _history(model, shape)
            as_json.write_text("".join(json_lines(operations)), encoding="utf-8")
            as_edn.write_text("".join(edn_lines(operations)), encoding="utf-8")
            if _times(as_json) != _times(as_edn):
                raise BenchmarkError(f"{model}: the EDN and JSON files parse to different histories")
            json_s, edn_s = medians((as_json, as_edn), _parse_s, rounds).values()
            detail = f"{shape.operations:,} operations: {edn_s:.2f} s and {json_s:.2f} s"
            yield Figure(f"{model}, parsing EDN / JSON Lines", edn_s / json_s, "", target=TARGET_RATIO, detail=detail)


def _against_loads(model: str, operations: Sequence[Operation], path: Path, rounds: int) -> Figure:
    """Write a history to ``path``, and compare reading it with only decoding its lines."""
    path.write_text("".join(json_lines(operations)), encoding="utf-8")
    read_s, loads_s = medians((_parse_s, _loads_s), lambda measure: measure(path), rounds).values()
    size = f"{len(operations):,} operations, {path.stat().st_size / 1e6:.0f} MB"
    name = f"{model}, parsing JSON Lines / json.loads"
    detail = f"{size}: {read_s:.2f} s and {loads_s:.2f} s"
    return Figure(name, read_s / loads_s, "", target=TARGET_RATIO_TO_LOADS, detail=detail)


@gc_paused()
def _loads_s(path: Path) -> float:
    with path.open(encoding="utf-8") as lines:
        return timed(lambda: list(map(json.loads, lines)), time.process_time)[0]


def _history(model: str, shape: Shape) -> list[Operation]:
    """Generate a history, not necessarily linearizable, to parse. Reads of many values replace ``contains`` calls."""
    operations = history(SUBJECTS[model](), shape)
    return [
        replace(op, input=("read", None), output=list(range(op.index, op.index + SET_READ_SIZE)))
        if op.input[0] == "contains"
        else op
        for op in operations
    ]


def _parse_s(path: Path) -> float:
    return timed(lambda: formats.read(path), time.process_time)[0]


def _times(path: Path) -> list[tuple[int, int | None]]:
    return [(op.call, op.ret) for op in formats.read(path).operations]
