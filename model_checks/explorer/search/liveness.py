"""Checks liveness properties by searching for a fair cycle that never reaches the required state.

``Eventually`` requires that in every fair behavior, ``after`` leads to ``holds``. A counterexample reaches a state
where ``after`` is true and continues, with ``holds`` false throughout, into a fair cycle. A cycle is fair if it takes
each weak class that is enabled in all of its states, and each strong class that is enabled in any.

The graph of these states is split into strongly connected components. One round trip can cover all states and steps of
a component. A weak class that is always enabled and never taken in a component is so in every subset, which rules the
component out. A strong class that is never taken rules out only the states that enable it, and the rest is split again.
That happens at most once per strong class on the way to any state.

As in TLA+, an action that changes nothing is not *enabled*, and a behavior may stutter: a single state with no enabled
class is a fair cycle. A step out of the bounds, or to a state that an interrupted search did not visit, counts as
enabled but never taken, so every counterexample is also one of the unbounded model.

Finding no such cycle is not enough. The property is *undecided* if a waiting behavior can leave the bounds, because
nothing is known of it afterward. A step beyond one of the property's ``capacities`` is postponed instead: the attempt
satisfies fairness and changes nothing. If that closes a fair cycle, the property is undecided too.

``EventuallyAlways`` is violated by a fair cycle through a state where ``holds`` is false. Its graph starts at those
states and continues through all others. Only a component that contains a start counts, and the cycle begins there.
Every behavior waits forever, so a step out of the bounds from any visited state leaves the property undecided.

Symmetry is rejected because a cycle of orbits need not be a cycle of states.
"""

from collections import deque
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.encoding import order_key
from telegraft.model_checks.explorer.limits import Clock
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.specification import Action
from telegraft.model_checks.explorer.transitions.transition_system import Key, System
from telegraft.spec.language import Eventually, EventuallyAlways, Liveness


class FairnessClass(NamedTuple):
    """A set of actions that a behavior must not neglect forever."""

    key: tuple[Hashable, Hashable]  # the exact key of its name
    is_strong: bool

    @property
    def name(self) -> Hashable:
        return self.key[1]

    def encoding(self) -> bytes:
        return order_key((self.name, self.is_strong))


Classes = frozenset[FairnessClass]


@lru_cache(maxsize=4096)  # so that edges share their sets
def _classes(weak: tuple[Hashable, Hashable], strong: tuple[Hashable, Hashable]) -> Classes:
    both = (FairnessClass(weak, is_strong=False), FairnessClass(strong, is_strong=True))
    return frozenset(each for each in both if each.name is not None)


class Edge(NamedTuple):
    """A step in the liveness graph. ``fair`` has the classes whose fairness it satisfies."""

    action: Action
    target: int
    fair: Classes


@dataclass(slots=True)
class Node:
    """A state in which a behavior waits for the liveness property's goal."""

    key: Key
    edges: list[Edge] = field(default_factory=list)  # to other such states
    enabled: set[FairnessClass] = field(default_factory=set)  # classes with an action that changes something
    cut: set[tuple[str, Classes]] = field(default_factory=set)  # steps out of the bounds: (bound, classes)
    has_step: bool = False  # one that changes something, whether it is fair or not


class Graph:
    """The graph of states that wait for a liveness goal: ``after`` has been true, and ``holds`` false ever since.

    For ``EventuallyAlways``, these are the states in which ``holds`` is or has been false.
    """

    def __init__(self, system: System, property_: Liveness, keys: Collection[Key], clock: Clock) -> None:
        self.nodes: list[Node] = []
        self._system = system
        self._property = property_
        self._waits_forever = isinstance(property_, EventuallyAlways)
        self._is_required = False  # ``after`` is true in some state
        self._add_starts(keys, clock)
        self.starts = list(range(len(self.nodes)))
        self._add_successors(set(keys), clock)

    def _add_starts(self, keys: Collection[Key], clock: Clock) -> None:
        """Add the states in which the property is required, and does not hold yet."""
        constants = self._system.constants
        for count_done, key in enumerate(keys):
            if count_done % 1024 == 0:
                clock.check()
            state = self._system.decode(key)
            if isinstance(self._property, Eventually) and not self._property.after(constants, state):
                continue
            self._is_required = True
            if not self._property.holds(constants, state):
                self.nodes.append(Node(key))

    def _add_successors(self, visited: set[Key], clock: Clock) -> None:
        """Add the steps, and their states, after which a behavior still waits."""
        system = self._system
        property_ = self._property
        constants = system.constants
        decode = system.decode
        number = {node.key: at for at, node in enumerate(self.nodes)}
        is_pending: dict[Key, bool] = dict.fromkeys(number, True)

        for at, node in enumerate(self.nodes):  # grows while it is read
            if at % 1024 == 0:
                clock.check()
            state = decode(node.key)
            for action, after, bound in system.steps(node.key):
                if (bound is None and after == node.key) or not property_.assumes(constants, state, action):
                    continue
                node.has_step = True
                weak = property_.fair(constants, action)
                fair = _classes(exact(weak), exact(property_.strongly_fair(constants, action)))
                if bound is not None:
                    node.cut.add((bound, fair))
                node.enabled |= fair

                if bound is not None or after not in visited:
                    continue
                if after not in is_pending:
                    is_pending[after] = self._waits_forever or not property_.holds(constants, decode(after))
                if is_pending[after]:
                    target = number.get(after)
                    if target is None:
                        target = number[after] = len(self.nodes)
                        self.nodes.append(Node(after))
                    node.edges.append(Edge(action, target, fair))

    def fair_component(self) -> list[int] | None:
        """Return a strongly connected component that has a fair cycle (chosen deterministically), or None."""
        found = self._fair_components(counts_attempts=False)
        return min(found, key=lambda component: min(map(self._encoding, component)), default=None)

    def lacks_fairness(self) -> bool:
        """Return whether no action here is fair, and the counterexample stops although it could take a step."""
        if any(node.enabled for node in self.nodes):
            return False
        return any(self.nodes[n].has_step for n in self.fair_component() or ())

    def why_undecided(self, exceeded: Collection[str]) -> str | None:
        """Return why the absence of a fair cycle does not establish the property, or None if it does.

        ``exceeded`` has the bounds that cut a step anywhere in the search.
        """
        if not self._is_required:
            return "its premise is never true"
        bounds = {bound for node in self.nodes for bound, _ in node.cut if bound not in self._property.capacities}
        if self._waits_forever:
            bounds.update(bound for bound in exceeded if bound not in self._property.capacities)
        for component in self._fair_components(counts_attempts=True):
            bounds.update(bound for n in component for bound, fair in self.nodes[n].cut if fair)
        if not bounds:
            return None
        waits = "may not have converged" if self._waits_forever else "is still waiting"
        return f"a behavior {waits} when it ends at the bound {', '.join(sorted(map(str, bounds)))}"

    def _fair_components(self, *, counts_attempts: bool) -> Iterator[list[int]]:
        """Yield the largest sets of states with a fair round trip. An *attempt* is a step out of the bounds."""
        nodes = self.nodes
        regions: list[Collection[int]] = [range(len(nodes))]
        while regions:
            for component in components(nodes, regions.pop()):
                if self._waits_forever and min(component) >= len(self.starts):
                    continue  # the starts have the lowest numbers, so ``holds`` is true throughout
                neglected = self._neglected(component, counts_attempts)
                remaining = {n for n in component if neglected.isdisjoint(nodes[n].enabled)}
                if not neglected:
                    yield component
                elif remaining:
                    regions.append(remaining)

    def _neglected(self, component: Sequence[int], counts_attempts: bool) -> set[FairnessClass]:
        """Return the classes to which a round trip over all steps of a component is unfair."""
        inside = set(component)
        nodes = [self.nodes[n] for n in component]
        required = set.intersection(*(node.enabled for node in nodes))
        required.update(fair for node in nodes for fair in node.enabled if fair.is_strong)

        taken = {edge.fair for node in nodes for edge in node.edges if edge.target in inside}
        if counts_attempts:
            taken.update(fair for node in nodes for _, fair in node.cut)
        return required.difference(*taken)

    def _encoding(self, n: int) -> bytes:
        return order_key(self._system.decode(self.nodes[n].key))

    def lasso(self, component: Sequence[int]) -> tuple[Key, list[Edge], list[Edge]]:
        """Return a start state, the steps from it into ``component``, and a fair cycle (empty if it stays put)."""
        inside = set(component)
        start, steps = self._shortest_path(sorted(self.starts, key=self._encoding), inside, None)
        entry = steps[-1].target if steps else start

        # The cycle takes a step of each class. For a weak class, it may pass a state that disables it instead.
        cycle: list[Edge] = []
        at = entry
        for fair in sorted(set.union(*(self.nodes[n].enabled for n in component)), key=FairnessClass.encoding):
            disabled_in = {n for n in component if not fair.is_strong and fair not in self.nodes[n].enabled}
            if disabled_in & {entry, *(e.target for e in cycle)} or any(fair in e.fair for e in cycle):
                continue
            class_edges = self._edges_of_class(fair, inside)
            cycle += self._shortest_path([at], disabled_in or set(class_edges), inside)[1]
            at = cycle[-1].target if cycle else entry
            if not disabled_in:
                cycle.append(class_edges[at])
                at = class_edges[at].target
        if at != entry:
            cycle += self._shortest_path([at], {entry}, inside)[1]
        return self.nodes[start].key, steps, cycle

    def _edges_of_class(self, fair: FairnessClass, inside: set[int]) -> dict[int, Edge]:
        """Return, by state, the first step of a fairness class that stays inside a component."""
        edges: dict[int, Edge] = {}
        for number in inside:
            for edge in self.nodes[number].edges:
                if fair in edge.fair and edge.target in inside:
                    edges.setdefault(number, edge)
        return edges

    def _shortest_path(self, starts: Sequence[int], goals: set[int], inside: set[int] | None) -> tuple[int, list[Edge]]:
        """Return the start and the steps of a shortest path from any of ``starts`` to any of ``goals``."""
        parents: dict[int, tuple[int, Edge] | None] = dict.fromkeys(starts, None)
        queue = deque(starts)
        while queue:
            n = queue.popleft()
            if n in goals:
                steps: list[Edge] = []
                while (step := parents[n]) is not None:
                    n, edge = step
                    steps.append(edge)
                return n, steps[::-1]
            for edge in self.nodes[n].edges:
                if edge.target not in parents and (inside is None or edge.target in inside):
                    parents[edge.target] = (n, edge)
                    queue.append(edge.target)
        raise AssertionError("the component is unreachable or not strongly connected")


def components(nodes: Sequence[Node], region: Collection[int]) -> Iterator[list[int]]:
    """Yield the strongly connected components of a region, including single states (Tarjan 1972, no recursion)."""
    index: dict[int, int] = {}
    low: dict[int, int] = {}
    stack: dict[int, None] = {}  # a dict, for fast membership tests

    for root in region:
        if root in index:
            continue
        work: list[tuple[int, Iterator[Edge]]] = [(root, iter(nodes[root].edges))]
        index[root] = low[root] = len(index)
        stack[root] = None

        while work:
            n, edges = work[-1]
            for edge in edges:
                target = edge.target
                if target not in region:
                    continue
                if target not in index:
                    index[target] = low[target] = len(index)
                    stack[target] = None
                    work.append((target, iter(nodes[target].edges)))
                    break
                if target in stack:
                    low[n] = min(low[n], index[target])
            else:
                # All successors are done, which is where the recursive form returns.
                work.pop()
                if work:
                    parent = work[-1][0]
                    low[parent] = min(low[parent], low[n])
                if low[n] == index[n]:
                    component = []
                    while n in stack:
                        component.append(stack.popitem()[0])
                    yield component


def violating_lasso(system: System, graph: Graph, path_to: Callable[[Key], Path]) -> Path | None:
    """Return a looping path that violates the liveness property, or None. ``path_to`` finds the path to a state."""
    component = graph.fair_component()
    if component is None:
        return None
    start, steps, cycle = graph.lasso(component)
    prefix = path_to(start)
    states = (*prefix.states, *(system.decode(graph.nodes[edge.target].key) for edge in steps + cycle[:-1]))
    actions = (*prefix.actions, *(edge.action for edge in steps + cycle))
    return Path(states, actions if cycle else (*actions, None), loop=len(prefix.actions) + len(steps))
