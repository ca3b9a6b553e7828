"""Base classes of the searches, which hold their inputs and collect their results."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.encoding import has_encoding
from telegraft.model_checks.explorer.limits import Clock, Limits, Progress, ProgressCallback
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.search.beyond_bounds import BeyondBounds
from telegraft.model_checks.explorer.search.path_reconstruction import smallest
from telegraft.model_checks.explorer.search.property_checker import NO_PROPERTY, Finding, PropertyChecker
from telegraft.model_checks.explorer.transitions.transition_system import (
    DeadlineCheck,
    Key,
    Successor,
    System,
    Tally,
    no_deadline,
)


class Sample(NamedTuple):
    """A state that deserves a closer look."""

    level: int
    text: str
    state: Any


class Observer:
    """Picks states during a search, by the occasion on which it saw them. This base class picks none."""

    def __init__(self) -> None:
        self.samples: dict[str, Sample] = {}

    def expanded(self, keys: Collection[Key], names: Iterable[str], check: DeadlineCheck = no_deadline) -> None:
        """Hear that the steps from these states were taken. ``names`` includes every action name that is new."""

    def add(self, occasion: str, sample: Sample) -> None:
        """Keep a sample, unless there is an earlier or a smaller one."""
        known = self.samples.get(occasion)
        if known is None or (sample.level, sample.text) < (known.level, known.text):
            self.samples[occasion] = sample


@dataclass(eq=False)
class BaseSearch(ABC):
    """Base class of the model checker's search strategies, which holds their inputs and accumulates their results."""

    system: System
    checker: PropertyChecker
    beyond: BeyondBounds
    limits: Limits
    clock: Clock
    on_progress: ProgressCallback
    observer: Observer = field(default_factory=Observer)

    starts: int = 0  # initial states; they count as generated
    distinct: int = 0
    depth: int = 0
    by_action: Counter[str] = field(default_factory=Counter)  # new states per action name
    tally: Tally = field(default_factory=Tally)
    violated: int | None = None  # index of the violated property
    path: Path | None = None  # to the violation
    witnesses: dict[int, Path] = field(default_factory=dict)  # by index of the ``Sometimes`` property
    runs: list[Path] = field(default_factory=list)  # those of a simulation, if it keeps them
    deadlocks: int = 0
    deadlock: Path | None = None  # to the first one
    undecided: dict[str, str] = field(default_factory=dict)  # the reason, by name of the liveness property
    established: set[int] = field(default_factory=set)  # indexes of the liveness properties that hold
    stopped: str | None = None  # the reason, if the search ended early
    warnings: list[str] = field(default_factory=list)
    collision_probability: float = 0.0
    worker_peaks_bytes: list[int] = field(default_factory=list)  # peak RSS of each forked worker
    _observed_names: int = 0

    @abstractmethod
    def path_to(self, finding: Finding) -> Path:
        """Return a path to the state in which a violation or goal was found, plus the step involved, if any."""

    def report_first(self, violations: Iterable[Finding]) -> bool:
        """Record the first violation with its path. Return False if there is none."""
        violation = self.checker.first_violation(violations)
        if violation is None:
            return False
        if violation.is_beyond_bound:
            self._report_beyond(violation)
        else:
            self.violated = violation.property_index
            self.path = self.path_to(violation)
        return True

    def _report_beyond(self, violation: Finding) -> None:
        path = self.path_to(violation)
        self.violated, self.path = self.beyond.extended(path) or (violation.property_index, path)

    def report_initial_violation(self) -> bool:
        """Record the violation of an initial state beyond a bound. Return False if there is none."""
        found = self.beyond.initial_violation()
        if found is not None:
            self.violated, self.path = found
        return found is not None

    def withdraw_violation(self) -> None:
        """Forget what ended the search, because a mistake in the model may have caused it."""
        self.violated = None
        self.path = None
        self.stopped = "a path that cannot be replayed"

    def record_deadlock(self, keys: list[Key]) -> None:
        """Keep the path to one of these deadlocks, unless there is one already."""
        if not keys or self.deadlock is not None:
            return
        key = smallest(self.system, keys)
        try:
            self.deadlock = self.path_to(Finding(NO_PROPERTY, key))
        except AssertionError:
            if has_encoding(self.system.decode(key)):  # other states may never be equal, and can still be counted
                raise

    def _check(self, keys: list[Key], *, are_new: bool = True) -> bool:
        """Check these states and the steps from them. Return True if a property is violated."""
        checker = self.checker
        violations = list(checker.states(keys))
        if not violations and checker.checks_steps:
            violations += checker.steps(keys)
        violations = violations or self.beyond.take_findings()
        if not violations and are_new:
            deadlocks, violations = checker.ends(keys)
            self.deadlocks += len(deadlocks)
            self.record_deadlock(deadlocks)
        for index in checker.reached.keys() - self.witnesses.keys():
            self.witnesses[index] = self.path_to(checker.reached[index])
        return self.report_first(violations)

    def _observe(self, keys: list[Key]) -> None:
        """Show the observer the states whose steps were just added to ``tally``."""
        names = self.tally.generated
        self.observer.expanded(keys, islice(reversed(names), len(names) - self._observed_names))
        self._observed_names = len(names)

    def _report_progress(self, queue: int) -> None:
        self.on_progress(Progress(self.distinct, queue, self.depth, self.clock.seconds))

    def _state_limit(self) -> str | None:
        """Return the reason to stop if ``max_states`` is reached, and otherwise None."""
        limit = self.limits.max_states
        return f"{limit:,} states" if limit is not None and self.distinct >= limit else None

    def _depth_limit(self, depth: int) -> str | None:
        """Return the reason to stop if ``depth`` reaches ``max_depth``, and otherwise None."""
        limit = self.limits.max_depth
        return f"depth {limit}" if limit is not None and depth >= limit else None


@dataclass(eq=False)
class PathSearch(BaseSearch):
    """Base class of depth-first search and simulation, which know the path to the current state."""

    _seen: set[Key] = field(default_factory=set)
    _trail: list[Successor] = field(default_factory=list)  # the current path; its first step has no action

    def _is_new(self, key: Key) -> bool:
        """Return whether neither this state nor a symmetric one was seen before. If so, record it as seen."""
        (canonical,) = self.system.canonical({key})
        if canonical in self._seen:
            return False
        self._seen.add(canonical)
        self.distinct += 1
        return True

    def _enter(self, step: Successor, *, is_new: bool = True) -> bool:
        """Extend the current path by a step and check its state. Return True if a property is violated."""
        self._trail.append(step)
        self.depth = max(self.depth, len(self._trail))
        return self._check([step.key], are_new=is_new)

    def path_to(self, finding: Finding) -> Path:
        trail = self._trail
        if finding.action is not None:
            steps = self.system.steps(finding.key)
            trail = [*trail, next(step for step in steps if exact(step.action) == exact(finding.action))]
        return self._path_of(trail)

    def _path_of(self, trail: list[Successor]) -> Path:
        return Path(tuple(self.system.decode(step.key) for step in trail), tuple(step.action for step in trail[1:]))
