"""A mistake in a model."""

from typing import NamedTuple


class Mistake(NamedTuple):
    """Evidence that a model breaks an assumption of the search, so that finding no violation proves nothing."""

    reason: str  # what is wrong, and how to correct it
    evidence: tuple[str, ...] = ()  # lines with the states or steps
    is_erratic: bool = False  # steps cannot be repeated, so a search may never end
    hides_states: bool = True  # so a search is not exhaustive
    may_violate: frozenset[str] = frozenset()  # the names of properties that it can make false on a path that replays
