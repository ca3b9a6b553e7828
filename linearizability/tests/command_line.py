"""Inputs and types for the tests of the ``check`` command."""

import json
from collections.abc import Callable
from pathlib import Path

from typer.testing import Result

Run = Callable[..., Result]


def history(tmp_path: Path, *values: int | None) -> Path:
    """A register is written 1 and then 2; then these values are read, one after the other."""
    calls = [("write", 1, 1), ("write", 2, 2), *(("read", None, value) for value in values)]
    lines = []
    for n, (f, requested, reported) in enumerate(calls):
        common = {"process": 0, "f": f}
        lines.append({"index": 2 * n, "time": 2 * n, "type": "invoke", "value": requested, **common})
        lines.append({"index": 2 * n + 1, "time": 2 * n + 1, "type": "ok", "value": reported, **common})
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return path
