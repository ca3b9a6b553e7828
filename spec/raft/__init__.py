"""Executable specification of Raft: every behavior of a small cluster, as a function from state to state.

Start here. Five functions define Raft: the initial state (``initial``), the enabled actions (``actions``), the state
after an action (``step``), the properties that must hold (``properties``), and the bounds of a model (``within``):

    >>> from telegraft.spec import raft
    >>> from telegraft.spec.raft.constants import Constants
    >>> constants = Constants(servers=3)
    >>> (state,) = raft.initial(constants)
    >>> raft.actions(constants, state)
    [Timeout(1), Timeout(2), Timeout(3)]
    >>> state = raft.step(constants, state, raft.actions(constants, state)[0])
    >>> [server.role for server in state.servers]
    ['Candidate', 'Follower', 'Follower']

A state holds the servers, the messages in flight, and a history (``telegraft.spec.raft.state``). An action concerns one
server (``telegraft.spec.raft.server_actions``, built on ``telegraft.spec.raft.rules``) or the network
(``telegraft.spec.raft.network``). It has its raft.tla name, and its arguments hold every nondeterministic choice, such
as which message arrives. ``telegraft.spec.raft.constants`` has a flag for each feature.
"""

from collections.abc import Sequence

from telegraft.spec.language import Property
from telegraft.spec.raft.cluster_steps import cluster_step
from telegraft.spec.raft.constants import Constants, describe_bounds
from telegraft.spec.raft.correctness_properties import PROPERTIES
from telegraft.spec.raft.prefix import after_prefix, empty_cluster
from telegraft.spec.raft.situations import situations
from telegraft.spec.raft.state import Action, State
from telegraft.spec.raft.state_space_reduction import (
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

__all__ = [
    "initial",
    "actions",
    "step",
    "properties",
    "within",
    "describe_bounds",
    # What makes the specification fast to explore: see ``telegraft.spec.raft.state_space_reduction``.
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

FIXED_BY_PROFILE = ("reaches", "prefix", "links", "forgetful")
"""Constants that no option changes. A saved path takes them from its profile."""


def initial(constants: Constants) -> list[State]:
    """Return the only initial state: followers with empty logs or, in a directed model, the end of its prefix."""
    return [after_prefix(constants) if constants.prefix else empty_cluster(constants)]


def actions(constants: Constants, state: State) -> list[Action]:
    """Return every action that is enabled in this state."""
    parts = split(constants, state)
    return [
        action
        for group in groups(constants)
        for action, _ in group_steps(constants, group, tuple(parts[position] for position in group.parts))
    ]


def step(constants: Constants, state: State, action: Action) -> State:
    """Return the state after an action. Raise ``Disabled``, naming the guard, if the action is not enabled."""
    return cluster_step(constants, state, action)


def properties(constants: Constants) -> Sequence[Property]:
    """Return the model's safety and liveness properties, and the situations that it must reach."""
    required = [property_ for wanted, property_ in PROPERTIES if wanted(constants)]
    return [*required, *situations(constants)]


def within(constants: Constants, state: State) -> str | None:
    """Return the name of a bound that this state exceeds, or None."""
    bounds = (part_within(constants, position, part) for position, part in enumerate(split(constants, state)))
    return next((bound for bound in bounds if bound is not None), None)
