"""Compiles a ``Grouped`` specification so that a state is one integer and a cached step is one addition.

Each part of a state (a server, the network) gets an *id* when it is first seen, counted per position. A state packs the
ids of its parts into one integer, ``WIDTH`` bits each. The actions of a group read and write only that group's parts,
so they depend only on the *key* ``state & mask``, and each adds the same *difference* to every state with that key. The
specification is therefore called once per key (LTSmin's local transition caching).

With nested tuples as states, Python spends most of its time building and comparing them. An array package would be
about twice as fast as this module, but would limit a state to 64 bits. The cost is that a specification must declare
its parts, and that actions are counted by name only.

A breadth-first level is split into *buckets* by key, and each difference is added to a bucket at once. Steps that
exceed the bounds or change nothing are counted per bucket but not executed. A group whose parts are a subset of another
group's shares that group's pass over the level.

Ids follow discovery order and mean nothing outside a run. ``workers`` keeps them equal across processes. Under symmetry
a part is numbered together with all its permutations, so permuting never finds an unknown part.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence, Sized
from hashlib import blake2b
from typing import Any, NamedTuple

from telegraft.model_checks.explorer.encoding import FINGERPRINT_BYTES, FINGERPRINT_MASK, canonical_bytes
from telegraft.model_checks.explorer.notation import action_name
from telegraft.model_checks.explorer.specification import Part, State
from telegraft.model_checks.explorer.transitions.symmetry import Orbits
from telegraft.model_checks.explorer.transitions.transition_system import (
    Agree,
    CutHandler,
    DeadlineCheck,
    ExplorerError,
    Successor,
    Tally,
    agree_locally,
    initial_states,
    no_deadline,
)
from telegraft.spec.language import Group

WIDTH = 24
"""Bits per id. Sixteen million distinct parts in one position would not fit in memory anyway."""

ID_MASK = (1 << WIDTH) - 1

BUCKETS_PER_CLOCK_CHECK = 2048
"""A few milliseconds of work."""

HASH_MULTIPLIER = 0x9E3779B1
"""Multiplicative hash constant: spreads an id over the bits above ``WIDTH`` (Knuth, TAOCP 6.4)."""


class Move(NamedTuple):
    """A cached step: adding ``difference`` to a state packed as an integer gives the state after ``action``."""

    action: Any
    difference: int
    bound: str | None


class CachedMoves:
    """The cached steps shared by all states that agree in the bits that one ``Pass`` reads, with a use count."""

    __slots__ = ("cut", "differences", "generated", "uses")

    def __init__(self, moves: Iterable[Move]) -> None:
        by_name: dict[str, dict[int, None]] = {}
        generated: Counter[str] = Counter()
        cut: Counter[str] = Counter()
        for action, difference, bound in moves:
            name = action_name(action)
            generated[name] += 1
            if bound is not None:
                cut[bound] += 1
            elif difference:
                by_name.setdefault(name, {})[difference] = None
        self.differences = tuple((name, tuple(found)) for name, found in by_name.items())
        self.generated = tuple(generated.items())
        self.cut = tuple(cut.items())
        self.uses = 0


class MoveTable:
    """The cached steps of one group of actions, keyed by the bits of the packed state that those actions read."""

    __slots__ = ("cut_moves", "group", "mask", "moves", "shifts")

    def __init__(self, group: Group) -> None:
        self.group = group
        self.shifts = tuple((position, position * WIDTH) for position in group.parts)
        self.mask = sum(ID_MASK << shift for _, shift in self.shifts)
        self.moves: dict[int, tuple[Move, ...]] = {}
        self.cut_moves: dict[int, list[Move]] = {}  # those of them that exceed a bound, if any


class Pass(NamedTuple):
    """Groups of actions whose successors are computed in one scan of the search frontier. The first group uses every
    state component that the other groups use."""

    mask: int
    tables: list[MoveTable]
    entries: dict[int, CachedMoves]


def plan_passes(tables: Sequence[MoveTable]) -> list[Pass]:
    """Return the frontier scans to run. An action group joins the largest group that uses all its state components."""
    by_host: dict[MoveTable, Pass] = {}
    for table in tables:
        hosts = (other for other in tables if other.mask & table.mask == table.mask)
        host = max(hosts, key=lambda other: len(other.shifts))
        one_pass = by_host.setdefault(host, Pass(host.mask, [host], {}))
        if table is not host:
            one_pass.tables.append(table)
    return list(by_host.values())


def checked_group(group: Group, positions: int) -> Group:
    """Return the group, or raise ``ExplorerError`` if a state with that many parts does not have its parts."""
    parts = group.parts
    if not isinstance(parts, Collection) or len(set(parts).intersection(range(positions))) != len(parts):
        expected = f"a tuple of distinct positions from 0 to {positions - 1}"
        raise ExplorerError(f"the group {group.name} has the parts {parts}; expected {expected}")
    return group


def steps_of_group(
    specification: Any, constants: Any, group: Group, parts: tuple[Part, ...]
) -> list[tuple[Any, tuple[Part, ...]]]:
    """Return the result of ``group_steps``, or raise ``ExplorerError`` if it is malformed."""
    steps = list(specification.group_steps(constants, group, parts))
    for action, after in steps:
        if not isinstance(after, Sized) or len(after) != len(parts):
            expected = f"a tuple with the {len(parts)} parts of the group {group.name}"
            raise ExplorerError(f"group_steps gave {after!r} for {action_name(action)}; expected {expected}")
    return steps


class GroupedSystem:
    """The transition system of a ``Grouped`` specification, with states packed into integers."""

    compilation = "grouped"

    def __init__(self, specification: Any, constants: Any, *, symmetry: bool = False) -> None:
        self.specification = specification
        self.constants = constants
        self.is_symmetric = symmetry
        initial = initial_states(specification, constants)
        states = initial.inside
        self._initial_states = states
        self.initial_beyond_bounds = initial.beyond
        self._cut_at_start = initial.cut
        self.positions = len(specification.split(constants, states[0])) if states else 0
        positions = range(self.positions)
        self._ids: list[dict[Part, int]] = [{} for _ in positions]
        self._parts: list[list[Part]] = [[] for _ in positions]
        self._bounds: list[list[str | None]] = [[] for _ in positions]  # by id: the bound that the part exceeds
        self._fingerprints: list[list[int]] = [[] for _ in positions]  # by id; -1 until computed
        groups = specification.groups(constants) if states else []
        self._tables = [MoveTable(checked_group(group, self.positions)) for group in groups]
        self._passes = plan_passes(self._tables)
        self._shifted_parts = [(parts, position * WIDTH) for position, parts in enumerate(self._parts)]
        self._orbits = Orbits(specification, constants, WIDTH, self._ids, self._assign_id) if symmetry else None
        self.servers = self._count_servers(states[0]) if states else 0

    def _count_servers(self, state: State) -> int:
        """Return the number of servers, or 0 unless ``split`` puts them first, as per-server checking requires."""
        servers = getattr(state, "servers", None)
        if isinstance(servers, tuple) and self.specification.split(self.constants, state)[: len(servers)] == servers:
            return len(servers)
        return 0

    # Part ids

    def _assign_id(self, position: int, part: Part) -> int:
        """Record a newly seen value of the state component at ``position``, and return the id assigned to it."""
        known = self._parts[position]
        number = len(known)
        if number > ID_MASK:
            raise ExplorerError(f"more than {ID_MASK} distinct parts in position {position}; use smaller bounds")
        self._ids[position][part] = number
        known.append(part)
        self._bounds[position].append(self.specification.part_within(self.constants, position, part))
        self._fingerprints[position].append(-1)
        return number

    def _intern(self, position: int, part: Part) -> None:
        if part not in self._ids[position]:
            if self._orbits is None:
                self._assign_id(position, part)
            else:
                self._orbits.intern(position, part)

    def part(self, position: int, key: int) -> Part:
        """Return the component (such as one server) at ``position`` of the packed state ``key``."""
        return self._parts[position][key >> position * WIDTH & ID_MASK]

    # The System protocol

    def initial(self) -> list[int]:
        return [self.encode(state) for state in self._initial_states]

    def decode(self, key: int) -> State:
        parts = tuple([known[key >> shift & ID_MASK] for known, shift in self._shifted_parts])
        state: State = self.specification.join(self.constants, parts)
        return state

    def encode(self, state: State) -> int:
        parts = self.specification.split(self.constants, state)
        for position, part in enumerate(parts):
            self._intern(position, part)
        return sum(self._ids[position][part] << position * WIDTH for position, part in enumerate(parts))

    def steps(self, key: int, on_cut: CutHandler | None = None) -> list[Successor]:
        found = []
        for table in self._tables:
            for action, difference, bound in self._moves(table, key):
                found.append(Successor(action, key + difference if bound is None else None, bound))
        if on_cut is not None:
            self.report_cuts([key], on_cut)
        return found

    def report_cuts(self, keys: Collection[int], on_cut: CutHandler) -> None:
        """Call ``on_cut`` for each step out of the bounds from these states, whose steps must have been taken."""
        for table in self._tables:
            for key in keys if table.cut_moves else ():
                for move in table.cut_moves.get(key & table.mask, ()):
                    on_cut(key, move.action, key + move.difference)

    def expand(
        self,
        frontier: Collection[int],
        agree: Agree = agree_locally,
        check_deadline: DeadlineCheck = no_deadline,
        on_cut: CutHandler | None = None,
    ) -> dict[str, set[int]]:
        reached: dict[str, set[int]] = {}
        for one_pass in self._passes:
            buckets = split_into_buckets(frontier, one_pass.mask)
            check_deadline()
            self._fill_cache(one_pass, [buckets[key][0] for key in buckets if key not in one_pass.entries], agree)
            entries = one_pass.entries
            for count_done, (key, bucket) in enumerate(buckets.items()):
                if count_done % BUCKETS_PER_CLOCK_CHECK == 0:
                    check_deadline()
                entry = entries[key]
                entry.uses += len(bucket)
                for name, differences in entry.differences:
                    found = reached.get(name)
                    if found is None:
                        found = reached[name] = set()
                    for difference in differences:
                        found.update([state + difference for state in bucket])
        if on_cut is not None:
            self.report_cuts(frontier, on_cut)
        return reached

    def _fill_cache(self, one_pass: Pass, states: Sequence[int], agree: Agree) -> None:
        """Call the specification to compute and cache the steps of one pass from these packed states."""
        keys = [state & one_pass.mask for state in states]
        computed = []
        for table in one_pass.tables:
            unknown = dict.fromkeys(key & table.mask for key in keys)
            computed += [(table, key, self._group_steps(table, key)) for key in unknown if key not in table.moves]
        new_parts: dict[tuple[int, Part], None] = {}
        for table, _, outcomes in computed:
            for _, after in outcomes:
                for (position, _), part in zip(table.shifts, after, strict=True):
                    if part not in self._ids[position]:
                        new_parts[position, part] = None
        for position, part in agree(list(new_parts)):
            self._intern(position, part)
        for table, key, outcomes in computed:
            table.moves[key] = self._compile_moves(table, key, outcomes)
        for key in keys:
            moves = [move for table in one_pass.tables for move in table.moves[key & table.mask]]
            one_pass.entries[key] = CachedMoves(moves)

    def _group_steps(self, table: MoveTable, key: int) -> list[tuple[Any, tuple[Part, ...]]]:
        parts = tuple(self.part(position, key) for position, _ in table.shifts)
        return steps_of_group(self.specification, self.constants, table.group, parts)

    def _compile_moves(
        self, table: MoveTable, key: int, outcomes: Iterable[tuple[Any, tuple[Part, ...]]]
    ) -> tuple[Move, ...]:
        moves = []
        for action, after in outcomes:
            difference = 0
            bound = None
            for (position, shift), part in zip(table.shifts, after, strict=True):
                number = self._ids[position][part]
                difference += number - (key >> shift & ID_MASK) << shift
                bound = bound or self._bounds[position][number]
            moves.append(Move(action, difference, bound))
        if cut_moves := [move for move in moves if move.bound is not None]:
            table.cut_moves[key] = cut_moves
        return tuple(moves)

    def _moves(self, table: MoveTable, state: int) -> tuple[Move, ...]:
        key = state & table.mask
        known = table.moves.get(key)
        if known is None:
            outcomes = self._group_steps(table, key)
            for _, after in outcomes:
                for (position, _), part in zip(table.shifts, after, strict=True):
                    self._intern(position, part)
            known = table.moves[key] = self._compile_moves(table, key, outcomes)
        return known

    def _cached_keys(self, table: MoveTable, states: Collection[int]) -> set[int]:
        """Return the keys that these states have in a table, whose steps are then cached."""
        keys = set(map(table.mask.__and__, states))
        if not keys <= table.moves.keys():
            for state in states:
                self._moves(table, state)
        return keys

    def predecessors(self, keys: list[int], target: int) -> list[int]:
        """Bisect, because expanding many states at once is far cheaper than one at a time."""
        if target not in self.canonical(set().union(*self.expand(keys).values())):
            return []
        if len(keys) == 1:
            return keys
        half = len(keys) // 2
        return self.predecessors(keys[:half], target) + self.predecessors(keys[half:], target)

    def without_actions(self, keys: Collection[int]) -> list[int]:
        for table in self._tables:
            mask = table.mask
            idle = {bits for bits in self._cached_keys(table, keys) if not table.moves[bits]}
            keys = [key for key in keys if key & mask in idle] if idle else []
        return list(keys)

    def tally(self) -> Tally:
        tally = Tally(cut=self._cut_at_start.copy())
        for one_pass in self._passes:
            for entry in one_pass.entries.values():
                for name, count in entry.generated:
                    tally.generated[name] += count * entry.uses
                for bound, count in entry.cut:
                    tally.cut[bound] += count * entry.uses
        return Tally(+tally.generated, +tally.cut)  # without zero counts, which a deadline can leave

    def canonical(self, keys: set[int]) -> set[int]:
        return keys if self._orbits is None else self._orbits.canonical(keys)

    def fingerprint(self, key: int) -> int:
        """Return a 64-bit hash of a packed state: the sum of its components' hashes, independent of their ids."""
        total = 0
        for position in range(self.positions):
            number = key >> position * WIDTH & ID_MASK
            part_fingerprint = self._fingerprints[position][number]
            if part_fingerprint < 0:
                text = b"%d:%b" % (position, canonical_bytes(self._parts[position][number]))
                digest = blake2b(text, digest_size=FINGERPRINT_BYTES).digest()
                part_fingerprint = self._fingerprints[position][number] = int.from_bytes(digest, "little")
            total += part_fingerprint
        return total & FINGERPRINT_MASK

    def owned(self, keys: Iterable[int], worker: int, workers: int) -> list[int]:
        """Return the packed states among ``keys`` that are assigned to this worker. Only a state's first component
        decides its worker: most steps leave that component unchanged, so most successors stay in the same worker."""
        return [key for key in keys if ((key & ID_MASK) * HASH_MULTIPLIER >> WIDTH) % workers == worker]

    # For properties of parts

    def group_moves(
        self, frontier: Collection[int], done: dict[int, set[int]]
    ) -> Iterator[tuple[MoveTable, int, Move]]:
        """Yield (table, key, move) for each action group's steps from the frontier. A key is the bits of a state that
        the group reads; ``done`` records the keys already handled, so that each is handled only once."""
        for k, table in enumerate(self._tables):
            seen = done.setdefault(k, set())
            fresh = self._cached_keys(table, frontier) - seen
            seen |= fresh
            for key in fresh:
                for move in table.moves[key]:
                    yield table, key, move


def split_into_buckets(frontier: Collection[int], mask: int) -> dict[int, list[int]]:
    """Group the states by ``state & mask``."""
    buckets: dict[int, list[int]] = {}
    known: Callable[[int], list[int] | None] = buckets.get
    for state in frontier:
        key = state & mask
        bucket = known(key)
        if bucket is None:
            buckets[key] = [state]
        else:
            bucket.append(state)
    return buckets
