"""Invariants of one member, checked after every step: named, cited, and cheap enough to leave on.

Two kinds, after LogCabin's example: *state* invariants look at one state, *step* invariants compare the states before
and after one step. They found real bugs in other implementations: terms, commit indexes and match indexes that went
back, ``next`` at or below ``match``, a second vote in a term, truncated entries that had been acknowledged. Invariants
over several members (election safety, log matching, leader completeness) belong to the cluster's observers.

``CheckedCore`` is a core that checks itself; a node runs it when its configuration says ``check_invariants``.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Effects, Event, ProtocolViolation
from telegraft.impl.raft.messages import CONFIGURATION, NOBODY, NodeId


@dataclass(frozen=True, slots=True)
class View:
    """A copy of the fields of a core that the step invariants compare before and after a step."""

    role: str
    term: int
    voted_for: NodeId
    commit_index: int
    released_index: int
    last_index: int
    stable_index: int
    committed_term: int  # of the entry at commit_index
    match: dict[NodeId, int]
    incarnations: dict[NodeId, int] = field(default_factory=dict)  # of the members in ``match``
    base_index: int = 0
    snapshot_index: int = 0
    joint: bool = False
    configuration_index: int = 0
    configuration_term: int = 0  # of its entry; 0 if the log does not know it


def view(core: Core) -> View:
    """Return a copy of the fields of a core that the step invariants compare before and after a step."""
    committed_term = core.log.term_at(core.commit_index)
    return View(
        role=core.role,
        term=core.term,
        voted_for=core.voted_for,
        commit_index=core.commit_index,
        released_index=core.released_index,
        last_index=core.log.last_index,
        stable_index=core.log.stable,
        committed_term=-1 if committed_term is None else committed_term,
        match={peer: progress.match for peer, progress in core.progress.items()},
        incarnations={peer: progress.incarnation for peer, progress in core.progress.items()},
        base_index=core.log.base.index,
        snapshot_index=core.snapshot.index if core.snapshot is not None else 0,
        joint=core.configuration.joint,
        configuration_index=core.configuration_index,
        configuration_term=core.log.configuration_term,
    )


# --- state invariants: True where they hold ----------------------------------------------------------------------


def stable_within_log(core: Core) -> bool:
    """The last durable index is never beyond the end of the log."""
    return 0 <= core.log.stable <= core.log.last_index


def commit_within_log(core: Core) -> bool:
    """A member's commit index is never beyond the end of its log (Raft paper, figure 2)."""
    return core.commit_index <= core.log.last_index


def released_is_committed_and_durable(core: Core) -> bool:
    """The state machine sees only entries that are committed, and durable at this member."""
    return core.released_index <= min(core.commit_index, core.log.stable)


def terms_never_decrease_along_the_log(core: Core) -> bool:
    """The last entry's term is at least the previous entry's, and at most the member's current term (paper 5.4.1)."""
    last = core.log.last_index
    before = core.log.term_at(last - 1)
    return (before or 0) <= core.log.last_term <= core.term


def next_above_match(core: Core) -> bool:
    """A leader never sends entries that it knows the follower to have."""
    return all(progress.next > progress.match for progress in core.progress.values())


def match_within_log(core: Core) -> bool:
    """The last index that a leader records as replicated on a follower is never beyond the leader's own log."""
    return all(progress.match <= core.log.last_index for progress in core.progress.values())


def leader_and_candidate_voted_for_themselves(core: Core) -> bool:
    """A candidate or leader has voted for itself in its term (paper 5.2)."""
    return core.role not in ("candidate", "leader") or core.voted_for == core.node_id


def base_is_committed(core: Core) -> bool:
    """A snapshot replaces committed entries only (paper section 7)."""
    return core.log.base.index <= core.commit_index


def snapshot_covers_the_base(core: Core) -> bool:
    """All compacted entries are in a snapshot, which can be sent to other members."""
    return core.log.base.index <= (core.snapshot.index if core.snapshot is not None else 0)


def nothing_released_before_restore(core: Core) -> bool:
    """Entries that follow a received snapshot are not applied until that snapshot has been restored (section 7)."""
    return core._restore is None or core.released_index < core._restore.index


def configuration_is_in_the_log(core: Core) -> bool:
    """The active configuration comes from an entry in the log, or from the log's compacted prefix (section 6)."""
    base = core.log.base
    index = core.configuration_index
    if index <= base.index:
        return index == base.configuration_index and core.configuration == base.configuration
    return index <= core.log.evicted or any(entry.kind == CONFIGURATION for entry in core.log.slice(index, index))


def one_open_change(core: Core) -> bool:
    """A leader changes the membership only once the previous change is committed (dissertation 4.1, and its
    correction)."""
    if core.leader is None or core.log.term_at(core.configuration_index) != core.term:
        return True
    return core.configuration_index <= core.commit_index or core.log.previous_configuration_index <= core.commit_index


def no_lease_while_handing_over(core: Core) -> bool:
    """A leader that has asked another member to stand for election no longer has a lease (dissertation 6.4.1)."""
    leader = core.leader
    return leader is None or not leader.has_asked_to_stand or not leader.reads.lease_allowed


def in_flight_adds_up(core: Core) -> bool:
    """A leader's count of unacknowledged bytes for each follower equals the total size of its unacknowledged appends.
    It tracks no such appends while it is still searching for the point where the two logs agree."""
    return all(progress.adds_up for progress in core.progress.values())


def leader_knows_its_members(core: Core) -> bool:
    """A leader replicates to every member, in the incarnation that the configuration names, and to removed members only
    until their removal is committed."""
    if core.leader is None:
        return True
    members = {m.node_id: m.incarnation for m in core.configuration.members if m.node_id != core.node_id}
    kept = {peer: p.incarnation for peer, p in core.progress.items() if not p.leaving}
    return kept == members


STATE_INVARIANTS: tuple[Callable[[Core], bool], ...] = (
    stable_within_log,
    commit_within_log,
    released_is_committed_and_durable,
    terms_never_decrease_along_the_log,
    next_above_match,
    match_within_log,
    leader_and_candidate_voted_for_themselves,
    base_is_committed,
    snapshot_covers_the_base,
    nothing_released_before_restore,
    configuration_is_in_the_log,
    one_open_change,
    no_lease_while_handing_over,
    in_flight_adds_up,
    leader_knows_its_members,
)


# --- step invariants ---------------------------------------------------------------------------------------------


def term_monotonic(before: View, after: View) -> bool:
    """A member's current term never decreases (Raft paper, figure 2)."""
    return after.term >= before.term


def one_vote_per_term(before: View, after: View) -> bool:
    """A member never changes or withdraws its vote within a term (paper 5.2)."""
    return after.term != before.term or before.voted_for in (NOBODY, after.voted_for)


def commit_monotonic(before: View, after: View) -> bool:
    """A member's commit index never decreases (Raft paper, figure 2)."""
    return after.commit_index >= before.commit_index


def released_monotonic(before: View, after: View) -> bool:
    """The index of the last entry handed to the state machine never decreases (Raft paper, figure 2)."""
    return after.released_index >= before.released_index


def leader_append_only(before: View, after: View) -> bool:
    """A leader never overwrites or deletes entries in its log (paper 5.3, Leader Append-Only)."""
    return not (before.role == after.role == "leader" and before.term == after.term) or (
        after.last_index >= before.last_index
    )


def match_monotonic(before: View, after: View) -> bool:
    """Within a leader's term, a follower's match index never decreases (figure 2, matchIndex)."""
    if before.term != after.term:
        return True
    return all(
        after.match[peer] >= match
        for peer, match in before.match.items()
        if peer in after.match and after.incarnations.get(peer) == before.incarnations.get(peer)
    )


def committed_never_cut(before: View, after: View) -> bool:
    """Committed entries are neither truncated nor replaced (State Machine Safety, paper 5.4.3)."""
    if after.commit_index == before.commit_index and after.committed_term != before.committed_term:
        return False
    return after.last_index >= before.commit_index


def base_monotonic(before: View, after: View) -> bool:
    """Compacted entries never come back into the log (section 7)."""
    return after.base_index >= before.base_index


def snapshot_monotonic(before: View, after: View) -> bool:
    """An older snapshot never takes the place of a newer one."""
    return after.snapshot_index >= before.snapshot_index


def joint_left_when_committed(before: View, after: View) -> bool:
    """A leader leaves a joint configuration only once that configuration is committed (section 6)."""
    same_term = before.role == after.role == "leader" and before.term == after.term
    left = before.joint and not after.joint and after.configuration_index > before.configuration_index
    return not (same_term and left) or before.configuration_index <= after.commit_index


STEP_INVARIANTS: tuple[Callable[[View, View], bool], ...] = (
    term_monotonic,
    one_vote_per_term,
    commit_monotonic,
    released_monotonic,
    leader_append_only,
    match_monotonic,
    committed_never_cut,
    base_monotonic,
    snapshot_monotonic,
    joint_left_when_committed,
)


def violations(before: View, after: View, core: Core) -> list[str]:
    """Return the names of the invariants that ``core`` violates after a step from ``before`` to ``after``."""
    by_state = [check.__name__ for check in STATE_INVARIANTS if not check(core)]
    by_step = [check.__name__ for check in STEP_INVARIANTS if not check(before, after)]
    return by_state + by_step


class CheckedCore(Core):
    """A core that checks every invariant after every step, and raises ``ProtocolViolation`` if any is broken."""

    def step(self, event: Event) -> Effects:
        before = view(self)
        effects = super().step(event)
        after = view(self)
        broken = violations(before, after, self)
        if broken:
            raise ProtocolViolation(
                f"after {event!r}: {', '.join(broken)} (before: {before}, after: {after}). This is a bug of Telegraft, "
                "or a memory error. Keep this line for a bug report, and start the node again: it continues from its "
                "disk. If it stops like this again, replace it (telegraft member replace)"
            )
        return effects
