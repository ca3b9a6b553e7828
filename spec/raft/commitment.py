"""Committing log entries and changing the cluster's membership (Raft paper 5.3, 5.4, section 6).

The two depend on each other. A configuration is a log entry, in force as soon as it is in the log, and determines which
servers must store an entry to commit it. When a joint configuration is committed, the leader appends the final one.
"""

from telegraft.spec.raft.rules import (
    all_members,
    apply_entries,
    configuration_before_change,
    configuration_index,
    final,
    joint,
    named_incarnation,
    next_commit_index,
    quorum_index,
    replaced_members,
    term_at,
)
from telegraft.spec.raft.state import LEADER, Configuration, Entry, Id, Incarnations, Response, Value
from telegraft.spec.raft.step_builder import Step, require, with_item


def append(step: Step, value: Value) -> None:
    log = step.server.log
    log += (Entry(step.server.current_term, value),)
    step.become(log=log)


def advance_commit_index(step: Step) -> None:
    """Commit the entries that are durable on a quorum, if the last of them is of the leader's own term (5.3, 5.4.2)."""
    server = step.server
    agreed = quorum_index(step.configuration, with_item(server.match_index, step.id, step.stable))
    commit_index = next_commit_index(server.commit_index, agreed, term_at(server.log, agreed), server.current_term)
    if commit_index == server.commit_index:
        return
    set_commit_index(step, commit_index)
    if step.features.membership and configuration_index(server.log) <= commit_index:
        configuration_committed(step)


def set_commit_index(step: Step, commit_index: int) -> None:
    server = step.server
    machine = server.machine
    if machine is not None:
        machine = apply_entries(machine, server.log[server.commit_index : commit_index])
    step.become(commit_index=commit_index, machine=machine)


def has_committed(step: Step) -> bool:
    """Return whether the leader has committed an entry of its term. Until then its commit index may be stale."""
    return term_at(step.server.log, step.server.commit_index) == step.server.current_term


def reconfigure(step: Step, voters: tuple[Id, ...], learners: tuple[Id, ...], incarnations: Incarnations = ()) -> None:
    """Begin a membership change. Only one may be in progress, and none may begin before the leader has committed an
    entry of its own term (Ongaro's 2015 correction to the dissertation)."""
    server = step.server
    current = step.configuration
    require(step.features.membership, "membership is fixed in this model")
    require(server.role == LEADER, "only a leader changes the membership")
    require(not current.outgoing, "a membership change is in progress")
    require(configuration_index(server.log) <= server.commit_index, "the previous configuration is not committed")
    require(has_committed(step), "no entry of this term is committed")
    require(bool(voters), "a cluster needs a voter")

    replaced = replaced_members(current, Configuration(voters, (), learners, incarnations))
    require(replaced.isdisjoint((*current.voters, *voters)), "only a learner is replaced by another incarnation")
    for j in replaced:
        step.become(match_index=with_item(step.server.match_index, j, 0))
        if step.constants.has_rounds:
            step.become(acked=with_item(step.server.acked, j, 0))

    append(step, joint(current, voters, learners, incarnations))
    advance_commit_index(step)


def configuration_committed(step: Step) -> None:
    """React to a committed configuration: after a joint one, append the final one; after the final one, forget the
    progress of removed members. A leader that was itself removed steps down in a later action."""
    current = step.configuration
    if current.outgoing:
        append(step, final(current))
        advance_commit_index(step)
        return
    members = all_members(current)
    step.become(
        match_index=tuple(match if j in members else 0 for j, match in enumerate(step.server.match_index, 1)),
        acked=tuple(acked if j in members else 0 for j, acked in enumerate(step.server.acked, 1)),
    )


def recipients(step: Step) -> tuple[Id, ...]:
    """Return the servers to replicate to: all other members, plus those that the last change removed, so that they
    learn of their removal."""
    before = configuration_before_change(step.server.log, step.constants.configuration)
    return tuple(sorted({*all_members(step.configuration), *all_members(before)} - {step.id}))


def is_counted_member(step: Step, j: Id) -> bool:
    """Return whether this server processes responses from ``j``: it does if ``j`` is a member, and a leader also does
    if the removal of ``j`` is not committed yet."""
    server = step.server
    leaving = server.role == LEADER and configuration_index(server.log) > server.commit_index
    return j in (recipients(step) if leaving else all_members(step.configuration))


def is_from_named_incarnation(step: Step, response: Response) -> bool:
    return response.incarnation == named_incarnation(step.server.log, step.constants.configuration, response.source)
