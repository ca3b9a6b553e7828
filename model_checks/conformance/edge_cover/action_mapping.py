"""Which events of a core realise an action of the specification.

Theory of operation
-------------------
An action is tried in one or more *ways*; a way gives one node events, in a separate trial, until the action should have
been taken. Lockstep then finds out what the core really did. A way that leads elsewhere is no error: its steps are
edges, too.

A core is driven by events alone, and time passes in ticks. If a core ignores requests for votes because it has heard
from a leader, it gets enough ticks before the request. A timeout takes enough ticks, too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, TypeAlias

from impl.raft.events import (
    ChunkStored,
    Compact,
    DiskSpace,
    Persisted,
    Propose,
    Read,
    Receive,
    Reconfigure,
    Tick,
    Transfer,
    Unreachable,
)
from impl.raft.leader import STALLED_ELECTION_TIMEOUTS
from impl.raft.messages import Member, RequestVote
from model_checks.conformance.edge_cover.cluster import ELECTION_TICKS, SNAPSHOT, Cluster, Trial
from spec.raft.constants import Features
from spec.raft.state import Action, State

Way: TypeAlias = tuple[str, Callable[[Trial], object]]
"""A description, unique among the ways from one state, and the function that carries it out."""

LATE = ELECTION_TICKS - 1
"""The entropy of the longest election timeout."""

PATIENCE_TICKS = 4 * ELECTION_TICKS
"""Longer than any timeout."""

STALLED_TICKS = (STALLED_ELECTION_TIMEOUTS + 2) * ELECTION_TICKS
"""After this time even a leader whose disk does not answer has stepped down."""


def ways(features: Features, state: State, cluster: Cluster, action: Action) -> Iterator[Way]:
    """The ways in which a core may take an action, the simplest first."""
    i, node = action.server, cluster.nodes[action.server - 1]
    server = state.servers[i - 1]
    arguments: tuple[Any, ...] = action.arguments
    match action.name, arguments:
        case "Timeout", ():
            yield "time passes", wait
        case ("Receive" | "Disregard") as name, (said,):
            message = cluster.messages[said]
            if name == "Receive" and isinstance(message, RequestVote):
                yield (
                    f"{said} after the pre-vote lease",
                    lambda trial: lease_runs_out(trial) and trial.do(Receive(message)),
                )
            yield f"{said}", lambda trial: trial.do(Receive(message))
        case "ClientRequest", asked:
            yield f"proposals {asked}", lambda trial: trial.do(Propose(tuple(enumerate(asked, trial.token))))
        case (("AppendEntries" | "SendSnapshot"), (j, *_)):
            yield "a heartbeat", wait
            yield f"a heartbeat after {j} was unreachable", lambda trial: trial.do(Unreachable(j)) or wait(trial)
        case "BeginRound", ():
            yield "a heartbeat", wait
        case "StepDown", ():
            yield "a quorum is silent", silence
        case "Abandon", ():
            yield "the disk is full", full_disk
        case "ReadRequest", ():
            yield "a read", lambda trial: trial.do(Read((trial.token,)))
        case "Transfer", (j,):
            yield f"a transfer to {j}", lambda trial: trial.do(Transfer(trial.token, j))
        case "Reconfigure", (voters, learners):
            yield f"a group of {voters} and {learners}", lambda trial: reconfigure(trial, voters, learners)
        case "Fsync", (writes,):
            yield f"{writes} writes", lambda trial: trial.do(Persisted(trial.node.durable + writes))
        case "Compact", (index, base_index):
            yield f"a snapshot at {index}, base {base_index}", lambda trial: compact(trial, index, base_index)
        case ("Install" | "Acknowledge") as name, () if node.incoming is not None:
            base, complete = node.incoming, name == "Install"
            size = len(SNAPSHOT) if complete else 1
            yield f"{size} bytes of the snapshot", lambda trial: trial.do(ChunkStored(base, size, complete))
        case "Restart", (image, commit_index):
            yield (
                f"a restart from image {image}, {commit_index} applied",
                lambda trial: trial.restart(image, commit_index, stored=False),
            )
        case "Store", () if features.restarts:  # the core learns of it when it starts anew
            for image, kept in enumerate(server.disk):
                yield f"the snapshot is there, a restart from image {image}", starting_anew(image, kept.base_index)


def wait(trial: Trial) -> bool:
    """Let time pass until the core takes an action. Returns whether it did."""
    return any(trial.do(Tick(0)) for _ in range(PATIENCE_TICKS))


def silence(trial: Trial) -> None:
    """Let time pass without answers until the leader steps down."""
    for _ in range(STALLED_TICKS):
        trial.do(Tick(0))
        if trial.core.leader is None:
            return


def lease_runs_out(trial: Trial) -> bool:
    """Wait until the core considers requests for votes again; False if it did already, or if something else happened
    first."""
    if not trial.core.hears_leader or trial.core.leader is not None:
        return False
    while trial.core.hears_leader:
        if trial.do(Tick(LATE)):
            return False
    return True


def full_disk(trial: Trial) -> None:
    """A node with a full disk gives up its election; then there is room again."""
    trial.do(DiskSpace(True))
    wait(trial)
    trial.do(DiskSpace(False))


def compact(trial: Trial, index: int, base_index: int) -> None:
    """Compact the log, unless it does not name the group yet."""
    base = trial.core.base_at(index)
    if base.configuration.voters:
        trial.do(Compact(base, base_index))


def starting_anew(image: int, commit_index: int) -> Callable[[Trial], None]:
    """Restart after a snapshot was complete on the disk, and before the core was told."""
    return lambda trial: trial.restart(image, commit_index, stored=True)


def reconfigure(trial: Trial, voters: tuple[int, ...], learners: tuple[int, ...]) -> None:
    members = tuple(Member(i) for i in sorted({*voters, *learners}))
    trial.do(Reconfigure(trial.token, trial.core.configuration_index, members, voters))
