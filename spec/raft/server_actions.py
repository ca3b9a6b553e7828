"""The actions of one server, by name.

``apply_action`` applies one action to one server; ``telegraft.spec.raft.cluster_steps`` adds the network and the
history. An action corresponds to one step of a running server: a message is received and answered in one action, and a
candidate becomes leader in the action that counts the deciding vote. (raft.tla has smaller actions; a test replays each
action here as a sequence of them.) The rules are in the imported modules, by topic, with references to the paper.
"""

from collections.abc import Callable

from telegraft.spec.raft import commitment, durability, elections, incarnations, reads, replication, snapshots
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.state import (
    Action,
    AppendEntriesRequest,
    AppendEntriesResponse,
    Id,
    Image,
    InstallSnapshot,
    InstallSnapshotResponse,
    Machine,
    Message,
    RequestVoteRequest,
    RequestVoteResponse,
    Server,
    TimeoutNow,
)
from telegraft.spec.raft.step_builder import Step, StepResult, require


def apply_action(constants: Constants, i: Id, server: Server, action: Action, committed: int) -> StepResult:
    """Apply an action of server ``i``, or raise ``Disabled``. ``committed`` is the number of entries that the cluster
    has committed; a read records it so that its linearizability can be checked."""
    rule = RULES.get(action.name)
    require(rule is not None, f"no server has an action {action.name}")
    assert rule is not None
    step = Step(constants, i, server, committed)
    rule(step, *action.arguments)
    return step.outcome()


def receive(step: Step, message: Message) -> None:
    """Pass an arriving message to the handler for its type."""
    require(not step.server.has_forgotten, "a server that has forgotten receives only as a new incarnation")
    RECEIVERS[type(message)](step, message)


RECEIVERS: dict[type, Callable[..., None]] = {
    RequestVoteRequest: elections.receive_request_vote,
    RequestVoteResponse: elections.receive_request_vote_response,
    AppendEntriesRequest: replication.receive_append_entries,
    AppendEntriesResponse: replication.receive_append_entries_response,
    InstallSnapshot: snapshots.receive_install_snapshot,
    InstallSnapshotResponse: replication.receive_append_entries_response,
    TimeoutNow: elections.receive_timeout_now,
}

RULES: dict[str, Callable[..., None]] = {
    "Timeout": elections.timeout,
    "Receive": receive,
    "Disregard": elections.disregard,
    "ClientRequest": replication.client_request,
    "AppendEntries": replication.append_entries,
    "Reconfigure": commitment.reconfigure,
    "Transfer": elections.transfer,
    "StepDown": elections.step_down,
    "Abandon": elections.abandon,
    "ReadRequest": reads.read_request,
    "BeginRound": reads.begin_round,
    "ServeReads": reads.serve_reads,
    "LeaseRead": reads.lease_read,
    "Tick": reads.tick,
    "Fsync": durability.fsync,
    "Restart": durability.restart,
    "Compact": snapshots.compact,
    "SendSnapshot": snapshots.send_snapshot,
    "Install": snapshots.install,
    "Store": snapshots.store,
    "Acknowledge": snapshots.acknowledge,
    "Forget": incarnations.forget,
    "Reincarnate": incarnations.reincarnate,
    "Rebase": incarnations.rebase,
}
"""Every action of a server, by name."""


def new_server(constants: Constants) -> Server:
    """Return a server with an empty log, before its first election."""
    machine = Machine() if constants.features.sessions else None
    server = Server(constants.initial_term, snapshot=machine, machine=machine)
    if constants.features.fsync:
        server = server._replace(disk=(Image(server.current_term, server.voted_for, server.log, server.base_index),))
    return server
