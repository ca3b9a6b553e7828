"""Detects histories that are valid only because they tested nothing.

A system that answers no read, or accepts no update, contradicts no model. Its history must not pass as a test, so the
verdict is unknown if

* reads were tried, and none was answered;
* many reads were not answered, and the others came before any update had taken effect;
* most objects that were read after an update got no answer then, or the final reads of one object got none; or
* many updates were tried, and none was acknowledged or seen.

A *read* is any call whose reply depends on the state (``Model.observes``), such as a dequeue or a compare-and-set. Some
guarantees mean nothing without updates and reads, whether or not any were tried. Their models also call ``require``.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import IntEnum
from itertools import dropwhile, takewhile
from typing import Any, NamedTuple

from linearizability.formats.fields import FINAL_READ
from linearizability.history import FAIL, OK, UNKNOWN, Operation, by_call
from linearizability.limits import ticking
from linearizability.message import Text, prefixed, sentences
from linearizability.model import INITIAL, WHOLE, Model
from linearizability.model_wrappers import CopyingModel
from linearizability.search.state_table import are_unchanged, distinct
from linearizability.values import is_transaction
from linearizability.verdict import Decision
from linearizability.wording import NOTHING, no_decision

MANY_CALLS = 10
"""Fewer calls may all be lost by chance, or belong to an example of what a failed call means."""

SAMPLE_OPERATIONS = 16
"""This many answered calls at each end of an ordinary history include an update and a later read."""

CONDITIONAL = ("cas", "txn")
"""The names of requests that may or may not be updates."""

NO_UPDATE_TRIED = no_decision(f"{NOTHING}the history has no update", "Add some to the workload")
NO_UPDATE = no_decision(f"{NOTHING}no update was acknowledged or seen by a read", "Find out why none took effect")
NO_READ = no_decision(
    f"{NOTHING}no read returned data after an update had taken effect", "Add reads, or find out why they return none"
)

_WRONG_REPLY = sentinel("_WRONG_REPLY")


class Gaps(NamedTuple):
    """What a valid history left untested. With a ``reason``, that is everything, and the verdict is unknown."""

    reason: Text = ""
    warnings: tuple[str, ...] = ()


class _Progress(IntEnum):
    """How far the test of one partition got."""

    UNCHANGED = 0  # no update was acknowledged or seen
    UPDATED = 1
    TESTED = 2  # a read shows an update, or follows one


def has_certain_operation(operations: Iterable[Operation]) -> bool:
    """Return whether a client's operation certainly happened. Without one, no model needs to be asked."""
    return any(op.outcome is OK and op.process is not INITIAL for op in operations)


def require(*, has_update: bool, has_read: bool = True, tried_update: bool = True) -> Decision | None:
    """Return the decision for a history that lacks an effective update or a read of it; None if it has both."""
    if not has_update:
        return NO_UPDATE if tried_update else NO_UPDATE_TRIED
    return None if has_read else NO_READ


def without_unchanged(
    decisions: Mapping[Hashable, Decision], describe: Callable[[Hashable], str]
) -> tuple[dict[Hashable, Decision], tuple[str, ...]]:
    """Drop the keys that no update changed, unless all are like that. Return the others, and the warnings."""
    tried = {key: decision for key, decision in decisions.items() if decision is not NO_UPDATE_TRIED} or dict(decisions)
    unchanged = [key for key, decision in tried.items() if decision is NO_UPDATE]
    if len(unchanged) in (0, len(tried)):
        return tried, ()

    # A key may have been in use only during a fault.
    warning = f"no update took effect in {len(unchanged):,} of {len(tried):,} keys, such as {describe(unchanged[0])}"
    return {key: decision for key, decision in tried.items() if decision is not NO_UPDATE}, (warning,)


def unless_vacuous(
    decision: Decision, model: Model[Any], recorded: Sequence[Operation], tick: Callable[[], None]
) -> Decision:
    """Apply ``find_gaps`` to a valid decision on a ``guarantee``. The operations are in call order."""
    certain = [op for op in recorded if op.outcome is OK]
    first_count = len(_setup(certain)) + SAMPLE_OPERATIONS
    sample = certain[:first_count] + certain[first_count:][-SAMPLE_OPERATIONS:]

    # ``decide`` leaves no partitions behind, and the sample spares most histories a second split.
    probe = _Probe(model, tick)
    sampled = model.partition(sample)
    may_have_unread_keys = list(sampled) != [WHOLE] and not all(map(_is_complete, recorded))
    if not may_have_unread_keys and any(probe.progress(part) is _Progress.TESTED for part in sampled.values()):
        return decision

    gaps = find_gaps(model, recorded, model.partition(certain), tick)
    if gaps.reason:
        return no_decision(gaps.reason)
    return replace(decision, warnings=decision.warnings + gaps.warnings)


def find_gaps(
    model: Model[Any],
    recorded: Sequence[Operation],
    parts: Mapping[Hashable, Sequence[Operation]],
    tick: Callable[[], None],
) -> Gaps:
    """Return what a valid history left untested. ``recorded`` includes the failed operations, and ``parts`` do not."""

    def unrecorded() -> list[Operation]:
        return [op for part in parts.values() for op in part if op.output is UNKNOWN and op.outcome is OK]

    if all(op.outcome is OK for op in recorded) and not unrecorded():
        return Gaps()
    probe = _Probe(model, tick)

    def answered() -> Iterator[Operation]:
        return (op for part in parts.values() for op in part if _is_answered(op))

    def lost_reads() -> Iterator[Operation]:
        yield from (op for op in ticking(unrecorded(), tick) if op.process is not INITIAL and probe.is_read(op))
        for op in ticking([op for op in recorded if op.outcome is not OK], tick):
            yield from filter(probe.is_read, _requests(model, op))

    progress = {label: probe.progress(part) for label, part in ticking(list(parts.items()), tick)}

    def unread(counts: Callable[[Operation], bool]) -> list[Hashable]:
        updated = [parts[label] for label, reached in progress.items() if reached is _Progress.UPDATED]
        return _unread_partitions(model, probe, recorded, counts, updated, tick) if updated else []

    furthest = max(progress.values(), default=_Progress.UNCHANGED)
    if furthest is _Progress.UNCHANGED and (updates := _count_lost_updates(model, recorded, tick)) >= MANY_CALLS:
        fault = f"none of {updates:,} updates was acknowledged or seen by a read"
        return Gaps(sentences(NOTHING + fault, "Find out why the system accepts none"))

    if furthest is not _Progress.TESTED:
        lost = len({op.index for op in lost_reads()})
        calls = "1 call that reads the state" if lost == 1 else f"{lost:,} calls that read the state"
        advice = sentences(f"{calls} failed or had no recorded reply", "Find out why")
        if lost and not any(map(probe.is_read, answered())):
            return Gaps(prefixed(f"{NOTHING}no read was answered; ", advice))
        if lost and furthest is _Progress.UPDATED and (lost >= MANY_CALLS or unread(lambda op: True)):
            return Gaps(prefixed(f"{NOTHING}no read was answered after an update had taken effect; ", advice))
        return Gaps()

    if labels := _without_final_answer(model, recorded):
        which = "" if labels[0] == WHOLE else f" of {model.describe_partition(labels[0])}"
        fault = f"no final read{which} was answered"
        return Gaps(sentences(fault, "Repeat each final read until it succeeds"))

    # Recorders also write ``fail`` for a mismatch, a held lock or an empty queue, which are no lost reads.
    if labels := unread(lambda op: op.outcome is not FAIL or not is_update(model, op)):
        fault = (
            f"no read was answered after an update in {len(labels):,} of {len(parts):,} partitions, such as "
            f"{model.describe_partition(labels[0])}, although some were tried"
        )
        gap = sentences(fault, "After the last fault, read each key until it answers")
        read = sum(reached is _Progress.TESTED for reached in progress.values())
        return Gaps(gap) if len(labels) > read else Gaps(warnings=(gap.text,))

    has_plain_read = any(model.is_read_only(op.input) for op in answered())
    if not has_plain_read and any(model.is_read_only(op.input) for op in lost_reads()):
        return Gaps(warnings=("no read-only call was answered, so the verdict rests on the replies to updates",))
    return Gaps()


def _without_final_answer(model: Model[Any], recorded: Sequence[Operation]) -> list[Hashable]:
    """Return the labels of the partitions in which no final read was answered, and no read after those either."""
    final = [op for op in recorded if (op.is_final or _name(op) == FINAL_READ) and not is_update(model, op)]
    lost = {op.index: op for op in final if not _is_complete(op)}
    if not lost:
        return []

    first_call = min(op.call for op in lost.values())
    later = (op for op in recorded if op.call > first_call and _is_complete(op) and not is_update(model, op))
    reads = {op.index: _unanswered(op) if op.index in lost else op for op in (*later, *final)}
    marked = {op.index for op in final}
    labels = []
    for label, part in model.partition(sorted(reads.values(), key=by_call)).items():
        from_first_final = list(dropwhile(lambda op: op.index not in marked, part))
        if from_first_final and all(op.index in lost for op in from_first_final):
            labels.append(label)
    return labels


def _unread_partitions(
    model: Model[Any],
    probe: _Probe,
    recorded: Sequence[Operation],
    counts: Callable[[Operation], bool],
    updated: Sequence[Sequence[Operation]],
    tick: Callable[[], None],
) -> list[Hashable]:
    """Return the labels of the ``updated`` partitions in which a read was tried after an update, without an answer.

    A partition lacks the reads that failed, so its operations are split again together with those. An unanswered call
    is ignored unless it ``counts``.
    """
    certain = {op.index for part in updated for op in part if op.outcome is OK}
    first_ret = min(op.ret or 0 for part in updated for op in part if op.outcome is OK)
    late = [op for op in recorded if op.call > first_ret and (op.outcome is not OK or op.output is UNKNOWN)]
    counted = filter(counts, ticking(late, tick))
    tried = {op.index: _unanswered(op) for op in counted if any(map(probe.is_read, _requests(model, op)))}
    if not tried:
        return []

    others = [op for op in recorded if op.index in certain and op.index not in tried]
    labels = []
    for label, part in model.partition(sorted([*others, *tried.values()], key=by_call)).items():
        reads = [op for op in part if op.index in tried]
        rest = [op for op in part if op.index not in tried]
        last_call = max((op.call for op in reads), default=-math.inf)
        earlier = [op for op in rest if (op.ret or 0) < last_call]
        if probe.progress(earlier) is probe.progress(rest) is _Progress.UPDATED:
            labels.append(label)
    return labels


def _unanswered(op: Operation) -> Operation:
    """Return a call without its reply. It is ok, because a model may drop an uncertain call that stands alone."""
    return replace(op, ret=op.call, output=UNKNOWN, outcome=OK)


def is_update(model: Model[Any], op: Operation) -> bool:
    """Return whether a recorded request is one that the model understands and that can change the state."""
    return any(not model.is_read_only(request.input) for request in _requests(model, op))


def _requests(model: Model[Any], op: Operation) -> list[Operation]:
    """Return a recorded call without its reply, as ``partition`` rewrites it; nothing if the model rejects it."""
    try:
        parts = model.partition([_unanswered(op)])
    except Exception:  # the check itself never shows the model a failed request, so it need not expect this one
        return []
    return [request for part in parts.values() for request in part]


def _count_lost_updates(model: Model[Any], recorded: Sequence[Operation], tick: Callable[[], None]) -> int:
    """Count the updates of a history in which every successful call has only read."""
    reads = {_name(op) for op in recorded if op.outcome is OK and op.process is not INITIAL}.difference(CONDITIONAL)
    lost = [op for op in recorded if op.outcome is not OK and (_name(op) not in reads or is_transaction(op.input))]
    return sum(is_update(model, op) for op in ticking(lost, tick))


def _name(op: Operation) -> Any:
    """Return the name of a request, or None if the model has inputs of its own form."""
    return op.input[0] if type(op.input) is tuple and op.input and type(op.input[0]) is str else None


def _is_complete(op: Operation) -> bool:
    return op.outcome is OK and op.output is not UNKNOWN


def _is_answered(op: Operation) -> bool:
    return op.outcome is OK and op.output is not UNKNOWN and op.process is not INITIAL


def _setup(operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations that establish the initial value."""
    return list(takewhile(lambda op: op.process is INITIAL, operations))


class _Probe:
    """Classifies partitioned operations, if necessary by trying them in the model's initial state."""

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        self._model = CopyingModel(model)
        self._tick = tick
        self._empty: list[Hashable] = []
        with suppress(Exception):  # ``decide`` needs neither ``init`` nor ``step``
            self._empty = [self._model.init()]

    def progress(self, part: Sequence[Operation]) -> _Progress:
        """Return how far the test of a partition got. Its first few operations usually show that."""
        initial = self._empty
        first_update: Operation | None = None  # the one that was acknowledged first
        for op in part:
            if op.process is INITIAL:
                initial = self._step(initial, op.input, op.output)
            if op.process is INITIAL or op.outcome is not OK:
                continue

            if op.output is not UNKNOWN and self.is_read(op):
                if first_update is not None and first_update.precedes(op):
                    return _Progress.TESTED
                after = self._step(initial, op.input, op.output)
                if are_unchanged(initial, after):
                    continue
                # The reply shows an update, or this is an update that might have conflicted with another.
                if not after or first_update is not None:
                    return _Progress.TESTED

            is_first = first_update is None or (op.ret or 0) < (first_update.ret or 0)
            if is_first and not self._model.only_reads(op.input, op.output):
                first_update = op
        return _Progress.UNCHANGED if first_update is None else _Progress.UPDATED

    def is_read(self, op: Operation) -> bool:
        """Return whether the reply depends on the state or, if it is unknown, would have."""
        declared = self._model.observes(op.input, op.output)
        if declared is not None:
            return declared
        if self._model.only_reads(op.input, op.output):
            return True

        empty = self._empty
        unanswered = self._step(empty, op.input, UNKNOWN)
        if self._model.guarantee and not unanswered:
            return False
        if are_unchanged(empty, unanswered) and not self._step(empty, op.input, _WRONG_REPLY):
            return True
        if op.output is UNKNOWN:
            return False

        # A mere acknowledgment is possible in the initial state, and again after that.
        once = self._step(empty, op.input, op.output)
        return not self._step(once, op.input, op.output)

    def _step(self, states: list[Hashable], input: Any, output: Any) -> list[Hashable]:
        self._tick()
        try:
            return distinct(after for state in states for after in self._model.step(state, input, output))
        except Exception:  # the model need not expect a state or a reply that the history does not have
            return []
