"""Writes histories of the models' workloads to files, in a child process for the reason that ``files`` gives."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from linearizability.limits import gc_paused
from telegraft.harness.bench.framework import python, run
from telegraft.harness.bench.histories.concurrent_clients import Shape, json_lines
from telegraft.harness.bench.histories.workloads import workload_history


class HistoryFile(NamedTuple):
    """A path, and the arguments of ``workload_history``."""

    path: str
    model: str
    shape: Shape
    wrong_at: float | None


def generate(files: Sequence[HistoryFile]) -> None:
    """Write these files as JSON Lines. Raises ``BenchmarkError``."""
    run("generating histories", python("-m", __name__, msgspec.json.encode(files).decode()))


@gc_paused()
def _write(file: HistoryFile) -> None:
    try:
        operations = workload_history(file.model, file.shape, file.wrong_at)
    except ValueError as error:
        sys.exit(f"{file.model}, {file.shape.operations:,} calls: {error}")
    with Path(file.path).open("w", encoding="utf-8") as output:
        output.writelines(json_lines(operations))


if __name__ == "__main__":
    for wanted in msgspec.json.decode(sys.argv[1], type=list[HistoryFile]):
        _write(wanted)
