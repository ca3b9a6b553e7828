"""State decomposition and symmetry for fast model checking of ``spec/raft``. Not part of the protocol's definition.

A state splits into *parts*: each server, the network and the history. Actions split into *groups*, one per server and
one for the network. A group reads and writes only some parts, so a model checker can cache its steps by those parts
(``telegraft.model_checks.explorer.transitions.compiled_steps``). Renaming servers gives an equivalent state, unless the
model distinguishes them.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any

from telegraft.spec.language import Disabled, Group, orders_of
from telegraft.spec.raft.cluster_steps import candidates, count_action, server_step
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.network import canonical_order, network_step
from telegraft.spec.raft.state import (
    Action,
    AppendEntriesRequest,
    Committed,
    Configuration,
    History,
    Id,
    Image,
    InstallSnapshot,
    Message,
    Server,
    State,
)
from telegraft.spec.raft.step_builder import sort_held


def action_names(constants: Constants) -> Sequence[str]:
    """Return the names of this model's actions, whether or not they are ever taken."""
    return [name for name, is_present in _actions_present(constants).items() if is_present]


def absent_action_names(constants: Constants) -> Sequence[str]:
    """Return the names of the actions that are never enabled because these constants turn their feature off."""
    return [name for name, is_present in _actions_present(constants).items() if not is_present]


def _actions_present(constants: Constants) -> dict[str, bool]:
    features = constants.features
    return {
        "Timeout": True,
        "Receive": constants.servers > 1,
        "Disregard": features.pre_vote or features.leases,
        "Abandon": features.membership and constants.tracks_leader,
        "ClientRequest": constants.values > 0,
        "AppendEntries": constants.servers > 1,
        "SendSnapshot": features.snapshots and constants.servers > 1,
        "Transfer": features.transfer and constants.servers > 1,
        "Reconfigure": features.membership,
        "StepDown": features.check_quorum or features.membership,
        "ReadRequest": features.reads,
        "BeginRound": constants.has_rounds,
        "ServeReads": features.reads and features.membership,
        "LeaseRead": features.leases and constants.max_log > 0,
        "Restart": features.restarts,
        "Fsync": features.fsync,
        "Compact": features.snapshots,
        "Install": features.snapshots,
        "Store": features.chunks,
        "Acknowledge": features.chunks,
        "Forget": bool(constants.forgetful),
        "Reincarnate": bool(constants.forgetful),
        "Rebase": bool(constants.forgetful) and features.snapshots,
        "Tick": features.leases,
        "DropMessage": features.losses,
        "DuplicateMessage": features.duplicates,
    }


# --- parts and groups ------------------------------------------------------------------------------------------------


def split(constants: Constants, state: State) -> tuple[Any, ...]:
    """Split a state into its parts: each server, the network and the history."""
    return (*state.servers, state.messages, state.history)


def join(constants: Constants, parts: tuple[Any, ...]) -> State:
    return State(parts[:-2], parts[-2], parts[-1])


@lru_cache
def groups(constants: Constants) -> tuple[Group, ...]:
    n = constants.servers
    network = (Group("network", (n, n + 1)),) if constants.features.losses or constants.features.duplicates else ()
    return (*(Group(f"server {i}", (i - 1, n, n + 1)) for i in range(1, n + 1)), *network)


def group_steps(constants: Constants, group: Group, parts: tuple[Any, ...]) -> Iterable[tuple[Action, tuple[Any, ...]]]:
    """Yield every enabled action of one server or the network, with the resulting parts."""
    if len(parts) == 2:
        messages, history = parts
        for message in dict.fromkeys(messages):
            for name in ("DropMessage", "DuplicateMessage"):
                action = Action(name, 0, (message,))
                try:
                    yield action, (network_step(constants, messages, action), count_action(history, action))
                except Disabled:
                    continue
        return
    server, messages, history = parts
    i = group.parts[0] + 1
    for action in candidates(constants, i, server, messages, history):
        try:
            yield action, server_step(constants, i, server, messages, history, action)
        except Disabled:
            continue


def part_within(constants: Constants, position: int, part: Any) -> str | None:
    """Return the name of a model size limit that this server, network or history exceeds, or None."""
    if position < constants.servers:
        return _server_within(constants, part)
    if position == constants.servers:
        if len(part) > constants.max_messages:
            return "max_messages"
        if constants.max_copies < constants.max_messages and any(
            part.count(message) > constants.max_copies for message in part
        ):
            return "max_copies"
        return None
    counted = (
        (part.restarts, constants.max_restarts, "max_restarts"),
        (part.losses, constants.max_losses, "max_losses"),
        (part.requests, constants.max_requests, "max_requests"),
    )
    return next((bound for count, limit, bound in counted if count > limit), None)


def _server_within(constants: Constants, server: Server) -> str | None:
    if server.current_term > constants.max_term:
        return "max_term"
    if len(server.log) > constants.max_log:
        return "max_log"
    if len(server.disk) > constants.max_writes + 1:
        return "max_writes"
    if len(server.held) > constants.max_messages:
        return "max_messages"
    if server.round > constants.max_rounds:
        return "max_rounds"
    return None


# --- symmetry --------------------------------------------------------------------------------------------------------


def permutations(constants: Constants) -> Iterator[tuple[Id, ...]]:
    """Yield the model's symmetric renamings of servers; ``permutation[i - 1]`` is the new id of ``i``."""
    special = (
        frozenset(constants.configuration.voters),
        frozenset(constants.standing),
        *(frozenset({i}) for i in constants.forgetful),
        *(frozenset({i}) for i in constants.standing if constants.in_turn),
        *(frozenset({i}) for link in constants.links for i in link),
        *map(frozenset, constants.groups),
    )
    kinds = [tuple(i in names for names in special) for i in range(1, constants.servers + 1)]
    return orders_of(kinds)


def permute_part(constants: Constants, permutation: tuple[Id, ...], position: int, part: Any) -> tuple[int, Any]:
    """Return the new position and content of a state part after the server ids are permuted."""
    renaming = Renaming(permutation)
    if position < constants.servers:
        return permutation[position] - 1, renaming.server(part)
    if position == constants.servers:
        return position, renaming.messages(constants, part)
    return position, renaming.history(part)


def permute(constants: Constants, permutation: tuple[Id, ...], state: State) -> State:
    parts: list[Any] = [None] * (constants.servers + 2)
    for position, part in enumerate(split(constants, state)):
        to, renamed = permute_part(constants, permutation, position, part)
        parts[to] = renamed
    return join(constants, tuple(parts))


class Renaming:
    """Applies a permutation of server ids to every value that contains them."""

    def __init__(self, permutation: tuple[Id, ...]) -> None:
        self.permutation = permutation
        self.names = (0, *permutation)

    def ids(self, ids: tuple[Id, ...]) -> tuple[Id, ...]:
        return tuple(sorted(self.names[i] for i in ids))

    def by_server(self, numbers: tuple[int, ...]) -> tuple[int, ...]:
        renamed = list(numbers)
        for i, number in enumerate(numbers):
            renamed[self.permutation[i] - 1] = number
        return tuple(renamed)

    def log(self, log: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple(
            entry._replace(value=self.configuration(entry.value)) if isinstance(entry.value, Configuration) else entry
            for entry in log
        )

    def configuration(self, configuration: Configuration) -> Configuration:
        voters, outgoing, learners, incarnations = configuration  # forgetful servers are never renamed
        return Configuration(self.ids(voters), self.ids(outgoing), self.ids(learners), incarnations)

    def message(self, message: Message) -> Message:
        renamed = message._replace(source=self.names[message.source], dest=self.names[message.dest])
        if isinstance(renamed, AppendEntriesRequest):
            return renamed._replace(entries=self.log(renamed.entries))
        return self.snapshot(message) if isinstance(message, InstallSnapshot) else renamed

    def snapshot(self, message: InstallSnapshot) -> InstallSnapshot:
        names = self.names
        return message._replace(source=names[message.source], dest=names[message.dest], log=self.log(message.log))

    def messages(self, constants: Constants, messages: tuple[Message, ...]) -> tuple[Message, ...]:
        return canonical_order(constants, tuple(self.message(message) for message in messages))

    def server(self, server: Server) -> Server:
        names = self.names
        return server._replace(
            voted_for=names[server.voted_for],
            log=self.log(server.log),
            votes=self.ids(server.votes),
            leader=names[server.leader],
            next_index=self.by_server(server.next_index),
            match_index=self.by_server(server.match_index),
            acked=self.by_server(server.acked),
            disk=tuple(
                Image(image.current_term, names[image.voted_for], self.log(image.log), image.base_index)
                for image in server.disk
            ),
            held=sort_held(tuple((writes, self.message(message)) for writes, message in server.held)),
            receiving=None if server.receiving is None else self.snapshot(server.receiving),
        )

    def history(self, history: History) -> History:
        return history._replace(
            elections=tuple(sorted((term, self.names[leader]) for term, leader in history.elections)),
            committed=tuple(Committed(one.term, self.log((one.entry,))[0]) for one in history.committed),
            deciding=None if history.deciding is None else self.configuration(history.deciding),
            clocks=self.by_server(history.clocks),
            retired=tuple(one._replace(log=self.log(one.log)) for one in history.retired),
        )
