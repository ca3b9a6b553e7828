"""Diego Ongaro's ``raft.tla``, translated to Python action by action.

This module has the five functions of a specification (``telegraft.spec.language``). The variables and actions are in
``state_and_actions``, and support for fast exploration in ``state_space_reduction``.

The network is a bag: messages may arrive in any order, twice (``DuplicateMessage``) or never (``DropMessage``). A
server requests its own vote like any other, and the first term is 1.

Names follow raft.tla, with variables in snake_case. The history variables ``elections``, ``allLogs``, ``voterLog`` and
``mlog`` are omitted: no action reads them, and with them no two paths would reach the same state.

``Constants`` bound the infinite state space by term, log length and distinct messages; no message may be in the bag
twice. ``monotonic_commit`` is the only deviation from the original; see ``state_and_actions.acknowledge_entries``.

Source: D. Ongaro, raft.tla (2014), https://github.com/ongardie/raft.tla; section numbers refer to his dissertation.
"""

from collections.abc import Iterator, Sequence

from telegraft.spec.language import Disabled, EachPair, EachServer, Property, Sometimes
from telegraft.spec.raft_tla.state_and_actions import (
    FOLLOWER,
    LEADER,
    NETWORK_ACTIONS,
    NIL,
    SERVER_ACTIONS,
    Action,
    Constants,
    Server,
    State,
    candidate_actions,
    received,
)
from telegraft.spec.raft_tla.state_space_reduction import (
    action_names,
    group_steps,
    groups,
    join,
    messages_within,
    part_within,
    permutations,
    permute,
    permute_part,
    server_within,
    split,
)

__all__ = [
    "initial",
    "actions",
    "step",
    "properties",
    "within",
    "Constants",
    # Support for fast exploration: see ``state_space_reduction``.
    "action_names",
    "group_steps",
    "groups",
    "join",
    "part_within",
    "permutations",
    "permute",
    "permute_part",
    "split",
]


def initial(c: Constants) -> Iterator[State]:
    server = Server(
        current_term=1,
        state=FOLLOWER,
        voted_for=NIL,
        log=(),
        commit_index=0,
        votes_responded=frozenset(),
        votes_granted=frozenset(),
        next_index=(1,) * c.servers,
        match_index=(0,) * c.servers,
    )
    yield State(servers=(server,) * c.servers, messages=())


def actions(c: Constants, state: State) -> Iterator[Action]:
    for action in candidate_actions(c, state):
        try:
            step(c, state, action)
        except Disabled:
            continue
        yield action


def step(c: Constants, state: State, a: Action) -> State:
    if a.message is not None and a.message not in dict(state.messages):
        raise Disabled("there is no such message")
    if a.name in NETWORK_ACTIONS:
        return state._replace(messages=NETWORK_ACTIONS[a.name](received(a), state.messages))
    server, messages = SERVER_ACTIONS[a.name](c, a, state.servers[a.server - 1], state.messages)
    return State((*state.servers[: a.server - 1], server, *state.servers[a.server :]), messages)


def properties(c: Constants) -> Sequence[Property]:
    return (
        EachServer("CommittedIsInTheLog", "raft.tla, AdvanceCommitIndex: 1..Len(log[i])", committed_is_in_the_log),
        EachPair("ElectionSafety", "section 3.2, figure 3.2", election_safety),
        EachPair("LogMatching", "section 3.2, figure 3.2", log_matching),
        EachPair("StateMachineSafety", "section 3.2, figure 3.2", state_machine_safety),
        Sometimes("a leader is elected", "section 3.4", a_leader_is_elected),
    )


def within(c: Constants, state: State) -> str | None:
    for server in state.servers:
        if bound := server_within(c, server):
            return bound
    return messages_within(c, state.messages)


# What must hold


def committed_is_in_the_log(c: Constants, i: int, s: Server) -> bool:
    return s.commit_index <= len(s.log)


def election_safety(c: Constants, i: int, s: Server, j: int, t: Server) -> bool:
    return not (s.state == t.state == LEADER and s.current_term == t.current_term)


def log_matching(c: Constants, i: int, s: Server, j: int, t: Server) -> bool:
    """Two logs are identical up to the last index at which their entries have the same term."""
    same = max((k for k, (a, b) in enumerate(zip(s.log, t.log, strict=False), 1) if a.term == b.term), default=0)
    return s.log[:same] == t.log[:same]


def state_machine_safety(c: Constants, i: int, s: Server, j: int, t: Server) -> bool:
    both = min(s.commit_index, t.commit_index)
    return s.log[:both] == t.log[:both]


def a_leader_is_elected(c: Constants, state: State) -> bool:
    return any(server.state == LEADER for server in state.servers)
