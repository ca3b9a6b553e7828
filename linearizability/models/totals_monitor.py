"""Monitors sums: a reply must lie between the minimum and the maximum that the total can have had.

A total is the difference of two *flows* that only grow: everything added and everything subtracted. At any instant a
flow is at most what was requested and at least what was acknowledged. A reply raises the lower bounds permanently: a
high total means that much was added, a low one that much was subtracted. This can prove that calls with lost replies
took effect; they then count as acknowledged. Amounts are treated as divisible, so a total within the bounds may still
be impossible.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from linearizability.fast_check import Contradiction
from linearizability.history import OK, Operation, Outcome, by_call
from linearizability.values import name_operation


class Effect(NamedTuple):
    """What one operation does to totals, and what its reply reveals about them.

    ``changes`` pairs totals with the signed amounts added; ``is_certain`` means that they took place if the operation
    did. ``found`` gives the bounds of totals just before these changes; ``is_complete`` means that all other totals
    were 0.
    """

    changes: Sequence[tuple[Hashable, int]] = ()
    is_certain: bool = True
    found: Mapping[Hashable, tuple[float, float]] = {}
    is_complete: bool = False


class LowerBound(NamedTuple):
    """A lower bound on the amount added to or subtracted from a total, and the last reply that raised the bound."""

    amount: float = 0
    reply: Operation | None = None


@dataclass(slots=True)
class _Flow:
    requested: int = 0  # the sum over all calls that may have taken effect
    done: int = 0  # the sum over those that certainly did
    open: int = 0
    used: float = 0  # at least this much of the rest has taken effect
    reached: float = 0
    reply: Operation | None = None

    def lower_bound(self) -> LowerBound:
        return LowerBound(max(self.done + self.used, self.reached), self.reply)

    def raise_bound(self, amount: float, reply: Operation) -> None:
        if amount > self.lower_bound().amount:
            self.reached = amount
            self.reply = reply
        self.used = max(self.used, amount - self.done - self.open)


@dataclass(eq=False)
class Totals:
    """Monitors named totals that start at 0.

    ``effect_of`` is called at an operation's call and again at its completion, where its changes are the same or none.
    ``looks_at`` returns the totals that its reply may reveal, or None for all. ``describe`` formats an operation, and
    ``name`` a total.
    """

    effect_of: Callable[[Operation], Effect]
    looks_at: Callable[[Operation], Iterable[Hashable] | None]
    describe: Callable[[Operation], str]
    name: Callable[[Hashable], str]

    def __post_init__(self) -> None:
        self._flows = defaultdict[Hashable, tuple[_Flow, _Flow]](lambda: (_Flow(), _Flow()))  # (added, subtracted)
        self._open: dict[int, tuple[Effect, dict[Hashable, tuple[LowerBound, LowerBound]]]] = {}
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        effect = self.effect_of(operation)
        names = self.looks_at(operation)
        flows = self._flows if names is None else {name: self._flows[name] for name in names}
        lower_bounds = {name: (up.lower_bound(), down.lower_bound()) for name, (up, down) in flows.items()}
        self._open[operation.index] = effect, lower_bounds
        for name, amount in effect.changes:
            up, down = self._flows[name]
            flow = down if amount < 0 else up
            flow.requested += abs(amount)
            flow.open += abs(amount)

    def ended(self, operation: Operation) -> None:
        at_call, lower_bounds = self._open.pop(operation.index)
        effect = Effect() if operation.outcome is Outcome.FAIL else self.effect_of(operation)
        for name, amount in at_call.changes:
            flow = self._flows[name][amount < 0]
            flow.requested -= abs(amount)
            flow.open -= abs(amount)
        is_done = operation.outcome is OK and effect.is_certain
        if operation.outcome is OK:
            others = dict.fromkeys(lower_bounds, (0, 0)) if effect.is_complete else {}
            for name, (least, most) in {**others, **effect.found}.items():
                self._check_reply(operation, name, least, most, lower_bounds.get(name, (LowerBound(), LowerBound())))
        for name, amount in effect.changes:
            flow = self._flows[name][amount < 0]
            flow.requested += abs(amount)
            flow.done += abs(amount) if is_done else 0

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def range_of(self, operation: Operation, name: Hashable) -> tuple[float, float]:
        """Return the bounds of the sum ``name`` since ``operation`` was called, excluding its own changes."""
        at_call, lower_bounds = self._open[operation.index]
        up, down = self._flows[name]
        added, taken = lower_bounds[name]
        own = [amount for other, amount in at_call.changes if other == name]
        own_up = sum(max(amount, 0) for amount in own)
        own_down = sum(max(-amount, 0) for amount in own)
        return added.amount - (down.requested - own_down), up.requested - own_up - taken.amount

    def _check_reply(
        self, op: Operation, name: Hashable, least: float, most: float, lower_bounds: tuple[LowerBound, LowerBound]
    ) -> None:
        up, down = self._flows[name]
        added, taken = lower_bounds
        highest = up.requested - taken.amount
        lowest = added.amount - down.requested

        if least > highest:
            reported = f"{least}" if least == most else f"at least {least}"
            self._record_violation(op, f"{self.name(name)} was {reported}", f"at most {highest}", taken.reply)
        elif most < lowest:
            reported = f"{most}" if least == most else f"at most {most}"
            self._record_violation(op, f"{self.name(name)} was {reported}", f"at least {lowest}", added.reply)
        else:
            up.raise_bound(least + taken.amount, op)
            down.raise_bound(added.amount - most, op)

    def _record_violation(self, op: Operation, reported: str, bound: str, earlier: Operation | None) -> None:
        if self._found is not None:
            return
        since = "the calls so far"
        operations = [op]
        if earlier is not None:
            since = f"{name_operation(earlier, self.describe)} and the other calls so far"
            operations = [earlier, op]
        text = (
            f"{name_operation(op, self.describe)} reports that {reported}, but according to {since} it was {bound}, "
            "whatever the outcome of the pending calls and of those without a reply"
        )
        self._found = Contradiction(tuple(sorted(operations, key=by_call)), text, is_minimal=earlier is None)
