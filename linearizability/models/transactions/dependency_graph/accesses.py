"""Describes committed transactions by the keys that they wrote and the transactions that they read from.

This is all that snapshot isolation and serializability depend on, for lists and registers alike.
"""

from bisect import bisect_right
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise
from typing import NamedTuple

from linearizability.history import OK, Operation, Process
from linearizability.models.transactions.levels import SESSION, STRONG

NOBODY = -1
"""The source of a read that returned a key's initial value."""


class Schedule(NamedTuple):
    """An execution of the committed transactions: by transaction, the positions of its start and its commit.

    A transaction reads at its start, and its writes appear at its commit. If the two are equal, it runs alone.
    """

    starts: Mapping[int, int]
    commits: Mapping[int, int]

    def commit_order(self) -> list[int]:
        return sorted(self.commits, key=self.commits.__getitem__)


@dataclass(frozen=True, slots=True)
class Accesses:
    """The reads and writes of the ``committed`` transactions, whose numbers ascend.

    By transaction, ``sources`` has the writer of what it read from each key, and ``written`` the keys that it wrote.
    ``orders`` has the first writers of a key, if a read shows them. ``has_sessions`` is whether the order of a
    process's transactions counts.
    """

    operations: Sequence[Operation]
    committed: Sequence[int]
    sources: Sequence[Mapping[Hashable, int]]
    written: Sequence[Collection[Hashable]]
    orders: Mapping[Hashable, Sequence[int]]
    has_sessions: bool

    def only(self, numbers: Iterable[int]) -> Accesses:
        """Return some of the transactions, without their reads from others. This never adds a violation."""
        return replace(self, committed=sorted(numbers))

    def session_order(self) -> list[tuple[int, int]]:
        return session_order(self.operations, self.committed) if self.has_sessions else []

    def shown_overwrites(self) -> Iterator[tuple[int, int]]:
        """Yield the pairs of writers whose order is shown by ``orders``. The other writers follow the last of those."""
        if not self.orders:
            return
        committed = set(self.committed)
        keys = dict.fromkeys(key for number in self.committed for key in self.written[number])
        shown = {key: [writer for writer in self.orders.get(key, ()) if writer in committed] for key in keys}
        for writers in shown.values():
            yield from pairwise(writers)

        members = {key: set(writers) for key, writers in shown.items()}
        for number in self.committed:
            for key in self.written[number]:
                if shown[key] and number not in members[key]:
                    yield shown[key][-1], number

    def is_ordered_by(self, schedule: Schedule, form: int) -> bool:
        """Return whether a schedule keeps the order of the ``form``, and no two writers of a key overlap in it."""
        starts, commits = schedule
        if form >= SESSION and any(commits[earlier] >= starts[later] for earlier, later in self.session_order()):
            return False

        by_start = sorted(self.committed, key=starts.__getitem__)
        if form == STRONG:
            latest_calls = list(accumulate([self.operations[number].call for number in by_start], max))
            start_positions = [starts[number] for number in by_start]
            for number in by_start:
                ret = self.operations[number].ret
                if ret is not None and ret < latest_calls[bisect_right(start_positions, commits[number]) - 1]:
                    return False

        if starts == commits:  # each transaction runs alone, unless two share a position
            return len(set(starts.values())) == len(starts)
        released: dict[Hashable, int] = {}
        for number in by_start:
            for key in self.written[number]:
                if released.get(key, -1) >= starts[number]:
                    return False
                released[key] = commits[number]
        return True


def session_order(operations: Sequence[Operation], committed: Iterable[int]) -> list[tuple[int, int]]:
    """Return an edge from each ok transaction to the following ones of its process, up to the next ok one."""
    edges = []
    last_ok: dict[Process, int] = {}
    for number in committed:
        op = operations[number]
        if op.process in last_ok:
            edges.append((last_ok[op.process], number))
        if op.outcome is OK:
            last_ok[op.process] = number
    return edges
