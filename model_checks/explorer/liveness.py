"""Liveness: a property is violated if there is a fair cycle in which the required state never occurs.

Theory of operation
-------------------
``Eventually`` says: whenever ``after`` holds, ``holds`` holds then or later, in every weakly fair behaviour. It is
violated by a path to a state where ``after`` holds, and from there through states where ``holds`` does not, into a fair
cycle of such states. A cycle is fair if, for each class of actions, some state of the cycle has none of the class
enabled, or some step of the cycle is of the class.

So the graph has only the states where ``holds`` is false and that can be reached, through such states, from one where
``after`` holds. It falls into strongly connected components (Tarjan, without recursion). One round trip in a component
can visit every state and take every step. So a component has a fair cycle if and only if it is fair as a whole: for
each class there is a state without it, or a step of it inside. (Parts of a component need no check: a class that is
enabled everywhere and taken nowhere in the component is so in every part of it.)

*Enabled* is defined as in TLA+: an action that changes nothing does not count. And a behaviour may always stay in its
state: a single state in which no class is enabled is a fair cycle by itself.

A step that leads outside the bounds counts as enabled in its state, and as never taken: behaviours that leave the
bounds are not judged. So each counterexample is also one of the unbounded model. The same applies to a step to a state
that the search has not visited because it was ended early.

Symmetry is refused: a cycle of orbits need not be a cycle of states.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from model_checks.explorer.fingerprint import content
from model_checks.explorer.limits import Clock
from model_checks.explorer.result import Path
from model_checks.explorer.specification import Action
from model_checks.explorer.transition_system import Key, System
from spec.language import Eventually


class Edge(NamedTuple):
    """A step between states of the graph; ``fair`` is its class, or None."""

    action: Action
    target: int
    fair: Hashable | None


@dataclass(slots=True)
class Node:
    """A state in which ``holds`` is false."""

    key: Key
    edges: list[Edge] = field(default_factory=list)  # to other such states
    enabled: set[Hashable] = field(default_factory=set)  # classes with an action that changes something


class Graph:
    """The states in which ``holds`` is false, and that can follow a state in which ``after`` is true."""

    def __init__(self, system: System, property_: Eventually, keys: Collection[Key], clock: Clock) -> None:
        self.nodes: list[Node] = []
        self.starts: list[int] = []
        self._system = system
        self._property = property_
        constants, decode = system.constants, system.decode
        visited = set(keys)
        number: dict[Key, int] = {}
        for looked, key in enumerate(keys):
            if looked % 1024 == 0:
                clock.look()
            state = decode(key)
            if not property_.holds(constants, state) and property_.after(constants, state):
                number[key] = len(self.nodes)
                self.nodes.append(Node(key))
        self.starts = list(range(len(self.nodes)))
        broken: dict[Key, bool] = dict.fromkeys(number, True)
        at = 0
        while at < len(self.nodes):
            if at % 1024 == 0:
                clock.look()
            node = self.nodes[at]
            at += 1
            for action, after, _ in system.steps(node.key):
                fair = property_.fair(constants, action)
                if after == node.key:
                    continue
                if fair is not None:
                    node.enabled.add(fair)
                if after not in visited:  # or None, outside the bounds
                    continue
                if after not in broken:
                    broken[after] = not property_.holds(constants, decode(after))
                if broken[after]:
                    target = number.get(after)
                    if target is None:
                        target = number[after] = len(self.nodes)
                        self.nodes.append(Node(after))
                    node.edges.append(Edge(action, target, fair))

    def fair_component(self) -> list[int] | None:
        """The states of a fair component: of several, the one that has the state with the least content."""
        found = [component for component in components(self.nodes) if self._is_fair(component)]
        if not found:
            return None
        return min(found, key=lambda component: min(self._content(n) for n in component))

    def _is_fair(self, component: Sequence[int]) -> bool:
        inside = set(component)
        always = set.intersection(*(self.nodes[n].enabled for n in component))
        taken = {edge.fair for n in component for edge in self.nodes[n].edges if edge.target in inside}
        return always <= taken

    def _content(self, n: int) -> bytes:
        return content(self._system.decode(self.nodes[n].key))

    def lasso(self, component: Sequence[int]) -> tuple[Key, list[tuple[Action, int]], list[tuple[Action, int]]]:
        """A start, the steps from it into the component, and those of a fair round trip in it (none: it stays)."""
        inside = set(component)
        start, way = self._way(sorted(self.starts, key=self._content), inside, None)
        entry = way[-1][1] if way else start
        trip: list[tuple[Action, int]] = []
        at = entry
        for fair in sorted(set.union(*(self.nodes[n].enabled for n in component)), key=content):
            without = {n for n in component if fair not in self.nodes[n].enabled}
            if without & {entry, *(n for _, n in trip)} or any(self._is_of(step, fair) for step in trip):
                continue
            if without:
                at, part = self._last(at, self._way([at], without, inside)[1])
                trip += part
                continue
            sources = {n for n in component if any(e.fair == fair and e.target in inside for e in self.nodes[n].edges)}
            at, part = self._last(at, self._way([at], sources, inside)[1])
            edge = next(e for e in self.nodes[at].edges if e.fair == fair and e.target in inside)
            trip += [*part, (edge.action, edge.target)]
            at = edge.target
        if at != entry:
            trip += self._way([at], {entry}, inside)[1]
        return self.nodes[start].key, way, trip

    def _is_of(self, step: tuple[Action, int], fair: Hashable) -> bool:
        return self._property.fair(self._system.constants, step[0]) == fair

    @staticmethod
    def _last(at: int, way: list[tuple[Action, int]]) -> tuple[int, list[tuple[Action, int]]]:
        return (way[-1][1] if way else at), way

    def _way(
        self, starts: Sequence[int], goals: set[int], inside: set[int] | None
    ) -> tuple[int, list[tuple[Action, int]]]:
        """The shortest way from one of the starts to one of the goals; the start, and the steps."""
        came: dict[int, tuple[int, Action] | None] = dict.fromkeys(starts, None)
        queue = deque(starts)
        while queue:
            n = queue.popleft()
            if n in goals:
                way: list[tuple[Action, int]] = []
                while (step := came[n]) is not None:
                    way.append((step[1], n))
                    n = step[0]
                return n, way[::-1]
            for edge in self.nodes[n].edges:
                if edge.target not in came and (inside is None or edge.target in inside):
                    came[edge.target] = (n, edge.action)
                    queue.append(edge.target)
        raise AssertionError("a component that cannot be reached, or is none")


def components(nodes: Sequence[Node]) -> Iterator[list[int]]:
    """Strongly connected components (Tarjan 1972), single states among them."""
    index: dict[int, int] = {}
    low: dict[int, int] = {}
    stack: list[int] = []
    on_stack: set[int] = set()
    for root in range(len(nodes)):
        if root in index:
            continue
        work: list[tuple[int, Iterator[Edge]]] = [(root, iter(nodes[root].edges))]
        index[root] = low[root] = len(index)
        stack.append(root)
        on_stack.add(root)
        while work:
            n, edges = work[-1]
            for edge in edges:
                target = edge.target
                if target not in index:
                    index[target] = low[target] = len(index)
                    stack.append(target)
                    on_stack.add(target)
                    work.append((target, iter(nodes[target].edges)))
                    break
                if target in on_stack:
                    low[n] = min(low[n], index[target])
            else:
                work.pop()
                if work:
                    parent = work[-1][0]
                    low[parent] = min(low[parent], low[n])
                if low[n] == index[n]:
                    component = []
                    while True:
                        member = stack.pop()
                        on_stack.discard(member)
                        component.append(member)
                        if member == n:
                            break
                    yield component


def violating_lasso(
    system: System, property_: Eventually, keys: Collection[Key], path_to: Any, clock: Clock
) -> Path | None:
    """A lasso that violates the liveness property, or None. ``path_to(key)`` gives the path to a state."""
    graph = Graph(system, property_, keys, clock)
    component = graph.fair_component()
    if component is None:
        return None
    start, way, trip = graph.lasso(component)
    prefix: Path = path_to(start)
    states = [*prefix.states, *(system.decode(graph.nodes[n].key) for _, n in way)]
    actions = [*prefix.actions, *(action for action, _ in way)]
    loop = len(states) - 1
    if not trip:
        return Path(tuple(states), (*actions, None), loop)
    states += [system.decode(graph.nodes[n].key) for _, n in trip[:-1]]
    actions += [action for action, _ in trip]
    return Path(tuple(states), tuple(actions), loop)
