"""Fast checks: polynomial checks for particular models, whose exact verdicts replace the general search.

Theory of operation
-------------------
Deciding linearizability is NP-complete for models in general, but for some (an append-only log, a register whose
values are written once) an exact check takes near-linear time, under *assumptions* about the history: that messages
are unique, say. A model offers such a check as ``Model.fast_check``. It is called once for each partition, before any
search begins, and returns

* ``None`` if an assumption does not hold, or if it cannot decide: the general search takes over. A fast check verifies
  its assumptions by itself; it never trusts the history.
* ``FastResult`` otherwise, and the verdict is final. ``valid`` comes with an order, which the checker replays like one
  that the search found, unless the fast check has already replayed it with its own sequential model. ``invalid`` comes
  with the contradiction; without one, the general explanation looks for the core.

The tests compare every fast check with the general search and with brute force.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias

from linearizability.history import Operation
from linearizability.verdict import Verdict

OPERATIONS_PER_TICK = 4_096
"""Operations between two calls of ``tick``: a few milliseconds of work."""


@dataclass(frozen=True, slots=True)
class Contradiction:
    """Operations that cannot all be true, and why.

    ``operations``  as the partition holds them.
    ``words``       the reason, in one sentence.
    ``anomaly``     the class of the violation, such as "stale-read"; None if it has no name.
    ``offending``   the operation whose return is the first that no order explains; None if that is not known.
    ``is_minimal``  whether none of the operations can be left out.
    ``clock_error`` the least number of units of the history's clock by which the recorded instants would have to be
                    off, each way, for the violation to vanish; None if no clock error excuses it, or if not known.
    """

    operations: tuple[Operation, ...]
    words: str
    anomaly: str | None = None
    offending: Operation | None = None
    is_minimal: bool = True
    clock_error: int | None = None


@dataclass(frozen=True, slots=True)
class FastResult:
    """The final verdict on one partition, ``valid`` or ``invalid``.

    ``method``        the name of the check, for reports and tests.
    ``order``         if valid: an order that explains everything, as ``search.witness.objection`` takes it.
    ``is_replayed``   whether the fast check has already replayed that order, against a sequential model and the
                      operations' instants. If False, the checker replays it.
    ``contradiction`` if invalid: which operations contradict each other; None leaves this to the general explanation.
    ``offending``     if invalid, and there is no contradiction: the operation whose return is the first that no order
                      explains; None if that is not known. The explanation can then ignore everything later.
    """

    verdict: Verdict
    method: str
    order: Sequence[Operation] = ()
    is_replayed: bool = False
    contradiction: Contradiction | None = None
    offending: Operation | None = None


FastCheck: TypeAlias = Callable[[Sequence[Operation], Callable[[], None]], "FastResult | None"]
"""From the operations and ``tick``."""


class Online(Protocol):
    """Follows one history from its beginning. It has no false alarms, but may report a violation late, or not at all:
    the final verdict is that of a check of the whole history.

    ``contradiction``  None until a violation is found.
    """

    contradiction: Contradiction | None

    def called(self, operation: Operation) -> None:
        """A call starts: an operation without a return. Raises ``HistoryError`` if the model does not know it."""

    def ended(self, operation: Operation) -> None:
        """A call ends: ok, fail or unknown. Calls and ends come in the order of their instants; those of one instant
        are concurrent."""


class Monitor(Protocol):
    """Holds one partition against conditions that every linearizable history keeps (``monitors``). It has no false
    alarms, and may miss violations.

    Operations come as the model projects them, calls and ends in the order of their instants, calls first.
    """

    def called(self, operation: Operation) -> None:
        """A call starts. It may come as pending, or as it will end."""

    def ended(self, operation: Operation) -> None:
        """A call ends. Of one that failed only the index is looked at. One without a return may still take effect."""

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        """A violation in what was told so far, if one is found. ``tick`` is as for a fast check."""
