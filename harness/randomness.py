"""Derives independent, named random generators from one seed, so that using one more often does not affect the others.

``random.Random`` hashes a string seed with SHA-512, so the generators do not depend on ``PYTHONHASHSEED``.
"""

import random
from collections.abc import Iterator, Sequence


def substream(seed: int, *names: str | int) -> random.Random:
    """Return a new random generator whose sequence is determined by ``seed`` and ``names``."""
    return random.Random("/".join(("telegraft", str(seed), *map(str, names))))


def deck[T](generator: random.Random, cards: Sequence[T]) -> Iterator[T]:
    """Yield the cards in shuffled rounds without end, so that each comes once before any is repeated."""
    while cards:
        yield from generator.sample(cards, len(cards))
