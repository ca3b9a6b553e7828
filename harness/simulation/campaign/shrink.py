"""Minimizes a failing plan while the same property still fails.

The passes propose a shorter run, fewer faults, default values, and fewer clients and nodes. Any change shifts all later
timing, so the attempts at a candidate differ in their timing seeds. A candidate that could not be loaded from a file,
for example because it lacks one of two options that depend on each other, is skipped.
"""

from collections.abc import Iterator
from typing import Any

from msgspec import NODEFAULT
from msgspec.structs import fields, replace

from linearizability.shrinking import without_chunks
from telegraft.harness.campaign.processes import Runner
from telegraft.harness.campaign.shrink import BaseShrinker
from telegraft.harness.simulation.cluster.outcome import Outcome
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.validation import check_plan

MIN_DURATION_S = 0.2

FIXED = frozenset(
    {"seed", "theme", "variant", "timing_seed", "duration_s", "faults", "mode", "bug", "state_machine", "service"}
)
"""Fields that are not reset to their defaults: they have a pass of their own, or say what is being tested."""

FIXED_IF_CALM = frozenset({"voters", "learners", "attempt_timeout_s", "operation_timeout_s"})
"""In a calm plan, a correct cluster could fail requests if these were smaller."""

COUNTS = frozenset({"voters", "clients", "rate_per_client"})
"""Fields whose values below the default are simpler still."""


def _without_other_process(plan: Plan) -> Iterator[Plan]:
    """Comes first, because that process would cost each later attempt more than a short run does."""
    if plan.hash_seed:
        yield replace(plan, hash_seed=0)


def _without_restore(plan: Plan) -> Iterator[Plan]:
    """Comes before the run is shortened, or a service's restored cluster would stay only for its further commands."""
    if plan.restored_voters:
        for factor in (1, 3):
            yield replace(plan, restored_voters=0, restored_commands=0, duration_s=round(plan.duration_s * factor, 3))


def _shorter_runs(plan: Plan) -> Iterator[Plan]:
    """Yield shorter versions of a plan, shortest first. Each keeps only the beginning or only the end of the run."""
    for share in (0.2, 0.5, 0.75):
        kept_s = round(plan.duration_s * share, 3)
        if kept_s < MIN_DURATION_S:
            continue

        early = tuple(fault for fault in plan.faults if fault.at_s < kept_s)
        yield replace(plan, duration_s=kept_s, faults=early)

        cut_s = plan.duration_s - kept_s
        late = [fault for fault in plan.faults if fault.at_s >= cut_s]
        shifted = tuple(replace(fault, at_s=round(fault.at_s - cut_s, 3)) for fault in late)
        yield replace(plan, duration_s=kept_s, faults=shifted)


def _fewer_faults(plan: Plan) -> Iterator[Plan]:
    return (replace(plan, faults=faults) for faults in without_chunks(plan.faults))


def _simpler_fields(plan: Plan) -> Iterator[Plan]:
    """Yield versions of a plan that each have one field simplified, usually to its default.

    If a version has fewer nodes, the faults that target the removed nodes are dropped.
    """
    for field in fields(Plan):
        if field.name in FIXED or (plan.mode == "calm" and field.name in FIXED_IF_CALM):
            continue

        value = getattr(plan, field.name)
        simplest = field.default_factory() if field.default is NODEFAULT else field.default
        if field.name in COUNTS:
            simplest = min(value, simplest)  # never raise a count to its default

        for simpler in _simpler_values(value, simplest):
            candidate = replace(plan, **{field.name: simpler})
            nodes = candidate.voters + candidate.learners
            yield replace(candidate, faults=tuple(fault for fault in plan.faults if fault.node <= nodes))


def _simpler_values(value: Any, default: Any) -> Iterator[Any]:
    """Yield values between ``default`` and ``value``, the simplest first."""
    if isinstance(value, dict):
        yield from map(dict, without_chunks(tuple(value.items())))
    elif isinstance(value, tuple) and not default:
        yield from without_chunks(value)
    elif value != default:
        yield default


def _simpler_faults(plan: Plan) -> Iterator[Plan]:
    """Yield the plan with one fault made shorter."""
    for position, fault in enumerate(plan.faults):
        if fault.duration_s > MIN_DURATION_S:
            shorter: Fault = replace(fault, duration_s=round(fault.duration_s / 4, 3))
            yield replace(plan, faults=(*plan.faults[:position], shorter, *plan.faults[position + 1 :]))


def _fewer_steps(plan: Plan) -> Iterator[Plan]:
    """Yield the plan with one workload made shorter."""
    for name, steps in plan.workloads.items():
        for fewer in sorted({steps // 8, steps // 2, steps * 3 // 4} - {0}):
            yield replace(plan, workloads=plan.workloads | {name: fewer})


def _is_valid(plan: Plan) -> bool:
    try:
        check_plan(plan)
    except ValueError:
        return False
    return True


PASSES = (
    _without_other_process,
    _without_restore,
    _shorter_runs,
    _fewer_faults,
    _fewer_steps,
    _simpler_fields,
    _shorter_runs,
    _simpler_faults,
)


class Shrinker(BaseShrinker[Plan, Outcome]):
    def __init__(self, plan: Plan, outcome: Outcome, runner: Runner[Plan, Outcome]) -> None:
        assert outcome.failure is not None
        super().__init__(plan, outcome, runner, PASSES)
        self._property = outcome.failure.property

    def attempts(self, candidate: Plan, count: int) -> Iterator[Plan]:
        if not _is_valid(candidate):
            return
        for offset in range(count):
            yield replace(candidate, timing_seed=candidate.timing_seed + offset)

    def accepts(self, plan: Plan, outcome: Outcome) -> bool:
        return outcome.failure is not None and outcome.failure.property == self._property
