"""Defines what ``explanation`` takes and returns. That module is loaded only for an invalid history."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from linearizability._reasons import marked, prefixed
from linearizability.fast_check import Contradiction
from linearizability.history import Operation
from linearizability.model import WHOLE, Model, name_of
from linearizability.model_wrappers import HashableState
from linearizability.verdict import AnomalyExample, Dependency, PartitionResult, Result, Verdict
lazy from linearizability.explanation.state_before_violation import StateBefore

type _StateBefore = StateBefore  # a field would load the lazy name itself


class Finding(NamedTuple):
    """The reason for a verdict, and the details of a violation; all but ``before`` and ``unexplained`` are fields
    of ``Result``."""

    reason: str
    core: tuple[Operation, ...] = ()
    core_is_minimal: bool = False
    anomaly: str | None = None
    clock_error: int | None = None
    before: _StateBefore | None = None
    core_is_of_state: bool = False
    invalid_partition: tuple[Operation, ...] = ()
    cycle: tuple[Dependency, ...] = ()
    examples: tuple[AnomalyExample, ...] = ()
    unexplained: Operation | None = None  # if there is no core, the reply that the reason names

    @classmethod
    def of(cls, found: Contradiction, before: StateBefore | None = None) -> Finding:
        """Return the finding for a contradiction that a fast check or a monitor found."""
        finding = cls(found.words, found.operations, found.is_minimal, found.anomaly, found.clock_error, before)
        if found.example is None:
            return finding
        return finding._replace(cycle=found.example.cycle, examples=(found.example,))

    def result(
        self,
        verdict: Verdict,
        model: Model[Any],
        operations: int,
        seconds: float,
        partitions: tuple[PartitionResult, ...],
    ) -> Result:
        """Return the result of a check with this finding."""
        details = self._asdict()
        del details["unexplained"]
        if (before := details.pop("before")) is not None:
            details["explained_order"] = before.order
            details["states"] = tuple(state.value if type(state) is HashableState else state for state in before.states)
            blamed = {op.index for op in self.core}
            if before.source is not None and before.offending.index in blamed and before.source.index not in blamed:
                details["sources"] = (before.source,)
        return Result(verdict, name_of(model), operations, seconds, partitions, **details)


class Violation(NamedTuple):
    """What the check knows about an invalid partition.

    ``operations`` are all of its operations in call order, and ``where`` is its ``partition_suffix``. ``offending``, if
    known, is an operation by whose return it is invalid. ``contradiction`` comes from the fast check, if any.
    ``configurations`` is the number that the search visited. ``is_indivisible`` means that subsets cannot be checked,
    because ``fast_whole`` or a monitor decided. ``run_monitor`` runs the model's monitor, and may raise ``Exhausted``.
    """

    operations: Sequence[Operation]
    where: str
    offending: Operation | None
    contradiction: Contradiction | None
    configurations: int
    is_indivisible: bool
    run_monitor: Callable[[], Contradiction | None] = lambda: None


def partition_suffix(model: Model[Any], label: Any) -> str:
    """Return " in <partition>" for use in a sentence, or "" for an unpartitioned history."""
    return "" if label == WHOLE else f" in {model.describe_partition(label)}"


def prefix_partition(text: str, where: str) -> str:
    """Prefix a violation's reason with the partition in which it occurred (``where``, such as " in key 'x'")."""
    return marked(prefixed(f"{where.strip()}: ", text), names_partition=True) if where else text
