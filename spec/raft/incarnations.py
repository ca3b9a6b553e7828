"""Servers that lose durable state.

A server that *forgets* has broken its promises, so it counts as dead. It receives nothing and starts no election until
it *reincarnates*: it keeps its id and whatever term and log remain, and takes a number that it has never had. Messages
still reach it by its id, but a response counts only from the incarnation that the configuration names.

Nothing else is special. The leader replaces the dead incarnation by three ordinary membership changes: it demotes it,
names the new one as a learner in its place, and promotes that. In ``telegraft.spec.raft_protocol``, each incarnation is
a server.

A server that loses only a snapshot has broken no promise, and stays the same incarnation (``rebase``).
"""

from telegraft.spec.raft.rules import apply_entries, last_term
from telegraft.spec.raft.state import NOBODY, Id, Image, Log, Machine, Server
from telegraft.spec.raft.step_builder import Step, follow, require


def forget(
    step: Step, term: int, length: int, older: Log = (), voted_for: Id = NOBODY, incarnation: int | None = None
) -> None:
    """Restart in ``term``, with only the first ``length`` entries.

    A disk that was rolled back also brings back ``older`` entries after those, a vote, and an ``incarnation``.
    """
    server = step.server
    log = server.log[:length] + older
    require_forgetful(step)
    require(last_term(log) <= term, "no entry has a later term than its server")

    start_from(step, Image(term, voted_for, log, 0), snapshot_index=0, commit_index=0)
    step.become(incarnation=server.incarnation if incarnation is None else incarnation, has_forgotten=True)


def reincarnate(step: Step, incarnation: int) -> None:
    """Continue as a new incarnation. A suspicion is enough, so the server may still lead or have pending writes.

    That the number is new is checked against the history (``telegraft.spec.raft.cluster_steps.update_history``).
    """
    require_forgetful(step)
    follow(step, step.server.current_term, NOBODY)
    step.become(incarnation=incarnation, has_forgotten=False, held=())


def rebase(step: Step, base_index: int, snapshot_index: int, commit_index: int) -> None:
    """Restart with the same durable term, vote and entries, but with another snapshot or another start of the log."""
    server = step.server
    kept = server.disk[0] if step.features.fsync else server
    require_forgetful(step)
    require(base_index <= snapshot_index <= step.committed, "a snapshot covers the base with committed entries")
    require(base_index <= commit_index <= step.committed, "the applied entries cover the base and are committed")
    require(commit_index <= len(kept.log), "the applied entries are on the disk")

    start_from(step, Image(kept.current_term, kept.voted_for, kept.log, base_index), snapshot_index, commit_index)
    step.become(incarnation=server.incarnation, has_forgotten=server.has_forgotten)


def start_from(step: Step, image: Image, snapshot_index: int, commit_index: int) -> None:
    step.server = Server(*image, snapshot_index=snapshot_index, commit_index=commit_index)
    if step.features.fsync:
        step.become(disk=(image,))
    if step.features.sessions:
        step.become(snapshot=apply_entries(Machine(), image.log[:snapshot_index]))
        step.become(machine=apply_entries(Machine(), image.log[:commit_index]))


def require_forgetful(step: Step) -> None:
    require(step.id in step.constants.forgetful, "this server loses nothing in this model")
