"""The disk: writes become durable, and a server that crashes restarts from them (figure 2).

The disk of a server is a sequence of images: the durable one, then one for each pending write
(``telegraft.spec.raft.step_builder``). ``Fsync`` makes the oldest pending writes durable and releases the messages that
waited for them. A crash leaves the durable image or any later one.
"""

from telegraft.spec.raft.commitment import advance_commit_index
from telegraft.spec.raft.elections import count_votes
from telegraft.spec.raft.rules import apply_entries
from telegraft.spec.raft.state import CANDIDATE, LEADER, Image, Machine, Server
from telegraft.spec.raft.step_builder import Step, require


def fsync(step: Step, writes: int) -> None:
    """Make the server's oldest ``writes`` pending disk writes durable, and send the messages that waited for them."""
    server = step.server
    require(step.features.fsync, "everything is durable at once in this model")
    require(0 < writes < len(server.disk), "fewer writes are pending")
    held = tuple((max(needed - writes, 0), message) for needed, message in server.held)
    step.become(disk=server.disk[writes:], held=held)
    durable = step.server.disk[0]
    if server.role == CANDIDATE and durable.current_term == server.current_term:
        step.become(votes=tuple(sorted({*server.votes, step.id})))
        count_votes(step)
    elif server.role == LEADER:
        advance_commit_index(step)


def restart(step: Step, image: int, commit_index: int) -> None:
    """Crash the server and restart it from its disk, losing all volatile state.

    With the ``fsync`` feature, it recovers ``disk[image]``: the durable contents, or those after a pending write.
    Without it, all persistent state survives. ``commit_index`` is the commit index after the restart; it may cover only
    entries that the server had applied or that its snapshot holds (in raft.tla it is always 0).
    """
    server = step.server
    require(step.features.restarts, "no server crashes in this model")
    require(0 <= image < max(len(server.disk), 1), "the disk has no such image")
    if step.features.fsync:
        kept = server.disk[image]
    else:
        kept = Image(server.current_term, server.voted_for, server.log, server.base_index)
    require(kept.base_index <= server.snapshot_index, "entries that the log no longer holds are in a snapshot")
    require(kept.base_index <= commit_index, "entries that the log no longer holds are committed")
    # After an earlier restart, the snapshot may be ahead of the commit index. It holds only committed entries;
    # that the log has the same ones is checked against the history
    # (``telegraft.spec.raft.cluster_steps.update_history``).
    known = max(server.commit_index, server.snapshot_index)
    require(
        commit_index <= max(kept.base_index, min(known, len(kept.log))),
        "only committed entries on the disk can have been applied",
    )
    applied = min(commit_index, server.commit_index)
    require(kept.log[:applied] == server.log[:applied], "the disk still has entries that committed ones replace")
    snapshot = server.snapshot
    machine = None
    if snapshot is not None and commit_index >= server.snapshot_index:
        machine = apply_entries(snapshot, kept.log[server.snapshot_index : commit_index])
    elif snapshot is not None:  # the state machine was behind the snapshot, and replays the log from its beginning
        machine = apply_entries(Machine(), kept.log[:commit_index])
    step.server = Server(
        kept.current_term,
        kept.voted_for,
        kept.log,
        kept.base_index,
        server.snapshot_index,
        snapshot,
        commit_index=commit_index,
        machine=machine,
        disk=(kept,) if step.features.fsync else (),
        incarnation=server.incarnation,
        has_forgotten=server.has_forgotten,
    )
