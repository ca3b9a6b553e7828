"""A Raft cluster as its clients see it: one log, to which entries are appended one at a time.

Theory of operation
-------------------
Servers, terms, messages and crashes are hidden from clients. A state is the log and the state machine that has applied
it: the commands of each client in their order, each once (``telegraft.spec.raft.rules.apply_entries``). A read sees the
whole log.

``telegraft.spec.raft`` refines this specification: every step of a cluster is a sequence of appends here, mostly an
empty one. ``from_cluster`` gives the state that corresponds to a state of the cluster, and ``steps_between`` the
appends that correspond to a step. The chat service (``telegraft.spec.chat``) is such a log with other commands.
"""

from collections.abc import Sequence
from typing import NamedTuple

from telegraft.spec.language import Disabled, EachStep, Property
from telegraft.spec.raft.rules import apply_entries
from telegraft.spec.raft.state import Entry, Log, Machine
from telegraft.spec.raft.state import State as Cluster


class Constants(NamedTuple):
    """The parameters for model-checking the atomic log on its own, without a Raft cluster."""

    entries: tuple[Entry, ...] = ()  # that may be appended
    max_log: int = 3


class State(NamedTuple):
    log: Log = ()
    machine: Machine = Machine()


class Action(NamedTuple):
    name: str
    entry: Entry


def initial(constants: Constants) -> list[State]:
    return [State()]


def actions(constants: Constants, state: State) -> list[Action]:
    return [Action("Append", entry) for entry in constants.entries]


def step(constants: Constants, state: State, action: Action) -> State:
    """Return the state after appending and applying the action's entry. Raises ``Disabled`` for other actions."""
    if action.name != "Append":
        raise Disabled(f"there is no action {action.name}")
    return State((*state.log, action.entry), apply_entries(state.machine, (action.entry,)))


def only_grows(constants: Constants, before: State, action: Action, after: State) -> bool:
    return after.log[: len(before.log)] == before.log and len(after.log) == len(before.log) + 1


def properties(constants: Constants) -> Sequence[Property]:
    return [EachStep("the log only grows", "append-only", only_grows)]


def within(constants: Constants, state: State) -> str | None:
    return "max_log" if len(state.log) > constants.max_log else None


# --- a cluster as such a log -----------------------------------------------------------------------------------------


def from_cluster(cluster: Cluster) -> State:
    """Return the atomic log state that a Raft cluster's state maps to: its committed entries, applied in order."""
    log = tuple(one.entry for one in cluster.history.committed)
    return State(log, apply_entries(Machine(), log))


def steps_between(before: Cluster, after: Cluster) -> list[Action] | None:
    """Return the appends that correspond to a step of the cluster; None if the step removes committed entries, or if
    two servers have committed different entries."""
    old = before.history.committed
    new = after.history.committed
    if new[: len(old)] != old or after.history.conflicts:
        return None
    return [Action("Append", one.entry) for one in new[len(old) :]]


def refined_by(before: Cluster, after: Cluster) -> bool:
    """Return whether a cluster step only appends to the atomic log, and every server has applied a prefix of it."""
    appends = steps_between(before, after)
    if appends is None:
        return False
    state = from_cluster(before)
    for action in appends:
        state = step(Constants(), state, action)
    return state == from_cluster(after) and all(
        server.log[: server.commit_index] == state.log[: server.commit_index]
        and server.machine in (None, apply_entries(Machine(), state.log[: server.commit_index]))
        for server in after.servers
    )
