"""Explanations: the few operations of an invalid history that contradict each other.

Theory of operation
-------------------
*What is a core.* Call an operation *relaxed* when less is claimed about it. Relaxing only ever makes a history easier
to explain, so "still invalid with only these operations held to what was recorded" is monotone in the set of
operations held. A minimal such set is a core: its members cannot all be true, whether or not the others took effect.

There are two ways to relax:

* With the model's **open-world variant** (``Model.explanation_model``) a relaxed operation is removed. This gives the
  smallest cores, and the trials get shorter and shorter.
* Otherwise an operation that only reads is removed, and any other one is made *optional with unknown output*: it took
  effect at some instant of its interval, with any reply, or never did.

*Only the past matters.* Linearizability is prefix-closed, and the search names the earliest return that cannot be
explained. Operations called after it are removed; those that returned after it are made optional, with the
output they had. The rest is still invalid. An operation of the core that returned after it did happen all the same, and
may make some of the others unnecessary: so the core is shrunk once more, as of its own last return.

*How a core is found.* Put the candidates in some order. Take the shortest prefix that is invalid together with the core
found so far: without its last operation it is not invalid, so this operation belongs to the core. Keep it, drop
everything after it, and repeat until the core is invalid by itself. A prefix is found by bisection, so a core of *k*
operations out of *n* takes about *k* log2(*n*) trials. An irreducible core need not be the smallest: so the candidates
are tried in both directions of time, and the smaller core is reported.

A trial that runs into its bound proves nothing and counts as "not invalid". Then the core is still a contradiction,
but perhaps not a minimal one, and is reported so.

*A quick core* (``quick_core``) may cost only so much. Nothing but a small core is of use then, and where the first
return that no order explains is known, the search begins with its operation. If an order is known after which its reply
is possible, no trial is needed of the operations in that order. The next member of the core mostly follows right behind
them, so the prefixes that are tried first grow from there, by doubling steps.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.interning import KnownSteps, Steps
from linearizability.search.just_in_time import MOVES_AT_ONCE, Search
from linearizability.search.state_before_violation import Before
from linearizability.verdict import Verdict

CONFIGURATIONS_PER_TRIAL = 20_000
"""A trial that needs more is abandoned: this is about a fifth of a second, and a core may take some dozens of
trials."""

CONFIGURATIONS_PER_CORE = 400_000
"""All trials of one core together: some seconds. The result by then is a contradiction, if not the smallest."""

LEAST_PER_QUICK_TRIAL = 100
"""A trial of a quick core that needs more configurations than this and one for each operation is abandoned: nearly all
need less."""

SMALL_CORE = 2
"""A contradiction takes two operations; with a core as small as this no other direction is tried."""


@dataclass(frozen=True, slots=True)
class Core:
    """``operations`` cannot all be true; ``is_minimal`` says that each of them was shown to be needed.

    ``is_open_world`` tells that they contradict each other by themselves, whatever else happened.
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
    """The core of one invalid partition. No order explains it up to the return of ``offending``.

    Never raises ``Exhausted``: when ``limits`` are reached, the best core so far is returned, at worst everything up
    to the offending return.
    """
    past = until(operations, offending)
    recorded = {op.index: op for op in operations}

    def as_recorded(found: Sequence[Operation]) -> tuple[Operation, ...]:
        return tuple(recorded[op.index] for op in sorted(found, key=lambda op: (op.call, op.index)))

    def found_in(judge: Model[Any], relax: Callable[[Operation], Operation | None], *, proved: bool) -> Core | None:
        found = _best_of_both_directions(_Trials(judge, past, relax, limits), proved)
        if found is None:
            return None
        core, is_minimal = as_recorded(found[0]), found[1]
        last = max(core, key=lambda op: op.ret or 0)
        if is_minimal and last.outcome is Outcome.OK and (last.ret or 0) > (offending.ret or 0):
            again, is_minimal = _shrink(_Trials(judge, until(operations, last), relax, limits), list(core), proved=True)
            core = as_recorded(again or core)
        return Core(core, is_minimal, judge is not model)

    variant = model.explanation_model()
    found = found_in(variant, _removed, proved=False) if variant is not None else None
    return found or found_in(model, _relaxation(model), proved=True) or Core(as_recorded(past), False, False)


def quick_core(
    model: Model[Any],
    operations: Sequence[Operation],
    offending: Operation,
    is_first: bool,
    limits: Limits,
    spend: int,
    before: Before | None = None,
) -> Core | None:
    """The core of one invalid partition, if it can be found quickly. It is a contradiction whatever else happened.

    No order explains the history up to the return of ``offending``; ``is_first`` tells that this is the first such
    return. ``spend`` bounds the work: a configuration counts 2, an operation of a trial 1. ``before``: the state before
    that return, if it is known. Raises ``Exhausted`` only at the deadline or the memory cap of ``limits``.
    """
    recorded = {op.index: op for op in operations}
    trials = _Trials(model, until(operations, offending), _relaxation(model), limits, spend, before and before.steps)
    # Without the first return that no order explains there is an order, so that operation belongs to every core;
    # unless another one returns at the same instant.
    last_returns = [op for op in trials.past if op.ret == offending.ret and op.outcome is Outcome.OK]
    known = last_returns if is_first and [op.index for op in last_returns] == [offending.index] else []
    if not is_first:
        trials.most = LEAST_PER_QUICK_TRIAL // 2  # the past may be too hard to search, and more trials are needed
    if before is not None and before.since is not None:
        trials.take_as_possible([*before.order[: before.order.index(before.since)], offending])
        trials.is_invalid([offending, before.since])  # the most likely core; if even this is too hard, so is the rest
        if trials.gave_up:
            return None
        trials.left = spend
    found = _best_of_both_directions(trials, True, known)
    limits.tick()
    if found is None:
        return None
    core, is_minimal = found
    last = max((recorded[op.index] for op in core), key=lambda op: op.ret or 0)
    if is_minimal and last.outcome is Outcome.OK and (last.ret or 0) > (offending.ret or 0):
        later = _Trials(model, until(operations, last), _relaxation(model), limits, spend)
        again, is_minimal = _shrink(later, list(core), True)
        core = tuple(again or core)
    return Core(tuple(sorted((recorded[op.index] for op in core), key=by_call)), is_minimal, False)


def is_contradiction(
    model: Model[Any],
    operations: Sequence[Operation],
    suspects: Sequence[Operation],
    limits: Limits,
    most: int | None = None,
) -> bool:
    """Whether it is quickly proved that the suspects cannot all be true, whatever else happened until the last of them
    returned. ``most``: the configurations that this is worth, if fewer than one for each operation. Raises
    ``Exhausted`` only at the deadline or the memory cap of ``limits``."""
    last = max(suspects, key=lambda op: op.ret or 0)
    trials = _Trials(model, until(operations, last), _relaxation(model), limits, len(operations))
    if most is not None:
        trials.most = min(trials.most, LEAST_PER_QUICK_TRIAL + most)
    return trials.is_invalid(suspects)


def _relaxation(model: Model[Any]) -> Callable[[Operation], Operation | None]:
    """Relaxes operations of a model without an open-world variant."""

    def relaxed(op: Operation) -> Operation | None:
        return None if model.only_reads(op.input, op.output) else optional(op)

    return relaxed


def until(operations: Sequence[Operation], offending: Operation) -> list[Operation]:
    """The history up to the return of ``offending``: without later calls; operations that returned later are
    uncertain."""
    end = offending.ret
    assert end is not None, "an operation that never returns cannot offend"
    past = [op for op in operations if op.call <= end]
    return [replace(op, outcome=Outcome.UNKNOWN) if op.ret is not None and op.ret > end else op for op in past]


def optional(op: Operation) -> Operation:
    """The operation with nothing claimed but its interval."""
    return Operation(op.index, op.process, op.call, op.ret, op.input, UNKNOWN, Outcome.UNKNOWN)


def _removed(op: Operation) -> None:
    return None


class _Trials:
    """Asks, of one partition, whether some of its operations suffice for a contradiction."""

    def __init__(
        self,
        model: Model[Any],
        past: Sequence[Operation],
        relaxed: Callable[[Operation], Operation | None],
        limits: Limits,
        spend: int | None = None,
        steps: Steps | None = None,
    ) -> None:
        """``spend`` bounds the work of a quick core; see there. ``steps``: those of an earlier search."""
        self.model = model
        self.past = past
        self.limits = limits
        self.gave_up = False
        self.left = CONFIGURATIONS_PER_CORE if spend is None else spend
        self.most = CONFIGURATIONS_PER_TRIAL if spend is None else LEAST_PER_QUICK_TRIAL + len(past)
        self._weight = 0 if spend is None else 1
        self._invalid: list[frozenset[int]] = []  # the operations held in earlier trials, by their verdict
        self._valid: list[frozenset[int]] = []
        self._steps = steps or KnownSteps(model, limits.tick)
        self._relaxed = {op.index: relaxed(op) for op in past}

    def take_as_possible(self, order: Sequence[Operation]) -> None:
        """These operations can all be true: they are an order, in which none of the uncertain ones has to be."""
        uncertain = [op for op in self.past if op.outcome is not Outcome.OK]
        self._valid.append(frozenset(op.index for op in (*order, *uncertain)))

    def known_possible(self, held: Sequence[Operation], more: Sequence[Operation]) -> int:
        """The length of the longest prefix of ``more`` that is known to be possible together with ``held``."""
        strict = {op.index for op in held}
        lengths = (
            next((place for place, op in enumerate(more) if op.index not in explained), len(more))
            for explained in self._valid
            if strict <= explained
        )
        return max(lengths, default=0)

    def is_invalid(self, held: Sequence[Operation]) -> bool:
        """Whether it is proved that these operations cannot all be true.

        Raises ``Exhausted`` at the deadline, and when the trials together have used up their configurations.
        """
        if self.left <= 0:
            raise Exhausted(f"{CONFIGURATIONS_PER_CORE} configurations were spent on the explanation")
        strict = frozenset(op.index for op in held)
        if any(proved <= strict for proved in self._invalid):
            return True
        if any(strict <= explained for explained in self._valid):
            return False
        trial = [op if op.index in strict else self._relaxed[op.index] for op in self.past]
        limits = self.limits.within(self.most)
        limits.tick()
        try:
            search = Search(self.model, [op for op in trial if op is not None], limits, self._steps)
            search.run(MOVES_AT_ONCE)
        except Exhausted:
            self.limits.tick()
            self.gave_up = True
            return False
        finally:
            self.left -= limits.configurations + self._weight * (len(trial) + limits.configurations)
        (self._invalid if search.verdict is Verdict.INVALID else self._valid).append(strict)
        return search.verdict is Verdict.INVALID


def _best_of_both_directions(
    trials: _Trials, proved: bool, known: Sequence[Operation] = ()
) -> tuple[tuple[Operation, ...], bool] | None:
    """The smaller of the cores found forwards and backwards in time, and whether it is minimal; None if there is
    none, because the relaxed history is valid or time is out. The rest is as for ``_shrink``."""
    best: tuple[tuple[Operation, ...], bool] | None = None
    # Uncertain operations come last: a core of operations that did happen is easier to understand.
    forwards = sorted(trials.past, key=lambda op: (op.outcome is not Outcome.OK, op.ret or 0, op.call, op.index))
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
    """One pass of the algorithm above. Returns a core, or None if even all candidates are no contradiction, and
    whether it is minimal. ``proved``: all candidates together are known to be a contradiction. ``known``: operations
    that belong to every core. ``below``: a core of this size is of no use, and None is returned instead."""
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
            enough_not = trials.known_possible(core, pool)
            stride = 1 if enough_not and len(core) == len(known) else len(pool)
            while len(pool) - enough_not > 1:
                middle = min(enough_not + stride, (enough_not + len(pool)) // 2)
                stride *= 2
                if trials.is_invalid([*core, *pool[:middle]]):
                    pool = pool[:middle]
                else:
                    enough_not = middle
            core.append(pool[-1])
            pool = pool[:-1]
    except Exhausted:
        return ([*core, *pool] if proved else None), False
    return core, not trials.gave_up
