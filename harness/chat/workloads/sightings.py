"""Defines what a side check of the chat has seen, as evidence for its violation."""

from typing import NamedTuple


class Sighting(NamedTuple):
    """``at_s`` is by trio's clock."""

    at_s: float
    text: str
