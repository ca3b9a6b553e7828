"""Minimizes a failing plan while the same property still fails.

Each *pass* proposes simpler plans, the largest simplification first: a shorter run, fewer faults, default values, fewer
clients and nodes. A candidate that still fails replaces the plan. Any change shifts all later timing, so a candidate
may pass by luck; later rounds therefore try each with several timing seeds. A candidate that could not be loaded from a
file, for example because it lacks one of two options that depend on each other, is skipped.

Candidates run in parallel but are accepted in order, so the result depends on neither the number of jobs nor their
speed, unless the time runs out.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, TypeVar

from msgspec import NODEFAULT
from msgspec.structs import fields, replace

from harness.simulation.cluster.outcome import Outcome
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.validation import check_plan
from harness.simulation.search.processes import Results

T = TypeVar("T")

TIMING_SEEDS = (1, 2, 4)
"""How many timing seeds each candidate gets, by round."""

MIN_DURATION_S = 0.2

FIXED = frozenset({"seed", "timing_seed", "duration_s", "faults", "mode", "bug", "state_machine"})
"""Fields that are not reset to their defaults: they have a pass of their own, or say what is being tested."""

FIXED_IF_CALM = frozenset({"voters", "learners", "attempt_timeout_s", "operation_timeout_s"})
"""In a calm plan, a correct cluster could fail requests if these were smaller."""

COUNTS = frozenset({"voters", "clients", "rate_per_client"})
"""Fields whose values below the default are simpler still."""


def _shorter_runs(plan: Plan) -> Iterator[Plan]:
    """Yield the plan without its end, and without its beginning."""
    for share in (0.2, 0.5, 0.75):
        if (kept_s := round(plan.duration_s * share, 3)) >= MIN_DURATION_S:
            yield replace(plan, duration_s=kept_s, faults=tuple(one for one in plan.faults if one.at_s < kept_s))
            cut_s = plan.duration_s - kept_s
            later = (replace(one, at_s=round(one.at_s - cut_s, 3)) for one in plan.faults if one.at_s >= cut_s)
            yield replace(plan, duration_s=kept_s, faults=tuple(later))


def _fewer_faults(plan: Plan) -> Iterator[Plan]:
    return (replace(plan, faults=faults) for faults in _without_chunks(plan.faults))


def _simpler_fields(plan: Plan) -> Iterator[Plan]:
    for field in fields(Plan):
        if field.name not in FIXED and not (plan.mode == "calm" and field.name in FIXED_IF_CALM):
            default = field.default_factory() if field.default is NODEFAULT else field.default
            value = getattr(plan, field.name)
            simplest = min(value, default) if field.name in COUNTS else default
            for simpler in _simpler_values(value, simplest):
                candidate = replace(plan, **{field.name: simpler})
                nodes = candidate.voters + candidate.learners
                yield replace(candidate, faults=tuple(fault for fault in plan.faults if fault.node <= nodes))


def _simpler_values(value: Any, default: Any) -> Iterator[Any]:
    """Yield values between ``default`` and ``value``, the simplest first."""
    if isinstance(value, dict):
        yield from map(dict, _without_chunks(tuple(value.items())))
    elif isinstance(value, tuple) and not default:
        yield from _without_chunks(value)
    elif value != default:
        yield default


def _simpler_faults(plan: Plan) -> Iterator[Plan]:
    """Yield the plan with one fault made shorter."""
    for position, fault in enumerate(plan.faults):
        if fault.duration_s > MIN_DURATION_S:
            shorter: Fault = replace(fault, duration_s=round(fault.duration_s / 4, 3))
            yield replace(plan, faults=(*plan.faults[:position], shorter, *plan.faults[position + 1 :]))


def _without_chunks(items: Sequence[T]) -> Iterator[tuple[T, ...]]:
    """Yield ``items`` without all of them, then without each half, each quarter and so on, as in delta debugging."""
    size = len(items)
    while size:
        for start in reversed(range(0, len(items), size)):
            yield (*items[:start], *items[start + size :])
        size = (size + 1) // 2 if size > 1 else 0


def _is_valid(plan: Plan) -> bool:
    try:
        check_plan(plan)
    except ValueError:
        return False
    return True


PASSES = (_shorter_runs, _fewer_faults, _simpler_fields, _shorter_runs, _simpler_faults)


class Shrinker:
    """Holds the smallest failing plan so far in ``plan``, and its result in ``outcome``."""

    def __init__(self, plan: Plan, outcome: Outcome, runner: Callable[[Iterable[Plan]], Results]) -> None:
        assert outcome.failure is not None
        self.plan, self.outcome = plan, outcome
        self.trials = 0
        self.is_done = False
        """Whether every candidate was tried."""
        self._property = outcome.failure.property
        self._runner = runner
        self._tried: set[str] = set()

    def run(self, budget_s: float, on_trial: Callable[[], None] = lambda: None) -> None:
        """Shrink until no candidate fails or ``budget_s`` has passed."""
        self._deadline, self._on_trial = time.monotonic() + budget_s, on_trial
        for timing_seeds in TIMING_SEEDS:
            for simplify in PASSES:
                position = 0  # after a success, skip the candidates that correspond to those already rejected
                while (found := self._accept_first(islice(simplify(self.plan), position, None), timing_seeds)) >= 0:
                    position += found
        self.is_done = time.monotonic() < self._deadline

    def _accept_first(self, candidates: Iterable[Plan], timing_seeds: int) -> int:
        """Adopt the first candidate that fails with any of its timing seeds. Return its position, or -1."""
        positions: dict[str, int] = {}

        def untried() -> Iterator[Plan]:
            for position, candidate in enumerate(candidates):
                if not _is_valid(candidate):
                    continue
                for offset in range(timing_seeds):
                    plan = replace(candidate, timing_seed=candidate.timing_seed + offset)
                    key = repr(plan)
                    if key not in self._tried and key not in positions and time.monotonic() < self._deadline:
                        positions[key] = position
                        yield plan

        with closing(self._runner(untried())) as results:
            for plan, result in results:
                self._tried.add(repr(plan))
                self.trials += 1
                self._on_trial()
                if isinstance(result, Outcome) and result.failure and result.failure.property == self._property:
                    self.plan, self.outcome = plan, result
                    return positions[repr(plan)]
        return -1
