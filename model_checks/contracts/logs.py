"""Contracts for log indexing, appends and conflict detection.

The specification keeps the full log and handles one entry at a time. The core keeps the entries after a base, truncates
and appends in bulk, and searches for conflicts term by term. Logs here have up to four entries with non-decreasing
terms, as in every Raft log.
"""

from telegraft.impl.raft.configuration import encode_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Receive
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import CONFIGURATION, AppendEntries, AppendEntriesResponse, Configuration, Entry
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import (
    GROUP,
    LEADER_PAYLOAD,
    OWN_PAYLOAD,
    base,
    contents,
    entries,
    follower,
    spec_log,
    step,
)
from telegraft.spec.raft import rules, state

INITIAL = state.Configuration((1, 2, 3))


def compacted(terms: tuple[int, ...], begin: int) -> RaftLog:
    """Return a log with these terms, compacted up to index ``begin``."""
    log = RaftLog(entries(terms), base(0, 0))
    if begin > 0:
        log.compact(begin)
    return log


INDEX_ONLY = bug(
    "index-only", RaftLog, "matches", lambda original: lambda log, index, term: log.term_at(index) is not None
)


@contract(
    "paper section 7",
    bug("off-by-one", RaftLog, "term_at", lambda original: lambda log, index: original(log, index + 1)),
    is_slow=True,
)
def index_to_offset(t1: int, t2: int, t3: int, t4: int, begin: int, index: int) -> bool:
    """After compaction, every index from the base on keeps its term, and all other indexes have none.

    pre: 1 <= t1 <= t2 <= t3 <= t4 and 0 <= begin <= 4 and 0 <= index <= 6
    post: _
    """
    terms = (t1, t2, t3, t4)
    log = compacted(terms, begin)
    if index < begin or index > 4:
        return log.term_at(index) is None
    return log.term_at(index) == rules.term_at(spec_log(terms), index) and log.last_index == 4


@contract(
    "paper section 7",
    bug("last-excluded", RaftLog, "slice", lambda original: lambda log, first, last: original(log, first, last - 1)),
)
def slices(begin: int, first: int, last: int) -> bool:
    """After compaction, a slice equals the remaining part of the same slice of the full log.

    pre: 0 <= begin <= 4 and 1 <= first <= 5 and 0 <= last <= 5
    post: _
    """
    terms = (1, 1, 2, 3)
    found = [entry.index for entry in compacted(terms, begin).slice(first, last)]
    return found == [index for index in (1, 2, 3, 4) if begin < index and first <= index <= last]


@contract("paper figure 2, AppendEntries rule 2", INDEX_ONLY, is_slow=True)
def consistency_check(t1: int, t2: int, t3: int, t4: int, begin: int, prev_index: int, prev_term: int) -> bool:
    """From the base on, the AppendEntries consistency check gives the same result as on the full log.

    pre: 1 <= t1 <= t2 <= t3 <= t4 and 0 <= begin <= 4 and begin <= prev_index <= 6 and 0 <= prev_term
    post: _
    """
    terms = (t1, t2, t3, t4)
    return compacted(terms, begin).matches(prev_index, prev_term) == rules.log_is_ok(
        spec_log(terms), prev_index, prev_term
    )


@contract("paper figure 2, AppendEntries rules 2 to 4", INDEX_ONLY, is_slow=True)
def append(t1: int, t2: int, t3: int, prev_index: int, prev_term: int, u1: int, u2: int, count: int) -> bool:
    """Appending up to two entries in bulk gives the same log as applying the paper's rules one entry at a time.

    pre: 1 <= t1 <= t2 <= t3 and 0 <= prev_index <= 4 and 0 <= count <= 2
    pre: 0 <= prev_term <= u1 <= u2 and 1 <= u1 and (prev_index > 0 or prev_term == 0)
    post: _
    """
    terms = (t1, t2, t3)
    new = (u1, u2)[:count]
    term = t3 + u2
    core = follower(term, 0, terms)
    message = AppendEntries(
        GROUP,
        2,
        1,
        term,
        prev_log_index=prev_index,
        prev_log_term=prev_term,
        entries=entries(new, prev_index + 1, LEADER_PAYLOAD),
        leader_commit=0,
        round=1,
    )
    responses = [one for one in step(core, Receive(message)) if isinstance(one, AppendEntriesResponse)]
    log = spec_log(terms)
    if not rules.log_is_ok(log, prev_index, prev_term):
        return [one.success for one in responses] == [False] and contents(core.log) == log
    after = rules.with_entries(log, prev_index, spec_log(new, LEADER_PAYLOAD))
    acknowledged = [(one.success, one.index) for one in responses]
    return acknowledged == [(True, prev_index + count)] and contents(core.log) == after


@contract(
    "paper figure 2, AppendEntries rule 5",
    bug("one-too-many", Core, "advance_commit", lambda original: lambda core, index: original(core, index + 1)),
    is_slow=True,
)
def follower_commit(commit: int, leader_commit: int, prev_index: int, count: int) -> bool:
    """A follower's commit index advances to the leader's, at most to the last new entry, and never falls.

    pre: 0 <= commit <= prev_index <= 3 and 0 <= leader_commit and 0 <= count <= 2
    post: _
    """
    core = follower(1, 0, (1, 1, 1), commit_index=commit)
    new = entries((1, 1)[:count], prev_index + 1, OWN_PAYLOAD)
    prev_term = 1 if prev_index else 0
    core.step(
        Receive(
            AppendEntries(
                GROUP,
                2,
                1,
                1,
                prev_log_index=prev_index,
                prev_log_term=prev_term,
                entries=new,
                leader_commit=leader_commit,
                round=1,
            )
        )
    )
    return core.commit_index == max(commit, min(leader_commit, prev_index + count))


@contract(
    "paper 5.3, last paragraph",
    bug(
        "stops-too-early",
        RaftLog,
        "agreement_before",
        lambda original: lambda log, index, term: original(log, index, term + 1),
    ),
    is_slow=True,
)
def conflict_hint(t1: int, t2: int, t3: int, t4: int, begin: int, index: int, term: int) -> bool:
    """The term-by-term search finds the greatest index up to ``index`` whose term is at most ``term``.

    Before the base, it only reports that a snapshot is needed.

    pre: 1 <= t1 <= t2 <= t3 <= t4 and 0 <= begin <= 4 and 0 <= index <= 6 and 0 <= term
    post: _
    """
    terms = (t1, t2, t3, t4)
    found = compacted(terms, begin).agreement_before(index, term)
    log = spec_log(terms)
    expected = max(i for i in (0, 1, 2, 3, 4) if i <= index and rules.term_at(log, i) <= term)
    return found == expected if expected >= begin else found < begin and found <= index


@contract(
    "paper section 6",
    bug("the-founding-one-stays", RaftLog, "configuration_index", lambda original: property(lambda log: 0)),
)
def configuration_in_force(c1: bool, c2: bool, c3: bool, first: int, new: bool) -> bool:
    """The latest configuration in the log is in effect, also after truncation.

    pre: 1 <= first <= 4
    post: _
    """
    kinds = (c1, c2, c3)
    log = RaftLog([entry(i, 1, is_configuration) for i, is_configuration in enumerate(kinds, 1)], base(0, 0))
    log.append([entry(first, 2, new)])
    spec = (*(spec_entry(1, is_configuration) for is_configuration in kinds[: first - 1]), spec_entry(2, new))
    voters = rules.configuration_of(spec, INITIAL).voters
    return log.configuration_index == rules.configuration_index(spec) and log.configuration.voters == voters


def entry(index: int, term: int, configures: bool) -> Entry:
    payload = encode_configuration(Configuration((), (term,))) if configures else OWN_PAYLOAD
    return Entry(index, term, payload, CONFIGURATION if configures else 0)


def spec_entry(term: int, configures: bool) -> state.Entry:
    return state.Entry(term, state.Configuration((term,)) if configures else OWN_PAYLOAD)
