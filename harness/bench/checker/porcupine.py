"""Benchmarks the checker on Porcupine's test data, and against Porcupine if a program is given.

The data is 102 logs of a compare-and-set register and six histories of a key-value store. Only the check is timed,
without parsing and without an explanation, which Porcupine does not give either. Both checkers must return the same
verdicts, and the known ones, or nothing is compared.

Porcupine is a library, so the user supplies a program that calls it. It has two modes.

``PROGRAM check FILE...`` serves ``--only command``, which times the whole process. The files end in ``.log`` or
``.jsonl``. For each, in any order, the program prints the line ``FILE: valid`` or ``FILE: invalid``, with the path as
given. It exits with 1 if any file is invalid, and otherwise with 0.

``PROGRAM time MODEL FILE [MODEL FILE]...`` serves ``--only recorded``. The program checks the files one after another,
and exits with 0. Its standard output has only one line per pair, in their order: ``valid SECONDS`` or ``invalid
SECONDS``, such as ``valid 0.0021``. The elapsed time covers the check alone, without reading the file or collecting the
previous check's garbage. Standard error is free for messages.

Each line of a file is one event, in the order of time. There are three kinds of files:

``.log``, with the model ``cas-register``. One register, initially ``nil``, has ``:read``, ``:write`` and ``:cas [old
new]``. The words are separated by spaces or tabs, and the number is the process::

    INFO jepsen.util - 2 :invoke :cas [3 0]

``.txt``, with the model ``kv``, or ``kv-whole`` to check without partitioning by key. A string per key, initially
empty, has ``:get``, ``:put`` and ``:append``::

    {:process 0, :type :ok, :f :append, :key "4", :value "x 0 1 y"}

``.jsonl``. A register per key, initially ``null``, has ``read``, ``write`` and ``cas``. ``value`` is ``[key, value]``,
or ``[key, [old, new]]`` for ``cas``. All numbers are integers::

    {"index": 2, "time": 140891, "process": 0, "f": "cas", "type": "invoke", "value": [0, [4, 0]]}

An ``invoke`` begins a call, and the next event of its process ends it. After ``ok``, the call took effect, and a read
has its result as the value. After ``fail``, it had no effect. After ``info``, which does not repeat the value, it may
take effect at any later time, or never. Porcupine's own tests have parsers and models for the first two kinds of files.
"""

import gc
import json
import os
import re
import statistics
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from linearizability import Operation, Verdict, check, formats
from linearizability.models import find
from telegraft.harness.bench.framework import (
    BenchmarkError,
    Figure,
    InputError,
    Log,
    interleave,
    output_tail,
    reported_seconds,
    run,
    timed,
)

ETCD_TARGET = 0.1
TARGETS = {
    "kv/c50-ok": 1.0,
    "kv/c50-bad": 1.0,
    "kv/c10-ok, not split": 0.2,
    "kv/c10-bad, not split": 0.2,
}
"""Maximum time relative to Porcupine's. The other histories take at most a millisecond and have no target."""

CORPORA = "TELEGRAFT_CORPORA"
"""The environment variable that names the folder of recorded histories, as in the checker's tests."""

NO_HISTORIES = f"""there are no recorded histories to check. They are Porcupine's test data:
  git clone https://github.com/anishathalye/porcupine
  telegraft bench check --porcupine porcupine
or set {CORPORA} to a folder that contains porcupine/jepsen and porcupine/kv.
The scaling benchmark needs no recorded histories: --only growth"""

PROGRAM_HINT = (
    "To compare with Porcupine, pass a program that calls it: --porcupine-program FILE.\n"
    "`telegraft manual reference/benchmarks` links to what it must read and print."
)

TIMEOUT_S = 600.0
"""For one run of the program. Porcupine needs well under a minute for all of its test data."""


class TimedVerdict(NamedTuple):
    valid: bool
    seconds: float


class Task(NamedTuple):
    model: str  # "cas-register", "kv" or "kv-whole"
    path: Path


def time_program(program: Path, tasks: Sequence[Task]) -> list[TimedVerdict]:
    """Have the program check each history once, and return its verdicts and times. Raises ``BenchmarkError``."""
    command = [str(program.absolute()), "time"]
    for task in tasks:
        command += [task.model, str(task.path.absolute())]

    name = f"`{program} time`"
    lines = run(name, command, timeout_s=TIMEOUT_S).stdout.strip().splitlines()
    results = [_parse_result(name, line) for line in lines]
    if len(results) != len(tasks):
        raise BenchmarkError(f"{name} must print one line for each of {len(tasks)} files, but printed {len(results)}")
    return results


def _parse_result(name: str, line: str) -> TimedVerdict:
    try:
        verdict, seconds = line.split()
        return TimedVerdict({"valid": True, "invalid": False}[verdict], reported_seconds(seconds))
    except KeyError, ValueError:
        expected = "`valid SECONDS` or `invalid SECONDS`"
        raise BenchmarkError(f"{name} did not print {expected}: {output_tail(line)}") from None


class Corpus(NamedTuple):
    """A parsed history with its model, and its verdict if that is known."""

    task: Task
    name: str
    operations: Sequence[Operation]
    known: Verdict | None

    def verdict(self) -> Verdict:
        """Return the known verdict, or else our checker's."""
        return self.known or check(find(self.task.model), self.operations, explain=False).verdict


class Row(NamedTuple):
    """The median times that our checker and Porcupine took on one history."""

    corpus: str
    model: str
    operations: int
    verdict: str
    ours_ms: float
    porcupine_ms: float | None

    @property
    def ratio(self) -> float | None:
        return None if self.porcupine_ms is None else self.ours_ms / self.porcupine_ms

    def to_json(self) -> dict[str, Any]:
        return {**self._asdict(), "ratio": self.ratio}


def find_corpora(checkout: Path | None) -> Path:
    """Return the folder that contains ``jepsen`` and ``kv``, from the checkout or else the environment. Raises
    ``InputError``."""
    named = os.environ.get(CORPORA)
    default = Path(__file__).resolve().parents[3] / ".." / "shared" / "corpora"
    candidates = [Path(named or default) / "porcupine"]
    if checkout is not None:
        candidates.insert(0, checkout / "test_data")
    for candidate in candidates:
        if (candidate / "jepsen").is_dir() and (candidate / "kv").is_dir():
            return candidate.resolve()
    raise InputError(NO_HISTORIES)


def read_corpora(folder: Path, *, quick: bool) -> list[Corpus]:
    """Parse and return Porcupine's test histories: the etcd logs and the key-value histories.

    Some key-value histories are returned a second time, to be checked without splitting them by key. Skips the empty
    log of a cluster that never started. Raises ``InputError``, or ``HistoryError`` for a damaged file.
    """
    expected = folder / "expected.json"
    known: dict[str, str] = json.loads(expected.read_text(encoding="utf-8")) if expected.is_file() else {}

    corpora: list[Corpus] = []
    for model, path in _corpus_files(folder, quick=quick):
        verdict = known.get(f"{path.parent.name}/{path.name}")
        name = f"{path.parent.name}/{path.stem}"
        if model == "kv-whole":
            name += ", not split"
        operations = formats.read(path).operations
        corpora.append(Corpus(Task(model, path), name, operations, None if verdict is None else Verdict(verdict)))
    if not corpora:
        raise InputError(NO_HISTORIES)
    return corpora


def _corpus_files(folder: Path, *, quick: bool) -> list[tuple[str, Path]]:
    """Return the model and the file of each history to check."""
    logs = [path for path in sorted((folder / "jepsen").glob("*.log")) if re.fullmatch(r"etcd_\d+", path.stem)]
    logs = [path for path in logs if path.stat().st_size]
    if quick:
        logs = logs[:10]
    stores = sorted((folder / "kv").glob("c*.txt"))
    unsplit_prefix = "c01" if quick else "c10"

    files = [("cas-register", path) for path in logs]
    files += [("kv", path) for path in stores]
    files += [("kv-whole", path) for path in stores if path.stem.startswith(unsplit_prefix)]
    return files


def measure(corpora: Sequence[Corpus], program: Path | None, *, rounds: int, log: Log) -> list[Row]:
    """Time the checkers on each history and return one row of medians per history. Raises ``BenchmarkError``."""
    checkers = {"our checker": lambda: [_check(corpus) for corpus in corpora]}
    if program is not None:
        checkers["Porcupine"] = partial(time_program, program, [corpus.task for corpus in corpora])

    def check_all(checker: str) -> list[TimedVerdict]:
        log(f"recorded histories: {checker}")
        return checkers[checker]()

    gc.collect()
    gc.freeze()  # Porcupine holds one history at a time, so our collections must not traverse all of them
    try:
        samples = interleave(checkers, check_all, rounds)
    finally:
        gc.unfreeze()
    ours = samples["our checker"]
    theirs = samples.get("Porcupine", [])
    for pair in zip(ours, theirs, strict=False):
        require_same_verdicts(corpora, *pair)
    rows = []
    for number, corpus in enumerate(corpora):
        ours_ms = statistics.median(each[number].seconds for each in ours) * 1000
        theirs_ms = statistics.median(each[number].seconds for each in theirs) * 1000 if theirs else None
        verdict = Verdict.VALID if ours[0][number].valid else Verdict.INVALID
        rows.append(Row(corpus.name, corpus.task.model, len(corpus.operations), verdict, ours_ms, theirs_ms))
    return rows


def _check(corpus: Corpus) -> TimedVerdict:
    seconds, result = timed(partial(check, find(corpus.task.model), corpus.operations, explain=False))
    if result.verdict is Verdict.UNKNOWN or corpus.known not in (None, result.verdict):
        raise BenchmarkError(f"{corpus.name}: {result.verdict} ({result.reason}); expected {corpus.known}")
    return TimedVerdict(result.verdict is Verdict.VALID, seconds)


def require_same_verdicts(
    corpora: Sequence[Corpus], ours: Sequence[TimedVerdict], theirs: Sequence[TimedVerdict]
) -> None:
    """Raise ``BenchmarkError`` if our verdicts differ from Porcupine's."""
    for corpus, our, their in zip(corpora, ours, theirs, strict=True):
        if our.valid != their.valid:
            raise BenchmarkError(f"{corpus.name}: the verdicts differ: valid={our.valid}, Porcupine {their.valid}")


def figures(rows: Sequence[Row]) -> Iterator[Figure]:
    """Yield our check times and, if Porcupine ran, its times and the ratios. All etcd logs count as one total."""
    if etcd := [row for row in rows if row.model == "cas-register"]:
        slowest = max(etcd, key=lambda row: row.ours_ms)
        detail = f"slowest: {slowest.corpus}, {slowest.ours_ms:.1f} ms"
        yield from _comparison(f"{len(etcd)} etcd logs", etcd, ETCD_TARGET, detail)
    for row in rows:
        if row.model != "cas-register":
            yield from _comparison(row.corpus, [row], TARGETS.get(row.corpus), f"{row.operations} operations")


def _comparison(name: str, rows: Sequence[Row], target: float | None, detail: str) -> Iterator[Figure]:
    ours_ms = sum(row.ours_ms for row in rows)
    yield Figure(name, ours_ms, "ms", detail=detail)
    if porcupine_ms := sum(row.porcupine_ms or 0 for row in rows):
        yield Figure(f"{name}, Porcupine", porcupine_ms, "ms")
        yield Figure(f"{name}, ours / Porcupine", ours_ms / porcupine_ms, "", target=target)
