"""A record is accepted exactly if the model of the log allows it, also if the log's beginning is unknown."""

from itertools import pairwise, product

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.checks.stored_log import LogState, Record
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.record_validation import Discontinuity, LogEnd
from telegraft.impl.storage.tests.log_changes import Change, changes
from telegraft.impl.tests.budget import examples

THREE_TERMS = Change(entries=("short", "short", "of a new term", "short", "short", "of a new term"), vote=1)


def may_become(state, later):
    """Return whether ``later`` is a well-formed log that takes back neither a vote nor a compaction."""
    vote = state.hard_state
    is_new_term = later.hard_state.term > vote.term
    keeps_vote = later.hard_state.term == vote.term and vote.voted_for in (0, later.hard_state.voted_for)
    is_same_base = (later.base.index, later.base.term) == (state.base.index, state.base.term)
    is_later_base = later.base.index > state.base.index and later.base.term >= state.base.term
    chain = (later.base, *later.entries)
    return (
        (is_new_term or keeps_vote)
        and (is_same_base or is_later_base)
        and 0 <= later.base.configuration_index <= later.base.index
        and all(new.index == old.index + 1 and new.term >= max(old.term, 1) for old, new in pairwise(chain))
    )


def drops(state, record):
    return record.base is not None and state.term_at(record.base.index) != record.base.term


def accepts(end, record, drops):
    try:
        end.check(*record, drops=drops)
    except Discontinuity:
        return False
    return True


def resumed_at(state):
    """Return what a log knows that begins with the header of a later segment."""
    return LogEnd(state.hard_state, state.base, state.last.index, state.last.term)


def near(*numbers):
    return sorted({max(number + step, 0) for number in numbers for step in (-1, 0, 1)})


def boundary_records(state):
    """Yield records whose numbers are at or next to the limits of the rules."""
    for term, vote in product(near(state.hard_state.term), range(3)):
        yield Record(HardState(term, vote))

    bases = [None]
    for index in near(state.base.index, state.last.index):
        for term in near(state.base.term, state.term_at(index) or state.last.term):
            bases.append(Base(index, term))
            for configuration_index in (-1, 0, index, index + 1):
                yield Record(base=Base(index, term, configuration_index=configuration_index))

    for base in bases:
        log = state.after(Record(base=base))
        if not may_become(state, log):
            continue
        for index in near(log.base.index + 1, log.last.index + 1):
            for term in near(log.term_at(index - 1) or log.last.term):
                first = Entry(index, term, b"")
                yield Record(None, (first,), base)
                for gap, rise in ((0, 0), (1, -1), (1, 0), (1, 1), (2, 0)):
                    yield Record(None, (first, Entry(index + gap, term + rise, b"")), base)


@pytest.mark.long
@settings(max_examples=examples(25))
@given(st.lists(changes, max_size=12), st.integers(0, 11))
@example([THREE_TERMS, Change("compact", depth=2)], 0)
@example([THREE_TERMS, Change("compact", depth=4), Change("replace", depth=1)], 1)
def test_log_knows_its_terms_and_accepts_exactly_the_valid_records(history, resumed_after):
    state = LogState()
    whole = LogEnd()
    resumed = LogEnd()
    for step, change in enumerate(history):
        record = change.record(state)
        for end in (whole, resumed):
            end.check(*record, drops=drops(state, record))
            end.follow(*record, drops=drops(state, record))
        state = state.after(record)
        if step == resumed_after:
            resumed = resumed_at(state)

        for end in (whole, resumed):
            end.check_invariants()
            assert (end.last_index, end.last_term) == (state.last.index, state.last.term)
        for entry in (state.base, *state.entries):
            assert whole.term_at(entry.index) == entry.term
            assert resumed.term_at(entry.index) in (entry.term, None)

    for record in boundary_records(state):
        is_valid = may_become(state, state.after(record))
        assert accepts(whole, record, drops(state, record)) == is_valid, record
        if is_valid:
            assert accepts(resumed, record, drops(state, record)), record
            assert not record.base or not accepts(whole, record, not drops(state, record)), record


def test_record_is_trusted_where_the_terms_are_unknown():
    end = LogEnd(HardState(5, 1), Base(3, 2), 8, 4)
    assert [end.term_at(index) for index in (3, 4, 7, 8)] == [2, None, None, 4]
    assert accepts(end, Record(base=Base(5, 3)), drops=False)
    assert accepts(end, Record(base=Base(5, 3)), drops=True)
    assert not accepts(end, Record(base=Base(8, 5)), drops=False)
    assert accepts(end, Record(entries=(Entry(6, 2, b""),)), drops=False)
    assert not accepts(end, Record(entries=(Entry(6, 1, b""),)), drops=False)
