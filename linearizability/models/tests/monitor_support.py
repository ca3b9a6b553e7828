"""Feeds histories to monitors, and compares their findings with the search."""

import random
from collections import Counter
from dataclasses import replace

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.models.monitoring import run_monitor
from linearizability.online.tests.recordings import ended, events
from linearizability.subclass_overrides import monitor_of
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.support import no_tick

LONGEST = 14
"""Operations: lost answers have to be used up, and needed again."""


def on_complete_history(model, operations):
    parts = model.partition(sorted(operations, key=lambda op: (op.call, op.index))).values()
    return next(filter(None, (run_monitor(model, part, no_tick) for part in parts)), None)


def incrementally(model, operations):
    """Feed the events in recorded order, and poll the monitor after each."""
    monitors, labels = {}, {}
    for op in events(operations):
        if op.index not in labels:
            labels[op.index] = projected = model.projections(op)
            for label, own in projected.items():
                if label not in monitors:
                    monitors[label] = monitor_of(model)
                monitors[label].called(own)
        elif op.outcome is not Outcome.PENDING:
            failed = op.outcome is Outcome.FAIL
            for label, own in (dict.fromkeys(labels[op.index], op) if failed else model.projections(op)).items():
                monitors[label].ended(own)
        if found := next(filter(None, (monitor.contradiction(no_tick) for monitor in monitors.values())), None):
            return found
    return None


def assert_no_false_alarm(name, seeds):
    model, seen = SUBJECTS[name].model(), Counter()
    for seed in seeds:
        rng = random.Random(f"monitor {name} {seed}")
        drawn = draw(rng, SUBJECTS[name], LONGEST)
        growing = [ended(op) for op in drawn]
        growing = [replace(op, outcome=Outcome.FAIL, output=UNKNOWN) if rng.random() < 0.05 else op for op in growing]
        for operations, way in ((drawn, on_complete_history), (growing, incrementally)):
            found = way(model, operations)
            if found is None and seen[False, False] > len(seeds) // 20:
                continue  # there is no alarm to verify, and enough histories are known to be valid
            is_invalid = check(model, operations, explain=False, fast=False).verdict is Verdict.INVALID
            assert is_invalid or found is None, (seed, found.words, operations)
            assert found is None or 1 <= len(found.operations) <= 4
            seen[is_invalid, found is not None] += 1
    assert min(seen[False, False], seen[True, True]) > len(seeds) // 20, seen


def sequential(*calls):
    """Return the calls as sequential operations. A call without a reply has an unknown outcome."""
    return [
        Operation(n, n, 2 * n, 2 * n + 1, (f, value), *reply)
        if reply
        else Operation(n, n, 2 * n, None, (f, value), UNKNOWN, Outcome.UNKNOWN)
        for n, (f, value, *reply) in enumerate(calls)
    ]
