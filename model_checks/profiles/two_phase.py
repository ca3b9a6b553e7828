"""Specification of two-phase commit, used to test the model checker against known state counts.

Each resource manager either prepares or aborts. The transaction manager commits once all have prepared, or aborts at
any earlier time. Messages are never lost or removed from the network. Other checkers find 288, 8,832 and 296,448 states
for 3, 5 and 7 managers.

Source: J. Gray, L. Lamport, Consensus on Transaction Commit, ACM TODS 31(1), 2006; names as in its TwoPhase module.
"""

from collections.abc import Iterator, Sequence
from itertools import permutations as orders
from typing import Any, NamedTuple

from telegraft.spec.language import Always, Disabled, Group, Property, Sometimes

_SAVED_AS = "model_checks.models.two_phase"
"""The label of this specification in saved paths."""

WORKING = "working"
PREPARED = "prepared"
COMMITTED = "committed"
ABORTED = "aborted"
INIT = "init"


class Constants(NamedTuple):
    managers: int = 3


class Message(NamedTuple):
    kind: str  # Prepared, Commit or Abort
    manager: int = 0  # the manager that is prepared; 0 in messages of the transaction manager


COMMIT = Message("Commit")
ABORT = Message("Abort")


class State(NamedTuple):
    rm_state: tuple[str, ...]  # of resource manager 1 first
    tm_state: str
    tm_prepared: frozenset[int]  # the managers that the transaction manager knows to be prepared
    messages: frozenset[Message]


class Action(NamedTuple):
    name: str
    manager: int = 0


TM_ACTIONS = ("TMCommit", "TMAbort")
RM_ACTIONS = ("RMPrepare", "RMChooseToAbort")
RECEIVE_ACTIONS = ("TMRcvPrepared", "RMRcvCommitMsg", "RMRcvAbortMsg")


def initial(c: Constants) -> Iterator[State]:
    yield State((WORKING,) * c.managers, INIT, frozenset(), frozenset())


def actions(c: Constants, state: State) -> Iterator[Action]:
    for action in possible(c):
        try:
            step(c, state, action)
        except Disabled:
            continue
        yield action


def possible(c: Constants) -> Iterator[Action]:
    for name in TM_ACTIONS:
        yield Action(name)
    for manager in range(1, c.managers + 1):
        for name in (*RM_ACTIONS, *RECEIVE_ACTIONS):
            yield Action(name, manager)


def step(c: Constants, state: State, action: Action) -> State:
    if action.name in TM_ACTIONS:
        return decide(c, state, action)
    return manager_step(state, action)


def decide(c: Constants, state: State, action: Action) -> State:
    if state.tm_state != INIT:
        raise Disabled("the transaction manager decides once")
    if action.name == "TMAbort":
        return state._replace(tm_state=ABORTED, messages=state.messages | {ABORT})
    if len(state.tm_prepared) < c.managers:
        raise Disabled("a commit needs all resource managers to be prepared")
    return state._replace(tm_state=COMMITTED, messages=state.messages | {COMMIT})


def manager_step(state: State, action: Action) -> State:
    manager = action.manager
    prepared = Message("Prepared", manager)
    if action.name in RM_ACTIONS and state.rm_state[manager - 1] != WORKING:
        raise Disabled("a resource manager decides only while it is working")
    if action.name == "RMPrepare":
        return with_rm_state(state, manager, PREPARED)._replace(messages=state.messages | {prepared})
    if action.name == "RMChooseToAbort":
        return with_rm_state(state, manager, ABORTED)
    if action.name == "TMRcvPrepared":
        if state.tm_state != INIT:
            raise Disabled("the transaction manager listens only until it has decided")
        if prepared not in state.messages:
            raise Disabled("only a message that was sent arrives")
        return state._replace(tm_prepared=state.tm_prepared | {manager})
    order, end = (COMMIT, COMMITTED) if action.name == "RMRcvCommitMsg" else (ABORT, ABORTED)
    if order not in state.messages:
        raise Disabled("only a message that was sent arrives")
    return with_rm_state(state, manager, end)


def with_rm_state(state: State, manager: int, what: str) -> State:
    return state._replace(rm_state=(*state.rm_state[: manager - 1], what, *state.rm_state[manager:]))


def properties(c: Constants) -> Sequence[Property]:
    return (
        Always("Consistent", "TCConsistent of the TCommit module", consistent),
        Sometimes("all commit", "section 3", all_commit),
        Sometimes("all abort", "section 3", all_abort),
    )


def consistent(c: Constants, state: State) -> bool:
    return not (COMMITTED in state.rm_state and ABORTED in state.rm_state)


def all_commit(c: Constants, state: State) -> bool:
    return set(state.rm_state) == {COMMITTED}


def all_abort(c: Constants, state: State) -> bool:
    return set(state.rm_state) == {ABORTED}


def within(c: Constants, state: State) -> str | None:
    return None


def action_names(c: Constants) -> Sequence[str]:
    return (*TM_ACTIONS, *RM_ACTIONS, *RECEIVE_ACTIONS)


# Grouped: one part per resource manager and one for the transaction manager, each with the messages it sent


class Manager(NamedTuple):
    state: str
    sent_prepared: bool


class Coordinator(NamedTuple):
    state: str
    prepared: frozenset[int]
    sent: frozenset[Message]


def split(c: Constants, state: State) -> tuple[Any, ...]:
    managers = tuple(
        Manager(what, Message("Prepared", manager) in state.messages) for manager, what in enumerate(state.rm_state, 1)
    )
    return (*managers, Coordinator(state.tm_state, state.tm_prepared, state.messages & {COMMIT, ABORT}))


def join(c: Constants, parts: tuple[Any, ...]) -> State:
    *managers, coordinator = parts
    sent = {Message("Prepared", manager) for manager, part in enumerate(managers, 1) if part.sent_prepared}
    return State(
        tuple(part.state for part in managers), coordinator.state, coordinator.prepared, coordinator.sent | sent
    )


def groups(c: Constants) -> Sequence[Group]:
    alone = [Group("resource manager", (k,)) for k in range(c.managers)]
    both = [Group("both", (k, c.managers)) for k in range(c.managers)]
    return (*alone, *both, Group("transaction manager", (c.managers,)))


def group_steps(c: Constants, group: Group, parts: tuple[Any, ...]) -> Iterator[tuple[Action, tuple[Any, ...]]]:
    """Yield the group's steps by placing its parts in an otherwise initial state and calling ``step``."""
    state = split(c, next(initial(c)))
    here = dict(zip(group.parts, parts, strict=True))
    full_state = join(c, tuple(here.get(k, part) for k, part in enumerate(state)))
    names = {
        "resource manager": RM_ACTIONS,
        "transaction manager": TM_ACTIONS,
        "both": RECEIVE_ACTIONS,
    }[group.name]
    manager = 0 if group.name == "transaction manager" else group.parts[0] + 1
    for name in names:
        action = Action(name, manager)
        try:
            after = split(c, step(c, full_state, action))
        except Disabled:
            continue
        yield action, tuple(after[k] for k in group.parts)


def part_within(c: Constants, position: int, part: Any) -> str | None:
    return None


# Symmetric: resource managers are interchangeable


def permutations(c: Constants) -> Iterator[tuple[int, ...]]:
    """Yield each permutation as the new numbers of the resource managers, starting with the identity."""
    return orders(range(1, c.managers + 1))


def permute(c: Constants, permutation: tuple[int, ...], state: State) -> State:
    moved = dict(permute_part(c, permutation, k, part) for k, part in enumerate(split(c, state)))
    return join(c, tuple(moved[k] for k in range(c.managers + 1)))


def permute_part(c: Constants, permutation: tuple[int, ...], position: int, part: Any) -> tuple[int, Any]:
    if position < c.managers:
        return permutation[position] - 1, part
    return position, part._replace(prepared=frozenset(permutation[manager - 1] for manager in part.prepared))
