"""Log compaction and snapshot transfer (paper section 7).

A server saves its state machine and drops the log up to that point in one step (``Compact``). If a follower lacks
entries that the leader has dropped, the leader sends its snapshot. The snapshot *arrives* in one step and is
*installed* in another, so a crash may occur in between. With ``chunks``, each chunk is acknowledged, and the snapshot
is complete on disk (``Store``) before it replaces the start of the log.
"""

from telegraft.spec.raft.commitment import recipients
from telegraft.spec.raft.replication import accept_leader
from telegraft.spec.raft.rules import apply_entries, log_is_ok, replaced_members, term_at
from telegraft.spec.raft.state import LEADER, Id, InstallSnapshot, InstallSnapshotResponse
from telegraft.spec.raft.step_builder import Step, require


def compact(step: Step, index: int, base_index: int) -> None:
    """Take a snapshot of the state machine at ``index``, and discard the log up to ``base_index`` <= ``index``."""
    server = step.server
    require(step.features.snapshots, "there are no snapshots in this model")
    require((server.snapshot_index, server.base_index) < (index, base_index), "the server already has this snapshot")
    require(server.snapshot_index <= index, "there is a newer snapshot")
    require(index <= min(server.commit_index, step.stable), "a snapshot holds only applied entries")
    require(server.base_index <= base_index <= index, "only entries in the snapshot are dropped")
    machine = server.snapshot
    if machine is not None:
        machine = apply_entries(machine, server.log[server.snapshot_index : index])
    step.become(snapshot_index=index, snapshot=machine, base_index=base_index)


def send_snapshot(step: Step, j: Id) -> None:
    """The leader sends its snapshot to a server that lacks entries that the leader has dropped."""
    server = step.server
    require(server.role == LEADER, "only a leader sends snapshots")
    require(j in recipients(step), "only members, and members that are being removed, are sent snapshots")
    require(server.match_index[j - 1] < server.base_index, "the log still holds the next entries")
    index = server.snapshot_index
    step.sent.append(
        InstallSnapshot(
            step.id,
            j,
            server.current_term,
            last_included_index=index,
            log=server.log[:index],
            machine=server.snapshot,
            round=server.round,
        )
    )


def receive_install_snapshot(step: Step, message: InstallSnapshot) -> None:
    """Hold a received snapshot (figure 13) for a separate ``Install`` step, so that a crash can come in between."""
    if not accept_leader(step, message):
        return
    if message.last_included_index <= step.server.commit_index:
        respond_to_snapshot(step, message)
    else:
        step.become(receiving=message)


def install(step: Step) -> None:
    """Replace the log with the received snapshot up to its index. Later entries are kept only if the log matches the
    snapshot's last entry (figure 13, rules 6 to 8)."""
    server = step.server
    message = server.receiving
    require(message is not None, "no snapshot was received")
    assert message is not None
    step.become(receiving=None)
    if message.last_included_index > server.commit_index and server.role != LEADER:
        before = step.configuration
        fits = log_is_ok(server.log, message.last_included_index, term_at(message.log, message.last_included_index))
        step.become(
            log=message.log + server.log[message.last_included_index :] if fits else message.log,
            base_index=message.last_included_index,
            commit_index=message.last_included_index,
            machine=message.machine,
        )
        if message.last_included_index > server.snapshot_index:  # a newer one may have been stored before a crash
            step.become(snapshot_index=message.last_included_index, snapshot=message.machine)
        # A candidate holds votes by id, and the vote of one incarnation must not count for another.
        step.become(votes=tuple(sorted(set(server.votes) - replaced_members(before, step.configuration))))
    if message.term == step.server.current_term and step.server.role != LEADER:
        respond_to_snapshot(step, message)


def store(step: Step) -> None:
    """Save the received snapshot to disk, where it survives a crash, without installing it in the log yet."""
    server = step.server
    require(step.features.chunks, "snapshots are not chunked in this model")
    message = server.receiving
    require(
        message is not None and message.last_included_index > server.snapshot_index, "no newer snapshot was received"
    )
    assert message is not None
    step.become(snapshot_index=message.last_included_index, snapshot=message.machine)


def acknowledge(step: Step) -> None:
    """Acknowledge a chunk of the snapshot, so that the leader knows that this server is up."""
    server = step.server
    require(step.features.chunks, "snapshots are not chunked in this model")
    message = server.receiving
    require(message is not None and message.term == server.current_term, "no snapshot of this term was received")
    assert message is not None
    require(server.role != LEADER, "a leader acknowledges no snapshot")
    response = InstallSnapshotResponse(step.id, message.source, server.current_term, 0, message.round)
    step.gated.append(step.signed(response))


def respond_to_snapshot(step: Step, message: InstallSnapshot) -> None:
    server = step.server
    response = InstallSnapshotResponse(step.id, message.source, server.current_term, server.commit_index, message.round)
    step.gated.append(step.signed(response))
