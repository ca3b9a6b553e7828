"""Benchmarks the checker against PolyLin, a C++ checker for collections, on the same histories.

PolyLin does not support unknown outcomes, so these histories have none. Only the check is timed on both sides.
PolyLin's verdicts are ignored, because some are wrong. It is not distributed here.

It is called as ``PROGRAM -t FILE``. It must exit with 0 and print two words: a verdict, and the seconds that the check
took. The file begins with ``# KIND``, and has a line ``METHOD VALUE CALL RETURN`` per operation. The last three are
integers, and the value -1 means that the collection was empty. The kinds have these methods:

    queue   enq, deq
    stack   push, pop
    pqueue  insert, and poll for the largest value
    set     insert, remove, contains; the value is followed by the result, 1 or 0
"""

import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from linearizability import Operation, Verdict, check
from linearizability.models import find
from telegraft.harness.bench.checker.scaling import COLLECTION_CLIENTS, TIMEOUT_S
from telegraft.harness.bench.framework import (
    BenchmarkError,
    Figure,
    Log,
    medians,
    output_tail,
    reported_seconds,
    run,
    timed,
)
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.objects import COLLECTIONS

PROGRAM_HINT = (
    "To compare with PolyLin, pass its executable: --polylin FILE.\n"
    "`telegraft manual reference/benchmarks` links to what it must read and print."
)

SHAPE = Shape(100_000, COLLECTION_CLIENTS, unknown=0.0)
QUICK = Shape(1_000, COLLECTION_CLIENTS, unknown=0.0)

TARGET_RATIO = 10.0

NAMES = {
    "queue": ("queue", {"enqueue": "enq", "dequeue": "deq"}),
    "stack": ("stack", {"push": "push", "pop": "pop"}),
    "priority-queue": ("pqueue", {"enqueue": "insert", "dequeue": "poll"}),
    "set": ("set", {"add": "insert", "remove": "remove", "contains": "contains"}),
}
"""PolyLin's names for our models and their operations."""

EMPTY = -1


def figures(program: Path, *, quick: bool, rounds: int, log: Log) -> Iterator[Figure]:
    """Yield our checker's time divided by PolyLin's, for each kind of collection. Raises ``BenchmarkError``."""
    with tempfile.TemporaryDirectory(prefix="telegraft-polylin-") as folder:
        for model in NAMES:
            log(f"comparing with PolyLin: {model}")
            operations = history(COLLECTIONS[model](), QUICK if quick else SHAPE)
            path = Path(folder) / f"{model}.log"
            path.write_text(to_polylin_format(model, operations), encoding="utf-8")
            both = partial(_ours_s, model, operations), partial(_polylin_s, program, path)
            ours_s, polylin_s = medians(both, lambda measure: measure(), rounds).values()
            detail = f"{len(operations):,} operations: {ours_s:.3f} s, PolyLin {polylin_s:.3f} s"
            yield Figure(f"{model}, ours / PolyLin", ours_s / polylin_s, "", target=TARGET_RATIO, detail=detail)


def to_polylin_format(model: str, operations: Sequence[Operation]) -> str:
    """Format a history for PolyLin. Values are numbered from largest to smallest, since PolyLin uses a max-heap."""
    kind, methods = NAMES[model]
    values = sorted({op.input[1] for op in operations} - {None}, reverse=True)
    number = {value: rank for rank, value in enumerate(values, start=1)}
    lines = [f"# {kind}"]
    for op in operations:
        f, value = op.input
        argument = str(number.get(op.output if value is None else value, EMPTY))
        if model == "set":
            argument += f" {int(op.output is not False)}"
        assert op.ret is not None
        lines.append(f"{methods[f]} {argument} {2 * op.call + 1} {2 * op.ret + 2}")  # at one instant, calls come first
    return "\n".join(lines) + "\n"


def _ours_s(model: str, operations: Sequence[Operation]) -> float:
    seconds, result = timed(lambda: check(find(model), operations, explain=False))
    if result.verdict is not Verdict.VALID:
        raise BenchmarkError(f"{model}: {result.verdict}: {result.reason}")
    return seconds


def _polylin_s(program: Path, path: Path) -> float:
    output = run(str(program), [str(program.resolve()), "-t", str(path)], timeout_s=TIMEOUT_S).stdout
    try:
        _, seconds = output.split()
        return reported_seconds(seconds)
    except ValueError:
        raise BenchmarkError(f"{program} did not print a verdict and a time: {output_tail(output)}") from None
