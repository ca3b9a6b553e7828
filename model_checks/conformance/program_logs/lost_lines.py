"""Accounts for the lines that killed processes may have lost.

A kill can fall between an effect and its line, so each kill may stand for one step that the log lacks. Wherever the
account is inexact, it errs toward an excuse. That makes a log unknown, and never valid or invalid.
"""

from collections.abc import Collection, Hashable, Iterator, Sequence
from typing import Any, NamedTuple

from telegraft.model_checks.conformance.program_logs.values import folded
from telegraft.model_checks.conformance.program_logs.writers import Writers
from telegraft.model_checks.explorer.notation import action_name

BASE_WORK = 200_000
WORK_PER_LINE = 50
"""How many states the search for lost lines may visit in one log, and how many more for each line that it follows."""


class Kill(NamedTuple):
    """A killed process, of which at most one line is missing.

    That line belongs after ``first_line``, and no later than right after ``last_line``. 0 is before the first line.
    """

    label: str
    first_line: int
    last_line: int
    identities: frozenset[Hashable] = frozenset()  # the values by which a log may name the node


class TooMuchWork(Exception):
    """The search for lost lines has reached its bound."""


Needs = tuple[frozenset[int], ...]
"""For each lost line, the kills that could have lost it, by their index."""


class Losses(NamedTuple):
    """What the behaviors that reach a state assume to be lost."""

    example: tuple[tuple[Kill, Any], ...] = ()  # the kills and actions of a behavior that assumes the least
    spent: frozenset[int] = frozenset()  # the kills that have lost their line, while their range of lines lasts
    needs: Needs = ()


def either(one: Needs, other: Needs) -> Needs:
    """Return needs that are met whenever one of the two is. Listing all alternatives would take exponential space."""
    if one == other:
        return one

    shorter, longer = sorted((one, other), key=len)
    unpaired = list(longer)
    merged = []
    for kills in shorter:
        _, closest = min((len(each - kills), at) for at, each in enumerate(unpaired))
        merged.append(kills | unpaired.pop(closest))
    return tuple(merged)


class LostLines:
    """The kills of one log. ``shared`` has the folded names of the actions whose lines are steps of all parts."""

    def __init__(self, kills: Sequence[Kill], writers: Writers, shared: Collection[str]) -> None:
        self._kills = kills
        self._writers = writers
        self._shared = shared
        self._work_left = BASE_WORK
        self._assigned: dict[int, frozenset[int]] = {}  # for a kill, the need that it meets
        self._known = [writers.known_among(kill.identities) for kill in kills]

    def groups(self, previous_line: int, line: int) -> list[frozenset[int]]:
        """Return the kills that may have lost a line between two steps of a run, grouped if they are interchangeable.

        The kills of a group are spent in order, which saves trying each subset of them.
        """
        groups: dict[Hashable, list[int]] = {}
        for index, kill in enumerate(self._kills):
            if kill.first_line < line and kill.last_line >= previous_line:
                key = min(kill.first_line, previous_line), max(kill.last_line, line - 1), self._known[index]
                groups.setdefault(key, []).append(index)
        return [frozenset(group) for group in groups.values()]

    def ways_to_lose(
        self, losses: Losses, actions: Sequence[Any], groups: Sequence[frozenset[int]]
    ) -> Iterator[tuple[Any, Losses]]:
        """Yield each action whose line one of these kills may have lost, with the losses that follow."""
        for group in groups:
            if group <= losses.spent:
                continue

            index = max(group - losses.spent)
            for action in actions:
                if self._writers.may_write(self._known[index], action):
                    needs = losses.needs if folded(action_name(action)) in self._shared else (*losses.needs, group)
                    yield action, Losses((*losses.example, (self._kills[index], action)), losses.spent | {index}, needs)

    def beyond(self, losses: Losses, line: int) -> Losses:
        """Forget the kills whose range ends before a line, so that behaviors which differ only in them merge."""
        return losses._replace(spent=frozenset(each for each in losses.spent if self._kills[each].last_line >= line))

    def count_line(self) -> None:
        self._work_left += WORK_PER_LINE

    def count_state(self) -> None:
        if self._work_left == 0:
            raise TooMuchWork("there are too many possibilities to try them all")
        self._work_left -= 1

    def reserve(self, needs: Needs) -> bool:
        """Give each lost line of a part a kill of its own, and return whether the earlier parts have left enough."""
        before = dict(self._assigned)
        if all(self._assign(kills) for kills in needs):
            return True
        self._assigned = before
        return False

    def _assign(self, need: frozenset[int]) -> bool:
        """Extend a bipartite matching by one augmenting path."""
        reached_from: dict[int, int | None] = dict.fromkeys(sorted(need))
        queue = list(reached_from)
        for kill in queue:  # grows while it is read, by each kill at most once
            if kill not in self._assigned:
                break
            others = sorted(self._assigned[kill] - reached_from.keys())
            reached_from.update(dict.fromkeys(others, kill))
            queue += others
        else:
            return False

        while (previous := reached_from[kill]) is not None:
            self._assigned[kill] = self._assigned[previous]
            kill = previous
        self._assigned[kill] = need
        return True
