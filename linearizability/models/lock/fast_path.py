"""Fast path for a mutex on which every process alternates acquire and release.

By induction over the releases, the releasing process is the holder in every legal order. So a process holds the mutex
at least from the return of its acquire to the call of its release. These spans may touch but must not overlap. The
condition is also sufficient: let every process hold the mutex for exactly its span.

*Refused acquires* need the mutex to be held, so each hold is extended as far as possible: to the next acquire or the
return of its release, whichever comes first. In the gaps the mutex is free in every linearization, and no acquire may
be refused.

*An acquire of unknown outcome* never helps to explain another acquire, so it is omitted, except that it may explain
refusals after the last release. It cannot have succeeded earlier, because its process never released the mutex.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import NamedTuple

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import UNKNOWN, Operation, Outcome, Process, by_call
from linearizability.limits import ticking
from linearizability.models.intervals import NEVER, Placed, end, is_short, sort_by_instant
from linearizability.verdict import Verdict

METHOD = "owned-mutex"


class MutexHistory(NamedTuple):
    """A mutex history by kind of operation. ``held``: acquires with their releases, if any. ``refused``: acquires that
    found the mutex held. ``uninformative``: operations legal at any time. ``unknown``: acquires of unknown outcome."""

    held: list[tuple[Operation, Operation | None]]
    refused: list[Operation]
    uninformative: list[Operation]
    unknown: list[Operation]


class Hold(NamedTuple):
    """The longest possible span during which one process holds the mutex."""

    begins: float
    ends: float
    acquire: Operation
    release: Operation | None


def check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if the assumptions do not hold, as when a process releases without acquiring."""
    history = _classify(operations, tick)
    if history is None:
        return None

    holds: list[Hold] = []
    for acquire, release in sorted(history.held, key=lambda pair: (end(pair[0]), pair[0].index)):
        before = holds[-1] if holds else None
        if before is not None and (before.release is None or before.release.call > end(acquire)):
            offending = None if history.refused else acquire  # a refusal may be an earlier violation
            return _two_holders(before.acquire, acquire, offending)
        _append_hold(holds, acquire, release)

    if history.refused and history.unknown and not (holds and holds[-1].release is None):
        _append_hold(holds, history.unknown[0], None)

    placed = _place_refusals(history.refused, holds, operations)
    if isinstance(placed, FastResult):
        return placed

    placed += _place_holds(holds)
    return FastResult(Verdict.VALID, METHOD, sort_by_instant(placed, history.uninformative))


def _two_holders(first: Operation, second: Operation, offending: Operation | None) -> FastResult:
    core = tuple(sorted((first, second), key=by_call))
    reason = f"operations {core[0].index} and {core[1].index} both acquired the mutex with no release in between"
    return FastResult(Verdict.INVALID, METHOD, contradiction=Contradiction(core, reason, offending=offending))


def _place_holds(holds: Sequence[Hold]) -> list[Placed]:
    """Place each acquisition and its release. A release of unknown outcome is needed only if another hold follows."""
    placed: list[Placed] = []
    for turn, hold in enumerate(holds):
        placed.append((hold.begins, turn, 0, hold.acquire))
        if hold.release is not None and (hold.release.outcome is Outcome.OK or turn + 1 < len(holds)):
            placed.append((hold.ends, turn, 2, hold.release))
    return placed


def _place_refusals(
    refused: Sequence[Operation], holds: Sequence[Hold], operations: Sequence[Operation]
) -> list[Placed] | FastResult:
    """Place each refusal in a hold that it overlaps, or return the verdict invalid if one overlaps none."""
    placed: list[Placed] = []
    begins = [hold.begins for hold in holds]
    for op in sorted(refused, key=end):
        turn = bisect_right(begins, op.call) - 1
        if turn < 0 or holds[turn].ends < op.call:
            turn += 1
            if turn == len(holds) or begins[turn] > end(op):
                if is_short(operations):
                    return FastResult(Verdict.INVALID, METHOD, offending=op)
                return _refused_while_free(op, holds[turn - 1] if turn else None)
        placed.append((max(op.call, begins[turn]), turn, 1, op))
    return placed


def _append_hold(holds: list[Hold], acquire: Operation, release: Operation | None) -> None:
    """Add to ``holds`` the period in which ``acquire`` may hold the mutex, ending the previous period by then."""
    begins: float = acquire.call
    if holds:
        before = holds[-1]
        assert before.release is not None
        begins = max(begins, before.release.call)
        holds[-1] = before._replace(ends=min(begins, end(before.release)))
    holds.append(Hold(begins, NEVER if release is None else end(release), acquire, release))


def _refused_while_free(op: Operation, before: Hold | None) -> FastResult:
    """Build the verdict for an acquire that was refused while the mutex was free."""
    core = [op]
    why = "no process had acquired it yet"
    if before is not None and before.release is not None:
        core = sorted((before.acquire, before.release, op), key=by_call)
        why = f"it was free after operation {before.release.index} released it"
    reason = f"operation {op.index} (acquire, refused) found the mutex held, but {why}"
    contradiction = Contradiction(tuple(core), reason, offending=op, is_minimal=len(core) == 1)
    return FastResult(Verdict.INVALID, METHOD, contradiction=contradiction)


def _classify(operations: Sequence[Operation], tick: Callable[[], None]) -> MutexHistory | None:
    """Group the operations into a ``MutexHistory``, or return None if this fast path does not apply to them."""
    history = MutexHistory([], [], [], [])
    holding: dict[Process, Operation] = {}
    ended: dict[Process, float] = {}
    for op in ticking(operations, tick):
        f = op.input[0]
        is_certain = op.outcome is Outcome.OK
        if f in ("refused", "not released"):
            if is_certain:
                (history.refused if f == "refused" else history.uninformative).append(op)
            continue

        if (not is_certain and op.ret is not None) or ended.get(op.process, -NEVER) >= op.call:
            return None  # the order of two calls that share an instant is unknown
        ended[op.process] = end(op)
        if f == "acquire":
            if op.process in holding or (is_certain and op.output is UNKNOWN):
                return None
            if is_certain:
                holding[op.process] = op
            else:
                history.unknown.append(op)
        elif f == "release" and op.process in holding:
            history.held.append((holding.pop(op.process), op))
        else:
            return None

    history.held.extend((acquire, None) for acquire in holding.values())
    return history
