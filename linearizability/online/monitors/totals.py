"""Sums: a reply lies between the least and the most that the total can have been.

Theory of operation
-------------------
A total is all that was added so far less all that was taken. Both of these *flows* only grow. At any instant a flow is
at most what was asked for by then, and at least what was acknowledged. A reply ties them together: if the total is
high, much was added; if it is low, much was taken. That raises their lower bounds for good, and it can show that calls
whose answers were lost have taken effect. Those are then counted like acknowledged ones.

Amounts are treated as if they could be divided, so a total that is within the bounds may still be impossible.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from linearizability.descriptions import named
from linearizability.fast_check import Contradiction
from linearizability.history import OK, Operation, Outcome, by_call


class Effect(NamedTuple):
    """What one operation does to totals, and what its reply says of them.

    ``changes``     the names of totals, and the amounts that are added to them, or taken if they are negative.
    ``is_certain``  whether it made these changes if it happened at all.
    ``found``       the least and the most that some totals were at its instant, before its own changes.
    ``is_complete`` whether all totals that ``found`` does not name were 0.
    """

    changes: Sequence[tuple[Hashable, int]] = ()
    is_certain: bool = True
    found: Mapping[Hashable, tuple[float, float]] = {}
    is_complete: bool = False


class Floor(NamedTuple):
    """The least that a flow has been since some instant, and the last reply that has raised that."""

    amount: float = 0
    reply: Operation | None = None


@dataclass(slots=True)
class _Flow:
    asked: int = 0  # by all calls that may have had an effect
    done: int = 0  # by those that certainly had
    open: int = 0
    used: float = 0  # at least this much of the rest has taken effect
    reached: float = 0
    reply: Operation | None = None

    def floor(self) -> Floor:
        return Floor(max(self.done + self.used, self.reached), self.reply)

    def reach(self, amount: float, reply: Operation) -> None:
        if amount > self.floor().amount:
            self.reached, self.reply = amount, reply
        self.used = max(self.used, amount - self.done - self.open)


class Totals:
    """Totals by name, all 0 at first.

    ``effect_of`` is asked when an operation is called, and again when it has ended: its changes are then the same or
    none. ``looks_at`` names the totals of which its reply may tell, None for all. ``describe`` puts an operation into
    words, ``name`` a total."""

    def __init__(
        self,
        effect_of: Callable[[Operation], Effect],
        looks_at: Callable[[Operation], Iterable[Hashable] | None],
        describe: Callable[[Operation], str],
        name: Callable[[Hashable], str],
    ) -> None:
        self._effect_of = effect_of
        self._looks_at = looks_at
        self._describe = describe
        self._name = name
        self._flows: dict[Hashable, tuple[_Flow, _Flow]] = {}  # added, and taken
        self._open: dict[int, tuple[Effect, dict[Hashable, tuple[Floor, Floor]]]] = {}
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        effect, names = self._effect_of(operation), self._looks_at(operation)
        flows = self._flows if names is None else {name: self._of(name) for name in names}
        self._open[operation.index] = effect, {name: (up.floor(), down.floor()) for name, (up, down) in flows.items()}
        for name, amount in effect.changes:
            flow = self._of(name)[amount < 0]
            flow.asked += abs(amount)
            flow.open += abs(amount)

    def ended(self, operation: Operation) -> None:
        announced, floors = self._open.pop(operation.index)
        effect = Effect() if operation.outcome is Outcome.FAIL else self._effect_of(operation)
        for name, amount in announced.changes:
            flow = self._of(name)[amount < 0]
            flow.asked -= abs(amount)
            flow.open -= abs(amount)
        is_done = operation.outcome is OK and effect.is_certain
        if operation.outcome is OK:
            others = dict.fromkeys(floors, (0, 0)) if effect.is_complete else {}
            for name, (least, most) in {**others, **effect.found}.items():
                self._judge(operation, name, least, most, floors.get(name, (Floor(), Floor())))
        for name, amount in effect.changes:
            flow = self._of(name)[amount < 0]
            flow.asked += abs(amount)
            flow.done += abs(amount) if is_done else 0

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def range_of(self, operation: Operation, name: Hashable) -> tuple[float, float]:
        """The least and the most that a total can have been since an operation was called that is still open, before
        its own changes."""
        announced, floors = self._open[operation.index]
        (up, down), (added, taken) = self._of(name), floors[name]
        own = [amount for other, amount in announced.changes if other == name]
        own_up, own_down = sum(max(amount, 0) for amount in own), sum(max(-amount, 0) for amount in own)
        return added.amount - (down.asked - own_down), up.asked - own_up - taken.amount

    def _of(self, name: Hashable) -> tuple[_Flow, _Flow]:
        if name not in self._flows:
            self._flows[name] = _Flow(), _Flow()
        return self._flows[name]

    def _judge(self, op: Operation, name: Hashable, least: float, most: float, floors: tuple[Floor, Floor]) -> None:
        (up, down), (added, taken) = self._of(name), floors
        highest, lowest = up.asked - taken.amount, added.amount - down.asked
        if least > highest:
            said = f"{least}" if least == most else f"at least {least}"
            self._refute(op, f"{self._name(name)} was {said}", f"at most {highest}", taken.reply)
        elif most < lowest:
            said = f"{most}" if least == most else f"at most {most}"
            self._refute(op, f"{self._name(name)} was {said}", f"at least {lowest}", added.reply)
        else:
            up.reach(least + taken.amount, op)
            down.reach(added.amount - most, op)

    def _refute(self, op: Operation, said: str, bound: str, earlier: Operation | None) -> None:
        if self._found is not None:
            return
        since = (
            "the calls so far" if earlier is None else f"{named(earlier, self._describe)} and the other calls so far"
        )
        words = (
            f"{named(op, self._describe)} says that {said}. But by {since} it was {bound}, whatever became of those "
            "under way and of those without an answer"
        )
        operations = sorted([op] if earlier is None else [earlier, op], key=by_call)
        self._found = Contradiction(tuple(operations), words)
