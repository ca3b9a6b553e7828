"""Step through a small cluster by hand at a Python prompt.

``Cluster`` wraps a state of ``telegraft.spec.raft`` and prints it readably. Its methods are named after the actions and
return a new cluster, so different continuations of one state can be compared.

    >>> cluster = Cluster().timeout(1).receive(2, 1)
    >>> cluster
    1  Candidate  term 2  log -
    2  Follower   term 2  log -
    3  Follower   term 1  log -
    1 -> 3  RequestVoteRequest(term=2, last_log_term=0, last_log_index=0)
    2 -> 1  RequestVoteResponse(term=2, vote_granted=True, round=2)

An entry is printed as its term and value, ``2:x``. Entries that the server knows to be committed are in brackets. An
action that is not enabled raises ``Disabled`` with the reason.
"""

from typing import Any, NamedTuple

from telegraft.spec import raft
from telegraft.spec.language import Disabled
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.state import Action, Id, Log, Message, Server, State, Value

DEFAULT = Constants()


class Cluster(NamedTuple):
    """An immutable cluster to step by hand. ``Cluster()`` has three new servers; ``new_cluster`` builds others."""

    constants: Constants = DEFAULT
    state: State = raft.initial(DEFAULT)[0]

    def take(self, name: str, server: Id, *arguments: object) -> Cluster:
        """Return the cluster after ``server`` takes the action with this name, or raise ``Disabled``."""
        action = Action(name, server, arguments)
        return self._replace(state=raft.step(self.constants, self.state, action))

    def timeout(self, i: Id) -> Cluster:
        """Return the cluster after server ``i``'s election timeout expires and that server starts an election."""
        return self.take("Timeout", i)

    def client_request(self, i: Id, value: Value) -> Cluster:
        """Return the cluster after a client asks leader ``i`` to append a value."""
        return self.take("ClientRequest", i, value)

    def append_entries(self, i: Id, j: Id) -> Cluster:
        """Return the cluster after leader ``i`` sends ``j`` the next entry that ``j`` may lack, or else a heartbeat."""
        for action in raft.actions(self.constants, self.state):
            if action.name == "AppendEntries" and action.server == i and action.arguments[0] == j:
                return self.take(action.name, i, *action.arguments)
        return self.take("AppendEntries", i, j, 0, 0)  # raises ``Disabled`` with the reason

    def receive(self, i: Id, source: Id) -> Cluster:
        """Return the cluster after server ``i`` receives the oldest message in flight from ``source``."""
        for message in self.state.messages:
            if (message.source, message.dest) == (source, i):
                return self.take("Receive", i, message)
        raise Disabled(f"no message is in flight from {source} to {i}")

    def exchange(self, i: Id, j: Id) -> Cluster:
        """Return the cluster after delivering all messages from server ``i`` to ``j``, then all from ``j`` to ``i``."""
        cluster = self
        for source, dest in ((i, j), (j, i)):
            while any((message.source, message.dest) == (source, dest) for message in cluster.state.messages):
                cluster = cluster.receive(dest, source)
        return cluster

    def replicate(self, i: Id, j: Id) -> Cluster:
        """Leader ``i`` and server ``j`` exchange appends and answers until their logs and commit indexes are equal."""
        cluster = self
        while True:
            cluster = cluster.append_entries(i, j).exchange(i, j)
            leader = cluster.state.servers[i - 1]
            follower = cluster.state.servers[j - 1]
            if (leader.log, leader.commit_index) == (follower.log, follower.commit_index):
                return cluster

    def __repr__(self) -> str:
        servers = [describe_server(i, server) for i, server in enumerate(self.state.servers, 1)]
        return "\n".join([*servers, *map(arrow, self.state.messages)])


def new_cluster(constants: Constants) -> Cluster:
    """Return the initial cluster of a model."""
    return Cluster(constants, raft.initial(constants)[0])


def describe_server(i: Id, server: Server) -> str:
    """Format a server, as in ``1  Leader     term 2  log [2:x] 2:y``."""
    committed = server.log[: server.commit_index]
    rest = server.log[server.commit_index :]
    parts = [f"[{entries(committed)}]"] if committed else []
    parts += [entries(rest)] if rest else []
    return f"{i}  {server.role:<9}  term {server.current_term}  log {' '.join(parts) or '-'}"


def entries(log: Log) -> str:
    return " ".join(f"{entry.term}:{entry.value}" for entry in log)


def arrow(message: Message) -> str:
    """Format a message with its sender and receiver, omitting fields that have their default values."""
    unused = message._field_defaults
    fields = []
    for name in message._fields[2:]:
        value: Any = getattr(message, name)
        if name not in unused or unused[name] != value:
            fields.append(f"{name}={(entries(value) or '-') if name == 'entries' else value}")
    return f"{message.source} -> {message.dest}  {message.mtype}({', '.join(fields)})"
