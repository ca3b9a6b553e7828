"""A member's in-memory log and its durable prefix.

Entries are contiguous from ``base.index + 1``; ``base`` holds the term and configuration at the end of the compacted
prefix. Only entries up to ``stable`` are known to be durable here and may be acknowledged, counted or applied.

Replacing a suffix lowers the last index that each pending batch can confirm. The report of an older write says nothing
about the new entries, even if one has the same index and term, because the write in between could still be lost.

Three indexes avoid scanning: the start of each term (for conflicts), cumulative payload bytes (a size is a difference
of totals and cannot drift), and the configurations, of which the last applies whether committed or not.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Sequence
from itertools import accumulate

from impl.raft.configuration import configuration_of
from impl.raft.events import ProtocolViolation
from impl.raft.messages import CONFIGURATION, Base, Configuration, Entry


class RaftLog:
    """The in-memory log: the entries from ``base.index + 1`` to ``last_index``, durable up to index ``stable``."""

    def __init__(self, entries: Sequence[Entry] = (), base: Base | None = None) -> None:
        self._total_before = 0  # payload bytes of all entries up to the base, since the log was first made
        self._open: deque[tuple[int, int]] = deque()  # (sequence of the batch, last index that it confirms)
        self._reset(base or Base())
        self._extend(entries)
        self.stable = self.last_index

    def _reset(self, base: Base) -> None:
        self.base = base
        self.last_index = base.index
        self._entries: list[Entry] = []
        self._totals: list[int] = []  # as ``_total_before``, up to each entry
        self._term_starts: list[tuple[int, int]] = []  # (first index, term) of each run of entries of one term
        self._configurations: list[tuple[int, Configuration]] = [(base.configuration_index, base.configuration)]

    # --- reading ---------------------------------------------------------------------------------------------------

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.base.term

    @property
    def configuration(self) -> Configuration:
        """The configuration in force: the latest in the log, committed or not (section 6)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        return self._configurations[-1][0]

    @property
    def configuration_term(self) -> int:
        """The term of the entry with the configuration in force; 0 for the initial configuration, and for a committed
        one whose entry has been compacted."""
        return self.term_at(self.configuration_index) or 0

    def committed_configuration(self, commit_index: int) -> tuple[int, Configuration]:
        """The newest configuration that is certainly committed, and the index of its entry. A configuration that is
        followed by another is committed, even beyond ``commit_index``: a leader makes no change before the previous one
        is committed."""
        return self._configurations[-1 if self.configuration_index <= commit_index else -2]

    def configurations_since(self, index: int) -> list[Configuration]:
        """Return the configuration that is active at ``index``, and all later ones in the log."""
        at = bisect_right(self._configurations, index, key=lambda found: found[0]) - 1
        return [configuration for _, configuration in self._configurations[max(at, 0) :]]

    @property
    def previous_configuration_index(self) -> int:
        """The index of the configuration before the one in force; 0 if the log does not know it."""
        return self._configurations[-2][0] if len(self._configurations) > 1 else 0

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``; None before the last compacted entry or past the log's end."""
        position = index - self.base.index - 1
        if position == -1:
            return self.base.term
        return self._entries[position].term if 0 <= position < len(self._entries) else None

    def slice(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return the entries from ``first`` to ``last`` inclusive that the log holds; none if first > last."""
        offset = self.base.index + 1
        return tuple(self._entries[max(first - offset, 0) : max(last - offset + 1, 0)])

    def bytes_between(self, first: int, last: int) -> int:
        """Return the total payload size of the entries from ``first`` to ``last`` inclusive that the log holds."""
        return max(self._total_at(last) - self._total_at(first - 1), 0)

    def _total_at(self, index: int) -> int:
        position = min(index - self.base.index, len(self._entries)) - 1
        return self._totals[position] if position >= 0 else self._total_before

    def matches(self, index: int, term: int) -> bool:
        """Return whether the log has an entry with this index and term (the AppendEntries consistency check)."""
        return self.term_at(index) == term

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Whether a log with this last entry is at least as up-to-date as this one (section 5.4.1: term first, then
        length)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def agreement_before(self, index: int, term: int) -> int:
        """Return the last index at which two logs may agree: the highest <= ``index`` with a term <= ``term``.

        Leader and follower both use it after a rejected append, so that a conflict costs one round trip per differing
        *term*, not per entry (the optimization at the end of section 5.3). An index before the base means that the
        follower needs a snapshot.
        """
        index = min(index, self.last_index)
        if index < self.base.index:
            return index
        run = bisect_right(self._term_starts, index, key=lambda start: start[0]) - 1
        while run >= 0 and self._term_starts[run][1] > term:
            index = self._term_starts[run][0] - 1
            run -= 1
        if index > self.base.index or self.base.term <= term:
            return index
        return max(self.base.index - 1, 0)

    def base_at(self, index: int) -> Base:
        """Return the index, term and configuration at entry ``index``. Raises ``ValueError`` if it is out of range."""
        term = self.term_at(index)
        if term is None:
            raise ValueError(f"the log holds {self.base.index} to {self.last_index}, not {index}")
        at = bisect_right(self._configurations, index, key=lambda found: found[0]) - 1
        return Base(index, term, self._configurations[at][1], self._configurations[at][0])

    # --- writing ---------------------------------------------------------------------------------------------------

    def append(self, entries: Sequence[Entry]) -> bool:
        """Append consecutive entries, first removing any existing entries at or after the first one's index.

        Returns whether this changed the active configuration.
        """
        if not entries:
            return False
        first = entries[0].index
        if not self.base.index < first <= self.last_index + 1:
            raise AssertionError(f"append at {first} to a log that holds {self.base.index} to {self.last_index}")
        before = self.configuration_index
        cut = first <= self.last_index
        if cut:
            del self._entries[first - self.base.index - 1 :]
            del self._totals[first - self.base.index - 1 :]
            while self._term_starts and self._term_starts[-1][0] >= first:
                self._term_starts.pop()
            while self._configurations[-1][0] >= first:
                self._configurations.pop()
            self.stable = min(self.stable, first - 1)
            self._open = deque((sequence, min(last, first - 1)) for sequence, last in self._open)
        self._extend(entries)
        return self.configuration_index != before or (cut and before >= first)

    def _extend(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        totals = accumulate([len(entry.payload) for entry in entries], initial=self._total_at(self.last_index))
        next(totals)
        last_term = self.last_term if self._entries else None
        self._totals.extend(totals)
        self._entries.extend(entries)
        self.last_index = entries[-1].index
        if entries[-1].term != last_term:
            for entry in entries:
                if entry.term != last_term:
                    last_term = entry.term
                    self._term_starts.append((entry.index, entry.term))
        for entry in entries:
            if entry.kind == CONFIGURATION:
                found = configuration_of(entry)
                assert found is not None
                self._configurations.append((entry.index, found))

    def compact(self, index: int) -> Base:
        """Discard the entries up to ``index``, which must be in the log and durable. Return the log's new ``Base``."""
        base = self.base_at(index)
        self._drop_before(base)
        return base

    def _drop_before(self, base: Base) -> None:
        count = base.index - self.base.index
        self._total_before = self._total_at(base.index)
        del self._entries[:count]
        del self._totals[:count]
        run = bisect_right(self._term_starts, base.index, key=lambda start: start[0]) - 1
        if run >= 0:
            kept = self._term_starts[run:]
            kept[0] = (base.index + 1, kept[0][1])
            if not self._entries or self._entries[0].term != kept[0][1]:
                kept.pop(0)
            self._term_starts = kept
        self._configurations = [(base.configuration_index, base.configuration)] + [
            found for found in self._configurations if found[0] > base.index
        ]
        self.base = base

    def install(self, base: Base) -> bool:
        """Make the log begin after ``base``, the end of a received snapshot. If the log has an entry of that index and
        term, later entries stay; otherwise the whole log is dropped. Returns whether entries were kept."""
        if self.matches(base.index, base.term):
            self._drop_before(base)
            return True
        self._reset(base)
        self.stable = min(self.stable, base.index - 1)
        self._open = deque((sequence, min(last, base.index - 1)) for sequence, last in self._open)
        return False

    def writing(self, sequence: int) -> None:
        """Record that all entries now in the log will be durable once disk write number ``sequence`` completes."""
        self._open.append((sequence, self.last_index))

    def persisted(self, sequence: int) -> None:
        """Advance the last durable index (``stable``), now that the disk writes up to ``sequence`` have completed."""
        while self._open and self._open[0][0] <= sequence:
            _, last = self._open.popleft()
            self.stable = max(self.stable, last)


def check_recovered(log: RaftLog, term: int, applied_index: int, snapshot: Base | None) -> None:
    """Raise ``ProtocolViolation`` if the recovered log, term, applied index and snapshot are inconsistent.

    A partial restore, or one from backups of different ages, yields a state that no correct member ever had. Starting
    from it could contradict earlier votes and acknowledgments.
    """
    if applied_index > log.last_index:
        raise ProtocolViolation(
            f"the state machine has applied entry {applied_index} but the log ends at {log.last_index}: "
            "the log was lost or replaced; restore both from the same backup, or rejoin as a new node"
        )
    if applied_index < log.base.index:
        raise ProtocolViolation(
            f"the state machine has applied entry {applied_index} but the log begins after {log.base.index}: "
            "rebuild the state from the newest snapshot, or rejoin as a new node"
        )
    if log.last_term > term:
        raise ProtocolViolation(
            f"the log ends with an entry of term {log.last_term} but the node remembers only term "
            f"{term}: its vote may be lost too; restore both from the same backup, or rejoin as a new node"
        )
    if log.base.index > (snapshot.index if snapshot else 0):
        raise ProtocolViolation(
            f"the log begins after entry {log.base.index}, and no snapshot holds what was before: restore both "
            "from the same backup, or rejoin as a new node"
        )
