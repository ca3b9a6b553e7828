"""Records the operations of clients, the faults and the leader changes of a run in one history.

A history is a file of JSON lines like Jepsen's: ``{"index", "time", "process", "type", "f", "value", "utc"}``. ``time``
is in monotonic nanoseconds since the start of the run; ``utc`` is the same instant in the format of the nodes' logs.
``invoke`` is recorded before the call and ``ok``, ``fail`` or ``info`` after it, so the recorded interval contains the
real one. Each line is flushed: after a crash of the harness, open operations are simply pending. A complete run ends
with an end-of-run record (process ``cluster``).

The recorder rejects overlapping operations of one process, a completion without an invocation, and a process that
continues after ``info``. Such a process takes a new number, ``lanes`` higher, so ``process % lanes`` names the client.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, BinaryIO, Literal, TypeAlias

import msgspec

from linearizability.formats.fields import FINAL
from linearizability.formats.reader import END_OF_RUN
from telegraft.harness.faults.ledger import Effect, FaultLedger

Value: TypeAlias = dict[str, Any]
EndType: TypeAlias = Literal["ok", "fail", "info"]
Process: TypeAlias = int | str

NEMESIS = "nemesis"
CLUSTER = "cluster"


class MalformedHistory(RuntimeError):
    """A call would make the history malformed. This is a bug in the harness, not in the system under test."""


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
    """Writes a run's history to ``stream``. ``lanes`` is the number of clients, and ``clock_ns`` must be monotonic.

    To backdate an event, pass clocks that return its time.
    """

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
        self._open: dict[int, tuple[str, Value, int]] = {}  # process -> f, request and tick of its pending operation
        self._retired: set[int] = set()
        self.tallies: dict[str, Tally] = {}
        self.last_errors: dict[str, str] = {}
        """The last error of each operation type."""
        self.replies_by_node: Counter[int] = Counter()
        self.uncounted: Counter[str] = Counter()  # the successes before ``begin_counting``, by operation
        self.ledger = FaultLedger()
        self.effects_of: Callable[[str, Any, Any], list[Effect]] | None = None
        """Tells the ledger what a successful operation did, given its name, request and reply."""

    def now_ns(self) -> int:
        """Return the nanoseconds since the start of the run."""
        return self._clock_ns() - self.started_ns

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

    def invoke(self, process: int, f: str, request: Value, *, is_final: bool = False) -> int:
        """Record that ``process`` is about to call ``f``; returns the record's index. A final read may not be stale."""
        if process in self._open:
            raise MalformedHistory(f"process {process} invoked {f} while its {self._open[process][0]} is pending")
        if process in self._retired:
            raise MalformedHistory(f"process {process} continued after an unknown outcome; use {process + self.lanes}")
        self._open[process] = f, request, self.ledger.tick()
        self.tallies.setdefault(f, Tally()).pending += 1
        return self._write(process, "invoke", f, request, is_final=is_final)

    def complete(self, process: int, outcome: EndType, value: Value) -> int:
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
            if isinstance(reply, dict) and reply.get("type") == "rejected":
                tally.rejected += 1
            elif self.effects_of is not None:
                self.ledger.acknowledge(self.effects_of(f, request, reply), invoked_at)
        elif outcome == "fail":
            tally.fail += 1
        else:
            tally.unknown += 1
        if outcome != "ok":
            self.last_errors[f] = str(value.get("detail") or value.get("error") or "no answer")
        self._write(process, outcome, f, value)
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

    def nemesis(self, family: str, value: Value) -> int:
        """Record the start or the end of a fault."""
        return self._write(NEMESIS, "info", family, value)

    def end(self) -> int:
        """Record that the run is over, so that a program that follows the history stops waiting."""
        return self.observe(END_OF_RUN, {})

    def leader(self, node: int, term: int, *, has_terms: bool = True) -> int:
        """Record that ``node`` was observed as the leader of ``term``, which without ``has_terms`` is only a count."""
        mark = {} if has_terms else {"has_terms": False}
        return self.observe("leader", {"node": node, "term": term, **mark})

    def observe(self, name: str, value: Value) -> int:
        """Record something about the run that is neither an operation nor a fault."""
        return self._write(CLUSTER, "info", name, value)

    def _write(self, process: Process, kind: str, f: str, value: Value, *, is_final: bool = False) -> int:
        index = self._next_index
        self._next_index += 1
        record = {
            "index": index,
            "time": self.now_ns(),
            "process": process,
            "type": kind,
            "f": f,
            "value": value,
            "utc": self._wall_clock(),  # "2026-08-01T12:00:00.000000Z"
        }
        if is_final:
            record[FINAL] = True
        self._stream.write(msgspec.json.encode(record) + b"\n")
        self._stream.flush()
        return index
