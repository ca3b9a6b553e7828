"""The part of a growing history that a new reply can contradict.

Theory of operation
-------------------
To check a long history again for every new reply takes longer and longer. But a value that left a queue long ago seldom
matters to a reply of today. A model tells with ``Model.about`` which value an operation is about, and whether the value
is still inside. The excerpt holds

* all operations about the values that were met lately, however old the operations are;
* all about the values that are still inside;
* all operations that may turn out to be about any value.

Leaving out the others makes no wrong reply of a right one. So an excerpt that no order explains proves a violation. The
reverse does not hold: a reply may contradict only values that were left out, if operations of unknown outcome excused
it for a while. Such a violation is found when the whole history is checked, at the end.

If the model cannot tell, the excerpt is the whole history.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.inheritance import about_of
from linearizability.model import Model

LATELY = 600
"""Calls and ends whose values are kept although they were checked: many times the number of calls under way."""


class Excerpt:
    """Takes the operations of one history as they are called and as they end."""

    def __init__(self, model: Model[Any], *, is_whole: bool = False) -> None:
        self._model = model
        self.is_whole = is_whole
        self._operations: dict[Hashable, dict[int, Operation]] = {}  # by value and index
        self._inside: dict[Hashable, int] = {}  # the values that are inside, and how often
        self._open: dict[int, tuple[Hashable, int]] = {}  # what the open operations are about
        self._met: list[Hashable] = []

    def tell(self, operation: Operation) -> None:
        """An operation is called, or ends."""
        index = operation.index
        if index in self._open:
            value, change = self._open.pop(index)
            del self._operations[value][index]
            self._count(value, -change)
        if operation.outcome is Outcome.FAIL:
            return
        about = None if self.is_whole else about_of(self._model, operation)
        if about is None:
            self.is_whole = True
            about = (UNKNOWN, 0)
        value, change = about
        if operation.outcome is Outcome.PENDING:
            self._open[index] = about
        self._operations.setdefault(value, {})[index] = operation
        self._count(value, change)
        self._met.append(value)

    def _count(self, value: Hashable, change: int) -> None:
        count = self._inside.get(value, 0) + change
        if count:
            self._inside[value] = count
        else:
            self._inside.pop(value, None)

    def operations(self) -> list[Operation]:
        """The excerpt, in the order of the calls."""
        values = self._operations if self.is_whole else {*self._met, *self._inside}
        return sorted((op for value in values for op in self._operations[value].values()), key=by_call)

    def checked(self) -> None:
        """An order explains the excerpt."""
        del self._met[:-LATELY]
