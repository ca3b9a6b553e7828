"""Symmetry reduction for whole states. An orbit's representative is its member with the smallest encoding.

Finding it takes a call of ``permute`` for every permutation, and a search meets each orbit many times. So the first
member's images are remembered. Storing them would give up the memory that symmetry saves. The cache therefore holds
only each image's hash and the permutation that made it, and one call of ``permute`` confirms a hit.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Any

from telegraft.model_checks.explorer.encoding import order_key
from telegraft.model_checks.explorer.specification import State
from telegraft.model_checks.explorer.transitions.transition_system import Key

MAX_CACHED_IMAGES = 80_000
"""About 10 MB. A full cache is emptied."""

MAX_CACHED_ORBITS = 4096
"""Each keeps one state alive."""

CONFIRMED_ORBITS = 16


class StateOrbits:
    """Maps states to their representatives. ``on_orbit`` hears of (key, representative, images) at each cache miss."""

    def __init__(
        self,
        permute: Callable[[Any, Any, Key], Key],
        constants: Any,
        permutations: Sequence[Any],
        decode: Callable[[Key], State],
    ) -> None:
        self.permutations = permutations
        self.on_orbit: Callable[[Key, Key, Collection[Key]], None] = lambda key, representative, images: None
        self._permute = permute
        self._constants = constants
        self._decode = decode
        self._cache: dict[int, tuple[Any, Key, Key]] = {}  # (permutation, permuted key, representative), by hash
        self._cached_orbits = 0
        self._unconfirmed = CONFIRMED_ORBITS
        self._is_group = True

    def image(self, permutation: Any, key: Key) -> Key:
        return self._permute(self._constants, permutation, key)

    def images(self, key: Key) -> dict[Key, Any]:
        """Return the distinct images of a state, each with a permutation that makes it."""
        permute = self._permute
        constants = self._constants
        return {permute(constants, permutation, key): permutation for permutation in self.permutations}

    def representative(self, key: Key) -> Key:
        if cached := self._cache.get(hash(key)):
            permutation, source, representative = cached
            if self.image(permutation, source) == key:
                return representative

        images = self.images(key)
        representative = min(images, key=lambda image: order_key(self._decode(image)))
        self.on_orbit(key, representative, images)
        if key in images and self._is_whole_orbit(images):
            self._remember(key, representative, images)
        return representative

    def _is_whole_orbit(self, images: dict[Key, Any]) -> bool:
        """A model may list only some permutations, such as swaps of neighbors. Then each state has its own images."""
        if self._is_group and self._unconfirmed and len(images) > 1:
            self._unconfirmed -= 1
            self._is_group = self.images(next(reversed(images))).keys() == images.keys()
            if not self._is_group:
                self._cache.clear()
        return self._is_group

    def _remember(self, key: Key, representative: Key, images: dict[Key, Any]) -> None:
        if len(self._cache) + len(images) > MAX_CACHED_IMAGES or self._cached_orbits >= MAX_CACHED_ORBITS:
            self._cache.clear()
            self._cached_orbits = 0
        self._cached_orbits += 1
        for image, permutation in images.items():
            self._cache[hash(image)] = permutation, key, representative
