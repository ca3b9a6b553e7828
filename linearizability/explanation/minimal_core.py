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

*Algorithm.* Order the candidates and bisect for the shortest prefix that is invalid. Its last operation belongs to the
core, and ``shrink`` reduces the others. A minimal core need not be the smallest, so both directions of time are tried.
A trial that hits its limit counts as "not invalid", and the core is then reported as not minimal.

``quick_core`` has a work budget and starts from the offending operation. If an order is known after which that reply is
possible, its operations need no trials, and the prefixes tried grow from its end by doubling.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from linearizability.explanation.overwrites import is_overwrite
from linearizability.explanation.state_before_violation import StateBefore
from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.step_cache import CachingSteps, Steps
from linearizability.shrinking import least, shrink
from linearizability.verdict import Verdict

CONFIGURATIONS_PER_TRIAL = 20_000
"""The limit of one trial, about 0.2 s. A core can take dozens of trials."""

CONFIGURATIONS_PER_CORE = 400_000
"""The limit of all trials of one core, a few seconds. The result is then not minimal."""

CONFIGURATIONS_PER_QUICK_TRIAL = 100
"""The configurations that a trial of a quick core may use beyond one per operation."""

SMALL_CORE = 2
"""A core of this size is not worth a search in the other direction."""


@dataclass(frozen=True, slots=True)
class Core:
    """Operations that cannot all be correct. ``is_minimal`` means that each was shown to be necessary, and
    ``is_open_world`` that they contradict each other whatever else happened."""

    operations: tuple[Operation, ...]
    is_minimal: bool
    is_open_world: bool


def irreducible_core(model: Model[Any], operations: Sequence[Operation], offending: Operation, limits: Limits) -> Core:
    """Return a minimal set of contradicting operations in a partition that is invalid once ``offending`` returns.

    When ``limits`` are reached, return the best core so far instead of raising, at worst the whole prefix.
    """
    variant = model.explanation_model()
    if variant is not None:
        trials = _Trials(variant, operations, offending, limits, is_open_world=True)
        with suppress(Exhausted):
            if trials.is_invalid(trials.prefix):
                return _finish(trials, _best_of_both_directions(trials))
    trials = _Trials(model, operations, offending, limits)
    return _finish(trials, _best_of_both_directions(trials))


def quick_core(
    model: Model[Any],
    operations: Sequence[Operation],
    offending: Operation,
    is_first: bool,
    limits: Limits,
    budget: int,
    before: StateBefore | None = None,
) -> Core | None:
    """Return a few contradicting operations of a partition that is invalid once ``offending`` returns.

    Return None if that takes too long. ``is_first`` states that the partition is valid before that return, and
    ``before`` is the state there, if known. ``budget`` limits the work: a search state costs 2, and each operation in a
    tested subset 1. Raise ``Exhausted`` only at the deadline or memory cap.
    """
    trials = _Trials(model, operations, offending, limits, budget, before and before.steps)
    # The history is valid without the first unexplained return, so that operation is in every core, unless another
    # returns at the same instant.
    last_returns = [op for op in trials.prefix if op.ret == offending.ret and op.outcome is Outcome.OK]
    known = last_returns if is_first and [op.index for op in last_returns] == [offending.index] else []
    if not is_first:  # the prefix may be too hard, and more trials are needed
        trials.trial_limit = CONFIGURATIONS_PER_QUICK_TRIAL // 2
    if before is not None and before.since is not None:
        trials.record_consistent([*before.order[: before.order.index(before.since)], offending])
        last_write = [op for op in trials.prefix if op.precedes(offending) and is_overwrite(model, op)][-1:]
        for guess in (*last_write, before.since):
            # Each of the two is possible without the other, so the pair is minimal.
            if trials.is_invalid([guess, offending]) and known and guess.outcome is Outcome.OK:
                return _finish(trials, Core((guess, offending), is_minimal=True, is_open_world=False))
            if trials.gave_up:  # if even that is too hard, so is the rest
                return None
        trials.remaining = budget
    found = _best_of_both_directions(trials, known)
    limits.tick()
    return _finish(trials, found)


def _finish(trials: _Trials, core: Core) -> Core:
    """Return the contradicting operations as recorded, minimized again if any returned after ``trials.last``."""
    recorded = {op.index: op for op in trials.operations}

    def as_recorded(found: Core) -> Core:
        return replace(found, operations=tuple(recorded[op.index] for op in sorted(found.operations, key=by_call)))

    core = as_recorded(core)
    last = max(core.operations, key=lambda op: op.ret or 0)
    if core.is_minimal and last.outcome is Outcome.OK and (last.ret or 0) > (trials.last.ret or 0):
        return as_recorded(_core_among(replace(trials, last=last, steps=None), core.operations))
    return core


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
    trials = _Trials(model, operations, last, limits, len(operations))
    if most is not None:
        trials.trial_limit = min(trials.trial_limit, CONFIGURATIONS_PER_QUICK_TRIAL + most)
    return trials.is_invalid(suspects)


def until(operations: Sequence[Operation], offending: Operation) -> list[Operation]:
    """Return the history as of the return of ``offending``. Operations still open then get an unknown outcome."""
    end = offending.ret
    assert end is not None, "an operation that never returns cannot offend"
    prefix = [op for op in operations if op.call <= end]
    return [replace(op, outcome=Outcome.UNKNOWN) if op.ret is not None and op.ret > end else op for op in prefix]


def optional(op: Operation) -> Operation:
    """Return the operation with an unknown outcome and output: it may take effect within its interval, or never."""
    return Operation(op.index, op.process, op.call, op.ret, op.input, UNKNOWN, Outcome.UNKNOWN)


@dataclass
class _Trials:
    """Tests whether subsets of a partition's operations, as of the return of ``last``, suffice for a contradiction."""

    model: Model[Any]
    operations: Sequence[Operation]
    last: Operation
    limits: Limits
    budget: int | None = None  # that of ``quick_core``
    steps: Steps | None = None  # reused from an earlier search
    is_open_world: bool = False

    def __post_init__(self) -> None:
        prefix = until(self.operations, self.last)
        budget = self.budget
        self.prefix = prefix
        self.gave_up = False
        self.remaining = CONFIGURATIONS_PER_CORE if budget is None else budget
        self.trial_limit = CONFIGURATIONS_PER_TRIAL if budget is None else CONFIGURATIONS_PER_QUICK_TRIAL + len(prefix)
        self._weight = 0 if budget is None else 1
        self._invalid: list[frozenset[int]] = []  # the operations held in earlier trials, by their verdict
        self._valid: list[frozenset[int]] = []
        self._steps = self.steps or CachingSteps(self.model, self.limits.tick)
        self._relaxed = {
            op.index: None if self.is_open_world or self.model.only_reads(op.input, op.output) else optional(op)
            for op in prefix
        }

    def record_consistent(self, order: Sequence[Operation]) -> None:
        """Record that the operations in ``order``, plus all of uncertain outcome, do not contradict each other."""
        uncertain = [op for op in self.prefix if op.outcome is not Outcome.OK]
        self._valid.append(frozenset(op.index for op in (*order, *uncertain)))

    def consistent_prefix(self, kept: Sequence[Operation], more: Sequence[Operation]) -> int:
        """Return how many leading operations of ``more`` are known not to contradict the operations ``kept``."""
        strict = {op.index for op in kept}
        longest = 0
        for explained in self._valid:
            if strict <= explained:
                length = next((place for place, op in enumerate(more) if op.index not in explained), len(more))
                longest = max(longest, length)
        return longest

    def is_invalid(self, kept: Sequence[Operation]) -> bool:
        """Return whether these operations are proved contradictory. Raise ``Exhausted`` at a limit."""
        if self.remaining <= 0:
            raise Exhausted(f"{CONFIGURATIONS_PER_CORE} configurations were spent on the explanation")
        strict = frozenset(op.index for op in kept)
        if any(proved <= strict for proved in self._invalid):
            return True
        if any(strict <= explained for explained in self._valid):
            return False
        trial = [op if op.index in strict else self._relaxed[op.index] for op in self._relevant(strict)]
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

    def _relevant(self, strict: frozenset[int]) -> Sequence[Operation]:
        """Return the prefix. If ``strict`` begins with a write to a register, omit what that certainly overwrote."""
        kept = [op for op in self.prefix if op.index in strict]
        if not kept or not is_overwrite(self.model, kept[0]) or not all(map(kept[0].precedes, kept[1:])):
            return self.prefix
        if not self._steps.after(self._steps.class_of(kept[0]), self._steps.initial()):  # it replied with the old value
            return self.prefix
        return [op for op in self.prefix if not op.precedes(kept[0])]


def _best_of_both_directions(trials: _Trials, known: Sequence[Operation] = ()) -> Core:
    """Minimize the contradicting operations forward and then backward in time, and return the smaller result."""
    # Uncertain operations come last: a core of operations that did happen is easier to understand.
    forwards = sorted(trials.prefix, key=lambda op: (op.outcome is not Outcome.OK, op.ret or 0, op.call, op.index))
    forwards = [op for op in forwards if all(op is not other for other in known)]
    certain = [op for op in forwards if op.outcome is Outcome.OK]
    backwards = [*reversed(certain), *forwards[len(certain) :]]
    first = _core_among(trials, forwards, known)
    if len(first.operations) <= SMALL_CORE:
        return first
    second = _core_among(trials, backwards, known)
    return min(first, second, key=lambda core: len(core.operations))


def _core_among(trials: _Trials, pool: Sequence[Operation], known: Sequence[Operation] = ()) -> Core:
    """Reduce the contradictory set ``known`` + ``pool`` to ``known`` plus the earliest necessary ones of ``pool``."""
    trials.gave_up = False
    prefix = pool  # the shortest that is known to suffice

    def suffices(length: int) -> bool:
        nonlocal prefix
        if not trials.is_invalid([*known, *pool[:length]]):
            return False
        prefix = pool[:length]
        return True

    guesses = [0]
    if valid := trials.consistent_prefix(known, pool):
        guesses += [valid + 2**power - 1 for power in range(len(pool).bit_length())]
    try:
        least(suffices, -1, len(pool), guesses)
    except Exhausted:
        return Core((*known, *prefix), False, trials.is_open_world)

    needed = [*known, *prefix[-1:]]
    others = shrink(reversed(prefix[:-1]), lambda held: trials.is_invalid([*needed, *held]))
    return Core((*needed, *others.items), others.is_complete and not trials.gave_up, trials.is_open_world)
