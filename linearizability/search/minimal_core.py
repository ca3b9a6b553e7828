"""Finds a minimal core of an invalid history: a few operations that contradict each other.

Theory of operation
-------------------
*Cores.* Relaxing an operation (claiming less about it) can only make a history easier to explain. A core is a minimal
set of operations that keeps the history invalid when all others are relaxed. If the model has an open-world variant
(``Model.explanation_model``), relaxing removes the operation, which gives the smallest cores. Otherwise a read is
removed, and any other operation becomes optional with an unknown output.

*Only the prefix matters.* Operations called after the first unexplained return are removed, and those that returned
after it become optional. If one of the latter ends up in the core, it did happen and may make others unnecessary, so
the core is minimized again as of its own last return.

*Algorithm.* Order the candidates and bisect for the shortest prefix that is invalid together with the core so far. Its
last operation belongs to the core, and everything after it is dropped. Repeat until the core alone is invalid. That
takes about k log2(n) trials for k operations out of n. A minimal core need not be the smallest, so both directions of
time are tried. A trial that hits its limit counts as "not invalid", and the core is then reported as not minimal.

``quick_core`` has a work budget and starts from the offending operation. If an order is known after which that reply is
possible, its operations need no trials, and the prefixes tried grow from its end by doubling.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeAlias

from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.state_before_violation import StateBefore
from linearizability.search.steps import CachingSteps, Steps
from linearizability.verdict import Verdict

CONFIGURATIONS_PER_TRIAL = 20_000
"""The limit of one trial, about 0.2 s. A core can take dozens of trials."""

CONFIGURATIONS_PER_CORE = 400_000
"""The limit of all trials of one core, a few seconds. The result is then not minimal."""

CONFIGURATIONS_PER_QUICK_TRIAL = 100
"""The configurations that a trial of a quick core may use beyond one per operation."""

SMALL_CORE = 2
"""A core of this size is not worth a search in the other direction."""

Relaxation: TypeAlias = Callable[[Operation], Operation | None]


@dataclass(frozen=True, slots=True)
class Core:
    """Operations that cannot all be correct.

    ``is_minimal``: each was shown to be necessary. ``is_open_world``: they contradict each other whatever else
    happened.
    """

    operations: tuple[Operation, ...]
    is_minimal: bool
    is_open_world: bool


def irreducible_core(
    model: Model[Any],
    operations: Sequence[Operation],
    offending: Operation,
    limits: Limits,
) -> Core:
    """Return the core of a partition that is invalid up to the return of ``offending``.

    When ``limits`` are reached, return the best core so far instead of raising, at worst the whole prefix.
    """
    prefix = until(operations, offending)

    def core_for(checked: Model[Any], relax: Relaxation, *, proved: bool) -> Core | None:
        new_trials = partial(_Trials, checked, relax, limits)
        found = _best_of_both_directions(new_trials(prefix), proved)
        return found and Core(*_finish(operations, offending, *found, new_trials), checked is not model)

    variant = model.explanation_model()
    found = core_for(variant, lambda op: None, proved=False) if variant is not None else None
    return (
        found
        or core_for(model, _relaxation(model), proved=True)
        or Core(_as_recorded(operations, prefix), False, False)
    )


def quick_core(
    model: Model[Any],
    operations: Sequence[Operation],
    offending: Operation,
    is_first: bool,
    limits: Limits,
    budget: int,
    before: StateBefore | None = None,
) -> Core | None:
    """Return the core of a partition that is invalid up to the return of ``offending``, or None if that takes too long.

    ``is_first`` states that this is the first unexplained return, and ``before`` is the state before it, if known.
    ``budget`` is the work budget: a configuration costs 2 and an operation of a trial 1. Raise ``Exhausted`` only at
    the deadline or memory cap.
    """
    new_trials = partial(_Trials, model, _relaxation(model), limits, budget=budget)
    trials = new_trials(until(operations, offending), steps=before and before.steps)
    # The history is valid without the first unexplained return, so that operation is in every core, unless another
    # returns at the same instant.
    last_returns = [op for op in trials.prefix if op.ret == offending.ret and op.outcome is Outcome.OK]
    known = last_returns if is_first and [op.index for op in last_returns] == [offending.index] else []
    if not is_first:
        trials.trial_limit = (
            CONFIGURATIONS_PER_QUICK_TRIAL // 2
        )  # the prefix may be too hard, and more trials are needed
    if before is not None and before.since is not None:
        trials.record_consistent([*before.order[: before.order.index(before.since)], offending])
        trials.is_invalid([offending, before.since])  # the most likely core; if even this is too hard, so is the rest
        if trials.gave_up:
            return None
        trials.remaining = budget
    found = _best_of_both_directions(trials, True, known)
    limits.tick()
    return found and Core(*_finish(operations, offending, *found, new_trials), False)


def _finish(
    operations: Sequence[Operation],
    offending: Operation,
    core: Sequence[Operation],
    is_minimal: bool,
    new_trials: Callable[[Sequence[Operation]], _Trials],
) -> tuple[tuple[Operation, ...], bool]:
    """Return a core as recorded and whether it is minimal. Minimize it again if it ends after ``offending``."""
    core = _as_recorded(operations, core)
    last = max(core, key=lambda op: op.ret or 0)
    if is_minimal and last.outcome is Outcome.OK and (last.ret or 0) > (offending.ret or 0):
        again, is_minimal = _shrink(new_trials(until(operations, last)), list(core), proved=True)
        core = _as_recorded(operations, again or core)
    return core, is_minimal


def _as_recorded(operations: Sequence[Operation], subset: Sequence[Operation]) -> tuple[Operation, ...]:
    """Return the original form of some relaxed operations, in call order."""
    recorded = {op.index: op for op in operations}
    return tuple(recorded[op.index] for op in sorted(subset, key=by_call))


def is_contradiction(
    model: Model[Any],
    operations: Sequence[Operation],
    suspects: Sequence[Operation],
    limits: Limits,
    most: int | None = None,
) -> bool:
    """Return whether a quick search proves that the suspects contradict each other as of their last return.

    ``most`` lowers the default limit of one configuration per operation. Raise ``Exhausted`` only at the deadline or
    memory cap.
    """
    last = max(suspects, key=lambda op: op.ret or 0)
    trials = _Trials(model, _relaxation(model), limits, until(operations, last), len(operations))
    if most is not None:
        trials.trial_limit = min(trials.trial_limit, CONFIGURATIONS_PER_QUICK_TRIAL + most)
    return trials.is_invalid(suspects)


def _relaxation(model: Model[Any]) -> Relaxation:
    """Return the function that relaxes an operation of a model without an open-world variant."""
    return lambda op: None if model.only_reads(op.input, op.output) else optional(op)


def until(operations: Sequence[Operation], offending: Operation) -> list[Operation]:
    """Return the history as of the return of ``offending``. Operations still open then get an unknown outcome."""
    end = offending.ret
    assert end is not None, "an operation that never returns cannot offend"
    prefix = [op for op in operations if op.call <= end]
    return [replace(op, outcome=Outcome.UNKNOWN) if op.ret is not None and op.ret > end else op for op in prefix]


def optional(op: Operation) -> Operation:
    """Return the operation with an unknown outcome and output, so that it claims only its interval."""
    return Operation(op.index, op.process, op.call, op.ret, op.input, UNKNOWN, Outcome.UNKNOWN)


class _Trials:
    """Tests whether subsets of a partition's operations suffice for a contradiction."""

    def __init__(
        self,
        model: Model[Any],
        relaxed: Relaxation,
        limits: Limits,
        prefix: Sequence[Operation],
        budget: int | None = None,
        steps: Steps | None = None,
    ) -> None:
        """``budget`` is the budget of ``quick_core``; ``steps`` can be reused from an earlier search."""
        self.model = model
        self.prefix = prefix
        self.limits = limits
        self.gave_up = False
        self.remaining = CONFIGURATIONS_PER_CORE if budget is None else budget
        self.trial_limit = CONFIGURATIONS_PER_TRIAL if budget is None else CONFIGURATIONS_PER_QUICK_TRIAL + len(prefix)
        self._weight = 0 if budget is None else 1
        self._invalid: list[frozenset[int]] = []  # the operations held in earlier trials, by their verdict
        self._valid: list[frozenset[int]] = []
        self._steps = steps or CachingSteps(model, limits.tick)
        self._relaxed = {op.index: relaxed(op) for op in prefix}

    def record_consistent(self, order: Sequence[Operation]) -> None:
        """Record that the operations of a known order, with all uncertain ones, are consistent."""
        uncertain = [op for op in self.prefix if op.outcome is not Outcome.OK]
        self._valid.append(frozenset(op.index for op in (*order, *uncertain)))

    def consistent_prefix(self, kept: Sequence[Operation], more: Sequence[Operation]) -> int:
        """Return the length of the longest prefix of ``more`` that is known to be consistent with ``kept``."""
        strict = {op.index for op in kept}
        lengths = (
            next((place for place, op in enumerate(more) if op.index not in explained), len(more))
            for explained in self._valid
            if strict <= explained
        )
        return max(lengths, default=0)

    def is_invalid(self, kept: Sequence[Operation]) -> bool:
        """Return whether these operations are proved contradictory. Raise ``Exhausted`` at a limit."""
        if self.remaining <= 0:
            raise Exhausted(f"{CONFIGURATIONS_PER_CORE} configurations were spent on the explanation")
        strict = frozenset(op.index for op in kept)
        if any(proved <= strict for proved in self._invalid):
            return True
        if any(strict <= explained for explained in self._valid):
            return False
        trial = [op if op.index in strict else self._relaxed[op.index] for op in self.prefix]
        limits = self.limits.for_subtask(self.trial_limit)
        limits.tick()
        try:
            search = Search(self.model, [op for op in trial if op is not None], limits, self._steps)
            search.run(UNLIMITED_MOVES)
        except Exhausted:
            self.limits.tick()
            self.gave_up = True
            return False
        finally:
            self.remaining -= limits.configurations + self._weight * (len(trial) + limits.configurations)
        (self._invalid if search.verdict is Verdict.INVALID else self._valid).append(strict)
        return search.verdict is Verdict.INVALID


def _best_of_both_directions(
    trials: _Trials, proved: bool, known: Sequence[Operation] = ()
) -> tuple[tuple[Operation, ...], bool] | None:
    """Run ``_shrink`` forward and backward in time, and return the smaller core and whether it is minimal.

    Return None if the relaxed history is valid or time runs out.
    """
    best: tuple[tuple[Operation, ...], bool] | None = None
    # Uncertain operations come last: a core of operations that did happen is easier to understand.
    forwards = sorted(trials.prefix, key=lambda op: (op.outcome is not Outcome.OK, op.ret or 0, op.call, op.index))
    forwards = [op for op in forwards if all(op is not other for other in known)]
    certain = [op for op in forwards if op.outcome is Outcome.OK]
    backwards = [*reversed(certain), *forwards[len(certain) :]]
    for candidates in (forwards, backwards):
        found, is_minimal = _shrink(trials, candidates, proved, known, best and len(best[0]))
        if found is not None and (best is None or len(found) < len(best[0])):
            best = tuple(found), is_minimal
        if best is None or len(best[0]) <= SMALL_CORE:
            break
        proved = True
    return best


def _shrink(
    trials: _Trials,
    candidates: list[Operation],
    proved: bool,
    known: Sequence[Operation] = (),
    below: int | None = None,
) -> tuple[list[Operation] | None, bool]:
    """Return a core, or None if the candidates are not contradictory, and whether the core is minimal.

    ``proved`` states that all candidates together are contradictory. ``known`` belong to every core. Give up and return
    None if the core would reach the size ``below``.
    """
    trials.gave_up = False
    core = list(known)
    pool = candidates
    try:
        if not proved and not trials.is_invalid([*core, *pool]):
            return None, False
        proved = True
        # From here on the core and the pool together are a proved contradiction.
        while pool and not trials.is_invalid(core):
            if below is not None and len(core) + 1 >= below:
                return None, False
            valid_length = trials.consistent_prefix(core, pool)
            stride = 1 if valid_length and len(core) == len(known) else len(pool)
            while len(pool) - valid_length > 1:
                middle = min(valid_length + stride, (valid_length + len(pool)) // 2)
                stride *= 2
                if trials.is_invalid([*core, *pool[:middle]]):
                    pool = pool[:middle]
                else:
                    valid_length = middle
            core.append(pool[-1])
            pool = pool[:-1]
    except Exhausted:
        return ([*core, *pool] if proved else None), False
    return core, not trials.gave_up
