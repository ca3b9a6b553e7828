"""Support for fast exploration of raft.tla: dead variables, state decomposition, and symmetry."""

from collections.abc import Iterator, Sequence
from itertools import permutations as orders
from typing import Any, NamedTuple

from telegraft.spec.language import Disabled, Group
from telegraft.spec.raft_tla.state_and_actions import (
    ACTION_NAMES,
    CANDIDATE,
    LEADER,
    NETWORK_ACTIONS,
    SERVER_ACTIONS,
    Action,
    AppendEntriesRequest,
    Constants,
    Entry,
    Message,
    Messages,
    Server,
    State,
    local_candidates,
    messaging_candidates,
    network_candidates,
    received,
)

# Bounds


def server_within(c: Constants, server: Server) -> str | None:
    if server.current_term > c.max_term:
        return "max_term"
    return "max_log" if len(server.log) > c.max_log else None


def messages_within(c: Constants, messages: Messages) -> str | None:
    if len(messages) > c.max_messages:
        return "max_messages"
    return "one of each message" if any(count > 1 for _, count in messages) else None


# Dead variables


def normal(state: State) -> State:
    """Return the state with its dead variables (those overwritten before they are next read) reset to initial values.

    Only a candidate reads ``votes_responded`` and ``votes_granted``, and only a leader reads ``next_index`` and
    ``match_index``; each resets them on taking that role. States that differ only in dead variables are therefore
    bisimilar, which the tests check over a whole state space.
    """
    return state._replace(servers=tuple(normal_server(server) for server in state.servers))


def normal_server(s: Server) -> Server:
    if s.state != CANDIDATE:
        s = s._replace(votes_responded=frozenset(), votes_granted=frozenset())
    if s.state != LEADER:
        s = s._replace(next_index=(1,) * len(s.next_index), match_index=(0,) * len(s.match_index))
    return s


# Parts: each server, and the bag. A group uses one server, the bag, or both


def split(c: Constants, state: State) -> tuple[Any, ...]:
    return (*state.servers, state.messages)


def join(c: Constants, parts: tuple[Any, ...]) -> State:
    return State(parts[:-1], parts[-1])


def groups(c: Constants) -> Sequence[Group]:
    bag = c.servers
    alone = [Group("server", (i,)) for i in range(c.servers)]
    with_network = [Group("server and network", (i, bag)) for i in range(c.servers)]
    return (*alone, *with_network, Group("network", (bag,)))


def group_steps(c: Constants, group: Group, parts: tuple[Any, ...]) -> Iterator[tuple[Action, tuple[Any, ...]]]:
    if group.name == "network":
        (messages,) = parts
        for action in network_candidates(messages):
            yield action, (NETWORK_ACTIONS[action.name](received(action), messages),)
        return
    i = group.parts[0] + 1
    server = parts[0]
    messages = parts[1] if len(parts) == 2 else ()
    candidates = local_candidates(c, i) if len(parts) == 1 else messaging_candidates(c, i, messages)
    for action in candidates:
        try:
            outcome = SERVER_ACTIONS[action.name](c, action, server, messages)
        except Disabled:
            continue
        yield action, outcome[: len(parts)]


def part_within(c: Constants, position: int, part: Any) -> str | None:
    return messages_within(c, part) if position == c.servers else server_within(c, part)


# Symmetry of servers and of values


class Permutation(NamedTuple):
    """The new id of each server and of each value, in order."""

    servers: tuple[int, ...]
    values: tuple[int, ...]


def permutations(c: Constants) -> Iterator[Permutation]:
    """Yield every pairing of a permutation of the servers with a permutation of the values, the identity first."""
    for servers in orders(range(1, c.servers + 1)):
        for values in orders(range(1, c.values + 1)):
            yield Permutation(servers, values)


def permute(c: Constants, p: Permutation, state: State) -> State:
    moved = dict(permute_part(c, p, k, part) for k, part in enumerate(split(c, state)))
    return join(c, tuple(moved[k] for k in range(c.servers + 1)))


def permute_part(c: Constants, p: Permutation, position: int, part: Any) -> tuple[int, Any]:
    if position == c.servers:
        return position, tuple(sorted((renamed_message(p, message), count) for message, count in part))
    return p.servers[position] - 1, renamed_server(p, part)


def renamed_log(p: Permutation, log: tuple[Entry, ...]) -> tuple[Entry, ...]:
    return tuple(Entry(entry.term, p.values[entry.value - 1]) for entry in log)


def renamed_message(p: Permutation, m: Message) -> Message:
    m = m._replace(msource=p.servers[m.msource - 1], mdest=p.servers[m.mdest - 1])
    return m._replace(mentries=renamed_log(p, m.mentries)) if isinstance(m, AppendEntriesRequest) else m


def renamed_server(p: Permutation, s: Server) -> Server:
    def renamed(ids: frozenset[int]) -> frozenset[int]:
        return frozenset(p.servers[k - 1] for k in ids)

    def moved(vector: tuple[int, ...]) -> tuple[int, ...]:
        return tuple(number for _, number in sorted(zip(p.servers, vector, strict=True)))

    return s._replace(
        voted_for=None if s.voted_for is None else p.servers[s.voted_for - 1],
        log=renamed_log(p, s.log),
        votes_responded=renamed(s.votes_responded),
        votes_granted=renamed(s.votes_granted),
        next_index=moved(s.next_index),
        match_index=moved(s.match_index),
    )


def action_names(c: Constants) -> Sequence[str]:
    return ACTION_NAMES
