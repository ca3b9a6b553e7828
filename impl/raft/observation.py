"""Extract a core's state after a step, for trace validation against the specification.

``Observed`` uses the terms of the paper and raft.tla, and has no payloads, so it is small enough to record after every
step (``step_record``). ``HiddenState`` also affects later steps. Both omit default values in JSON. The comparison
happens elsewhere, because the implementation must not depend on the specification.
"""

from collections.abc import Iterable

import msgspec

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import NOBODY

ROLES = {
    "follower": "Follower",
    "pre-candidate": "PreCandidate",
    "candidate": "Candidate",
    "leader": "Leader",
}
"""The names of the roles in raft.tla."""


class Observed(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of a core's state that is compared with the specification. Per-peer values are (id, value) pairs, sorted
    by id, with zero values omitted."""

    role: str
    current_term: int = 0
    voted_for: int = 0
    leader: int = 0
    base_index: int = 0
    snapshot_index: int = 0
    last_index: int = 0
    last_term: int = 0
    commit_index: int = 0
    stable_index: int = 0  # -1: the log begins with a snapshot, and that is not on the disk yet
    votes: tuple[int, ...] = ()  # of a candidate: the members that have granted theirs
    match_index: tuple[tuple[int, int], ...] = ()
    acked: tuple[tuple[int, int], ...] = ()
    round: int = 0
    waiting: int = 0  # reads before their round
    reads: tuple[tuple[int, int], ...] = ()  # (round, index) of each read in its round
    held: int = 0  # messages that wait for the disk


class HiddenState(msgspec.Struct, frozen=True, omit_defaults=True):
    """Raft state that the specification's servers lack, but that determines which allowed step a node takes next."""

    promised: bool = False  # it hears from a leader, and ignores requests for votes
    heard: tuple[int, ...] = ()  # the peers whose answers count
    receiving: tuple[int, int, int, int] | None = None  # the snapshot that is coming in: source, term, index, round
    transferring_to: int = 0
    stalled_links: tuple[int, ...] = ()  # the peers because of which it has given way, and does not stand


def hidden_state(core: Core) -> HiddenState:
    members = {member.node_id for member in core.configuration.members}
    receiving = core.follower.receiving
    return HiddenState(
        core.hears_leader,
        tuple(sorted(set(core.progress) if core.leader is not None else members)),
        None if receiving is None else (receiving.source, receiving.term, receiving.base.index, receiving.round),
        core.leader.transferring_to if core.leader is not None else NOBODY,
        core.stalled_links,
    )


def observed(core: Core) -> Observed:
    leader = core.leader
    return Observed(
        role=ROLES[core.role],
        current_term=core.term,
        voted_for=core.voted_for,
        leader=core.leader_id,
        base_index=core.log.base.index,
        snapshot_index=core.snapshot.index if core.snapshot else 0,
        last_index=core.log.last_index,
        last_term=core.log.last_term,
        commit_index=core.commit_index,
        stable_index=stable(core.log.stable, core.log.base.index),
        votes=core.votes_granted if core.role in ("pre-candidate", "candidate") else (),
        match_index=numbers((peer, progress.match) for peer, progress in core.progress.items()),
        acked=numbers((peer, progress.round_acked) for peer, progress in core.progress.items()),
        round=leader.round if leader else 0,
        waiting=leader.reads.waiting if leader else 0,
        reads=leader.reads.in_round if leader else (),
        held=core.durability.held,
    )


def stable(stable_index: int, base_index: int) -> int:
    """Return the log's last durable index, or -1 if the log's new start after a snapshot is not durable yet."""
    return stable_index if stable_index >= base_index else -1


def numbers(pairs: Iterable[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    """Return the (node id, value) pairs sorted by id, omitting those whose id or value is zero."""
    return tuple(sorted((peer, number) for peer, number in pairs if peer != NOBODY and number))
