"""Benchmarks the check of transactions on registers against that of the same transactions on lists.

Each check is a whole run of the command in a new process, including the reading of its file.
"""

import statistics
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from telegraft.harness.bench.checker.whole_command import THIS_COMMAND
from telegraft.harness.bench.framework import Figure, Log, interleave, run_measured
from telegraft.harness.bench.histories import files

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
        files.generate(Path(folder), count, [f"{model}.jsonl" for model in MODELS])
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
    command = [*THIS_COMMAND, f"{folder}/{model}.jsonl", "--model", model, "--deadline", str(DEADLINE_S)]
    if level:
        command += ["--level", level]
    usage = run_measured(f"checking {model}", command)
    return usage.cpu_s, usage.peak_bytes / 2**20
