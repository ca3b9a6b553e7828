"""Detects that two members have different histories, as they can after a member has forgotten its state unnoticed.

Raft identifies an entry by its index and term, and trusts that a leader has all committed entries. Two checks do not:
``contradiction`` compares a leader's message with the log, and ``conflict`` compares the *landmarks* of two members.
Landmarks are a few committed entries of each term, which a member remembers after it has compacted its log.
"""

from collections.abc import Sequence
from itertools import product
from typing import NamedTuple

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import NOBODY, AppendEntries, Entry, InstallSnapshot
from telegraft.impl.runtime.checksum import crc32c

LANDMARKS_PER_TERM = 2
"""Two leaders of one term that begin at the same index have equal no-ops, and differ in the next entry."""

MAX_LANDMARKS = 32


class Landmark(NamedTuple):
    """A committed entry."""

    log_index: int
    term: int
    checksum: int


def landmark_of(entry: Entry) -> Landmark:
    return Landmark(entry.index, entry.term, crc32c(entry.payload))


class Landmarks:
    """The first committed entries of the latest terms, and the last committed entry."""

    def __init__(self, stored: Sequence[Landmark]) -> None:
        self._first: list[Landmark] = []
        self._last: Landmark | Entry | None = stored[-1] if stored else None  # an entry's checksum is computed late
        self._last_index = stored[-1].log_index if stored else 0
        self._complete_term = 0  # the latest term that has all its landmarks
        for landmark in stored:
            if landmark.term != self._complete_term:
                self._add(landmark)

    def committed(self, entries: Sequence[Entry]) -> None:
        if not entries or entries[-1].index <= self._last_index:
            return
        if entries[-1].term != self._complete_term:
            for entry in entries:
                if entry.term != self._complete_term and entry.index > self._last_index:
                    self._add(landmark_of(entry))
        self._last = entries[-1]
        self._last_index = entries[-1].index

    def _add(self, landmark: Landmark) -> None:
        self._first = [*self._first, landmark][-MAX_LANDMARKS:]
        if sum(other.term == landmark.term for other in self._first) >= LANDMARKS_PER_TERM:
            self._complete_term = landmark.term

    def all(self) -> tuple[Landmark, ...]:
        last = landmark_of(self._last) if isinstance(self._last, Entry) else self._last
        return tuple(self._first) if last is None or last in self._first else (*self._first, last)


def conflict(own: Sequence[Landmark], other: Sequence[Landmark]) -> str:
    """Describe why no log can hold the landmarks of both members, or return ""."""
    for here, there in product(own, other):
        if here.log_index == there.log_index:
            is_possible = here == there
        elif here.log_index < there.log_index:
            is_possible = here.term <= there.term
        else:
            is_possible = here.term >= there.term
        if not is_possible:
            return (
                f"its committed entry {there.log_index} of term {there.term} contradicts this node's entry "
                f"{here.log_index} of term {here.term}"
            )
    return ""


def checksum_at(log: RaftLog, index: int) -> int | None:
    """Return the checksum of an entry, or None if it is not in memory."""
    entries = log.slice(index, index)
    return crc32c(entries[0].payload) if entries else None


def contradiction(core: Core, message: AppendEntries | InstallSnapshot, committed_index: int = 0) -> str:
    """Describe why a leader's message cannot belong to this member's history, or return "".

    ``committed_index`` is an entry of the log that an earlier process knew to be committed.
    """
    if message.term < core.term:
        return ""
    if message.term == core.term and core.leader_id not in (NOBODY, message.source):
        return f"it leads term {core.term}, and so does node {core.leader_id}"
    if isinstance(message, InstallSnapshot):
        return _compare(core, committed_index, message.base.index, message.base.term, None)

    problem = _compare(core, committed_index, message.prev_log_index, message.prev_log_term, message.prev_log_checksum)
    for entry in message.entries:
        if problem or entry.index > core.log.last_index:
            break
        problem = _compare(core, committed_index, entry.index, entry.term, crc32c(entry.payload))
    return problem


def _compare(core: Core, committed_index: int, index: int, term: int, checksum: int | None) -> str:
    """Compare an entry of the leader's log with this member's."""
    log = core.log
    own_term = log.term_at(index)
    if own_term == term:
        if checksum is not None and checksum_at(log, index) not in (None, checksum):
            return f"it has another entry {index} of term {term}"
        return ""
    may_be_compacted = own_term is None and term <= log.base.term
    if index <= max(core.commit_index, committed_index) and not may_be_compacted:
        return f"it lacks the committed entry {index}"
    return ""
