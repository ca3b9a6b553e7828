"""Raft, to be read and to be run: everything that may happen in a small cluster, as one function from state to state.

Begin here
----------
Five functions say what Raft is: the state in which a cluster begins (``initial``), the actions that may happen next
(``actions``), the state after an action (``step``), the properties that must hold (``properties``), and how far a model
reaches (``within``). Try them:

    >>> from spec import raft
    >>> from spec.raft.constants import Constants
    >>> constants = Constants(servers=3)
    >>> (state,) = raft.initial(constants)
    >>> raft.actions(constants, state)
    [Timeout(1), Timeout(2), Timeout(3)]
    >>> state = raft.step(constants, state, raft.actions(constants, state)[0])
    >>> [server.role for server in state.servers]
    ['Candidate', 'Follower', 'Follower']

Theory of operation
-------------------
A state holds the servers, the messages under way, and a history (``spec.raft.state``). An action concerns one server
(``spec.raft.server``, made of the rules in ``spec.raft.rules``) or the network (``spec.raft.network``). It has the name
that raft.tla gives it, and its arguments say everything that is left to chance, such as which message arrives.
``spec.raft.constants`` has a flag for each feature.
"""

from __future__ import annotations

from collections.abc import Sequence

from spec.language import Property
from spec.raft.cluster import counted, server_step
from spec.raft.constants import Constants
from spec.raft.correctness_properties import PROPERTIES
from spec.raft.decomposition import (
    absent_action_names,
    action_names,
    group_steps,
    groups,
    join,
    part_within,
    permutations,
    permute,
    permute_part,
    split,
)
from spec.raft.network import network_step
from spec.raft.server import new_server
from spec.raft.state import Action, History, State
from spec.raft.step_builder import require

__all__ = [
    "initial",
    "actions",
    "step",
    "properties",
    "within",
    # What makes the specification fast to explore: see ``spec.raft.decomposition``.
    "absent_action_names",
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


def initial(constants: Constants) -> list[State]:
    """The one state in which a cluster begins: all servers are followers, and nothing has happened."""
    clocks = (0,) * constants.servers if constants.features.leases else ()
    return [State((new_server(constants),) * constants.servers, (), History(clocks=clocks))]


def actions(constants: Constants, state: State) -> list[Action]:
    """Every action that may happen in this state."""
    parts = split(constants, state)
    return [
        action
        for group in groups(constants)
        for action, _ in group_steps(constants, group, tuple(parts[position] for position in group.parts))
    ]


def step(constants: Constants, state: State, action: Action) -> State:
    """The state after an action. Raises ``Disabled``, which names the guard that forbids it."""
    if not action.server:
        messages = network_step(constants, state.messages, action)
        return state._replace(messages=messages, history=counted(state.history, action))
    i = action.server
    require(1 <= i <= constants.servers, f"there is no server {i}")
    server, messages, history = server_step(constants, i, state.servers[i - 1], state.messages, state.history, action)
    return State((*state.servers[: i - 1], server, *state.servers[i:]), messages, history)


def properties(constants: Constants) -> Sequence[Property]:
    """The properties that must hold always, must be reached, or must happen at last; see
    ``spec.raft.correctness_properties``."""
    return [property_ for wanted, property_ in PROPERTIES if wanted(constants)]


def within(constants: Constants, state: State) -> str | None:
    """The name of a bound of the model that this state is beyond; None if it is within all of them."""
    bounds = (part_within(constants, position, part) for position, part in enumerate(split(constants, state)))
    return next((bound for bound in bounds if bound is not None), None)
