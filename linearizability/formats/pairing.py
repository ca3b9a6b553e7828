"""Calls and their ends, paired by process.

Theory of operation
-------------------
A recorder writes one record when a call starts and one when it ends. A process is one client that makes one call at a
time; so a record that ends a call belongs to the only open call of its process, and everything else is damage: an end
without a start, a second end, a start while another call is open, an end before its start, an end that repeats a
different request. A call still open at the end of the file is *pending*: its client had not given up.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from linearizability.history import UNKNOWN, History, HistoryError, Operation, Outcome, Process, Record
from linearizability.values import equal

NOT_REPEATED: Final = object()
"""Marks the end of a call that does not repeat the request; None would be a possible request."""


@dataclass(slots=True)
class _Open:
    operation: Operation
    f: str
    line: int


@dataclass(slots=True)
class _Ended:
    line: int
    time: int


class Pairing:
    """Collects the operations of one file, record by record, in the order of the file."""

    def __init__(self, source: str) -> None:
        self.source = source
        self._open: dict[Process, _Open] = {}
        self._ended: dict[Process, _Ended] = {}
        self._done: list[Operation] = []
        self._failed: list[Operation] = []

    def invoke(self, line: int, index: int, time: int, process: Process, f: str, input: Any) -> Operation:
        """A call starts: a pending operation. Raises ``HistoryError`` if its process has another one open."""
        other = self._open.get(process)
        if other is not None:
            raise HistoryError(
                f"process {process} starts {f!r} while its {other.f!r} of line {other.line} is still open",
                source=self.source,
                line=line,
                advice="A process makes one call at a time; after an unknown outcome the client takes a new number",
            )
        before = self._ended.get(process)
        if before is not None and time < before.time:
            raise HistoryError(
                f"process {process} starts {f!r} at {time}, before its last end at {before.time} (line {before.line})",
                source=self.source,
                line=line,
                advice="A process makes one call at a time: take all instants from one monotonic clock",
            )
        operation = Operation(index, process, time, None, input, UNKNOWN, Outcome.PENDING)
        self._open[process] = _Open(operation, f, line)
        return operation

    def complete(
        self,
        line: int,
        time: int,
        process: Process,
        f: str,
        outcome: Outcome,
        output: Any,
        repeated: Any = NOT_REPEATED,
    ) -> Operation:
        """A call ends. ``repeated`` is the value of the request, if the record repeats it.

        Raises ``HistoryError`` if the process has no open call, or if that call has another name, another request or a
        later start.
        """
        call = self._open.pop(process, None)
        if call is None:
            before = self._ended.get(process)
            past = f"; its last call ended at line {before.line}" if before is not None else ""
            raise HistoryError(
                f"process {process} ends {f!r} but has no open call{past}",
                source=self.source,
                line=line,
                advice="Every call starts with an invoke record and ends at most once",
            )
        if call.f != f:
            raise HistoryError(
                f"process {process} ends {f!r}, but the call it has open since line {call.line} is {call.f!r}",
                source=self.source,
                line=line,
                advice="Records of two clients may have been mixed: give each its own process number",
            )
        request = call.operation.input[1]
        if repeated is not NOT_REPEATED and repeated != request and not equal(repeated, request):  # == is faster
            raise HistoryError(
                f"the reply is to another request than process {process} made (record {call.operation.index})",
                source=self.source,
                line=line,
                advice="The recorder mixed up two calls: mend it and record again",
            )
        if time < call.operation.call:
            raise HistoryError(
                f"process {process} ends {f!r} at {time}, before its start at {call.operation.call} (line {call.line})",
                source=self.source,
                line=line,
                advice="Take both instants from one monotonic clock, in the task that makes the call",
            )
        self._ended[process] = _Ended(line, time)
        begun, ret = call.operation, None if outcome is Outcome.UNKNOWN else time
        operation = Operation(begun.index, process, begun.call, ret, begun.input, output, outcome)
        (self._failed if outcome is Outcome.FAIL else self._done).append(operation)
        return operation

    def history(
        self,
        records: int,
        format: str,
        faults: tuple[Record, ...] = (),
        observations: tuple[Record, ...] = (),
        *,
        counts_lines: bool = False,
    ) -> History:
        """Everything collected; calls still open are pending."""
        operations = [*self._done, *(call.operation for call in self._open.values())]
        return History(
            source=self.source,
            operations=tuple(sorted(operations, key=lambda op: (op.call, op.index))),
            failed=tuple(sorted(self._failed, key=lambda op: (op.call, op.index))),
            faults=faults,
            observations=observations,
            records=records,
            format=format,
            counts_lines=counts_lines,
        )
