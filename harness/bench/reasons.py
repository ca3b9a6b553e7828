"""What the reason of a violation costs beside the verdict, for each model.

Each history is checked with and without an explanation, in turns. Times are those of the processor.
"""

from __future__ import annotations

import gc
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import product

from harness.bench.check_bench import Corpus
from harness.bench.figures import Figure
from harness.bench.growth import MeasurementFailed
from harness.bench.long_histories import Shape
from harness.bench.violations import MODELS, QUICK_MODELS, violated
from linearizability import Operation, Result, Verdict, check
from linearizability.explanation import DRAWN_MOST
from linearizability.models import find

SHAPES = (Shape(300, clients=3, unknown=0.0), Shape(3_000, clients=5, unknown=0.01))

AT_MOST = 3.0
"""The time of the explanation, in times of the check."""

DEADLINE_S = 60.0


def measured(*, quick: bool, rounds: int, told: Callable[[str], None]) -> Iterator[Figure]:
    """One figure for each model and length. Raises ``MeasurementFailed`` without a short reason."""
    for shape, model in product(SHAPES[:1], QUICK_MODELS) if quick else product(SHAPES, MODELS):
        name = f"{model}, {shape.operations:,} calls"
        told(f"the reason of a violation: {name}")
        valid, last = violated(model, shape)
        alone_s, both_s, core = _in_turns(model, valid + last, rounds)
        if len(core) > DRAWN_MOST or all(op.index < last[0].index for op in core):
            raise MeasurementFailed(f"{model}: the reason names {[op.index for op in core]}")
        detail = f"the check takes {alone_s * 1000:.0f} ms, with the reason {both_s * 1000:.0f}; it names {len(core)}"
        ratio = max(0.0, both_s - alone_s) / alone_s
        yield Figure(f"{name}, explanation / check", ratio, "", bound=AT_MOST, detail=detail)


def of_recorded(corpora: Sequence[Corpus], *, rounds: int, told: Callable[[str], None]) -> Iterator[Figure]:
    """One figure for all logs of etcd that are known to be invalid, if there are any."""
    invalid = [corpus for corpus in corpora if corpus.task.model == "cas-register" and corpus.known is Verdict.INVALID]
    if not invalid:
        return
    told("the reason of a violation: the logs of etcd")
    each = [_in_turns(corpus.task.model, corpus.operations, rounds) for corpus in invalid]
    alone_s, both_s = sum(alone_s for alone_s, _, _ in each), sum(both_s for _, both_s, _ in each)
    detail = f"a check takes {alone_s / len(invalid) * 1000:.1f} ms, with the reason {both_s / len(invalid) * 1000:.1f}"
    ratio = max(0.0, both_s - alone_s) / alone_s
    yield Figure(f"{len(invalid)} etcd logs, explanation / check", ratio, "", bound=AT_MOST, detail=detail)


def _in_turns(model: str, operations: Sequence[Operation], rounds: int) -> tuple[float, float, tuple[Operation, ...]]:
    """The median seconds of a check without the reason and with it, and the operations that it names."""
    runs = [[_timed(model, operations, explain=explain) for explain in (False, True)] for _ in range(rounds)]
    alone_s, both_s = (statistics.median(seconds for seconds, _ in each) for each in zip(*runs, strict=True))
    return alone_s, both_s, runs[0][1][1].core


def _timed(model: str, operations: Sequence[Operation], *, explain: bool) -> tuple[float, Result]:
    gc.collect()
    began_s = time.process_time()
    result = check(find(model), operations, explain=explain, deadline_s=DEADLINE_S)
    seconds = time.process_time() - began_s
    if result.verdict is not Verdict.INVALID:
        raise MeasurementFailed(f"{model}: {result.verdict}: {result.reason}")
    return seconds, result
