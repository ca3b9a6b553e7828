"""One state of each orbit: the least over all permutations, found by trying hardly any of them.

Theory of operation
-------------------
Renaming servers maps a state to one that behaves alike; the states that renaming can reach are its *orbit*. The search
keeps one state of each orbit, and it must be the same one whichever was met: the least over **all** permutations.
(Sorting servers by their content is not enough: servers with equal content may differ in which other parts mention
them.)

Parts have orbits as well, by position and content: a follower that voted for itself, on server 1 or 2, is one orbit.
Orbits are numbered as they are met, and the number, the part's *rank*, does not change under renaming. Only the
permutations that sort the servers by rank matter: mostly one, and more only where ranks are tied. They depend on the
ranks alone, and are cached by them.

If several permutations are left, those that make the *fixed* parts least are chosen (parts that stay in their position,
such as the network). That is cached, too, by the ranks and the fixed parts. If none of the ranked parts mentions a
server, all permutations left give the same state, and one is kept. Otherwise all of them are tried.

The result: (fixed parts, moving parts) is least among the renamings that sort the ranks. It is a function of the orbit:
every state of an orbit has the same renamings with sorted ranks.

Part ids under a permutation are cached, so trying one takes a few look-ups and additions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from operator import getitem, itemgetter
from typing import Any

from model_checks.explorer.specification import Part
from model_checks.explorer.transition_system import ExplorerError, renamings

Tables = tuple[dict[int, int], ...]
"""A permutation: for each position, the bits of a part there -> its bits where it goes."""


class Remembered(dict[int, Any]):
    """A function of integers that is called once for each, and cached."""

    __slots__ = ("_asked",)

    def __init__(self, asked: Callable[[int], Any]) -> None:
        super().__init__()
        self._asked = asked

    def __missing__(self, number: int) -> Any:
        found = self[number] = self._asked(number)
        return found


class Orbits:
    """Numbers parts orbit by orbit, and makes states canonical."""

    def __init__(
        self,
        specification: Any,
        constants: Any,
        positions: int,
        width: int,
        number: Callable[[int, Part], int],
        id_of: Callable[[int, Part], int | None],
    ) -> None:
        """``number`` gives a part its number; ``id_of`` finds the number that it has."""
        if not hasattr(specification, "permute_part"):
            raise ExplorerError("this specification does not say how its parts may be renamed: leave symmetry out")
        self._spec = specification
        self._constants = constants
        self._width = width
        self._number = number
        self._id_of = id_of
        self._permutations: list[Any] = renamings(specification, constants)
        self._parts: list[dict[int, Part]] = [{} for _ in range(positions)]  # by bits
        self._ranks: list[dict[int, int]] = [{} for _ in range(positions)]  # by bits; shifted to their position
        self._plain: list[bool] = []  # by rank: mentions no server, so one part for each position
        self._tables = [
            [Remembered(self._looker(permutation, position)) for position in range(positions)]
            for permutation in self._permutations
        ]
        self._masks = [((1 << width) - 1) << position * width for position in range(positions)]
        self._positions = positions
        self._moving: list[int] | None = None  # positions, once they are known
        self._fixed: list[int] = []
        self._fixed_mask = 0
        self._arrangements: list[Callable[[tuple[int, ...]], tuple[int, ...]]] = []
        self._by_pattern: dict[tuple[int, ...], tuple[Tables, ...]] = {}  # 0 for the least rank, 1 for the next ...
        self._sorting: dict[int, tuple[Tables, ...]] = Remembered(self._that_sort)
        self._least: dict[int, tuple[Tables, ...]] = Remembered(self._that_make_least)

    def meet(self, position: int, part: Part) -> None:
        """Number a part and all that it can be renamed to."""
        images: dict[tuple[int, Part], None] = {}
        for permutation in self._permutations:
            images[self._spec.permute_part(self._constants, permutation, position, part)] = None
        rank = len(self._plain)
        for where, image in images:
            bits = self._number(where, image) << where * self._width
            self._parts[where][bits] = image
            self._ranks[where][bits] = rank << where * self._width
        self._plain.append(len({where for where, _ in images}) == len(images))

    def _looker(self, permutation: Any, position: int) -> Callable[[int], int]:
        def look_up(bits: int) -> int:
            where: int
            where, image = self._spec.permute_part(self._constants, permutation, position, self._parts[position][bits])
            number = self._id_of(where, image)
            assert number is not None, "parts are numbered with all that they can be renamed to"
            return number << where * self._width

        return look_up

    def _learn_places(self, key: int) -> list[int]:
        """Which positions move, and how each permutation arranges them: known from any state."""
        goes = []
        for permutation in self._permutations:
            parts = [(k, self._parts[k][key & self._masks[k]]) for k in range(self._positions)]
            goes.append([self._spec.permute_part(self._constants, permutation, k, part)[0] for k, part in parts])
        self._fixed = [k for k in range(self._positions) if all(places[k] == k for places in goes)]
        moving = [k for k in range(self._positions) if k not in self._fixed]
        self._fixed_mask = sum(self._masks[k] for k in self._fixed)
        for places in goes:
            comes_from = [moving.index(places.index(k)) for k in moving]
            self._arrangements.append(itemgetter(*comes_from) if moving else tuple)
        return moving

    def canonical(self, keys: Collection[int]) -> set[int]:
        """The canonical states of these states' orbits."""
        if self._moving is None:
            if not keys:
                return set()
            self._moving = self._learn_places(next(iter(keys)))
        sorting, least = self._sorting, self._least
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

    def _that_sort(self, ranked: int) -> tuple[Tables, ...]:
        """The permutations that sort these ranks; their tables are for the moving positions, then the fixed ones."""
        ranks = self._unpacked(ranked)
        pattern = tuple(map(sorted(set(ranks)).index, ranks))
        known = self._by_pattern.get(pattern)
        if known is None:
            ordered = min(arranged(pattern) for arranged in self._arrangements)  # not every order may be allowed
            positions = [*self._moving_positions(), *self._fixed]
            known = self._by_pattern[pattern] = tuple(
                tuple(tables[k] for k in positions)
                for arranged, tables in zip(self._arrangements, self._tables, strict=True)
                if arranged(pattern) == ordered
            )
        return known

    def _that_make_least(self, ranked_and_fixed: int) -> tuple[Tables, ...]:
        """Of the permutations that sort the ranks, those that make the fixed parts least."""
        ranks = self._unpacked(ranked_and_fixed)
        fixed = [ranked_and_fixed & self._masks[k] for k in self._fixed]
        sorting = self._sorting[ranked_and_fixed & ~self._fixed_mask]
        results = [sum(map(getitem, tables[len(ranks) :], fixed)) for tables in sorting]
        least = min(results)
        left = tuple(tables for tables, result in zip(sorting, results, strict=True) if result == least)
        return left[:1] if all(self._plain[rank] for rank in ranks) else left

    def _unpacked(self, ranked: int) -> tuple[int, ...]:
        return tuple((ranked & self._masks[k]) >> k * self._width for k in self._moving_positions())

    def _moving_positions(self) -> list[int]:
        assert self._moving is not None, "known as soon as a state is"
        return self._moving
