"""The fast check of the models that have a guide: registers, stores, sets, counters, banks and bounded queues.

A greedy sweep (``search.greedy``) looks for an order, which counts only after a replay. If the sweep gets stuck, the
model's monitor looks for a violation, and the general search tries the guide's *projections*: small histories, such as
that of one element of a set, which are valid if the partition is. A sweep of the history before the violation then
shows that there is no earlier one. Whatever remains undecided is left to the general search.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from heapq import nlargest
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple, Protocol

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import Operation, by_call, by_end, history_prefix
from linearizability.limits import Exhausted, gc_paused, limits_of
from linearizability.model import Model
from linearizability.models.intervals import has_many_lost, is_hard_to_search, is_long
from linearizability.models.monitoring import first_contradiction, is_explained_by_search
from linearizability.search.greedy import Guide, Sweep
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.witness import replay_error
from linearizability.subclass_overrides import overrides_rules
from linearizability.values import name_operation
from linearizability.verdict import Verdict
lazy from linearizability.explanation.minimal_core import irreducible_core

METHOD = "greedy-sweep"

FIRST_PATIENCE = 500
OPERATIONS_PER_FIRST_ATTEMPT = 20
"""The attempts without progress after which a violation is looked for. That takes longer in a long history."""

MIN_PATIENCE = 4_000
MAX_PATIENCE = 30_000
"""Those after which a sweep gives up. Each operation adds one to the minimum."""

PREFIX_PATIENCE = 3_000
"""The same for the history before a violation, which cannot change the verdict."""

MAX_SWEEPS = 3
"""How many of a model's guides get a second try."""

ATTEMPTS_PER_OPERATION = 8
"""What a whole sweep may use beside its patience. Most need less than one."""

PROJECTION_CONFIGURATIONS = 20_000
PROJECTION_CONFIGURATIONS_PER_OPERATION = 5
"""The limit of the search of one projection."""

MAX_NAMED_OPERATIONS = 8


class Projection(NamedTuple):
    """Rewritten ``operations`` that concern one ``subject``, such as "the element 7", and how to describe them."""

    subject: str
    model: Model[Any]
    operations: Sequence[Operation]
    describe: Callable[[Operation], str]


class _Refutation(NamedTuple):
    contradiction: Contradiction
    is_from_monitor: bool


class ModelGuide(Guide, Protocol):
    """A guide that may also know where to look for a violation."""

    def projections(self, sweep: Sweep[Any]) -> Iterable[Projection]:
        """Yield projections that may be invalid, given the dead end at which ``sweep`` stands."""


type Guides = Callable[[Sequence[Operation]], Iterable[ModelGuide]]
"""Returns the guides to try on a partition. There are several if they must guess a parameter, such as a capacity."""

type Monitoring = Callable[[Model[Any], Sequence[Operation], Callable[[], None]], Contradiction | None]
"""Runs a model's monitor. If the result has an ``offending`` operation, the history is invalid once that returns."""


class GuidedCheck(NamedTuple):
    """The check of one model. ``tick`` raises at the deadline."""

    model: Model[Any]
    tick: Callable[[], None]
    guides: Guides
    monitoring: Monitoring = first_contradiction

    @gc_paused()
    def decide(self, operations: Sequence[Operation]) -> FastResult | None:
        """Return the verdict on a partition, or None if it remains undecided or is short and invalid."""
        if overrides_rules(self.model):
            return None
        order, stuck = self._first_try(operations)
        if order is None and stuck:
            refutations = self._refutations(operations, stuck[0])
            if first := next(refutations, None):
                return self._earliest(chain([first], refutations), stuck[0])
            order = _second_try(stuck, min(MAX_PATIENCE, MIN_PATIENCE + len(operations)))
        if order is None or replay_error(self.model, operations, order, self.tick):
            return None
        return FastResult(Verdict.VALID, METHOD, order, is_replayed=True)

    def _first_try(self, operations: Sequence[Operation]) -> tuple[list[Operation] | None, list[Sweep[ModelGuide]]]:
        """Return an order if a guide soon finds one, and otherwise the sweeps that got furthest, the best first."""
        stuck: list[Sweep[ModelGuide]] = []
        for guide in self.guides(operations):
            sweep = Sweep(operations, guide, self.tick)
            order = _run(sweep, max(FIRST_PATIENCE, len(operations) // OPERATIONS_PER_FIRST_ATTEMPT))
            if order is not None:
                return order, []
            stuck = nlargest(MAX_SWEEPS, [*stuck, sweep], key=attrgetter("progress"))
        return None, stuck

    def _refutations(self, operations: Sequence[Operation], sweep: Sweep[ModelGuide]) -> Iterator[_Refutation]:
        """Yield what the monitor finds, which has the clearer reason, and then what the projections show."""
        if found := self.monitoring(self.model, operations, self.tick):
            yield _Refutation(found, is_from_monitor=True)
        for projection in sweep.guide.projections(sweep):
            if found := self._refute(projection, operations):
                yield _Refutation(found, is_from_monitor=False)

    def _earliest(self, refutations: Iterable[_Refutation], sweep: Sweep[ModelGuide]) -> FastResult | None:
        """Return the verdict invalid with the first of the ``refutations`` before which the history is valid."""
        if not is_long(sweep.operations) and not is_hard_to_search(sweep.operations):
            return None

        later = []
        for found, is_from_monitor in refutations:
            if not self._is_valid_before(found, sweep):
                later.append(_Refutation(replace(found, offending=None), is_from_monitor))
            elif is_from_monitor and found.offending is not None and is_explained_by_search(sweep.operations):
                return FastResult(Verdict.INVALID, METHOD, offending=found.offending)
            else:
                return FastResult(Verdict.INVALID, METHOD, contradiction=found)

        # The search may find an earlier violation. If it takes long, the checker runs the monitor again.
        if later[0].is_from_monitor and not has_many_lost(sweep.operations):
            return None
        return FastResult(Verdict.INVALID, METHOD, contradiction=later[0].contradiction)

    def _refute(self, projection: Projection, operations: Sequence[Operation]) -> Contradiction | None:
        """Search a projection, and return a few of its operations as recorded if they contradict each other."""
        budget = PROJECTION_CONFIGURATIONS + PROJECTION_CONFIGURATIONS_PER_OPERATION * len(projection.operations)
        limits = limits_of(self.tick).for_subtask(budget)
        offending = None
        with suppress(Exhausted):
            search = Search(projection.model, projection.operations, limits)
            search.run(UNLIMITED_MOVES)
            if search.verdict is Verdict.INVALID:
                search.locate()
                offending = search.offending
        self.tick()  # raises again if the limit that was reached is the caller's
        if offending is None:
            return None

        core = irreducible_core(projection.model, projection.operations, offending, limits).operations
        named = "; ".join(name_operation(op, projection.describe) for op in core[-MAX_NAMED_OPERATIONS:])
        claim = f"these replies about {projection.subject} cannot all be true"
        if len(core) == 1:
            claim = f"no call explains this reply about {projection.subject}"
        words = f"{claim}, whether or not the others took effect: {named}"
        recorded = {op.index: op for op in operations}
        as_recorded = tuple(recorded[op.index] for op in core)
        return Contradiction(as_recorded, words, offending=recorded[offending.index], is_minimal=False)

    def _is_valid_before(self, found: Contradiction, sweep: Sweep[ModelGuide]) -> bool:
        """Return whether a sweep can order the history up to the last reply that a contradiction needs."""
        operations = sweep.operations
        last = found.offending or max(found.operations, key=by_end)
        if last.index == operations[sweep.urgent].index and last.ret == sweep.horizon:
            order: list[Operation] | None = sweep.order()
        else:
            instant = by_end(last)[0]
            tied = [op for op in operations if op.ret == instant and by_call(op) >= by_call(last)]
            order, stuck = self._first_try(history_prefix(operations, instant, tied))
            order = _second_try(stuck, min(PREFIX_PATIENCE, len(operations))) if order is None else order
        return order is not None and replay_error(self.model, order, order, self.tick) is None


def _second_try(stuck: list[Sweep[ModelGuide]], patience: int) -> list[Operation] | None:
    orders = (_run(sweep, patience) for sweep in stuck)
    return next((order for order in orders if order is not None), None)


def _run(sweep: Sweep[Any], patience: int) -> list[Operation] | None:
    return sweep.run(patience, patience + ATTEMPTS_PER_OPERATION * len(sweep.operations))
