"""Tiny specifications for testing the explorer."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import permutations as orders
from typing import Any, NamedTuple

from telegraft.model_checks.explorer.result import Result
from telegraft.spec import raft_tla
from telegraft.spec.language import Disabled, EachServer, Eventually, Group, Property
from telegraft.spec.raft_tla import state_and_actions as tla


class Edge(NamedTuple):
    name: str
    target: int


@dataclass(frozen=True)
class Walk:
    """A graph, given edge by edge: state -> (name of the action, next state). States beyond ``fence`` are outside."""

    edges: Mapping[int, tuple[tuple[str, int], ...]]
    starts: tuple[int, ...] = (0,)
    judged: tuple[Property, ...] = ()
    fence: int = 1000

    def initial(self, constants: Any) -> Iterator[int]:
        yield from self.starts

    def actions(self, constants: Any, state: int) -> Iterator[Edge]:
        for name, target in self.edges.get(state, ()):
            yield Edge(name, target)

    def step(self, constants: Any, state: int, action: Edge) -> int:
        if (action.name, action.target) not in self.edges.get(state, ()):
            raise Disabled("there is such an edge")
        return action.target

    def properties(self, constants: Any) -> Sequence[Property]:
        return self.judged

    def within(self, constants: Any, state: int) -> str | None:
        return "fence" if state > self.fence else None


class Counter(NamedTuple):
    number: int


class Counters(NamedTuple):
    servers: tuple[Counter, ...]
    turn: int  # who was the last to count; 0 nobody


class Count(NamedTuple):
    name: str
    server: int


@dataclass(frozen=True)
class Counting:
    """Servers that count, in parts: each server, and whose turn it was. ``(most + 1) ** servers`` counters.

    ``Count`` adds one; ``Reset``, which only the last process that counted may do, goes back to zero.
    """

    servers: int = 2
    most: int = 3
    judged: tuple[Property, ...] = ()

    def initial(self, constants: Any) -> Iterator[Counters]:
        yield Counters((Counter(0),) * self.servers, 0)

    def actions(self, constants: Any, state: Counters) -> Iterator[Count]:
        for i in range(1, self.servers + 1):
            yield Count("Count", i)
            if state.turn == i:
                yield Count("Reset", i)

    def step(self, constants: Any, state: Counters, action: Count) -> Counters:
        i = action.server
        if action.name == "Reset" and state.turn != i:
            raise Disabled("the server counted last")
        counter = Counter(0 if action.name == "Reset" else state.servers[i - 1].number + 1)
        return Counters((*state.servers[: i - 1], counter, *state.servers[i:]), i)

    def properties(self, constants: Any) -> Sequence[Property]:
        return self.judged

    def within(self, constants: Any, state: Counters) -> str | None:
        return "most" if any(server.number > self.most for server in state.servers) else None

    def action_names(self, constants: Any) -> Sequence[str]:
        return ("Count", "Reset")

    def split(self, constants: Any, state: Counters) -> tuple[Any, ...]:
        return (*state.servers, state.turn)

    def join(self, constants: Any, parts: tuple[Any, ...]) -> Counters:
        return Counters(parts[:-1], parts[-1])

    def groups(self, constants: Any) -> Sequence[Group]:
        return [Group("server", (i, self.servers)) for i in range(self.servers)]

    def group_steps(
        self, constants: Any, group: Group, parts: tuple[Any, ...]
    ) -> Iterator[tuple[Any, tuple[Any, ...]]]:
        server, turn = parts
        i = group.parts[0] + 1
        yield Count("Count", i), (Counter(server.number + 1), i)
        if turn == i:
            yield Count("Reset", i), (Counter(0), i)

    def part_within(self, constants: Any, position: int, part: Any) -> str | None:
        return "most" if position < self.servers and part.number > self.most else None

    def permutations(self, constants: Any) -> Sequence[Any]:
        return list(orders(range(1, self.servers + 1)))

    def permute(self, constants: Any, permutation: Any, state: Counters) -> Counters:
        moved = dict(
            self.permute_part(constants, permutation, k, p) for k, p in enumerate(self.split(constants, state))
        )
        return self.join(constants, tuple(moved[k] for k in range(self.servers + 1)))

    def permute_part(self, constants: Any, permutation: Any, position: int, part: Any) -> tuple[int, Any]:
        if position == self.servers:
            return position, permutation[part - 1] if part else 0
        return permutation[position] - 1, part


class Pointer(NamedTuple):
    to: int  # 0: to nobody


class Pointers(NamedTuple):
    servers: tuple[Pointer, ...]


class Point(NamedTuple):
    name: str
    server: int
    to: int


@dataclass(frozen=True)
class Pointing:
    """Servers that point at each other, at themselves or at nobody: a state is a partial mapping, an orbit its shape.

    There are ``(n + 1) ** n`` mappings; of shapes 2, 6, 16, 45, 121 for n = 1 ... 5 (OEIS A126285). Servers can be told
    apart only by who points at whom: no sorting by content finds the orbits.
    """

    servers: int

    def initial(self, constants: Any) -> Iterator[Pointers]:
        yield Pointers((Pointer(0),) * self.servers)

    def actions(self, constants: Any, state: Pointers) -> Iterator[Point]:
        for i in range(1, self.servers + 1):
            for to in range(self.servers + 1):
                yield Point("Point", i, to)

    def step(self, constants: Any, state: Pointers, action: Point) -> Pointers:
        i = action.server
        return Pointers((*state.servers[: i - 1], Pointer(action.to), *state.servers[i:]))

    def properties(self, constants: Any) -> Sequence[Property]:
        return ()

    def within(self, constants: Any, state: Pointers) -> str | None:
        return None

    def split(self, constants: Any, state: Pointers) -> tuple[Any, ...]:
        return state.servers

    def join(self, constants: Any, parts: tuple[Any, ...]) -> Pointers:
        return Pointers(parts)

    def groups(self, constants: Any) -> Sequence[Group]:
        return [Group("server", (i,)) for i in range(self.servers)]

    def group_steps(
        self, constants: Any, group: Group, parts: tuple[Any, ...]
    ) -> Iterator[tuple[Any, tuple[Any, ...]]]:
        for to in range(self.servers + 1):
            yield Point("Point", group.parts[0] + 1, to), (Pointer(to),)

    def part_within(self, constants: Any, position: int, part: Any) -> str | None:
        return None

    def permutations(self, constants: Any) -> Sequence[Any]:
        return list(orders(range(1, self.servers + 1)))

    def permute(self, constants: Any, permutation: Any, state: Pointers) -> Pointers:
        moved = dict(self.permute_part(constants, permutation, k, part) for k, part in enumerate(state.servers))
        return Pointers(tuple(moved[k] for k in range(self.servers)))

    def permute_part(self, constants: Any, permutation: Any, position: int, part: Any) -> tuple[int, Any]:
        return permutation[position] - 1, Pointer(permutation[part.to - 1] if part.to else 0)


class Deal(NamedTuple):
    name: str
    hands: tuple[int, int]


class Dealing:
    """Two players who are alike are dealt one card, and then the same again, to either. So two steps lead from a state
    into its own orbit: one changes nothing, in the other the card changes hands."""

    def initial(self, constants: Any) -> Iterator[tuple[int, int]]:
        yield 0, 0

    def actions(self, constants: Any, state: tuple[int, int]) -> Iterator[Deal]:
        yield Deal("Deal", (0, 1))
        yield Deal("Deal", (1, 0))

    def step(self, constants: Any, state: tuple[int, int], action: Deal) -> tuple[int, int]:
        return action.hands

    def properties(self, constants: Any) -> Sequence[Property]:
        return ()

    def within(self, constants: Any, state: tuple[int, int]) -> str | None:
        return None

    def permutations(self, constants: Any) -> Sequence[Any]:
        return list(orders((0, 1)))

    def permute(self, constants: Any, permutation: Any, state: tuple[int, int]) -> tuple[int, int]:
        return state[permutation[0]], state[permutation[1]]


def replays(specification: Any, constants: Any, path: Any) -> bool:
    """Whether the path is a behaviour, by the five functions alone."""
    states: list[Hashable] = list(path.states)
    if states[0] not in list(specification.initial(constants)):
        return False
    ends = states[1:] if path.loop is None else [*states[1:], states[path.loop]]
    for before, action, after in zip(states[: len(ends)], path.actions, ends, strict=True):
        if action is None:
            if before != after:
                return False
            continue
        if action not in list(specification.actions(constants, before)):
            return False
        if specification.step(constants, before, action) != after:
            return False
        if specification.within(constants, before) is not None:
            return False
    return True


SMALL = raft_tla.Constants(servers=2, values=1, max_term=2, max_log=1, max_messages=2)

TWO_PHASE = {3: (288, 1146, 11, 80), 5: (8832, 58146, 17, 314), 7: (296448, 2744706, 23, 920)}
"""Managers -> distinct, generated, depth, orbits. Distinct and orbits are known from other checkers."""


def shape(result: Result) -> tuple[int, int, int]:
    return result.distinct, result.generated, result.depth


def no_leader(c: Any, i: int, s: tla.Server) -> bool:
    return s.state != tla.LEADER


NO_LEADER = EachServer("NoLeader", "wrong on purpose", no_leader)


def at_two(fair: bool) -> Eventually:
    return Eventually(
        "AtTwo",
        "",
        lambda c, state: state == 0,
        lambda c, state: state == 2,
        lambda c, action: action.name if fair and action.name != "idle" else None,
    )
