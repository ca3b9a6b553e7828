"""Benchmarks ``telegraft check`` as a user runs it: one process, from its start to its exit.

The times include starting Python, reading the file, choosing the model and explaining a violation. Porcupine reads the
same files, and uses all cores. Every run must give the expected verdicts.
"""

import re
import statistics
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from linearizability import Verdict
from linearizability.verdict import EXIT_CODES
from telegraft.harness.bench.checker import porcupine
from telegraft.harness.bench.checker.porcupine import Corpus
from telegraft.harness.bench.framework import (
    BenchmarkError,
    Figure,
    Log,
    Usage,
    interleave,
    output_tail,
    python,
    run_measured,
)
from telegraft.harness.bench.histories import files

OPERATIONS = 100_000
QUICK_OPERATIONS = 500

OURS = "ours"
PORCUPINE = "Porcupine"
BASELINE = "baseline"

THIS_COMMAND = python("-m", "telegraft.impl", "check")

VERDICT = re.compile(r"\b(?:valid|invalid|unknown)\b")


class Case(NamedTuple):
    """One command line: its files with their verdicts, and the programs to compare with."""

    name: str
    verdicts: Mapping[str, Verdict]
    targets: Mapping[str, float | None]  # by other program: our maximum elapsed time relative to its time
    options: Sequence[str] = ()
    target_rss_mb: float | None = None


REGISTER_TARGETS = {PORCUPINE: 1.0, BASELINE: None}

CASES = (
    Case("keyed cas-register, valid", {"cas-valid.jsonl": Verdict.VALID}, REGISTER_TARGETS),
    Case("keyed cas-register, invalid", {"cas-invalid.jsonl": Verdict.INVALID}, REGISTER_TARGETS),
    Case("keyed unique writes, valid", {"unique-valid.jsonl": Verdict.VALID}, REGISTER_TARGETS),
    Case("keyed unique writes, invalid", {"unique-invalid.jsonl": Verdict.INVALID}, REGISTER_TARGETS),
    Case("small file", {"small.jsonl": Verdict.VALID}, {PORCUPINE: None, BASELINE: 1 / 3}),
    Case("list-append transactions", {"list-append.jsonl": Verdict.VALID}, {BASELINE: 0.5}),
    Case("register transactions", {"multi-register.jsonl": Verdict.VALID}, {BASELINE: 0.5}),
    Case("keyed cas-register in EDN", {"cas-valid.edn": Verdict.VALID}, {BASELINE: 0.5}),
    Case("list-append in EDN", {"list-append.edn": Verdict.VALID}, {BASELINE: 0.5}),
    Case("set", {"set.jsonl": Verdict.VALID}, {BASELINE: None}, ("--model", "set"), target_rss_mb=300),
)
"""The targets relative to the baseline are meant for one that still reads and splits a history several times."""


def figures(
    corpora: Sequence[Corpus],
    porcupine_program: Path | None,
    baseline: Path | None,
    *,
    quick: bool,
    rounds: int,
    log: Log,
) -> Iterator[Figure]:
    """Yield our times on generated files and on the etcd logs in ``corpora``, with the ratios to the other programs.
    Raises ``BenchmarkError``."""
    cases = list(CASES)
    if logs := [corpus for corpus in corpora if corpus.task.model == "cas-register"]:
        verdicts = {str(corpus.task.path): corpus.verdict() for corpus in logs}
        cases.insert(0, Case(f"{len(logs)} etcd logs", verdicts, {PORCUPINE: 1.0}))
    if quick:  # the targets apply only to the full sizes
        cases = [case._replace(targets=dict.fromkeys(case.targets), target_rss_mb=None) for case in cases]

    with tempfile.TemporaryDirectory(prefix="telegraft-commands-") as name:
        folder = Path(name)
        programs = {OURS: THIS_COMMAND}
        if porcupine_program is not None:
            programs[PORCUPINE] = [str(porcupine_program.absolute()), "check"]
        if baseline is not None:
            programs[BASELINE] = [str(baseline.absolute()), "check"]

        for case in cases:
            log(f"whole command: {case.name}")
            if generated := case.verdicts.keys() & files.FILES.keys():
                files.generate(folder, QUICK_OPERATIONS if quick else OPERATIONS, generated)
            size_mb = sum((folder / file).stat().st_size for file in case.verdicts) / 1e6
            yield from comparison(case, measure(case, programs, folder, rounds), size_mb)


def measure(case: Case, programs: Mapping[str, Sequence[str]], folder: Path, rounds: int) -> dict[str, list[Usage]]:
    """Run the programs that ``case`` compares in turns. Raise ``BenchmarkError`` if one gives a wrong verdict."""
    paths = [str(folder / file) for file in case.verdicts]
    overall = Verdict.INVALID if Verdict.INVALID in case.verdicts.values() else Verdict.VALID

    def run_once(program: str) -> Usage:
        name = f"{case.name}: {program}"
        timeout_s = porcupine.TIMEOUT_S if program == PORCUPINE else None  # Telegraft limits its own time
        usage = run_measured(name, [*programs[program], *paths, *case.options], EXIT_CODES[overall], timeout_s)
        if len(paths) > 1:
            _require_verdicts(name, case.verdicts, usage.output)
        elif overall not in VERDICT.findall(usage.output.replace(paths[0], "")):  # a crash may also exit with 1
            raise BenchmarkError(f"{name} did not report {overall}: {output_tail(usage.output)}")
        return usage

    return interleave([name for name in programs if name == OURS or name in case.targets], run_once, rounds)


def _require_verdicts(name: str, verdicts: Mapping[str, Verdict], output: str) -> None:
    """Raise ``BenchmarkError`` unless each file has a line of ``output`` whose first verdict is the expected one."""
    for file, expected in verdicts.items():
        lines = [line.replace(file, "") for line in output.splitlines() if file in line]
        if not any(VERDICT.findall(line)[:1] == [expected] for line in lines):
            printed = "\n".join(line for line in output.splitlines() if file in line) or output
            raise BenchmarkError(f"{name} did not report {expected} for {file}: {output_tail(printed)}")


def comparison(case: Case, samples: Mapping[str, Sequence[Usage]], size_mb: float) -> Iterator[Figure]:
    """Yield our median elapsed time, and its ratio to that of each other program."""
    elapsed_s = {program: statistics.median(run.seconds for run in runs) for program, runs in samples.items()}
    cpu_s = {program: statistics.median(run.cpu_s for run in runs) for program, runs in samples.items()}
    name = f"whole command, {case.name}"

    yield Figure(name, elapsed_s[OURS], "s", detail=f"{size_mb:.1f} MB; CPU time {cpu_s[OURS]:.3f} s")
    for other, target in case.targets.items():
        if other in samples:
            cpu_ratio = cpu_s[OURS] / cpu_s[other]
            detail = f"{other}: {elapsed_s[other]:.3f} s; CPU time {cpu_s[other]:.3f} s, ratio {cpu_ratio:.2f}"
            ratio = elapsed_s[OURS] / elapsed_s[other]
            yield Figure(f"{name}, ours / {other}", ratio, "", target=target, detail=detail)

    if case.target_rss_mb is not None:
        rss_mb = {program: statistics.median(run.peak_bytes for run in runs) / 1e6 for program, runs in samples.items()}
        detail = f"{BASELINE}: {rss_mb[BASELINE]:,.0f} MB" if BASELINE in rss_mb else ""
        yield Figure(f"{name}, peak RSS", rss_mb[OURS], "MB", target=case.target_rss_mb, detail=detail)
