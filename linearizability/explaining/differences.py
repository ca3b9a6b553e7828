"""Shows where a long reply differs from a state, since messages leave out the middle of both."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from linearizability.history import Operation
from linearizability.model import Model
from linearizability.values import MAX_DESCRIPTION_CHARACTERS, literal

VISIBLE_CHARACTERS = MAX_DESCRIPTION_CHARACTERS // 4
"""A difference this close to either end of a description is easy to see in its shortened form."""

CONTEXT_CHARACTERS = 20


def hidden_difference(model: Model[Any], op: Operation, states: Iterable[Any]) -> list[str]:
    """Return a sentence about the first difference between a reply and the most similar state, or no sentence.

    For a read of 1 to 100 that has -1 for 50, it quotes the numbers around that place in both. Only the descriptions
    are compared, so a reply that does not begin like any state gets no sentence.
    """
    reply = literal(op.output)
    descriptions = [model.describe_state(state) for state in states]
    same, state = max(((_common_length(reply, each), each) for each in descriptions), default=(0, ""))

    length = min(len(reply), len(state))
    is_shortened = length > MAX_DESCRIPTION_CHARACTERS
    if not is_shortened or not VISIBLE_CHARACTERS < same < length - VISIBLE_CHARACTERS:
        return []
    return [f"At its first difference, the reply has ({_around(reply, same)}) instead of ({_around(state, same)})"]


def _common_length(one: str, other: str) -> int:
    differences = (place for place, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(differences, min(len(one), len(other)))


def _around(text: str, place: int) -> str:
    """Return the text near ``place`` on one line. A list is cut between its elements."""
    before = text[place - CONTEXT_CHARACTERS : place]
    after = text[place : place + CONTEXT_CHARACTERS]
    if ", " in before:
        before = before.partition(", ")[2]
    if ", " in after:
        after = after.rpartition(", ")[0]
    return " ".join(f"... {before}{after} ...".split())
