"""Benchmarks the CPU time to parse a history as EDN, relative to the same history as JSON Lines."""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.bench.framework import BenchmarkError, Figure, Log, medians, timed
from harness.bench.histories.concurrent_clients import Shape, history, json_lines
from harness.bench.histories.objects import SUBJECTS
from linearizability import Operation, formats

SHAPE = Shape(50_000, clients=20, unknown=0.01)
QUICK = Shape(500, clients=20, unknown=0.01)

MODELS = ("cas-register", "multi-register", "set")
"""Values that are numbers or pairs, as in most Jepsen tests; nested lists; long lists."""

SET_READ_SIZE = 200

TARGET_RATIO = 1.5


def figures(*, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield each model's ratio of EDN to JSON parsing time. Raise ``BenchmarkError`` if the parsed histories differ."""
    shape = QUICK if quick else SHAPE
    with tempfile.TemporaryDirectory(prefix="telegraft-reading-") as folder:
        as_json, as_edn = Path(folder) / "history.jsonl", Path(folder) / "history.edn"
        for model in MODELS:
            log(f"parsing a history: {model}")
            lines = json_lines(_history(model, shape))
            as_json.write_text("".join(lines), encoding="utf-8")
            as_edn.write_text("".join(_edn_record(json.loads(line)) for line in lines), encoding="utf-8")
            if _times(as_json) != _times(as_edn):
                raise BenchmarkError(f"{model}: the EDN and JSON files parse to different histories")
            json_s, edn_s = medians((as_json, as_edn), _parse_s, rounds).values()
            detail = f"{shape.operations:,} operations: {edn_s:.2f} s and {json_s:.2f} s"
            yield Figure(f"{model}, parsing EDN / JSON Lines", edn_s / json_s, "", target=TARGET_RATIO, detail=detail)


def _history(model: str, shape: Shape) -> list[Operation]:
    """Generate a history, not necessarily linearizable, to parse. Reads of many values replace ``contains`` calls."""
    operations = history(SUBJECTS[model](), shape)
    return [
        replace(op, input=("read", None), output=list(range(op.index, op.index + SET_READ_SIZE)))
        if op.input[0] == "contains"
        else op
        for op in operations
    ]


def _edn_record(record: dict[str, Any]) -> str:
    """Format a history record as one line of EDN, the format that Jepsen writes."""
    fields = (f":{key} {f':{value}' if isinstance(value, str) else _edn_value(value)}" for key, value in record.items())
    return f"{{{', '.join(fields)}}}\n"


def _edn_value(value: Any) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(_edn_value, value))}]"
    return "nil" if value is None else f":{value}" if isinstance(value, str) else json.dumps(value)


def _parse_s(path: Path) -> float:
    return timed(lambda: formats.read(path), time.process_time)[0]


def _times(path: Path) -> list[tuple[int, int | None]]:
    return [(op.call, op.ret) for op in formats.read(path).operations]
