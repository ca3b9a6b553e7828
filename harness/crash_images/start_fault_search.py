"""Chooses the faults during a start, and has ``Trials`` judge each faulty start together with the next one.

A start without a fault lists the kinds of calls in a recovery, and is judged first. Then a kill precedes the first call
of each kind. An error hits the first and the last, since a log forgives damage only at its end, and then some between.

The run is unknown if no call could be failed, or if the time ends first. It is also unknown if the node needs yet
another start after a faulty one, unless ``restart`` is set.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, zip_longest

import msgspec
import trio

from telegraft.harness.cluster.tracer.messages import KILL, CallSeries, Place, Restore, StartFault, Take
from telegraft.harness.cluster.tracer.system_calls.aimed_calls import SYNCS
from telegraft.harness.cluster.tracer.system_calls.sync_calls import WRITTEN_DESCRIPTOR
from telegraft.harness.crash_images.evidence import Outcome
from telegraft.harness.crash_images.fault_during_start import FaultyStart, FaultyStarter
from telegraft.harness.crash_images.trials import MIN_SLOW_S, SLOW_FACTOR, Trials, Undecided
from telegraft.harness.verdict.findings import UNSETTLED
from telegraft.harness.verdict.result_keys import StartFaults

ATTEMPTS = 2
"""The call of a background thread may come before the reads have ended in one start, and only later in the next."""

SPREAD = 4
"""The calls between the first and the last of a kind get an error at the borders of this many equal parts."""

BETWEEN_S = 20.0
"""The time for those, unless the first and the last calls have taken longer."""

OTHER_IMAGES_S = 10.0
"""The time for starts on the images after the first."""

AFTER_FINDING_S = 45.0
"""How long the search goes on for further bugs."""


class Starts:
    """Methods raise ``Undecided`` and ``FaultUnsupported``. The caller may cancel them."""

    def __init__(self, trials: Trials, starter: FaultyStarter, reads: Iterable[str]) -> None:
        self.trials = trials
        self.faults: dict[StartFault, bool] = {}
        """Each kind of call with its fault, and whether that was injected, with a verdict."""
        self._injected: set[StartFault] = set()
        self._starter = starter
        self._reads = frozenset(reads)
        # Such a store's first reads may come too early, and its update is in no history.
        self._may_lag = trials.recovery.may_lag
        self._slow_s = trials.patience_s
        self._errors_s = trials.patience_s
        self._outcomes: dict[tuple[int, int], Outcome] = {}  # by the time of the take, and the image of a silent start
        self._until_s = math.inf
        self._lists_errors = False
        self._series: dict[StartFault, CallSeries] = {}  # of the errors
        self._ends_s = 0.0  # how long their first and last calls have taken
        self._previous: dict[StartFault, str] = {}  # the kind before each in the recovery

    def close(self) -> None:
        self._starter.close()

    def count(self, *, kills: bool) -> StartFaults:
        done = [is_done for fault, is_done in self.faults.items() if (fault.error == KILL) == kills]
        calls = sum((fault.error == KILL) == kills for fault in self._injected)
        return StartFaults(kinds=len(done), injected=sum(done), calls=calls)

    async def check_kills(self, takes: Sequence[Take], until_s: float) -> None:
        """A recovery from another take than the first may repair something, with new kinds of changes.

        A recovery that skips half a record, and appends behind it, loses its new updates only at the next start. So
        each start that lists the changes is followed by a second one too.
        """
        self._until_s = until_s
        self._lists_errors = False
        images: set[int] = set()
        for take in takes:
            if self._is_over:
                return
            if take.images["kill"] in images:  # as before and after a sync
                continue
            images.add(take.images["kill"])
            listing = await self._list(take)
            if listing.was_healthy:
                await self._judge(take, listing)
            else:  # the tracer may be the cause, so only an ordinary start counts
                await self.trials.restore(Restore(take.images["kill"]))
                await self.trials.record(take, "kill", await self.trials.recover(take, "kill"))
            await self._inject(take, {fault: [0] for fault in listing.trace.possible if fault.error == KILL})
            if take is takes[0]:
                self._until_s = min(self._until_s, trio.current_time() + OTHER_IMAGES_S)

    async def check_errors(self, take: Take) -> None:
        """Fail the first and the last call of each kind, unless a start without any error goes wrong already."""
        self._until_s = math.inf
        self._lists_errors = True
        began_s = trio.current_time()
        listing = await self._list(take)
        if not listing.was_healthy:
            raise Undecided("the node did not become healthy while the file calls of its start were traced")
        if not await self._judge(take, listing) or self.trials.failures:
            return
        if not listing.has_served:
            raise Undecided("the node did not answer its reads while the file calls of its start were traced")

        self._series = {fault: series for fault, series in listing.trace.possible.items() if fault.error != KILL}
        await self._inject(take, {fault: sorted({0, series.length - 1}) for fault, series in self._series.items()})
        self._ends_s = trio.current_time() - began_s

    async def check_errors_between(self, take: Take) -> None:
        """The verdict does not depend on the end of this. The kinds take turns, so that each gets some of the time."""
        self._until_s = min(self._until_s, trio.current_time() + max(self._ends_s, BETWEEN_S))
        kinds = sorted(self._series, key=_is_unlikely)
        faults = ([kind._replace(skip=skip) for skip in _between(self._series[kind])] for kind in kinds)
        for turn in zip_longest(*faults):
            for fault in filter(None, turn):
                if not self._is_over and fault not in self._injected:
                    await self._try(take, fault, attempts=1)

    @property
    def _is_over(self) -> bool:
        return trio.current_time() >= self._until_s or self.trials.hang is not None

    async def _list(self, take: Take) -> FaultyStart:
        """Tracing slows a start down, so this also measures how long a faulty one may take."""
        patience_s = self._slow_s = self._errors_s = self.trials.patience_s
        began_s = trio.current_time()
        listing = await self._start(take, None)
        self._errors_s = trio.current_time() - began_s
        self._slow_s = min(max(SLOW_FACTOR * self._errors_s, MIN_SLOW_S), patience_s)
        return listing

    async def _inject(self, take: Take, skips: Mapping[StartFault, Sequence[int]]) -> None:
        """``skips`` selects the calls of each kind."""
        self.faults = dict.fromkeys(skips, False) | self.faults
        self._previous |= {fault: previous.kind for previous, fault in pairwise(skips)}
        for kind in sorted(skips, key=_is_unlikely):
            if self.faults[kind]:
                continue
            undecided = len(self.trials.undecided)
            has_hit = False
            for skip in skips[kind]:
                if self._is_over:
                    return
                has_hit |= await self._try(take, kind._replace(skip=skip), ATTEMPTS)
            self.faults[kind] = has_hit and len(self.trials.undecided) == undecided

    async def _try(self, take: Take, fault: StartFault, attempts: int) -> bool:
        """Return whether the fault has hit, with a verdict. After a start with too few calls, try their last."""
        for _ in range(attempts):
            start = await self._start(take, fault)
            if not start.has_missed:
                break
            if series := start.trace.possible.get(fault.at_first_call):
                fault = fault._replace(skip=series.length - 1)
        else:
            return False

        failures = len(self.trials.failures)
        has_verdict = await self._judge(take, start)
        if has_verdict:
            self._injected.add(fault)
        if len(self.trials.failures) > failures:
            self._until_s = min(self._until_s, trio.current_time() + AFTER_FINDING_S)
        return has_verdict

    async def _start(self, take: Take, fault: StartFault | None) -> FaultyStart:
        await self.trials.restore(Restore(take.images["kill"]))
        keys = self.trials.histories.keys_at(take)
        return await self._starter.start(fault, keys, self._slow_s, self._errors_s, lists_errors=self._lists_errors)

    async def _judge(self, take: Take, start: FaultyStart) -> bool:
        """Start the node on what ``start`` has left, and record both. Return whether that gave a verdict."""
        trials = self.trials
        start, outcome = await self._next_start(take, start)
        if start.has_missed:
            return False

        start = start._replace(earlier_crash=take.next_call)
        if not outcome.doubt and await self._has_wrong_answer(take, start):
            start = start._replace(has_wrong_answer=True, is_transient=await self._has_right_data(take, start, outcome))
            if start.is_transient or self._may_lag or start.complaint:
                outcome = Outcome(start.complaint, start.history, start.log)

        undecided = len(trials.undecided)
        if start.fault:
            await trials.record(
                _at_fault(take, start, self._previous.get(start.fault.at_first_call)),
                "kill",
                outcome._replace(start=start),
            )
        else:
            await trials.record(take, "kill", outcome._replace(follows_kill=not start.has_wrong_answer))
        return len(trials.undecided) == undecided

    async def _next_start(self, take: Take, start: FaultyStart) -> tuple[FaultyStart, Outcome]:
        """Return both starts, since the control of the clients may repeat them.

        Most starts that exit leave the same files. If they have answered nothing, they share the next start.
        """

        async def repeat() -> None:
            nonlocal start
            start = await self._start(take, start.fault)

        if not start.history and (known := self._outcomes.get((take.at_ns, start.image))):
            return start, known
        outcome = await self.trials.recover(take, "kill", goes_on=not self._may_lag, prepare=repeat)
        if not start.history:
            self._outcomes[take.at_ns, start.image] = outcome
        return start, outcome

    async def _has_wrong_answer(self, take: Take, start: FaultyStart) -> bool:
        if start.complaint or not start.history:
            return start.complaint is not None
        check = await self.trials.histories.check(take, start.history)
        return check.verdict == "invalid" and not (self._may_lag and check.anomaly in UNSETTLED)

    async def _has_right_data(self, take: Take, start: FaultyStart, following: Outcome) -> bool:
        """Return whether the history is valid once it lacks what the faulty start has only reported."""
        if following.symptom:
            return False
        history = following.history
        if history.startswith(start.history):
            history = b"".join(self._updates(start.history)) + history.removeprefix(start.history)
        return (await self.trials.histories.check(take, history)).verdict == "valid"

    def _updates(self, history: bytes) -> Iterator[bytes]:
        """The calls of a recovery do not overlap. A dequeue is an update unless it finds the queue empty."""
        workload = self.trials.recovery.workload
        lines = history.splitlines(keepends=True)
        for call in zip(lines[::2], lines[1::2], strict=True):
            last = msgspec.json.decode(call[1])
            is_dequeue = workload.read_removes and last["f"] == "dequeue"
            is_empty = is_dequeue and last["type"] == "ok" and last["value"]["reply"] is None
            if last["f"] not in self._reads and not is_empty:
                yield from call


def _between(series: CallSeries) -> list[int]:
    """Return the calls to fail besides the ends, the likeliest first. The last read often only finds the file's end."""
    last = series.length - 1
    spread = (round(part * last / SPREAD) for part in range(1, SPREAD))
    return [skip for skip in dict.fromkeys([series.last_file, last - 1, 1, *spread]) if 0 < skip < last]


def _is_unlikely(fault: StartFault) -> bool:
    """Few stores mistake the error of a write or a sync for damage."""
    return fault.error != KILL and fault.kind.partition(" ")[0] in (*WRITTEN_DESCRIPTOR, *SYNCS)


def _at_fault(take: Take, start: FaultyStart, previous_kind: str | None) -> Take:
    """Return a take with the moment and the image of ``take``, but with the calls of the start."""
    assert start.fault is not None
    changes = start.trace.changes
    return Take(
        Place(start.fault.kind),
        take.at_ns,
        take.images,
        take.outside,
        calls=changes,
        recent=tuple(filter(None, (previous_kind, start.fault.kind))),
        last_call=changes[-1] if changes else "",
        next_call=start.trace.hit,
    )
