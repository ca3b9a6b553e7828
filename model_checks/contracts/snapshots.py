"""Contracts for installing snapshots and for appends that overlap one."""

from typing import Any

from telegraft.impl.raft.events import ChunkStored, Receive
from telegraft.impl.raft.follower import Follower
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import AppendEntries, InstallSnapshot
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import (
    GROUP,
    LEADER_PAYLOAD,
    base,
    contents,
    entries,
    follower,
    spec_log,
)
from telegraft.spec.raft import rules


def forgets_commit_index(original: Any) -> Any:
    def install_snapshot(follower: Follower, message: InstallSnapshot) -> None:
        follower._core.commit_index = 0
        original(follower, message)

    return install_snapshot


@contract(
    "paper section 7, figure 13 rules 6 to 8",
    bug(
        "keeps-what-does-not-fit", RaftLog, "matches", lambda original: lambda log, index, term: index <= log.last_index
    ),
    is_slow=True,
)
def snapshot_installed(t1: int, t2: int, t3: int, commit: int, index: int, term: int) -> bool:
    """A snapshot beyond the commit index replaces the log; later entries are kept only if the log matches it.

    pre: 1 <= t1 <= t2 <= t3 and 0 <= commit <= 3 and 1 <= index <= 5 and 1 <= term
    pre: index > commit or term == (t1 if index == 1 else t2 if index == 2 else t3)
    post: _
    """
    terms = (t1, t2, t3)
    core = follower(t3 + term, 0, terms, commit_index=commit)
    core.step(ChunkStored(base(index, term), 1, complete=True))
    log = spec_log(terms)
    if index <= commit:
        return contents(core.log) == log and core.commit_index == commit and core.log.base.index == 0
    left = log[index:] if rules.log_is_ok(log, index, term) else ()
    return contents(core.log) == left and core.commit_index == core.log.base.index == index


@contract(
    "paper section 7, figure 13 rule 5",
    bug("stores-what-it-has", Follower, "install_snapshot", forgets_commit_index),
)
def snapshot_wanted(term: int, commit: int, asked: int, index: int) -> bool:
    """A chunk is stored exactly if its term is not stale and its snapshot is beyond the commit index.

    pre: 1 <= term and 0 <= commit <= 2 and 1 <= asked and 1 <= index <= 4
    post: _
    """
    core = follower(term, 0, (1, 1), commit_index=commit)
    effects = core.step(
        Receive(
            InstallSnapshot(GROUP, 2, 1, asked, base=base(index, 1), offset=0, data=b"piece", total_bytes=9, round=1)
        )
    )
    return [chunk.base.index for chunk in effects.store] == ([index] if asked >= term and index > commit else [])


@contract(
    "paper section 7",
    bug(
        "begins-one-too-late",
        Follower,
        "_store",
        lambda original: lambda follower, entries: original(follower, entries[1:]),
    ),
)
def append_before_the_base(t1: int, t2: int, t3: int, t4: int, u3: int, u4: int, prev_index: int, count: int) -> bool:
    """If an append starts before the base, the core stores the entries after the base, as the specification does.

    pre: 1 <= t1 <= t2 <= t3 <= t4 and t2 <= u3 <= u4 and 0 <= prev_index < 2 and 0 <= count <= 4 - prev_index
    post: _
    """
    own = (t1, t2, t3, t4)
    theirs = (t1, t2, u3, u4)
    term = t4 + u4
    core = follower(term, 0, own[2:], log_base=base(2, t2))
    new = theirs[prev_index : prev_index + count]
    prev_term = rules.term_at(spec_log(theirs), prev_index)
    core.step(
        Receive(
            AppendEntries(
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
        )
    )
    after = rules.with_entries(spec_log(own), 2, spec_log(new, LEADER_PAYLOAD)[2 - prev_index :])
    return contents(core.log) == after[2:] and core.log.base.index == 2
