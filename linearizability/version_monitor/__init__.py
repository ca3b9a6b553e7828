"""Monitors a model that has ``reply_version`` and ``state_version``, while its search is stuck.

Theory of operation
-------------------
The search never uses the two hooks, so they cannot make a history valid. They can refute one in two ways:

* A *rollback*: a call shows a lower version than one that had returned before it began. Finding one takes a single
  pass, so it may be anywhere, even behind an outage that the search cannot get through.
* The ``sweep`` finds a version that has no possible state. That may take long, so it takes turns with the search.

Both rest on a user's promise. So every step here tests it (``hooks``), and a refutation counts only after an attempt to
break the promise has failed (``evidence``). The best test is an order that explains the real replies, which is why this
monitor, unlike the others, works beside a search.

A refutation always names its calls. It also names the ``offending`` one if that is certainly the first impossible
reply: the search has explained every earlier reply, and the refutation needs no later one.

The built-in logs do not define the two hooks, because their own monitor also takes replies that only bound a length.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import Operation, by_end
from linearizability.limits import Exhausted, Limits, ticking
from linearizability.log.length_monitor import LengthBounds, LogLengths
from linearizability.model import WHOLE
from linearizability.model_mistakes.hooks import without_hooks
from linearizability.models.monitoring import METHOD
from linearizability.search import Engine
from linearizability.verdict import Verdict
from linearizability.version_monitor.evidence import Evidence
from linearizability.version_monitor.hooks import VersionHooks, resting_on_versions
from linearizability.version_monitor.sweep import Sweep

# A search is stuck if a turn of this many moves explains fewer than this many returns.
TURN_MOVES = 2_000
MIN_RETURNS_PER_TURN = 10

SWEEP_STEPS = (10_000, 40_000, *[250_000] * 12, 20_000)
"""The steps of the sweep, by the turns since the search last advanced. Most correct replies hold a search up only
briefly. After that the sweep is more promising, but if it fails too, the two share the time about evenly."""

SWEEP_STEPS_AHEAD = 4_000
"""The same once the sweep has passed the reply at which the search is stuck, which is then probably correct."""

MAX_PROMISING_STATES = 10_000
"""A sweep that holds more states is probably in an outage, which only the search can pass. So they share the time."""

PATIENCE_TURNS = 8
"""The turns for which a refutation waits for a stuck search to reach it, and so to test the hooks on the way."""


class VersionMonitor:
    """Runs the ``search`` of one partition, and tries to refute the partition whenever that is stuck."""

    def __init__(self, hooks: VersionHooks, operations: Sequence[Operation], search: Engine, limits: Limits) -> None:
        self._hooks = hooks
        self._operations = operations
        self._search = search
        self._limits = limits
        self._moves = 0  # in this turn
        self._explained = search.explained  # before this turn
        self._stuck_turns = 0  # since it last grew
        self._turns: Iterator[Contradiction | None] | None = None

    def run(self, moves: int) -> FastResult | None:
        """Search for up to ``moves`` steps. Return a refutation by the versions, if any. May raise ``Exhausted``."""
        while moves > 0:
            count = min(moves, TURN_MOVES - self._moves)
            if self._search.run(count):
                self._turns = None
                return None

            moves -= count
            self._moves += count
            if self._moves == TURN_MOVES and (found := self._end_turn()):
                return FastResult(Verdict.INVALID, METHOD, contradiction=found)
        return None

    def test_hooks(self) -> None:
        """Test the hooks on the order of a search that has ended, so that a mistake shows before it matters."""
        with suppress(Exhausted), self._hooks.testing():
            if not self._hooks.fault:
                Evidence(self._hooks, self._limits.tick).replay(self._best_order())

    def _end_turn(self) -> Contradiction | None:
        is_stuck = self._search.explained < self._explained + MIN_RETURNS_PER_TURN
        self._stuck_turns = self._stuck_turns + 1 if self._search.explained == self._explained else 0
        self._explained = self._search.explained
        self._moves = 0
        if not is_stuck or self._hooks.fault:
            return None

        self._turns = self._turns or self._refute()
        with self._hooks.testing():
            return next(self._turns, None)
        return None

    def _refute(self) -> Iterator[Contradiction | None]:
        """Yield None after the work of each turn, or a contradiction for which there is enough evidence."""
        versions = self._hooks.versions_of(self._operations, self._limits.tick)
        if not versions:
            self._hooks.doubt = "versions were not used, because reply_version returned None for every reply"
            return

        returns = sorted((op for op in self._operations if op.ret is not None), key=by_end)
        if rollback := self._find_rollback(returns, versions):
            yield from self._once_tested(rollback, returns, versions, None)
            return

        sweep = Sweep(self._hooks, self._operations, versions, self._limits)
        steps = 0
        for more in sweep.run():
            steps += more
            if steps >= self._steps_for(sweep, returns):
                yield None
                steps = 0
        if sweep.contradiction is not None:
            yield from self._once_tested(sweep.contradiction, returns, versions, sweep)

    def _steps_for(self, sweep: Sweep, returns: Sequence[Operation]) -> int:
        if sweep.passed > by_end(self._unexplained(returns))[0]:
            return SWEEP_STEPS_AHEAD
        if sweep.held > MAX_PROMISING_STATES:
            return SWEEP_STEPS[-1]
        return SWEEP_STEPS[min(self._stuck_turns, len(SWEEP_STEPS) - 1)]

    def _unexplained(self, returns: Sequence[Operation]) -> Operation:
        return returns[min(self._search.explained, len(returns) - 1)]

    def _find_rollback(self, returns: Sequence[Operation], versions: Mapping[int, int]) -> Contradiction | None:
        offset = 1 - min(versions.values())  # lengths are positive, but versions need not be

        def as_length(op: Operation) -> LengthBounds:
            return LengthBounds(versions[op.index] + offset, versions[op.index] + offset)

        lengths = LogLengths(lambda op: {WHOLE: as_length(op)} if op.index in versions else {}, self._hooks.name)
        for op in ticking(returns, self._limits.tick):
            lengths.ended(op)
        found = lengths.contradiction(self._limits.tick)
        if found is None:
            return None

        first, later = found.operations
        return resting_on_versions(
            (first, later),
            f"{self._hooks.name(later)} shows version {versions[later.index]}, but it began after "
            f"{self._hooks.name(first)} had returned with version {versions[first.index]}",
        )

    def _once_tested(
        self, found: Contradiction, returns: Sequence[Operation], versions: Mapping[int, int], sweep: Sweep | None
    ) -> Iterator[Contradiction | None]:
        """Yield None in each turn until the hooks are tested well enough to trust ``found``, and then yield that."""
        self._hooks.doubt = f"not proven, because the check ended while it was testing the versions: {found.words}"

        last = max(found.operations, key=by_end)
        for _ in range(PATIENCE_TURNS):
            if not self._unexplained(returns).precedes(last):
                break
            yield None

        pause_turns = PATIENCE_TURNS
        while not self._has_evidence(found, versions, sweep):
            explained = self._search.explained
            yield from (None for _ in range(pause_turns))
            while self._search.explained == explained:  # only a longer order adds evidence
                yield None
            pause_turns *= 2

        is_first = self._search.offending is last and (sweep is None or sweep.last_needed <= by_end(last))
        yield replace(found, offending=last) if is_first else found

    def _has_evidence(self, found: Contradiction, versions: Mapping[int, int], sweep: Sweep | None) -> bool:
        evidence = Evidence(self._hooks, self._limits.tick, found.operations)
        gap = evidence.gather(self._operations, versions, self._best_order(), sweep.last_states if sweep else ())
        if gap:
            self._hooks.doubt = f"not proven, because {gap}: {found.words}"
        return not gap

    def _best_order(self) -> Sequence[Operation]:
        if self._search.verdict is Verdict.VALID:
            return self._search.order()
        furthest = self._search.furthest()  # not every engine remembers it
        return (furthest or without_hooks(self._hooks.model, self._operations, self._limits)).order
