"""Builds Raft cores and logs for contracts directly from a few numbers, without exchanging messages."""

from collections.abc import Sequence

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Event, Persisted
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import Base, Entry, HardState, Message
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.settings import Settings
from telegraft.spec.raft import state

GROUP = 0
VOTERS = (1, 2, 3)
OWN_PAYLOAD = b"own"
LEADER_PAYLOAD = b"theirs"


def entries(terms: Sequence[int], first: int = 1, payload: bytes = OWN_PAYLOAD) -> tuple[Entry, ...]:
    """Return entries with these terms, starting at index ``first``."""
    return tuple(Entry(first + offset, term, payload) for offset, term in enumerate(terms))


def spec_log(terms: Sequence[int], payload: bytes = OWN_PAYLOAD) -> state.Log:
    """Return a log, in the specification's format, whose entries have these terms."""
    return tuple(state.Entry(term, payload) for term in terms)


def contents(log: RaftLog) -> state.Log:
    """Return the entries that have not been compacted away, as a log in the specification's format."""
    return tuple(state.Entry(entry.term, entry.payload) for entry in log.slice(log.base.index + 1, log.last_index))


def base(index: int, term: int) -> Base:
    return Base(index, term, initial_configuration(VOTERS))


def follower(
    term: int,
    voted_for: int = 0,
    terms: Sequence[int] = (),
    *,
    commit_index: int = 0,
    log_base: Base | None = None,
) -> Core:
    """Return a newly started Raft core, server 1 of 3, whose log has entries of these ``terms`` after ``log_base``."""
    log_base = log_base or base(0, 0)
    return Core(
        Settings(node_id=1, voters=VOTERS, election_ticks=3, heartbeat_ticks=1),
        HardState(term, voted_for),
        entries(terms, log_base.index + 1),
        commit_index if commit_index > log_base.index else log_base.index,
        log_base,
        log_base if log_base.index else None,
    )


def leader(term: int, terms: Sequence[int], match: Sequence[int], *, commit_index: int = 0) -> tuple[Core, Leader]:
    """Return server 1 of three as a new leader. ``match`` holds the match indexes of servers 2 and 3."""
    core = follower(term, 1, terms, commit_index=commit_index)
    leader = Leader(core)
    core.role = "leader"
    core.leader_id = 1
    core.leader = leader
    for peer, index in zip(VOTERS[1:], match, strict=True):
        leader.progress[peer] = Progress(core.log.last_index + 1, window=4)
        leader.progress[peer].match = index
    return core, leader


def step(core: Core, event: Event) -> list[Message]:
    """Return the messages that the core sends for an event, including those that wait for an fsync."""
    effects = core.step(event)
    sent = list(effects.send)
    if effects.persist is not None:
        sent += core.step(Persisted(effects.persist.sequence)).send
    return sent
