"""The rules for the next record of a log, checked before it is written and again when it is read back.

Theory of operation
-------------------
``LogEnd`` holds what is needed to check the next record: the hard state, the base, the last index, and where each term
begins (few numbers, even for a long log). A record that breaks a rule is a bug of the caller when it is about to be
written, and damage when it is found on the disk:

- the term of the hard state never goes back, and within a term a vote once given stays (Raft paper, figure 2);
- the index and the term of a base are never lower than those of the previous base. If the log holds an entry of that
  index and term, the entries after it stay; otherwise all are dropped (section 7, receiver's rules 6 and 7 of
  InstallSnapshot);
- entries are dense: the first has an index from one past the base to one past the end, the others follow it one by
  one;
- an entry's term is at least that of the entry before it (log matching, section 5.3). It may well be lower than the
  term of the entry that it replaces: a new leader overwrites entries of a later term that were never committed.

If the first segments were removed, the log that is read back begins with a *gap*: the terms of the entries between its
base and the first segment left are unknown. There the rules that need a term are not checked, and the record itself
says whether the log held the entry of its base.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from impl.raft.messages import NOBODY, Base, Entry, HardState


class Discontinuity(ValueError):
    """The record cannot follow; the message says which rule it breaks."""


def _continue(entries: Sequence[Entry], index: int, term: int) -> bool:
    """Whether the entries are dense from ``index`` on and all of ``term``."""
    for entry in entries:
        if entry.index != index or entry.term != term:
            return False
        index += 1
    return True


class LogEnd:
    """The end of a log, updated with each record. By default that of an empty log."""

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

    def term_at(self, index: int) -> int | None:
        """The term of the entry at ``index``, from that of the base to ``last_index``; None in a gap."""
        if index == self.base_index:
            return self.base_term
        run = bisect_right(self._run_indexes, index)
        return self._run_terms[run - 1] if run else None

    def drops(self, base: Base) -> bool | None:
        """Whether this base drops all entries; None in a gap, where only the record tells."""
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
        """Raise ``Discontinuity`` if this record cannot follow."""
        is_plain = base is None and hard_state is None and bool(self._run_terms)
        if is_plain and _continue(entries, self.last_index + 1, self._run_terms[-1]):
            return  # nearly all records only continue the last term, which takes a fraction of the general check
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
            raise Discontinuity(
                f"the base at {base.index} is of term {self.base_term} and of term {base.term}, which cannot both be"
            )
        if self.drops(base) is not None and self.drops(base) != drops:
            raise Discontinuity(
                f"the record says that the log {'does not hold' if drops else 'holds'} entry {base.index} of term "
                f"{base.term}, and that is not so"
            )

    def _check_entries(self, entries: Sequence[Entry], base: Base | None, *, drops: bool) -> None:
        base_index = self.base_index if base is None else base.index
        last_index = base_index if base is not None and drops else self.last_index
        first = entries[0].index
        if not 1 <= first <= last_index + 1:
            raise Discontinuity(f"entry {first} cannot follow entry {last_index}")
        if first <= base_index:
            raise Discontinuity(f"entry {first} is not behind the base at {base_index}")
        if base is not None and first == base_index + 1:
            term: int | None = base.term
        else:
            term = self.term_at(first - 1)
        if term is None:
            term = self.base_term  # no entry after the base has an earlier term
        expected_index = first
        for entry in entries:
            if entry.index != expected_index:
                raise Discontinuity(f"entry {entry.index} stands where entry {expected_index} must")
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
        """Add a record that ``check`` has accepted. Entries at or below ``last_index`` first remove those from there
        on."""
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
