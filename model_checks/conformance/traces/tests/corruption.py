"""Helpers that load a recorded trace as plain values, corrupt it and write it back."""

import json
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path
from typing import Any, TypeAlias

from telegraft.model_checks.conformance.traces.validation import Result, validate

Record: TypeAlias = dict[str, Any]
Recorded: TypeAlias = dict[int, list[Record]]
"""The records of each node."""


def loaded(lines: dict[int, list[bytes]]) -> Recorded:
    """The records of lines."""
    return {node: [json.loads(line) for line in written] for node, written in lines.items()}


def judged(recorded: Recorded, folder: Path, spoil: Callable[[Recorded], None] | None = None) -> Result:
    """The verdict on these records after they were corrupted; their numbers are made right again."""
    corrupted = recorded
    if spoil is not None:
        corrupted = deepcopy(recorded)
        spoil(corrupted)
        renumber(corrupted)
    return validate(written(corrupted, folder))


def written(recorded: Recorded, folder: Path) -> list[Path]:
    """The records as files."""
    paths = []
    for node, records in recorded.items():
        path = folder / f"node-{node}.jsonl"
        path.write_text("".join(json.dumps(record) + "\n" for record in records))
        paths.append(path)
    return paths


def renumber(recorded: Recorded) -> None:
    """Give each life's records the numbers 0, 1, 2 ... again, so that none seems to be missing."""
    for records in recorded.values():
        seq = -1
        for record in records:
            seq = 0 if record["record"] == "start" else seq + 1
            record["seq"] = seq


def find(recorded: Recorded, wanted: Callable[[Record], Any]) -> tuple[int, int]:
    """Node and position of the first record that is wanted."""
    for node, records in recorded.items():
        for position, record in enumerate(records):
            if wanted(record):
                return node, position
    raise LookupError("there is no such record: record another trace")


def changes(records: list[Record], position: int) -> bool:
    """Whether anything is seen after a record that was not seen before."""
    return bool(records[position]["after"] != records[position - 1]["after"])
