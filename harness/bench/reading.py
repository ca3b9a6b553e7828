"""The time to read one history as EDN, beside the same as JSON lines. Times are those of the processor."""

from __future__ import annotations

import gc
import json
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.bench.collection_histories import history
from harness.bench.figures import Figure
from harness.bench.following import lines_of
from harness.bench.growth import MeasurementFailed
from harness.bench.long_histories import Shape
from harness.bench.object_histories import SUBJECTS
from linearizability import Operation, formats

SHAPE = Shape(50_000, clients=20, unknown=0.01)
QUICK = Shape(500, clients=20, unknown=0.01)

MODELS = ("cas-register", "multi-register", "set")
"""Values that are numbers or pairs, as in most of Jepsen's tests; lists of lists; long lists."""

LISTED = 200
"""Elements in each read of the set."""

AT_MOST = 1.5


def measured(*, quick: bool, rounds: int, told: Callable[[str], None]) -> Iterator[Figure]:
    """One figure for each model. Raises ``MeasurementFailed`` if the two files give different calls."""
    shape = QUICK if quick else SHAPE
    with tempfile.TemporaryDirectory(prefix="telegraft-reading-") as folder:
        as_json, as_edn = Path(folder) / "history.jsonl", Path(folder) / "history.edn"
        for model in MODELS:
            told(f"reading a history: {model}")
            lines = lines_of(_history(model, shape))
            as_json.write_text("".join(lines), encoding="utf-8")
            as_edn.write_text("".join(_record(json.loads(line)) for line in lines), encoding="utf-8")
            if _instants(as_json) != _instants(as_edn):
                raise MeasurementFailed(f"{model}: the history is another one as EDN")
            runs = [(_seconds(as_json), _seconds(as_edn)) for _ in range(rounds)]
            json_s, edn_s = map(statistics.median, zip(*runs, strict=True))
            detail = f"{shape.operations:,} operations: {edn_s:.2f} s and {json_s:.2f} s"
            yield Figure(f"{model}, reading EDN / JSON lines", edn_s / json_s, "", bound=AT_MOST, detail=detail)


def _history(model: str, shape: Shape) -> list[Operation]:
    """It need not be linearizable."""
    operations = history(SUBJECTS[model](), shape)
    return [
        replace(op, input=("read", None), output=list(range(op.index, op.index + LISTED)))
        if op.input[0] == "contains"
        else op
        for op in operations
    ]


def _record(record: dict[str, Any]) -> str:
    """As Jepsen writes it."""
    fields = (f":{key} {f':{value}' if isinstance(value, str) else _value(value)}" for key, value in record.items())
    return f"{{{', '.join(fields)}}}\n"


def _value(value: Any) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(_value, value))}]"
    return "nil" if value is None else f":{value}" if isinstance(value, str) else json.dumps(value)


def _instants(path: Path) -> list[tuple[int, int | None]]:
    return [(op.call, op.ret) for op in formats.read(path).operations]


def _seconds(path: Path) -> float:
    gc.collect()
    began_s = time.process_time()
    formats.read(path)
    return time.process_time() - began_s
