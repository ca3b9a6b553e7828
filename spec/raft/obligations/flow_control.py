"""Bounds on what a leader sends and holds, and the progress that it owes within them (dissertation 10.2)."""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from telegraft.spec.raft.obligations import Breach
from telegraft.spec.raft.state import Id

MIN_WINDOW_BYTES = 32 * 1024
"""A leader may narrow a window to suit a slow link, but not below this."""


class Bound(NamedTuple):
    """A limit on a number of items and on their size."""

    items: int
    size_bytes: int

    def admits(self, sizes: Sequence[int]) -> bool:
        """Return whether items of these sizes fit. One item may have any size, or it could never pass."""
        return len(sizes) <= self.items and (sum(sizes) <= self.size_bytes or sum(sizes) == max(sizes))

    def has_room(self, sizes: Sequence[int]) -> bool:
        return len(sizes) < self.items and sum(sizes) < self.size_bytes


class Window:
    """The appends with entries that a leader has sent to server ``j``, and that may still be in flight."""

    def __init__(self, j: Id, append: Bound, window: Bound) -> None:
        self._receiver = j
        self._append = append
        self._window = window
        self._in_flight: dict[int, int] = {}  # sizes, by last index

    def send(self, prev_log_index: int, sizes: Sequence[int], match_index: int) -> None:
        """An append is bounded, is sent only while the window has room, and has only entries that may be missing."""
        if not self._append.admits(sizes):
            raise Breach("wrong-replication", f"sends {len(sizes)} entries of {sum(sizes)} bytes in one append")
        if prev_log_index < match_index:
            raise Breach("wrong-replication", f"sends node {self._receiver} entries that it has acknowledged")

        # To send entries again is to give up the appends that had them.
        self._in_flight = {last: size for last, size in self._in_flight.items() if match_index < last <= prev_log_index}
        if not self._window.has_room(list(self._in_flight.values())):
            raise Breach("wrong-replication", f"sends node {self._receiver} an append beyond its window")
        self._in_flight[prev_log_index + len(sizes)] = sum(sizes)

    def reset(self) -> None:
        """After a rejection or a loss, the leader may consider all appends lost."""
        self._in_flight = {}

    def check_loss(self, *, is_pipelining: bool) -> None:
        """After a loss, a leader finds out where the log ends before it pipelines again."""
        if is_pipelining:
            raise Breach("wrong-replication", f"keeps pipelining to node {self._receiver} after a loss")

    def check_unsent(self, index: int, in_flight: Sequence[int], *, is_loading: bool) -> None:
        """An entry waits only for room in the window, or to be read from disk."""
        if self._window.has_room(in_flight) and sum(in_flight) < MIN_WINDOW_BYTES and not is_loading:
            detail = f"does not send entry {index} to node {self._receiver}, although its window has room"
            raise Breach("stalled-replication", detail)


def check_load(j: Id, *, lacks_evicted_entries: bool) -> None:
    if not lacks_evicted_entries:
        raise Breach("wrong-replication", f"reads entries from disk that node {j} does not need")


def check_memory(applied_bytes: int, max_bytes: int) -> None:
    if applied_bytes > max_bytes:
        raise Breach("wrong-replication", f"keeps {applied_bytes} bytes of applied entries; its limit is {max_bytes}")


class Hint(NamedTuple):
    """The entry after which a server that rejects an append proposes to continue."""

    log_index: int
    term: int


def last_possible_match(indexes: range, term_at: Callable[[int], int | None], prev_log_term: int) -> Hint | None:
    """Return the last of these entries that a leader's log can share, or None if it is in the snapshot."""
    for index in reversed(indexes):
        term = term_at(index) or 0
        if term <= prev_log_term:
            return Hint(index, term)
    return None


def check_rejection(prev_log_index: int, hint: Hint, right_hints: Collection[Hint | None]) -> None:
    """A rejection names an append that did not match, and skips all entries that cannot match either (paper 5.3)."""
    if not right_hints:
        raise Breach("wrong-replication", f"rejects an append after entry {prev_log_index}, which matches its log")
    if hint not in right_hints and None not in right_hints:
        raise Breach("wrong-replication", f"proposes {hint}, which is not the last entry at which the logs can agree")


def check_backtracking(j: Id, next_index: int, hint_index: int, lowest_index: int) -> None:
    """A leader whose latest append is rejected goes back as far as proposed, if its log and knowledge allow."""
    highest = max(hint_index, lowest_index)
    if next_index > highest + 1:
        raise Breach("stalled-replication", f"does not go back to entry {highest} after a rejection by node {j}")
