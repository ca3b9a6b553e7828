"""Defines the interfaces of model-specific checks: fast checks and monitors.

Deciding linearizability is NP-complete in general, but some models have an exact near-linear check under assumptions
about the history, such as unique values. ``Model.fast_check`` is called once per partition, before any search. It
verifies its own assumptions, and returns None if one fails or it cannot decide; the search then takes over. Otherwise
its ``FastResult`` is final. The tests compare every fast check with the search and with brute force.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, TypeAlias, runtime_checkable

from linearizability.history import Operation
from linearizability.message import Text
from linearizability.verdict import AnomalyExample, Basis, Verdict

OPERATIONS_PER_TICK = 4_096
"""Operations between two calls of ``tick``: a few milliseconds of work."""


@dataclass(frozen=True, slots=True)
class Contradiction:
    """Operations that cannot all be true.

    ``operations`` are in their partition's form, and ``words`` is the reason in one sentence. ``anomaly`` names the
    class of violation, such as "stale-read". ``offending``, if known, is the first operation whose return no order
    explains. ``is_minimal`` means that no operation can be removed. ``clock_error``, if known, is the smallest error in
    the recorded instants, in clock units and in each direction, that would excuse the violation. ``example`` has the
    cycle and the labels of a violation by transactions.
    """

    operations: tuple[Operation, ...]
    words: Text
    anomaly: str | None = None
    offending: Operation | None = None
    is_minimal: bool = True
    clock_error: int | None = None
    example: AnomalyExample | None = None
    basis: Basis = Basis.REPLIES


@dataclass(frozen=True, slots=True)
class FastResult:
    """The final verdict of the fast check ``method`` on one partition.

    If valid, ``order`` is a witness in the form that ``search.witness.replay_error`` takes. The checker replays it,
    unless ``is_replayed`` says that the fast check did so against a sequential model and the recorded instants.
    The ``excuses`` of ``Model.fast_whole`` become those of the result.

    If invalid, ``contradiction`` is the reason; None leaves that to ``explanation``, which can ignore everything after
    the return of ``offending``.
    """

    verdict: Verdict
    method: str
    order: Sequence[Operation] = ()
    is_replayed: bool = False
    contradiction: Contradiction | None = None
    offending: Operation | None = None
    excuses: tuple[str, ...] = ()


FastCheck: TypeAlias = Callable[[Sequence[Operation], Callable[[], None]], "FastResult | None"]
"""A fast check: takes the operations and ``tick``."""


def decided(result: FastResult | None) -> FastResult | None:
    """Return ``result`` if its verdict is valid or invalid, and None otherwise."""
    if result is not None and not hasattr(result, "verdict"):
        raise TypeError(f"fast_check and fast_whole must return a FastResult or None, but one returned {result!r}")
    return None if result is None or result.verdict is Verdict.UNKNOWN else result


@runtime_checkable
class Excusing(Protocol):
    """A model that allows replies which a history alone cannot confirm. Its ``fast_whole`` names them as it decides."""

    accepts_excuses: bool

    def find_excuses(self, operations: Sequence[Operation], tick: Callable[[], None]) -> tuple[str, ...]:
        """Return a warning for each kind of such replies in a history that the search has found valid."""


class Monitor(Protocol):
    """Checks necessary conditions of linearizability event by event, without a search.

    Proving that no order exists can take very long with many clients or lost replies, but most real violations are
    simple, such as a read of a value that was never written. A monitor finds those. It has no false positives, and may
    report a violation late or never. ``check`` runs it when a search takes long; ``--follow`` runs it on every record.

    Events arrive in time order, and those of one instant are concurrent. A monitor from ``Model.new_monitor`` gets the
    projected operations of one partition, calls first at equal instants. One from ``Model.online`` gets the whole
    history as recorded.
    """

    def called(self, operation: Operation, /) -> None:
        """Record a call, as pending or with its final outcome. May raise ``HistoryError`` for an unknown operation."""

    def ended(self, operation: Operation, /) -> None:
        """Record that an operation has ended. If it has no return time, it may still take effect. If it failed, rely
        only on its index."""

    if TYPE_CHECKING:  # a real property would keep subclasses from assigning the attribute

        @property
        def contradiction(self) -> Contradiction | Callable[[Callable[[], None]], Contradiction | None] | None:
            """The violation found so far, or None: an attribute or, if it takes work, a method that takes ``tick``."""


def poll(monitor: Monitor, tick: Callable[[], None]) -> Contradiction | None:
    """Return the violation that a monitor finds in the events so far, if any."""
    found = monitor.contradiction
    return found(tick) if callable(found) else found
