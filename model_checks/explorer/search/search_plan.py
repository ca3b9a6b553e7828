"""Runs the kind of search that was asked for on a transition system."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from telegraft.model_checks.explorer.limits import Clock, Limits, OutOfTime, ProgressCallback
from telegraft.model_checks.explorer.search.beyond_bounds import BeyondBounds
from telegraft.model_checks.explorer.search.bounded_memory import BoundedMemory
from telegraft.model_checks.explorer.search.breadth_first import BreadthFirst
from telegraft.model_checks.explorer.search.depth_first import DepthFirst
from telegraft.model_checks.explorer.search.liveness import Graph, violating_lasso
from telegraft.model_checks.explorer.search.property_checker import PropertyChecker
from telegraft.model_checks.explorer.search.search_base import BaseSearch
from telegraft.model_checks.explorer.search.simulation import Simulation
from telegraft.model_checks.explorer.search.workers import WorkerPool
from telegraft.model_checks.explorer.transitions.transition_system import System
from telegraft.spec.language import Liveness, Property

Search = Literal["breadth-first", "depth-first", "simulation"]


@dataclass(frozen=True)
class SearchPlan:
    """The options of a search, as ``explore`` describes them."""

    search: Search
    limits: Limits
    clock: Clock
    on_progress: ProgressCallback
    workers: int
    fork_threshold: int
    witnesses: bool
    runs: int
    seed: int
    weights: Mapping[str, float]
    keep_runs: bool = False
    looks_beyond_bounds: bool = True

    def prepare(self, system: System, properties: Sequence[Property]) -> BaseSearch:
        beyond = BeyondBounds(system, properties if self.looks_beyond_bounds else ())
        inputs = (system, PropertyChecker(system, properties), beyond, self.limits, self.clock, self.on_progress)
        if self.search == "simulation":
            return Simulation(*inputs)
        if self.search == "depth-first":
            return DepthFirst(*inputs)
        return BreadthFirst(*inputs) if self.limits.memory_bytes is None else BoundedMemory(*inputs)

    def run(self, search: BaseSearch) -> None:
        if search.report_initial_violation():
            return
        match search:
            case Simulation():
                search.run(self.runs, self.seed, self.weights, keep_runs=self.keep_runs)
            case BreadthFirst():
                _run_breadth_first(search, WorkerPool(self.workers, self.fork_threshold), self.witnesses)
            case DepthFirst() | BoundedMemory():
                search.run()


def _check_liveness(search: BreadthFirst, liveness: Sequence[tuple[int, Liveness]]) -> None:
    """Look for a fair cycle that violates a property. One among the visited states is also fair in the full graph."""
    for index, checked in liveness:
        keys = [key for level in search.levels for key in level]
        graph = Graph(search.system, checked, keys, search.clock)
        search.path = violating_lasso(search.system, graph, search.shortest_path)
        if search.path is not None:
            search.violated = index
            if graph.lacks_fairness():
                search.warnings.append(
                    f'no action is fair while "{checked.name}" waits, so the path may stop although one is enabled; '
                    "name the actions that must happen with `fair`, as in fair=lambda c, action: action"
                )
            return
        if reason := graph.why_undecided(search.tally.cut):
            search.undecided[checked.name] = reason
        elif len(keys) == search.distinct:
            search.established.add(index)


def _run_breadth_first(search: BreadthFirst, pool: WorkerPool, witnesses: bool) -> None:
    """Run the search, gather the workers' results, check liveness and reconstruct the paths to report."""
    system = search.system
    checker = search.checker
    liveness = [(index, each) for index, each in enumerate(checker.properties) if isinstance(each, Liveness)]
    with pool:
        search.run(pool.fork)
        violations = search.last.violations
        search.tally = system.tally()
        if pool.communicator is not None:
            needs_paths = violations or liveness or search.deadlocks or (witnesses and checker.reached)
            pool.communicator.gather(search, bool(needs_paths))

    if not search.report_first(violations):
        try:
            _check_liveness(search, liveness)
        except OutOfTime:
            search.stopped = search.stopped or f"{search.clock.stop_reason}, while looking for fair cycles"

    if search.violated is None:
        search.record_deadlock(search.nearest_deadlocks)
    if witnesses:
        search.witnesses = {index: search.path_to(finding) for index, finding in checker.reached.items()}
