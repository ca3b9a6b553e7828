"""Validate each log record before it is written and again when it is read back.

A violation is a caller's bug on write, and corruption on read. The rules are:

- The hard state's term never decreases, and a vote never changes within a term (Raft paper, figure 2).
- The base's index and term never decrease. If the log has an entry with that index and term, later entries are kept;
  otherwise all are dropped (section 7, InstallSnapshot receiver rules 6 and 7).
- Entries are contiguous, and the first index is between base + 1 and last index + 1.
- An entry's term is at least its predecessor's (section 5.3). It may be lower than that of the entry it replaces, since
  a new leader can overwrite uncommitted entries of a later term.

Once old segments are removed, replay starts with a *gap* of unknown terms between the base and the first remaining
segment. Rules that need those terms are skipped, and the record's ``drops`` flag is trusted.
"""

from bisect import bisect_right
from collections.abc import Sequence

from telegraft.impl.raft.messages import NOBODY, Base, Entry, HardState


class Discontinuity(ValueError):
    """The record cannot follow the log's last record; the message names the violated rule."""


def _is_continuation(entries: Sequence[Entry], index: int, term: int) -> bool:
    """Return whether the entries are contiguous from ``index`` and all have ``term``."""
    for entry in entries:
        if entry.index != index or entry.term != term:
            return False
        index += 1
    return True


class LogEnd:
    """The log state needed to validate the next record: term, vote, index range, and where each term starts."""

    def __init__(
        self, hard_state: HardState | None = None, base: Base | None = None, last_index: int = 0, last_term: int = 0
    ) -> None:
        self.hard_state = hard_state or HardState()
        self.base = base
        self.last_index = last_index
        # The first index of each term, after the base and the gap: parallel lists, both ascending.
        self._run_indexes: list[int] = []
        self._run_terms: list[int] = []
        if last_index > self.base_index:
            self._run_indexes.append(last_index)
            self._run_terms.append(last_term)

    @property
    def base_index(self) -> int:
        return self.base.index if self.base is not None else 0

    @property
    def base_term(self) -> int:
        return self.base.term if self.base is not None else 0

    @property
    def last_term(self) -> int:
        return self._run_terms[-1] if self._run_terms else self.base_term

    def check_invariants(self) -> None:
        """Assert that the terms cover the log. Only the ends of the lists change, so only those are checked."""
        indexes = self._run_indexes
        terms = self._run_terms
        assert len(indexes) == len(terms), "each run has an index and a term"
        if not indexes:
            assert self.last_index == self.base_index, "a log without entries ends at its base"
            return

        assert self.base_index < indexes[0], "no run begins among the compacted entries"
        assert indexes[-1] <= self.last_index, "no run begins after the last entry"
        assert self.base_term <= terms[0], "no entry has an earlier term than the base"
        if len(indexes) > 1:
            assert indexes[0] < indexes[1], "a compaction leaves no empty run"
            assert indexes[-2] < indexes[-1], "a replacement leaves no empty run"
            assert terms[-2] < terms[-1], "each run has a later term"

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, or None if the segment file that held it was removed.

        ``index`` must be between the last compacted index and ``last_index``.
        """
        if index == self.base_index:
            return self.base_term
        run = bisect_right(self._run_indexes, index)
        return self._run_terms[run - 1] if run else None

    def drops(self, base: Base) -> bool | None:
        """Return whether restarting the log after ``base`` discards all entries; None if the term there is unknown."""
        if base.index > self.last_index:
            return True
        term = self.term_at(base.index)
        return None if term is None else term != base.term

    def check(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        base: Base | None = None,
        *,
        drops: bool = False,
    ) -> None:
        """Raise ``Discontinuity`` if the record is not valid as the next one."""
        is_plain = base is None and hard_state is None and bool(self._run_terms)
        if is_plain and _is_continuation(entries, self.last_index + 1, self._run_terms[-1]):
            return  # fast path: nearly all records just continue the last term
        if base is not None:
            self._check_base(base, drops=drops)
        if hard_state is not None:
            was = self.hard_state
            if hard_state.term < was.term:
                raise Discontinuity(f"the term goes back from {was.term} to {hard_state.term}")
            if hard_state.term == was.term and was.voted_for not in (NOBODY, hard_state.voted_for):
                raise Discontinuity(
                    f"the vote of term {was.term} changes from node {was.voted_for} to {hard_state.voted_for}"
                )
        if entries:
            self._check_entries(entries, base, drops=drops)

    def _check_base(self, base: Base, *, drops: bool) -> None:
        if base.index < self.base_index:
            raise Discontinuity(f"the base goes back from {self.base_index} to {base.index}")
        if base.term < self.base_term:
            raise Discontinuity(f"the term of the base goes back from {self.base_term} to {base.term}")
        if not 0 <= base.configuration_index <= base.index:
            raise Discontinuity(f"the configuration of the base at {base.index} is from {base.configuration_index}")
        if base.index == self.base_index and base.term != self.base_term:
            raise Discontinuity(f"the base at {base.index} has conflicting terms {self.base_term} and {base.term}")
        if self.drops(base) is not None and self.drops(base) != drops:
            raise Discontinuity(
                f"the record says that the log {'does not hold' if drops else 'holds'} entry {base.index} of term "
                f"{base.term}, which is false"
            )

    def _check_entries(self, entries: Sequence[Entry], base: Base | None, *, drops: bool) -> None:
        base_index = self.base_index if base is None else base.index
        last_index = base_index if base is not None and drops else self.last_index
        first = entries[0].index
        if not 1 <= first <= last_index + 1:
            raise Discontinuity(f"entry {first} cannot follow entry {last_index}")
        if first <= base_index:
            raise Discontinuity(f"entry {first} is not after the base at {base_index}")
        if base is not None and first == base_index + 1:
            term: int | None = base.term
        else:
            term = self.term_at(first - 1)
        if term is None:
            term = self.base_term  # no entry after the base has an earlier term
        expected_index = first
        for entry in entries:
            if entry.index != expected_index:
                raise Discontinuity(f"entry {entry.index} found where entry {expected_index} was expected")
            if entry.term < term or entry.term < 1:
                raise Discontinuity(f"entry {entry.index} is of term {entry.term}, the one before it of term {term}")
            term = entry.term
            expected_index += 1

    def follow(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        base: Base | None = None,
        *,
        drops: bool = False,
    ) -> None:
        """Update this state for a record that passed ``check``. Its entries replace any from the same index on."""
        if base is not None:
            self._follow_base(base, drops=drops)
        if hard_state is not None:
            self.hard_state = hard_state
        if not entries:
            return
        if entries[0].index <= self.last_index:
            kept = bisect_right(self._run_indexes, entries[0].index - 1)
            del self._run_indexes[kept:], self._run_terms[kept:]
        if not (self._run_terms and self._run_terms[-1] == entries[0].term == entries[-1].term):
            for entry in entries:
                if not self._run_terms or self._run_terms[-1] != entry.term:
                    self._run_indexes.append(entry.index)
                    self._run_terms.append(entry.term)
        self.last_index = entries[-1].index

    def _follow_base(self, base: Base, *, drops: bool) -> None:
        if drops:
            self._run_indexes.clear()
            self._run_terms.clear()
            self.last_index = base.index
        else:
            gone = bisect_right(self._run_indexes, base.index)
            if gone and self.last_index > base.index:  # the last run that begins before the base continues after it
                gone -= 1
                if gone + 1 == len(self._run_indexes) or self._run_indexes[gone + 1] > base.index + 1:
                    self._run_indexes[gone] = base.index + 1
                else:
                    gone += 1
            del self._run_indexes[:gone], self._run_terms[:gone]
        self.base = base
