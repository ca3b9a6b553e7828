"""Minimizes a failing plan while it still fails in the same way.

Each *pass* proposes simpler plans, the most promising first. A pass that removes items takes its candidates from
``linearizability.shrinking``. A candidate that still fails replaces the plan. A candidate may pass by luck, so later
rounds make several attempts at each.

Candidates run in parallel but are accepted in order, so the result of deterministic runs depends on neither the number
of jobs nor their speed, unless the time runs out.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice

from telegraft.harness.campaign.processes import NoResult, Runner

ATTEMPTS = (1, 2, 4)
"""How many attempts each candidate gets, by round."""

INTERRUPTED = "Shrinking was interrupted."


class BaseShrinker[P, R](ABC):
    """Holds the smallest failing plan so far in ``plan``, and its result in ``outcome``."""

    def __init__(self, plan: P, outcome: R, runner: Runner[P, R], passes: Sequence[Callable[[P], Iterable[P]]]) -> None:
        self.plan = plan
        self.outcome = outcome
        self.trials = 0
        self.is_done = False
        """Whether every candidate was tried."""
        self._runner = runner
        self._passes = passes
        self._tried: set[str] = set()

    @abstractmethod
    def attempts(self, candidate: P, count: int) -> Iterable[P]:
        """Return the plans that make the first ``count`` attempts at a candidate; none to skip it."""

    @abstractmethod
    def accepts(self, plan: P, outcome: R) -> bool:
        """Return whether an attempt failed like the original plan."""

    def confirms(self, plan: P) -> bool:
        """Return whether an accepted attempt replaces the plan. No other attempt is running during the call."""
        return True

    def has_time_for(self, plan: P) -> bool:
        return time.monotonic() < self._deadline

    def run(self, budget_s: float, on_trial: Callable[[], None] = lambda: None) -> None:
        """Shrink until no candidate fails or ``budget_s`` has passed."""
        self._deadline = time.monotonic() + budget_s
        self._on_trial = on_trial
        self._has_skipped = False

        for attempts in ATTEMPTS:
            for simplify in self._passes:
                position = 0  # after a success, skip the candidates that correspond to those already rejected
                while (rejected := self._accept_first(islice(simplify(self.plan), position, None), attempts)) >= 0:
                    position += rejected
        self.is_done = not self._has_skipped

    def _accept_first(self, candidates: Iterable[P], attempts: int) -> int:
        """Find the first candidate that fails in any attempt, and adopt it if confirmed. Return its position, or -1."""
        positions: dict[str, int] = {}

        def numbered() -> Iterator[P]:
            for position, candidate in enumerate(candidates):
                for plan in self.attempts(candidate, attempts):
                    if repr(plan) not in positions:
                        positions[repr(plan)] = position
                        yield plan

        with closing(self.failing(numbered())) as failing:
            found = next(failing, None)
        if found and self.confirms(found[0]):
            self.plan, self.outcome = found
        return positions[repr(found[0])] if found else -1

    def failing(self, plans: Iterable[P]) -> Generator[tuple[P, R]]:
        """Run those of ``plans`` that are untried, as time permits, and yield the accepted ones with their outcomes."""

        def untried() -> Iterator[P]:
            for plan in plans:
                if repr(plan) in self._tried:
                    continue
                if self.has_time_for(plan):
                    yield plan
                else:
                    self._has_skipped = True

        with closing(self._runner(untried())) as results:
            for plan, result in results:
                self._tried.add(repr(plan))
                self.trials += 1
                self._on_trial()
                if not isinstance(result, NoResult) and self.accepts(plan, result):
                    yield plan, result
