"""A history as a page shows it: operations in words, in lanes and groups; faults and leaders.

Theory of operation
-------------------
The charts show what was *recorded*, in the same form for every model: the operation's name and value, and the reply.
(Only the few operations of a contradiction are described by the model.) Of long values only the ends are shown: a page
with every list that every read returned could not be loaded. A report for a particular system has a subclass with its
own descriptions.

*Times.* The times of a recording that counts from the start of its run are shown unchanged. If the first instant lies
far from zero, because the clock counts from 1970 or from the start of the machine, the page counts from the first
record, and says where that is.

*Lanes* are the rows in which operations are drawn, one for each client. A client takes a new process number after each
unknown outcome, so a long run has thousands of processes and a handful of clients. As in Jepsen, process *p* is client
*p* modulo the number of clients; if that number is not given, it may follow from the process numbers (``clients_of``);
otherwise every process has a lane. The operations that stand for an initial value have the last lane.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

from linearizability.history import UNKNOWN, History, Operation, Outcome, Process
from linearizability.model import INITIAL
from linearizability.report.fault_intervals import Fault, FaultPairing, Leadership, leaderships
from linearizability.report.formatting import NANOSECONDS, NS_PER_S, clock_of, shortened, visible
from linearizability.report.outcome_symbols import Ending
from linearizability.values import sorted_for_display

WORDS = 120
"""The most columns of one value that are shown and searched: a page of 100,000 operations stays loadable."""

ENDS = 3
"""The number of items of a long list that are shown at either end."""

FAR_FROM_ZERO = 10_000 * NS_PER_S
"""A first instant later than this (10,000 s) is not the time of a run: the page counts from it instead."""

KINDS_MAX = 60
"""Kinds of operations told apart on a page; the others share one name."""

OTHER_KINDS = "other"

ENDINGS = {
    Outcome.OK: Ending.OK,
    Outcome.FAIL: Ending.FAIL,
    Outcome.UNKNOWN: Ending.UNKNOWN,
    Outcome.PENDING: Ending.UNKNOWN,
}

NO_ANSWER = {
    Outcome.OK: "reply not recorded",
    Outcome.FAIL: "not done",
    Outcome.UNKNOWN: "outcome unknown",
    Outcome.PENDING: "still open when the recording ended",
}


class Recording:
    """One history, as a page shows it.

    ``groups``    the names of the groups of operations; ``group`` is what one is called, such as partition.
    ``group_of``  the number of an operation's group, by the operation's index.
    ``clients``   the number of clients, if known.
    """

    group = "partition"
    searched = "a value, a key, #operation"
    endings: tuple[Ending, ...] = (Ending.OK, Ending.FAIL, Ending.UNKNOWN)
    first_kinds: tuple[str, ...] = ()  # listed in this order; all others follow by name

    def __init__(
        self,
        history: History,
        groups: Sequence[str] = (),
        group_of: Mapping[int, int] | None = None,
        clients: int | None = None,
    ) -> None:
        self.history = history
        self.groups = groups
        self.group_of = group_of or {}
        self.clock = clock_of(history)
        self.operations = sorted([*history.operations, *history.failed], key=lambda op: (op.call, op.index))
        instants = [record.time for record in (*history.faults, *history.observations)]
        instants += [at for op in self.operations for at in (op.call, self.until(op)) if at is not None]
        self.start, self.end = min(instants, default=0), max(instants, default=0)
        self.origin = self.start if self.clock is NANOSECONDS and self.start > FAR_FROM_ZERO else 0
        self.lanes, self.lane_of = self._lanes(clients)

    # --- the words of a system, for subclasses to replace -----------------------------------------------------------

    @property
    def where(self) -> str:
        """How to find an operation in the recording: a phrase that its index completes."""
        return f"In {self.name}: operation"

    def asked(self, op: Operation) -> str:
        """The request as it was recorded, in visible words."""
        if isinstance(op.input, tuple) and len(op.input) == 2 and isinstance(op.input[0], str):
            f, value = op.input
            return shown(f if value is None else f"{f} {spelled(value)}")
        return shown(spelled(op.input))

    def answered(self, op: Operation) -> str:
        """The reply as it was recorded, or the outcome if there is none."""
        if op.output is UNKNOWN or op.outcome is not Outcome.OK:
            return NO_ANSWER[op.outcome]
        return shown(spelled(op.output))

    def ending(self, op: Operation) -> Ending:
        return ENDINGS[op.outcome]

    def until(self, op: Operation) -> int | None:
        """The instant at which the client got its reply or gave up; None if the history does not say."""
        return op.ret

    # --- what is the same for all -----------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """The file's name, without its folder: a page does not depend on where it was made."""
        return Path(self.history.source).name or "a history"

    def ticks(self, at: int) -> int:
        """An instant of the history as one of the page."""
        return at - self.origin

    @cached_property
    def kinds(self) -> list[str]:
        """The names of the operations, the most frequent ones if there are very many. Their order does not depend on
        when they occur, so that a kind has the same place and colour on the pages of similar runs."""
        times = Counter(map(name_of, self.operations))
        if len(times) <= KINDS_MAX:
            return sorted(times, key=self._place)
        most = {kind for kind, _ in times.most_common(KINDS_MAX - 1)} - {OTHER_KINDS}
        return [*sorted(most, key=self._place), OTHER_KINDS]

    def _place(self, kind: str) -> tuple[int, str]:
        return self.first_kinds.index(kind) if kind in self.first_kinds else len(self.first_kinds), kind

    def kind(self, op: Operation) -> str:
        name = name_of(op)
        return name if name in self._known_kinds else OTHER_KINDS

    @cached_property
    def _known_kinds(self) -> frozenset[str]:
        return frozenset(self.kinds)

    def _lanes(self, clients: int | None) -> tuple[tuple[str, ...], dict[Process, int]]:
        """The names of the lanes, and the lane of each process."""
        everybody: list[Process] = list(dict.fromkeys(op.process for op in self.operations))
        processes = [process for process in everybody if process != INITIAL]
        unknown = {op.process for op in self.operations if op.outcome in (Outcome.UNKNOWN, Outcome.PENDING)}
        numbers = [process for process in processes if isinstance(process, int)]
        if clients is None and len(numbers) == len(processes):
            told = clients_of(numbers, unknown)
            clients = told if told is not None and told < len(numbers) else None
        if clients is not None and len(numbers) == len(processes):
            names = tuple(f"client {lane}" for lane in range(clients))
            lane_of: dict[Process, int] = {process: process % clients for process in numbers}
        else:
            ordered: list[Process] = [
                *sorted(numbers),
                *sorted(str(process) for process in processes if isinstance(process, str)),
            ]
            names = tuple(visible(f"process {process}") for process in ordered)
            lane_of = {process: lane for lane, process in enumerate(ordered)}
        if len(processes) < len(everybody):
            lane_of[INITIAL] = len(names)
            names += (INITIAL,)
        return names, lane_of

    @cached_property
    def faults(self) -> tuple[Fault, ...]:
        """Faults, in ticks of the page. One whose nodes make no sense is shown without them."""
        pairing = FaultPairing()
        for record in self.history.faults:
            try:
                pairing.take(self.ticks(record.time), record.f, record.value)
            except ValueError:
                pairing.take(self.ticks(record.time), record.f, spelled(record.value))
        return pairing.faults()

    @cached_property
    def leaders(self) -> tuple[Leadership, ...]:
        """Leaders that were observed, in ticks of the page. Observations without node and term are left out."""
        seen = []
        for record in self.history.observations:
            value = record.value
            if record.f == "leader" and isinstance(value, dict) and isinstance(value.get("term"), int):
                node = value.get("node")
                seen += [] if node is None else [(self.ticks(record.time), str(node), value["term"])]
        return leaderships(seen, self.ticks(self.end))


def clients_of(processes: Collection[int], unknown: Collection[Process]) -> int | None:
    """The least number of clients that explains the numbers of the processes; None if there is none.

    There are *c* clients if every number from *c* on is that of a process with an unknown outcome, plus *c*.
    ``unknown`` are the processes with such an outcome: only their clients continue under another number."""
    numbers = sorted(processes)
    dense = next((i for i, number in enumerate(numbers) if number != i), len(numbers))  # clients count from 0
    return next(
        (clients for clients in range(1, dense + 1) if all(n - clients in unknown for n in numbers[clients:])), None
    )


def name_of(op: Operation) -> str:
    """The kind of an operation: the name under which it was recorded."""
    given = op.input
    return given[0] if isinstance(given, tuple) and given and isinstance(given[0], str) else "operation"


def shown(words: str) -> str:
    return visible(shortened(words, WORDS))


def spelled(value: Any, depth: int = 4) -> str:
    """A value in JSON notation if it has one; of long lists only the ends, of long texts the beginning."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        return repr(value)
    if isinstance(value, str):
        return json.dumps(value if len(value) <= WORDS else value[:WORDS], ensure_ascii=False)
    if depth == 0:
        return "…"
    if isinstance(value, Mapping):
        return (
            "{" + ", ".join(f"{spelled(k, 1)}: {spelled(v, depth - 1)}" for k, v in list(value.items())[:WORDS]) + "}"
        )
    if isinstance(value, set | frozenset):
        return spelled(sorted_for_display(value), depth)
    if isinstance(value, Sequence) and not isinstance(value, bytes):
        if len(value) <= 2 * ENDS + 1:
            return "[" + ", ".join(spelled(item, depth - 1) for item in value) + "]"
        first = [spelled(item, depth - 1) for item in value[:ENDS]]
        last = [spelled(item, depth - 1) for item in value[-ENDS:]]
        return "[" + ", ".join([*first, f"… {len(value) - 2 * ENDS:,} more …", *last]) + "]"
    return repr(value)
