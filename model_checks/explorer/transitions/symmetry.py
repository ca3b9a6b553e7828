"""Symmetry reduction: finds the canonical state of an orbit while trying very few permutations.

The *orbit* of a state is the set of its images under all permutations of the servers. Its representative must not
depend on which member was found. Sorting servers by content is not enough, because equal servers may differ in which
other parts refer to them.

Parts have orbits too, numbered in discovery order. This number, the part's *rank*, is invariant under permutation. Only
permutations that sort the servers by rank are candidates: usually one, more if ranks tie. Of several, those that
minimize the *fixed* parts (which keep their position, like the network) remain. If no ranked part refers to a server,
these all give the same state and one is kept; otherwise all are tried.

The result minimizes (fixed parts, moving parts) among the permutations that sort the ranks, and so depends only on the
orbit. Both selections and the permuted part ids are cached.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from operator import getitem, itemgetter
from typing import Any

from telegraft.model_checks.explorer.specification import Part
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError, all_permutations

Tables = tuple[dict[int, int], ...]
"""A permutation: for each position, maps the bits of a part to its bits at the new position."""


class Memo(dict[int, Any]):
    """A dict that computes and caches missing values with a function."""

    __slots__ = ("_function",)

    def __init__(self, function: Callable[[int], Any]) -> None:
        super().__init__()
        self._function = function

    def __missing__(self, number: int) -> Any:
        found = self[number] = self._function(number)
        return found


class Orbits:
    """Maps packed states to one representative per orbit (a set of states that differ only by a permutation)."""

    def __init__(
        self,
        specification: Any,
        constants: Any,
        width: int,
        ids: Sequence[Mapping[Part, int]],
        number: Callable[[int, Part], int],
    ) -> None:
        """Set up symmetry reduction. ``ids`` holds the ids of known state components; ``number`` assigns new ids."""
        if not hasattr(specification, "permute_part"):
            raise ExplorerError("this specification does not define permute_part; run without symmetry")
        self._spec = specification
        self._constants = constants
        self._width = width
        self._number = number
        self._ids = ids
        positions = self._positions = len(ids)
        self._permutations: list[Any] = all_permutations(specification, constants)
        self._parts: list[dict[int, Part]] = [{} for _ in range(positions)]  # by bits
        self._ranks: list[dict[int, int]] = [{} for _ in range(positions)]  # by bits; shifted to their position
        self._plain: list[bool] = []  # by rank: the part refers to no server, so its orbit has one part per position
        self._tables = [
            [Memo(partial(self._permute, permutation, position)) for position in range(positions)]
            for permutation in self._permutations
        ]
        self._masks = [((1 << width) - 1) << position * width for position in range(positions)]
        self._moving: list[int] = []  # positions; set on first use
        self._fixed: list[int] = []
        self._fixed_mask = 0
        self._arrangements: list[Callable[[tuple[int, ...]], tuple[int, ...]]] = []
        self._by_pattern: dict[tuple[int, ...], tuple[Tables, ...]] = {}  # 0 for the least rank, 1 for the next ...
        self._sorting: dict[int, tuple[Tables, ...]] = Memo(self._sorting_permutations)
        self._least: dict[int, tuple[Tables, ...]] = Memo(self._minimizing_permutations)

    def intern(self, position: int, part: Part) -> None:
        """Assign ids to a new state component, such as one server's state, and to all its permuted variants."""
        images: dict[tuple[int, Part], None] = {}
        for permutation in self._permutations:
            images[self._spec.permute_part(self._constants, permutation, position, part)] = None
        rank = len(self._plain)
        for where, image in images:
            bits = self._number(where, image) << where * self._width
            self._parts[where][bits] = image
            self._ranks[where][bits] = rank << where * self._width
        self._plain.append(len({where for where, _ in images}) == len(images))

    def _permute(self, permutation: Any, position: int, bits: int) -> int:
        where, image = self._spec.permute_part(self._constants, permutation, position, self._parts[position][bits])
        permuted: int = self._ids[where][image] << where * self._width
        return permuted

    def _classify_positions(self, key: int) -> None:
        """Find, from a sample state, which components keep their position and where permutations move the others."""
        mappings = []
        for permutation in self._permutations:
            parts = [(k, self._parts[k][key & self._masks[k]]) for k in range(self._positions)]
            mappings.append([self._spec.permute_part(self._constants, permutation, k, part)[0] for k, part in parts])
        self._fixed = [k for k in range(self._positions) if all(targets[k] == k for targets in mappings)]
        moving = self._moving = [k for k in range(self._positions) if k not in self._fixed]
        self._fixed_mask = sum(self._masks[k] for k in self._fixed)
        for targets in mappings:
            comes_from = [moving.index(targets.index(k)) for k in moving]
            self._arrangements.append(itemgetter(*comes_from) if moving else tuple)

    def canonical(self, keys: Collection[int]) -> set[int]:
        """Map each packed state to the one representative of all its permutations, and return the set of results."""
        if keys and not self._arrangements:
            self._classify_positions(next(iter(keys)))
        sorting = self._sorting
        least = self._least
        fixed_mask = self._fixed_mask
        moving_masks = [self._masks[k] for k in self._moving]
        fixed_masks = [self._masks[k] for k in self._fixed]
        ranks = [self._ranks[k] for k in self._moving]
        found: set[int] = set()
        add = found.add
        for key in keys:
            bits = [key & mask for mask in moving_masks]
            ranked = sum(map(getitem, ranks, bits))
            tables = sorting[ranked]
            if len(tables) > 1:
                tables = least[ranked + (key & fixed_mask)]
            bits += [key & mask for mask in fixed_masks]
            if len(tables) == 1:
                add(sum(map(getitem, tables[0], bits)))
            else:
                add(min([sum(map(getitem, table, bits)) for table in tables]))
        return found

    def _sorting_permutations(self, ranked: int) -> tuple[Tables, ...]:
        """Return, as lookup tables, the permutations that sort a state's servers by rank (a number that is the same for
        all permuted variants of a server's state). The tables for the servers precede those for other components."""
        ranks = self._unpack_ranks(ranked)
        pattern = tuple(map(sorted(set(ranks)).index, ranks))
        known = self._by_pattern.get(pattern)
        if known is None:
            ordered = min(arranged(pattern) for arranged in self._arrangements)  # not every order may be allowed
            positions = [*self._moving, *self._fixed]
            known = self._by_pattern[pattern] = tuple(
                tuple(tables[k] for k in positions)
                for arranged, tables in zip(self._arrangements, self._tables, strict=True)
                if arranged(pattern) == ordered
            )
        return known

    def _minimizing_permutations(self, ranked_and_fixed: int) -> tuple[Tables, ...]:
        """Of the permutations that put a state's servers in canonical order, return those that give the smallest
        encoding of the components that keep their position, such as the network."""
        ranks = self._unpack_ranks(ranked_and_fixed)
        fixed = [ranked_and_fixed & self._masks[k] for k in self._fixed]
        sorting = self._sorting[ranked_and_fixed & ~self._fixed_mask]
        results = [sum(map(getitem, tables[len(ranks) :], fixed)) for tables in sorting]
        least = min(results)
        left = tuple(tables for tables, result in zip(sorting, results, strict=True) if result == least)
        return left[:1] if all(self._plain[rank] for rank in ranks) else left

    def _unpack_ranks(self, ranked: int) -> tuple[int, ...]:
        return tuple((ranked & self._masks[k]) >> k * self._width for k in self._moving)
