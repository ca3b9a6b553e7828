"""The grouped compilation: a state is one integer, and a step that was computed once is an addition from then on.

Theory of operation
-------------------
A part of a state (a server, the network) gets a number when it is first met, counted by its position: its *id*. A state
is the ids of its parts side by side in one integer, ``WIDTH`` bits each. An action of a group reads and writes only the
group's parts. So the enabled actions of a group depend on the bits of those ids alone, the *key* ``state & mask``, and
an action adds the same *difference* to every state with this key. The specification is called once for each key; for
all other states a step is one addition. (LTSmin calls it local transition caching.)

*Why integers.* A search in Python whose states are tuples of tuples spends most of its time on making and comparing
them. An array package would be about twice as fast as this module, but would limit a state to 64 bits. The price is
that the author of a specification names its parts, and that actions are counted by name only.

A level of a breadth-first search is sorted into *buckets* by the key of a group; then for every bucket and every
difference, the successors are ``[state + difference for state in bucket]``. Steps that lead outside the bounds, or that
change nothing, are in the table, too: they are counted for each bucket, and never carried out.

A group whose parts are all among those of another group shares its pass over the level.

Parts are numbered in the order in which they are met, so ids mean nothing outside a run. With ``agree`` several
processes give the same numbers: see ``workers``. Under symmetry a part is numbered together with all that it can be
renamed to, so that renaming never meets an unknown part: see ``symmetry``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple

from model_checks.explorer.fingerprint import FINGERPRINT_BYTES, content
from model_checks.explorer.specification import Group, Part, State
from model_checks.explorer.symmetry import Orbits
from model_checks.explorer.transition_system import (
    Agree,
    Alive,
    ExplorerError,
    Successor,
    Tally,
    alone,
    initial_states,
    name_of,
    unhurried,
)

WIDTH = 24
"""Bits of an id. Sixteen million different parts in one position would not fit into memory anyway."""

ID = (1 << WIDTH) - 1

FINGERPRINT = (1 << 8 * FINGERPRINT_BYTES) - 1

BUCKETS_PER_LOOK = 2048
"""Buckets that are expanded between two checks of the clock: some milliseconds of work."""

SPREAD = 0x9E3779B1
"""Multiplied with an id, spreads it over the bits above ``WIDTH`` (Knuth, The Art of Computer Programming 6.4)."""


class Move(NamedTuple):
    """One step of a group, for every state with the group's key."""

    action: Any
    difference: int
    bound: str | None


class KnownMoves:
    """All moves of one pass in states with one key, and the number of states in which they were taken."""

    __slots__ = ("cut", "differences", "generated", "uses")

    def __init__(self, moves: Iterable[Move]) -> None:
        by_name: dict[str, dict[int, None]] = {}
        generated: Counter[str] = Counter()
        cut: Counter[str] = Counter()
        for action, difference, bound in moves:
            name = name_of(action)
            generated[name] += 1
            if bound is not None:
                cut[bound] += 1
            elif difference:
                by_name.setdefault(name, {})[difference] = None
        self.differences = tuple((name, tuple(found)) for name, found in by_name.items())
        self.generated = tuple(generated.items())
        self.cut = tuple(cut.items())
        self.uses = 0


class Table:
    """The moves of a group, by key."""

    __slots__ = ("group", "mask", "moves", "shifts")

    def __init__(self, group: Group) -> None:
        self.group = group
        self.shifts = tuple((position, position * WIDTH) for position in group.parts)
        self.mask = sum(ID << shift for _, shift in self.shifts)
        self.moves: dict[int, tuple[Move, ...]] = {}


class Pass:
    """Groups that are served together; ``mask`` is that of the first, which has the parts of all."""

    __slots__ = ("entries", "mask", "tables")

    def __init__(self, tables: Sequence[Table]) -> None:
        self.tables = tables
        self.mask = tables[0].mask
        self.entries: dict[int, KnownMoves] = {}


def passes_of(tables: Sequence[Table]) -> list[Pass]:
    """Put each group into exactly one pass, with one pass for each group that is within no other."""
    riders: dict[int, list[Table]] = {}
    for k, table in enumerate(tables):
        within = set(table.group.parts)
        hosts = [
            j
            for j, other in enumerate(tables)
            if within < set(other.group.parts) or (within == set(other.group.parts) and j <= k)
        ]
        host = max(hosts, key=lambda j: (len(tables[j].group.parts), -j))
        riders.setdefault(host, []).append(table)
    # The host of a group is itself in no other, or the group would have gone there: the widest was chosen.
    return [Pass([tables[host], *(t for t in found if t is not tables[host])]) for host, found in riders.items()]


class GroupedSystem:
    """A specification that offers ``Grouped``, compiled."""

    compilation = "grouped"

    def __init__(self, specification: Any, constants: Any, *, symmetry: bool = False) -> None:
        self.specification = specification
        self.constants = constants
        self._ids: list[dict[Part, int]] = []
        self._parts: list[list[Part]] = []
        self._bounds: list[list[str | None]] = []  # by position and id: the bound that the part exceeds
        self._marks: list[list[int]] = []  # by position and id: its share of a fingerprint
        self.is_symmetric = symmetry
        states, self._cut_at_start = initial_states(specification, constants)
        self._initial_states = states
        self.positions = len(specification.split(constants, states[0])) if states else 0
        for _ in range(self.positions):
            self._ids.append({})
            self._parts.append([])
            self._bounds.append([])
            self._marks.append([])
        self._tables = [Table(group) for group in specification.groups(constants)] if states else []
        self._passes = passes_of(self._tables)
        self._orbits = (
            Orbits(specification, constants, self.positions, WIDTH, self._number, self._id) if symmetry else None
        )
        self.servers = self._servers_in_front()

    def _servers_in_front(self) -> int:
        """The number of first parts that are the state's ``servers``, to be judged one by one; 0 if they are not."""
        for state in self._initial_states[:1]:
            servers = getattr(state, "servers", None)
            if (
                isinstance(servers, tuple)
                and self.specification.split(self.constants, state)[: len(servers)] == servers
            ):
                return len(servers)
        return 0

    # Numbers

    def _number(self, position: int, part: Part) -> int:
        """Number a part that has no number yet."""
        known = self._parts[position]
        number = len(known)
        if number > ID:
            raise ExplorerError(f"more than {ID} different parts in position {position}: smaller bounds are needed")
        self._ids[position][part] = number
        known.append(part)
        self._bounds[position].append(self.specification.part_within(self.constants, position, part))
        self._marks[position].append(-1)
        return number

    def _id(self, position: int, part: Part) -> int | None:
        return self._ids[position].get(part)

    def _meet(self, position: int, part: Part) -> None:
        if part not in self._ids[position]:
            if self._orbits is None:
                self._number(position, part)
            else:
                self._orbits.meet(position, part)

    def _pack(self, parts: Sequence[Part]) -> int:
        return sum(self._ids[position][part] << position * WIDTH for position, part in enumerate(parts))

    def part(self, position: int, key: int) -> Part:
        """The part of a state in this position. The key needs no more than the bits of this position."""
        return self._parts[position][key >> position * WIDTH & ID]

    # The system

    def initial(self) -> list[int]:
        keys = []
        for state in self._initial_states:
            parts = self.specification.split(self.constants, state)
            for position, part in enumerate(parts):
                self._meet(position, part)
            keys.append(self._pack(parts))
        return keys

    def decode(self, key: int) -> State:
        parts = tuple(self.part(position, key) for position in range(self.positions))
        state: State = self.specification.join(self.constants, parts)
        return state

    def encode(self, state: State) -> int:
        parts = self.specification.split(self.constants, state)
        for position, part in enumerate(parts):
            self._meet(position, part)
        return self._pack(parts)

    def steps(self, key: int) -> list[Successor]:
        found = []
        for table in self._tables:
            for action, difference, bound in self._moves(table, key & table.mask):
                found.append(Successor(action, key + difference if bound is None else None, bound))
        return found

    def expand(self, frontier: Collection[int], agree: Agree = alone, alive: Alive = unhurried) -> dict[str, set[int]]:
        reached: dict[str, set[int]] = {}
        for one_pass in self._passes:
            buckets = bucketed(frontier, one_pass.mask)
            alive()
            self._learn(one_pass, [key for key in buckets if key not in one_pass.entries], agree)
            entries = one_pass.entries
            for looked, (key, bucket) in enumerate(buckets.items()):
                if looked % BUCKETS_PER_LOOK == 0:
                    alive()
                entry = entries[key]
                entry.uses += len(bucket)
                for name, differences in entry.differences:
                    found = reached.get(name)
                    if found is None:
                        found = reached[name] = set()
                    for difference in differences:
                        found.update([state + difference for state in bucket])
        return reached

    def _learn(self, one_pass: Pass, keys: Sequence[int], agree: Agree) -> None:
        """Ask the specification what happens for these keys."""
        asked = []
        for table in one_pass.tables:
            unknown = dict.fromkeys(key & table.mask for key in keys)
            asked += [(table, key, self._ask(table, key)) for key in unknown if key not in table.moves]
        met: dict[tuple[int, Part], None] = {}
        for table, _, outcomes in asked:
            for _, after in outcomes:
                for (position, _), part in zip(table.shifts, after, strict=True):
                    if part not in self._ids[position]:
                        met[position, part] = None
        for position, part in agree(list(met)):
            self._meet(position, part)
        for table, key, outcomes in asked:
            table.moves[key] = self._compiled(table, key, outcomes)
        for key in keys:
            moves = [move for table in one_pass.tables for move in table.moves[key & table.mask]]
            one_pass.entries[key] = KnownMoves(moves)

    def _ask(self, table: Table, key: int) -> list[tuple[Any, tuple[Part, ...]]]:
        parts = tuple(self.part(position, key) for position, _ in table.shifts)
        return list(self.specification.group_steps(self.constants, table.group, parts))

    def _compiled(self, table: Table, key: int, outcomes: Iterable[tuple[Any, tuple[Part, ...]]]) -> tuple[Move, ...]:
        moves = []
        for action, after in outcomes:
            difference, bound = 0, None
            for (position, shift), part in zip(table.shifts, after, strict=True):
                number = self._ids[position][part]
                difference += number - (key >> shift & ID) << shift
                bound = bound or self._bounds[position][number]
            moves.append(Move(action, difference, bound))
        return tuple(moves)

    def _moves(self, table: Table, key: int) -> tuple[Move, ...]:
        known = table.moves.get(key)
        if known is None:
            outcomes = self._ask(table, key)
            for _, after in outcomes:
                for (position, _), part in zip(table.shifts, after, strict=True):
                    self._meet(position, part)
            known = table.moves[key] = self._compiled(table, key, outcomes)
        return known

    def tally(self) -> Tally:
        tally = Tally()
        tally.cut += self._cut_at_start
        for one_pass in self._passes:
            for entry in one_pass.entries.values():
                uses = entry.uses
                if uses:
                    for name, count in entry.generated:
                        tally.generated[name] += count * uses
                    for bound, count in entry.cut:
                        tally.cut[bound] += count * uses
        return tally

    def canonical(self, keys: set[int]) -> set[int]:
        return keys if self._orbits is None else self._orbits.canonical(keys)

    def fingerprint(self, key: int) -> int:
        """The sum of the parts' fingerprints: 64 bits of content, independent of the ids."""
        total = 0
        for position in range(self.positions):
            number = key >> position * WIDTH & ID
            mark = self._marks[position][number]
            if mark < 0:
                text = b"%d:%b" % (position, content(self._parts[position][number]))
                digest = blake2b(text, digest_size=FINGERPRINT_BYTES).digest()
                mark = self._marks[position][number] = int.from_bytes(digest, "little")
            total += mark
        return total & FINGERPRINT

    def owned(self, keys: Iterable[int], worker: int, workers: int) -> list[int]:
        """The first part alone decides: most steps do not change it, and so lead to a state of the same worker."""
        return [key for key in keys if ((key & ID) * SPREAD >> WIDTH) % workers == worker]

    # For properties of parts

    def group_moves(self, frontier: Collection[int], done: dict[int, set[int]]) -> Iterator[tuple[Table, int, Move]]:
        """The moves from states of the frontier, once for each key. ``done`` holds the keys of earlier calls."""
        for k, table in enumerate(self._tables):
            seen = done.setdefault(k, set())
            fresh = set(map(table.mask.__and__, frontier)) - seen
            seen |= fresh
            for key in fresh:
                for move in self._moves(table, key):
                    yield table, key, move


def bucketed(frontier: Collection[int], mask: int) -> dict[int, list[int]]:
    """The states, grouped by their bits in the mask."""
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
