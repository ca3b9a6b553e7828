"""Stores the long reads and states of a set as bit masks over one table of elements.

A history that reads a growing set again and again lists millions of elements, of which few differ. A ``frozenset``
takes about 50 bytes for each, and a mask takes one bit. Sets are packed only inside ``packing_sets``, which the command
uses with built-in models. A user's code always gets real frozen sets.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from contextvars import ContextVar
from functools import reduce
from itertools import compress, count, islice
from operator import itemgetter, xor
from typing import Any, cast

MIN_ELEMENTS = 32
"""Smaller collections are not worth a table."""

MAX_BITS_PER_ELEMENT = 64
"""A table starts anew when it is this many times as long as its longest collection, as with sets under many keys."""

MAX_UNPACKED = 8
"""The sets of a table that are also kept as frozen sets, since a search compares a few reads with many states."""

ONE = ord("1")
DIGITS_AS_FLAGS = bytes.maketrans(b"01", b"\0\1")


class ElementTable:
    """Numbers the elements of collections that have at least ``MIN_ELEMENTS``. Equal elements become one object."""

    def __init__(self) -> None:
        self._longest = 0
        self._elements = _Elements()

    def shared(self, listed: Collection[Any]) -> tuple[Any, ...]:
        """Return the table's object for each element."""
        positions = self._positions_of(listed)
        return tuple(itemgetter(*positions)(self._elements.by_position))

    def packed(self, listed: Collection[Any]) -> frozenset[Any]:
        """Return the set of the elements."""
        if len(self._elements.positions) > MAX_BITS_PER_ELEMENT * len(listed):
            return frozenset(self.shared(listed))
        return cast("frozenset[Any]", PackedSet(*self.encode(listed)))

    def encode(self, listed: Collection[Any]) -> tuple[_Elements, int]:
        """Return what the bits stand for, and the mask of the elements."""
        positions = self._positions_of(listed)
        digits = bytearray(b"0") * len(self._elements.positions)
        for position in positions:
            digits[position] = ONE
        return self._elements, int(digits[::-1], 2)

    def _positions_of(self, listed: Collection[Any]) -> tuple[int, ...]:
        self._longest = max(self._longest, len(listed))
        if len(self._elements.positions) > MAX_BITS_PER_ELEMENT * self._longest:
            self._elements = _Elements()
        return self._elements.number(listed)


class _Elements:
    """What the bits of masks stand for."""

    def __init__(self) -> None:
        self.positions: dict[Any, int] = defaultdict(count().__next__)
        self.by_position: list[Any] = []
        self._unpacked: dict[int, frozenset[Any]] = {}

    def number(self, listed: Collection[Any]) -> tuple[int, ...]:
        """Return the position of each element, after appending the new ones."""
        positions: tuple[int, ...] = itemgetter(*listed)(self.positions)
        newest_first = list(islice(reversed(self.positions), len(self.positions) - len(self.by_position)))
        self.by_position += reversed(newest_first)
        return positions

    def bit_of(self, element: Any) -> int:
        """Return the mask of one element, after appending it if it is new."""
        if element not in self.positions:
            self.by_position.append(element)
        return 1 << self.positions[element]

    def select(self, mask: int) -> Iterator[Any]:
        digits = f"{mask:b}".rstrip("0")  # the difference of two reads has only late elements
        end = mask.bit_length()
        return compress(self.by_position[end - len(digits) : end], digits[::-1].encode().translate(DIGITS_AS_FLAGS))

    def unpack(self, mask: int) -> frozenset[Any]:
        if mask not in self._unpacked:
            if len(self._unpacked) >= MAX_UNPACKED:
                self._unpacked.clear()
            self._unpacked[mask] = frozenset(self.select(mask))
        return self._unpacked[mask]


class ElementCache:
    """Converts each element of long collections only once. It starts anew like an ``ElementTable``."""

    def __init__(self) -> None:
        self._longest = 0
        self._results: dict[Hashable, Any] = {}
        self._originals: list[Any] = []  # kept alive, since a key may be an ``id``

    def converted(
        self, listed: Collection[Any], key: Callable[[Any], Hashable], convert: Callable[[Any], Any]
    ) -> list[Any]:
        """Return ``convert`` of each element, or of an earlier one with the same ``key``."""
        results = self._results
        self._longest = max(self._longest, len(listed))
        if len(results) > MAX_BITS_PER_ELEMENT * self._longest:
            results.clear()
            self._originals.clear()

        keys = list(map(key, listed))
        for each, element in zip(keys, listed, strict=True):
            if each not in results:
                results[each] = convert(element)
                self._originals.append(element)
        return list(map(results.__getitem__, keys))


class PackedSet(AbstractSet[Any]):
    """A proxy for a ``frozenset``. ``==``, ``<=`` and ``-`` between two of one table use only their masks."""

    __slots__ = ("_bytes", "_elements", "_mask", "_size")

    def __init__(self, elements: _Elements, mask: int) -> None:
        self._elements = elements
        self._mask = mask
        self._size = mask.bit_count()
        self._bytes: bytes | None = None

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """Satisfy ``isinstance``. A subclass would not do: ``set(...)`` would read its empty hash table directly."""
        return frozenset

    @classmethod
    def _from_iterable(cls, elements: Iterable[Any]) -> frozenset[Any]:
        return frozenset(elements)

    @property
    def encoding(self) -> tuple[object, str]:
        """Return a small key that is equal only for sets of the same objects."""
        return self._elements, hex(self._mask)  # the masks of a growing set have only 61 different hashes

    def _unpacked(self) -> frozenset[Any]:
        return self._elements.unpack(self._mask)

    def _shares_table(self, other: object) -> bool:
        return isinstance(other, PackedSet) and other._elements is self._elements

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[Any]:
        return self._elements.select(self._mask)

    def __contains__(self, element: object) -> bool:
        position = self._elements.positions.get(element)
        return position is not None and position < self._mask.bit_length() and self._has_bit(position)

    def _has_bit(self, position: int) -> bool:
        if self._bytes is None:  # a shift would copy the mask for each element
            self._bytes = self._mask.to_bytes(self._mask.bit_length() // 8 + 1, "little")
        return bool(self._bytes[position // 8] >> position % 8 & 1)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AbstractSet) and len(other) == self._size and self <= other

    def __le__(self, other: Any) -> bool:
        return not self._mask & ~other._mask if self._shares_table(other) else self._unpacked() <= other

    def __ge__(self, other: Any) -> bool:
        return not other._mask & ~self._mask if self._shares_table(other) else other <= self._unpacked()

    def __sub__(self, other: Any) -> frozenset[Any]:
        if self._shares_table(other):
            return frozenset(self._elements.select(self._mask & ~other._mask))
        return self._unpacked().difference(other)

    def __rsub__(self, other: Iterable[Any]) -> frozenset[Any]:
        return frozenset(other).difference(self)

    def __hash__(self) -> int:
        return hash(self._unpacked())

    def __repr__(self) -> str:
        return repr(self._unpacked())

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return frozenset, (tuple(self),)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._unpacked(), name)


class _PackedState(PackedSet):
    """A large state of a set. Its hash is updated in each step, so it agrees only with those of other states."""

    __slots__ = ("_hashes",)

    def __init__(self, elements: _Elements, mask: int, hashes: int) -> None:
        super().__init__(elements, mask)
        self._hashes = hashes

    def __hash__(self) -> int:
        return self._hashes

    def _has_bit(self, position: int) -> bool:
        return bool(self._mask >> position & 1)  # a search keeps many states, and asks each for few elements

    def toggled(self, element: Any) -> _PackedState:
        mask = self._mask ^ self._elements.bit_of(element)
        return _PackedState(self._elements, mask, self._hashes ^ _spread_hash(element))


def _spread_hash(element: Any) -> int:
    return hash((element,))  # the hashes of small integers would cancel out


def with_element(state: Any, element: Any) -> Any:
    """Return a set's state after an add. While packing, exactly those with ``MIN_ELEMENTS`` or more are packed."""
    if element in state:
        return state
    if type(state) is _PackedState:
        return state.toggled(element)

    larger = state | {element}
    if len(larger) < MIN_ELEMENTS or (packing := PACKING.get()) is None:
        return larger
    hashes = reduce(xor, map(_spread_hash, larger))
    return _PackedState(*packing.table.encode(larger), hashes)


def without_element(state: Any, element: Any) -> Any:
    """Return a set's state after a removal."""
    if element not in state:
        return state
    return state.toggled(element) if type(state) is _PackedState and len(state) > MIN_ELEMENTS else state - {element}


class Packing:
    """The table for the sets of one history. ``by_reply`` has each reply and its set, by the identity of the reply."""

    def __init__(self) -> None:
        self.table = ElementTable()
        self.values = ElementCache()
        self.by_reply: dict[int, tuple[object, frozenset[Any]]] = {}


PACKING: ContextVar[Packing | None] = ContextVar("packing", default=None)


@contextmanager
def packing_sets() -> Iterator[None]:
    """Let readers and the set models pack long sets, in a block that reads and checks one history."""
    token = PACKING.set(Packing())
    try:
        yield
    finally:
        PACKING.reset(token)
