"""Benchmarks the check of transactions on registers against that of the same transactions on lists.

Each check is a whole run of the command in a new process, including the reading of its file. The files are generated
in a process too, because a child's peak RSS starts at that of its parent.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from harness.bench.framework import Figure, Log, interleave, peak_rss_bytes, python, run
from harness.bench.histories.concurrent_clients import Shape, history, json_lines
from harness.bench.histories.objects import ListAppend
from linearizability import UNKNOWN, Operation, command

TRANSACTIONS = 100_000
QUICK_TRANSACTIONS = 300

MODELS = ("multi-register", "list-append")

LEVELS = ("", "strict-serializable", "serializable", "snapshot-isolation", "read-atomic", "read-committed")
"""The first is the default, at which ``multi-register`` takes another path."""

TARGET_RATIO = 2.0

DEADLINE_S = 600.0


def figures(*, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield the ratios of CPU time and peak RSS at each level. Raise ``BenchmarkError`` unless all checks are valid."""
    count = QUICK_TRANSACTIONS if quick else TRANSACTIONS
    with tempfile.TemporaryDirectory(prefix="telegraft-transactions-") as folder:
        run("generating transactions", python("-m", __name__, folder, str(count)))
        for level in LEVELS[:1] if quick else LEVELS:
            name = level or "default level"
            log(f"checking transactions: {name}")
            samples = interleave(MODELS, partial(_measure, folder, level), rounds)
            for position, (quantity, unit) in enumerate((("CPU time", "s"), ("peak RSS", "MiB"))):
                registers, lists = (statistics.median(each[position] for each in samples[model]) for model in MODELS)
                detail = f"{count:,} transactions: {registers:.1f} and {lists:.1f} {unit}"
                title = f"{name}, {quantity}, registers / lists"
                yield Figure(title, registers / lists, "", target=TARGET_RATIO, detail=detail)


def _measure(folder: str, level: str, model: str) -> tuple[float, float]:
    done = run(f"checking {model}", python("-m", __name__, folder, model, level))
    return done.cpu_s, int(done.stdout.split()[-1]) / 2**20


def _generate(folder: Path, count: int) -> None:
    lists = history(ListAppend(), Shape(count, clients=20, unknown=0.01))
    for model, operations in zip(MODELS, (list(map(_on_registers, lists)), lists), strict=True):
        (folder / f"{model}.jsonl").write_text("".join(json_lines(operations)), encoding="utf-8")


def _on_registers(op: Operation) -> Operation:
    """Return a transaction with writes for its appends, and with the last element of each list that it read."""

    def convert(steps: list[Any]) -> list[Any]:
        return [["r", key, (value or [None])[-1]] if f == "r" else ["w", key, value] for f, key, value in steps]

    output = UNKNOWN if op.output is UNKNOWN else convert(op.output)
    return replace(op, input=("txn", convert(op.input[1])), output=output)


def _check(folder: Path, model: str, level: Any) -> int:
    code = command.run(command.Arguments(folder / f"{model}.jsonl", model, level=level, deadline_s=DEADLINE_S))
    print(peak_rss_bytes())
    return code


if __name__ == "__main__":
    match sys.argv[1:]:
        case [directory, size]:
            _generate(Path(directory), int(size))
        case [directory, model_name, level_name]:
            sys.exit(_check(Path(directory), model_name, level_name))
