"""Derives named random streams from one seed, so that a new draw in one part of a run changes no other part.

``random.Random`` hashes a string seed with SHA-512, so the streams do not depend on ``PYTHONHASHSEED``.
"""

from __future__ import annotations

import random


def substream(seed: int, *names: str | int) -> random.Random:
    """Return the generator for this name in the run with this seed."""
    return random.Random("/".join(("telegraft", str(seed), *map(str, names))))
