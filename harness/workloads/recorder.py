"""Records the operations of clients, the faults and the leader changes of a run in one history.

A history is a file of JSON lines like Jepsen's: ``{"index", "time", "process", "type", "f", "value", "utc"}``. ``time``
is in monotonic nanoseconds since the start of the run; ``utc`` is the same instant in the format of the nodes' logs.
``invoke`` is recorded before the call and ``ok``, ``fail`` or ``info`` after it, so the recorded interval contains the
real one. Each line is flushed: after a crash of the harness, open operations are simply pending. A complete run ends
with an end-of-run record (process ``cluster``).

The recorder rejects overlapping operations of one process, a completion without an invocation, and a process that
continues after ``info``. Such a process takes a new number, ``lanes`` higher, so ``process % lanes`` names the client.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import itemgetter
from typing import Any, BinaryIO, Literal, NamedTuple, TypeAlias

import msgspec

from linearizability.formats.fields import FINAL
from linearizability.formats.reader import END_OF_RUN, LEADER_DOWN
from linearizability.values.maps import MAP_TYPES
from telegraft.harness.faults.ledger import Effect, FaultLedger

Value: TypeAlias = dict[str, Any]
EndType: TypeAlias = Literal["ok", "fail", "info"]
Process: TypeAlias = int | str

NEMESIS = "nemesis"
CLUSTER = "cluster"

IMAGE_CRASH = "crash"
"""In the history of a crash image, the observation that separates the run's calls from those of the recovery."""


class MalformedHistory(RuntimeError):
    """A call would make the history malformed. This is a bug in the harness, not in the system under test."""


class Instant(NamedTuple):
    """The ``time`` and the ``utc`` of a record."""

    time_ns: int
    utc: datetime


@dataclass
class Tally:
    """Outcome counts for one operation type. ``rejected`` is the subset of ``ok`` that the service refused."""

    ok: int = 0
    fail: int = 0
    unknown: int = 0
    pending: int = 0
    rejected: int = 0

    @property
    def completed(self) -> int:
        return self.ok + self.fail + self.unknown


class Recorder:
    """Writes a run's history to ``stream``. ``lanes`` is the number of clients, and ``clock_ns`` must be monotonic."""

    def __init__(
        self,
        stream: BinaryIO,
        *,
        lanes: int,
        clock_ns: Callable[[], int] = time.monotonic_ns,
        wall_clock: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self._stream = stream
        self._clock_ns = clock_ns
        self._wall_clock = wall_clock
        self.started_ns = clock_ns()
        self.lanes = lanes
        self._next_index = 0
        self._deferred: list[Value] | None = None
        self._open: dict[int, tuple[str, Value, int]] = {}  # process -> f, request and tick of its pending operation
        self._retired: set[int] = set()
        self.tallies: dict[str, Tally] = {}
        self.last_errors: dict[str, str] = {}
        """The last error of each operation type."""
        self.replies_by_node: Counter[int] = Counter()
        self.pinned_calls: Counter[int] = Counter()
        self.pinned_replies: Counter[int] = Counter()
        """The calls that were meant for each node, and their successes. An adapter may send them to the leader."""
        self.uncounted: Counter[str] = Counter()  # the successes before ``begin_counting``, by operation
        self.ledger = FaultLedger()
        self.effects_of: Callable[[str, Any, Any], list[Effect]] | None = None
        """Tells the ledger what a successful operation did, given its name, request and reply."""

    def now_ns(self) -> int:
        """Return the nanoseconds since the start of the run."""
        return self._clock_ns() - self.started_ns

    def now(self) -> Instant:
        return Instant(self.now_ns(), self._wall_clock())

    @contextmanager
    def deferring(self) -> Iterator[None]:
        """Hold back all records until the block ends, and then write them in the order of their times.

        Only in such a block may a call be recorded ``at`` an earlier instant, which must lie within the block too.
        """
        deferred: list[Value] = []
        self._deferred = deferred
        try:
            yield
        finally:
            self._deferred = None
            for record in sorted(deferred, key=itemgetter("time")):
                self._append(record)

    @property
    def operations_completed(self) -> int:
        return sum(tally.completed for tally in self.tallies.values())

    @property
    def operations_succeeded(self) -> int:
        return sum(tally.ok for tally in self.tallies.values())

    @property
    def counted_successes(self) -> int:
        return self.operations_succeeded - self.uncounted.total()

    @property
    def never_succeeded(self) -> list[str]:
        """The operation types that were attempted but never succeeded, except before ``begin_counting``."""
        return [kind for kind, tally in self.tallies.items() if tally.completed > tally.ok == self.uncounted[kind]]

    @property
    def records(self) -> int:
        """The length of the history so far."""
        return self._next_index

    @property
    def in_flight(self) -> int:
        """The number of operations in flight."""
        return len(self._open)

    def begin_counting(self) -> None:
        """Keep the operations so far, which were not concurrent, from counting toward what a valid run must have."""
        self.uncounted = Counter({kind: tally.ok for kind, tally in self.tallies.items()})
        self.ledger.updates = 0

    def invoke(
        self, process: int, f: str, request: Value, *, is_final: bool = False, at: Instant | None = None
    ) -> None:
        """Record that ``process`` is about to call ``f``. A final read may not be stale."""
        if process in self._open:
            raise MalformedHistory(f"process {process} invoked {f} while its {self._open[process][0]} is pending")
        if process in self._retired:
            raise MalformedHistory(f"process {process} continued after an unknown outcome; use {process + self.lanes}")
        self._open[process] = f, request, self.ledger.tick()
        self.tallies.setdefault(f, Tally()).pending += 1
        self._write(process, "invoke", f, request, is_final=is_final, at=at)

    def complete(self, process: int, outcome: EndType, value: Value, *, at: Instant | None = None) -> int:
        """Record an operation's outcome. Return the client's process number, a new one if the outcome is unknown."""
        if process not in self._open:
            raise MalformedHistory(f"process {process} completed an operation that it never invoked")
        f, request, invoked_at = self._open.pop(process)
        tally = self.tallies[f]
        tally.pending -= 1
        if outcome == "ok":
            tally.ok += 1
            self.replies_by_node[value.get("node", 0)] += 1
            reply = value.get("reply")
            if isinstance(reply, MAP_TYPES) and reply.get("type") == "rejected":
                tally.rejected += 1
            elif self.effects_of is not None:
                self.ledger.acknowledge(self.effects_of(f, request, reply), invoked_at)
        elif outcome == "fail":
            tally.fail += 1
        else:
            tally.unknown += 1
        if outcome != "ok":
            self.last_errors[f] = str(value.get("detail") or value.get("error") or "no answer")
        self._write(process, outcome, f, value, at=at)
        if outcome != "info":
            return process
        self._retired.add(process)
        return process + self.lanes

    def abandon(self, process: int) -> int:
        """Leave the process's operation pending forever, and return a new process number for its client."""
        if self._open.pop(process, None) is None:
            raise MalformedHistory(f"process {process} abandoned an operation that it never invoked")
        self._retired.add(process)
        return process + self.lanes

    def nemesis(self, family: str, value: Value) -> None:
        """Record the start or the end of a fault."""
        self._write(NEMESIS, "info", family, value)

    def end(self) -> None:
        """Record that the run is over, so that a program that follows the history stops waiting."""
        self.observe(END_OF_RUN, {})

    def leader(self, node: int, term: int, *, has_terms: bool = True) -> None:
        """Record that ``node`` was observed as the leader of ``term``, which without ``has_terms`` is only a count."""
        mark = {} if has_terms else {"has_terms": False}
        self.observe("leader", {"node": node, "term": term, **mark})

    def leader_down(self, node: int) -> None:
        """Record that the process of the last observed leader has ended."""
        self.observe(LEADER_DOWN, {"node": node})

    def observe(self, name: str, value: Value) -> None:
        """Record something about the run that is neither an operation nor a fault."""
        self._write(CLUSTER, "info", name, value)

    def _write(
        self, process: Process, kind: str, f: str, value: Value, *, is_final: bool = False, at: Instant | None = None
    ) -> None:
        record = {
            "index": None,  # the first key of a line, known once the record has its place
            "time": at.time_ns if at else self.now_ns(),
            "process": process,
            "type": kind,
            "f": f,
            "value": value,
            "utc": at.utc if at else self._wall_clock(),  # "2026-08-01T12:00:00.000000Z"
        }
        if is_final:
            record[FINAL] = True
        if self._deferred is None:
            self._append(record)
        else:
            self._deferred.append(record)

    def _append(self, record: Value) -> None:
        record["index"] = self._next_index
        self._next_index += 1
        self._stream.write(msgspec.json.encode(record) + b"\n")
        self._stream.flush()
