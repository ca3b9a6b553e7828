"""The common part of the searches that judge one state after another: what they are given, and what they find."""

from __future__ import annotations

from collections import Counter

from model_checks.explorer.limits import Clock, Limits
from model_checks.explorer.progress import Listener
from model_checks.explorer.property_checker import Judge, Violation
from model_checks.explorer.result import Path
from model_checks.explorer.transition_system import System, Tally


class Search:
    """One search, before it has begun."""

    def __init__(self, system: System, judge: Judge, limits: Limits, clock: Clock, told: Listener) -> None:
        self.system = system
        self.judge = judge
        self.limits = limits
        self.clock = clock
        self.told = told
        self.distinct = 0
        self.depth = 0
        self.by_action: Counter[str] = Counter()
        self.tally = Tally()
        self.violation: Violation | None = None
        self.path: Path | None = None  # to the violation
        self.witnesses: dict[int, Path] = {}  # by the place of a ``Sometimes`` property
        self.stopped: str | None = None  # the reason, if the search ended early
