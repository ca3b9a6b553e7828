"""The actions of one server, by name.

``apply_action`` applies one action to one server; ``spec.raft.cluster`` adds the network and the history. An action
corresponds to one step of a running server: a message is received and answered in one action, and a candidate becomes
leader in the action that counts the deciding vote. (raft.tla has smaller actions; a test replays each action here as a
sequence of them.) The rules are in the imported modules, by topic, with references to the paper.
"""

from __future__ import annotations

from collections.abc import Callable

from spec.raft.commitment import reconfigure
from spec.raft.constants import Constants
from spec.raft.durability import fsync, restart
from spec.raft.elections import (
    abandon,
    disregard,
    receive_request_vote,
    receive_request_vote_response,
    receive_timeout_now,
    step_down,
    timeout,
    transfer,
)
from spec.raft.reads import begin_round, lease_read, read_request, tick
from spec.raft.replication import (
    append_entries,
    client_request,
    receive_append_entries,
    receive_append_entries_response,
)
from spec.raft.snapshots import acknowledge, compact, install, receive_install_snapshot, send_snapshot, store
from spec.raft.state import (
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
from spec.raft.step_builder import Step, StepResult, require


def apply_action(constants: Constants, i: Id, server: Server, action: Action, committed: int) -> StepResult:
    """Apply an action of server ``i``, or raise ``Disabled``. Reads record ``committed``, the number of entries that
    the cluster has committed."""
    rule = RULES.get(action.name)
    require(rule is not None, f"no server has an action {action.name}")
    assert rule is not None
    step = Step(constants, i, server, committed)
    rule(step, *action.arguments)
    return step.outcome()


def receive(step: Step, message: Message) -> None:
    """A message arrives."""
    handler: Callable[[Step, Message], None] = RECEIVERS[type(message)]
    handler(step, message)


RECEIVERS: dict[type, Callable[..., None]] = {
    RequestVoteRequest: receive_request_vote,
    RequestVoteResponse: receive_request_vote_response,
    AppendEntriesRequest: receive_append_entries,
    AppendEntriesResponse: receive_append_entries_response,
    InstallSnapshot: receive_install_snapshot,
    InstallSnapshotResponse: receive_append_entries_response,
    TimeoutNow: receive_timeout_now,
}

RULES: dict[str, Callable[..., None]] = {
    "Timeout": timeout,
    "Receive": receive,
    "Disregard": disregard,
    "ClientRequest": client_request,
    "AppendEntries": append_entries,
    "Reconfigure": reconfigure,
    "Transfer": transfer,
    "StepDown": step_down,
    "Abandon": abandon,
    "ReadRequest": read_request,
    "BeginRound": begin_round,
    "LeaseRead": lease_read,
    "Tick": tick,
    "Fsync": fsync,
    "Restart": restart,
    "Compact": compact,
    "SendSnapshot": send_snapshot,
    "Install": install,
    "Store": store,
    "Acknowledge": acknowledge,
}
"""Every action of a server, by name."""


def new_server(constants: Constants) -> Server:
    """A server with an empty log, before its first election."""
    machine = Machine() if constants.features.sessions else None
    server = Server(constants.initial_term, snapshot=machine, machine=machine)
    if constants.features.fsync:
        server = server._replace(disk=(Image(server.current_term, server.voted_for, server.log, server.base_index),))
    return server
