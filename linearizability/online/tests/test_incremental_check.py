"""Following partitions: after every event they have the verdict of a check of all events so far."""

import random
from collections import Counter

import pytest

from linearizability import Outcome, Verdict, check
from linearizability.online import incremental_check
from linearizability.online.incremental_check import IncrementalCheck
from linearizability.online.tests.recordings import ended, events
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.support import long_except
from telegraft.dev.sizes import sampled

HISTORIES = 80

LONGEST = 12
"""Operations: more than brute force could compare, and enough for several checkpoints."""


def follow(model, operations):
    """Feed the events one by one. Return the check that found a violation, or None."""
    parts, reported = {}, {}
    for op in events(operations):
        if op.index in reported and op.outcome is Outcome.PENDING:
            continue  # it has no end
        reported[op.index] = op
        for label, own in model.projections(op).items():
            if label not in parts:
                parts[label] = IncrementalCheck(model)
            parts[label].add(own)
        whole = check(
            model,
            sorted(reported.values(), key=lambda op: (op.call, op.index)),
            explain=False,
            max_bytes=None,
            allow_vacuous=True,
        )
        violated = [part for part in parts.values() if part.is_violated()]
        assert bool(violated) == (whole.verdict is Verdict.INVALID), sorted(reported.values(), key=lambda op: op.call)
        if violated:
            return violated[0]
    return None


@sampled("register", "kv")
@pytest.mark.parametrize(
    "name", long_except("register", [name for name in SUBJECTS if name not in ("unique-ids", "set")])
)
def test_every_event_has_the_verdict_of_a_whole_check(name, monkeypatch):
    monkeypatch.setattr(incremental_check, "STRIDE", 1)
    model = SUBJECTS[name].model()
    seen = Counter()
    for seed in range(HISTORIES):
        operations = draw(random.Random(f"growing {name} {seed}"), SUBJECTS[name], LONGEST)
        violated = follow(model, [ended(op) for op in operations])
        seen[violated is None] += 1
        if violated is not None:
            assert violated.counterexample()[0].offending.outcome is Outcome.OK
    assert min(seen[True], seen[False]) > HISTORIES // 10, seen


@pytest.mark.long
@pytest.mark.parametrize("name", SUBJECTS)
def test_an_operation_that_prepares_nothing_can_wait(name):
    """What ``Model.prepares`` promises, in all states that a history leads to."""
    model = SUBJECTS[name].model()
    for seed in range(HISTORIES):
        for part in model.partition(draw(random.Random(f"prepares {name} {seed}"), SUBJECTS[name])).values():
            states = {model.init()}
            for op in part:
                states |= {after for state in states for after in model.step(state, op.input, op.output)}
            for unknown in part:
                for other in part:
                    if unknown is other or model.prepares(unknown, other):
                        continue
                    for state in states:
                        assert together(model, state, unknown, other) <= set(
                            model.step(state, other.input, other.output)
                        ) | together(model, state, other, unknown), (state, unknown, other)


def together(model, state, *operations):
    states = {state}
    for op in operations:
        states = {after for state in states for after in model.step(state, op.input, op.output)}
    return states
