"""Linearizable reads without a log entry: by a round of heartbeats, or by a lease (dissertation 6.4).

A read *waits* until the leader begins a round. At that moment its read index is set to the commit index, and the read
is answered at this index once a quorum has answered the round. Rounds are numbered, and an answer to a round confirms
all earlier rounds. With leases servers have clocks, which a ``Tick`` advances.
"""

from telegraft.spec.raft.commitment import has_committed
from telegraft.spec.raft.rules import quorum_index
from telegraft.spec.raft.state import LEADER, Read
from telegraft.spec.raft.step_builder import Step, require, with_item


def read_request(step: Step) -> None:
    """Queue a client's linearizable read at the leader, where it waits for the next round of heartbeats."""
    require(step.features.reads, "there are no reads in this model")
    require(step.server.role == LEADER, "only a leader takes reads")
    step.become(waiting=(*step.server.waiting, Read(0, 0, step.committed)))


def begin_round(step: Step) -> None:
    """Start a numbered round of heartbeats. A quorum of responses to it proves that this server still leads."""
    require(step.constants.has_rounds, "there are no reads in this model")
    require(step.server.role == LEADER, "only a leader is confirmed")
    start_round(step)


def start_round(step: Step) -> None:
    server = step.server
    step.become(round=server.round + 1, round_age=0 if server.round_age == -1 else server.round_age)
    if has_committed(step):
        begun = tuple(Read(server.round + 1, server.commit_index, read.floor) for read in server.waiting)
        step.become(waiting=(), reads=(*server.reads, *begun))
    confirm_reads(step)


def confirm_reads(step: Step) -> None:
    """Answer the reads whose heartbeat round a quorum has confirmed, and renew the lease from that round's start."""
    server = step.server
    constants = step.constants
    confirmed = quorum_index(step.configuration, with_item(server.acked, step.id, server.round))
    step.served.extend(read for read in server.reads if read.round <= confirmed)
    step.become(reads=tuple(read for read in server.reads if read.round > confirmed))
    if step.features.leases and confirmed == server.round and server.round_age >= 0:
        step.become(lease=max(server.lease, constants.lease - server.round_age), round_age=-1)


def serve_reads(step: Step) -> None:
    """Answer reads without a further response: after joint consensus, the new voters alone can confirm them."""
    require(step.features.reads and step.features.membership, "no quorum changes under a read in this model")
    require(step.server.role == LEADER, "only a leader holds reads")
    confirm_reads(step)


def lease_read(step: Step) -> None:
    """The leader answers a read at once, because it has a lease (dissertation 6.4.1)."""
    server = step.server
    require(step.features.leases, "there are no leases in this model")
    require(server.role == LEADER, "only a leader has a lease")
    require(server.lease > 0, "the lease is over")
    require(has_committed(step), "no entry of this term is committed")
    step.served.append(Read(0, server.commit_index, step.committed))


def tick(step: Step) -> None:
    """The clock of this server advances by one tick."""
    server = step.server
    require(step.features.leases, "there are no clocks in this model")
    step.become(
        elapsed=server.elapsed if server.role == LEADER else min(server.elapsed + 1, step.constants.election_timeout),
        lease=max(server.lease - 1, 0),
        round_age=server.round_age + 1 if 0 <= server.round_age < step.constants.lease else server.round_age,
    )
