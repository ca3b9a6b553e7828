"""A member's in-memory log and its durable prefix.

Entries are contiguous from ``base.index + 1``; ``base`` holds the term and configuration at the end of the compacted
prefix. Only entries up to ``stable`` are known to be durable here and may be acknowledged, counted or applied.

Replacing a suffix lowers the last index that each pending batch can confirm. The report of an older write says nothing
about the new entries, even if one has the same index and term, because the write in between could still be lost.

Three indexes avoid scanning: the start of each term (for conflicts), cumulative payload bytes (a size is a difference
of totals and cannot drift), and the configurations, of which the last applies whether committed or not.

Old durable entries can be *evicted* from memory. They remain part of the log, with their terms and configurations, but
only the driver can read them, from disk.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Sequence

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.events import ProtocolViolation
from telegraft.impl.raft.messages import CONFIGURATION, Base, Configuration, Entry

ENTRY_OVERHEAD_BYTES = 200
"""The memory that an entry takes in addition to its payload."""


def outline(entries: Sequence[Entry]) -> list[Entry]:
    """Return the entries that a log cannot be restored without: the first of each term, and the configurations."""
    return [
        entry
        for position, entry in enumerate(entries)
        if position == 0 or entry.term != entries[position - 1].term or entry.kind == CONFIGURATION
    ]


class RaftLog:
    """The entries from ``base.index + 1`` to ``last_index``: durable up to ``stable``, in memory after ``evicted``."""

    def __init__(self, entries: Sequence[Entry] = (), base: Base | None = None) -> None:
        """Restore a log from disk. ``entries`` may begin with an ``outline``; all up to its last gap are evicted."""
        self._total_before = 0  # payload bytes of all entries up to ``evicted``, since the log was first made
        self._open: deque[tuple[int, int]] = deque()  # (sequence of the batch, last index that it confirms)
        self._reset(base or Base())
        self._extend(entries)
        if omitted := self.last_index - self.base.index - len(entries):
            self.evicted += omitted
            count = bisect_left(range(len(entries)), self.evicted + 1, key=lambda at: entries[at].index - at)
            self._evict(self.evicted + count)
            if entries[0].index > self.base.index + 1:
                self._term_starts.insert(0, (self.base.index + 1, self.base.term))
        self.stable = self.last_index

    def _reset(self, base: Base) -> None:
        self.base = base
        self.evicted = self.last_index = base.index
        self._entries: list[Entry] = []
        self._totals: list[int] = []  # as ``_total_before``, up to each entry
        self._term_starts: list[tuple[int, int]] = []  # (first index, term) of each run of entries of one term
        self._configurations: list[tuple[int, Configuration]] = [(base.configuration_index, base.configuration)]

    # --- reading ---------------------------------------------------------------------------------------------------

    @property
    def last_term(self) -> int:
        return self._term_starts[-1][1] if self._term_starts else self.base.term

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
        if index > self.evicted:
            return self._entries[index - self.evicted - 1].term if index <= self.last_index else None
        if index <= self.base.index:
            return self.base.term if index == self.base.index else None
        return self._term_starts[bisect_right(self._term_starts, index, key=lambda start: start[0]) - 1][1]

    def slice(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return the entries from ``first`` to ``last`` inclusive that are in memory; none if first > last."""
        if first <= self.evicted:
            first = self.evicted + 1
        return tuple(self._entries[first - self.evicted - 1 : last - self.evicted]) if first <= last else ()

    def bytes_between(self, first: int, last: int) -> int:
        """Return the total payload size of the entries from ``first`` to ``last`` inclusive that are in memory."""
        return self._total_at(last) - self._total_at(first - 1) if first <= last else 0

    def _total_at(self, index: int) -> int:
        if index > self.last_index:
            index = self.last_index
        return self._totals[index - self.evicted - 1] if index > self.evicted else self._total_before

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
        before = self._configurations[-1]
        if first <= self.last_index:
            self.evicted = min(self.evicted, first - 1)
            del self._entries[first - self.evicted - 1 :]
            del self._totals[first - self.evicted - 1 :]
            while self._term_starts and self._term_starts[-1][0] >= first:
                self._term_starts.pop()
            while self._configurations[-1][0] >= first:
                self._configurations.pop()
            self.stable = min(self.stable, first - 1)
            self._open = deque((sequence, min(last, first - 1)) for sequence, last in self._open)
        self._extend(entries)
        return self._configurations[-1] is not before

    def _extend(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        total = self._totals[-1] if self._totals else self._total_before
        last_term = self._term_starts[-1][1] if self._term_starts else None
        self._entries.extend(entries)
        self.last_index = entries[-1].index

        for entry in entries:
            total += len(entry.payload)
            self._totals.append(total)
            if entry.term != last_term:
                last_term = entry.term
                self._term_starts.append((entry.index, entry.term))
            if entry.kind == CONFIGURATION:
                found = configuration_of(entry)
                assert found is not None
                self._configurations.append((entry.index, found))

    def compact(self, index: int) -> Base:
        """Discard the entries up to ``index``, which must be in the log and durable. Return the log's new ``Base``."""
        base = self.base_at(index)
        self._drop_before(base)
        return base

    def trim(self, up_to: int, max_bytes: int) -> None:
        """If the durable entries up to ``up_to`` take more than ``max_bytes`` of memory, evict the older half."""
        count = up_to - self.evicted
        if count > 0 and self._totals[count - 1] - self._total_before + count * ENTRY_OVERHEAD_BYTES > max_bytes:

            def leaves_half(index: int) -> bool:
                return self.bytes_between(index + 1, up_to) + (up_to - index) * ENTRY_OVERHEAD_BYTES <= max_bytes // 2

            self._evict(bisect_left(range(up_to), True, self.evicted, key=leaves_half))

    def _evict(self, index: int) -> None:
        if (count := index - self.evicted) > 0:
            self._total_before = self._total_at(index)
            del self._entries[:count], self._totals[:count]
            self.evicted = index

    def _drop_before(self, base: Base) -> None:
        first = base.index + 1
        term = self.term_at(base.index + 1)
        later = [start for start in self._term_starts if start[0] > first]
        self._term_starts = [] if term is None else [(first, term), *later]
        self._evict(base.index)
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
