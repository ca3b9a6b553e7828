"""Defines the interfaces of model-specific checks: fast checks, monitors and online checks.

Deciding linearizability is NP-complete in general, but some models have an exact near-linear check under assumptions
about the history, such as unique values. ``Model.fast_check`` is called once per partition, before any search. It
verifies its own assumptions, and returns None if one fails or it cannot decide; the search then takes over. Otherwise
its ``FastResult`` is final. The tests compare every fast check with the search and with brute force.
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
    """Operations that cannot all be true.

    ``operations`` are in their partition's form, and ``words`` is the reason in one sentence. ``anomaly`` names the
    class of violation, such as "stale-read". ``offending``, if known, is the first operation whose return no order
    explains. ``is_minimal`` means that no operation can be removed. ``clock_error``, if known, is the smallest error in
    the recorded instants, in clock units and in each direction, that would excuse the violation.
    """

    operations: tuple[Operation, ...]
    words: str
    anomaly: str | None = None
    offending: Operation | None = None
    is_minimal: bool = True
    clock_error: int | None = None


@dataclass(frozen=True, slots=True)
class FastResult:
    """The final verdict of the fast check ``method`` on one partition.

    If valid, ``order`` is a witness in the form that ``search.witness.objection`` takes. The checker replays it, unless
    ``is_replayed`` says that the fast check did so against a sequential model and the recorded instants.

    If invalid, ``contradiction`` is the reason; None leaves that to ``explanation``, which can ignore everything after
    the return of ``offending``.
    """

    verdict: Verdict
    method: str
    order: Sequence[Operation] = ()
    is_replayed: bool = False
    contradiction: Contradiction | None = None
    offending: Operation | None = None


FastCheck: TypeAlias = Callable[[Sequence[Operation], Callable[[], None]], "FastResult | None"]
"""A fast check: takes the operations and ``tick``."""


class Observer(Protocol):
    """Receives the calls and completions of a history in time order. Those of one instant are concurrent."""

    def called(self, operation: Operation, /) -> None:
        """Record a call. May raise ``HistoryError`` if the model does not know the operation."""

    def ended(self, operation: Operation, /) -> None:
        """Record a completion: ok, fail or unknown. An operation without a return may still take effect."""


class Monitor(Observer, Protocol):
    """Checks necessary conditions of linearizability for one partition, without a search.

    Proving that no order exists can take very long with many clients or lost replies, but most real violations are
    simple, such as a read of a value that was never written. A monitor finds those. It has no false positives and may
    miss violations. ``check`` runs it when a search takes long; ``--follow`` runs it on every record.

    It gets projected operations, with calls before completions at the same instant. A call may arrive as pending or
    with its final outcome. Of a failed operation, only the index may be used.
    """

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        """Return a violation among the operations so far, if one is found. ``tick`` is as for a fast check."""


class Online(Observer, Protocol):
    """A monitor of a whole history that replaces the search during ``--follow``. It gets operations as recorded.

    ``contradiction`` is None until a violation is found. It may be set late or never; the final check decides.
    """

    contradiction: Contradiction | None
