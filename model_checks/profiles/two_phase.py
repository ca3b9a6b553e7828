"""Two-phase commit: resource managers agree to commit a transaction, or to abort it.

Theory of operation
-------------------
Every resource manager prepares and says so, or aborts by itself. The transaction manager commits once all have told it
that they are prepared, or aborts at any time before, and tells all of them. Messages are never lost and never removed
from the network.

The model has nothing to do with Raft. The numbers of its states are known from other checkers (288, 8,832 and 296,448
with 3, 5 and 7 managers), so it tests ours.

Source: J. Gray, L. Lamport, Consensus on Transaction Commit, ACM TODS 31(1), 2006; names as in its TwoPhase module.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import permutations as orders
from typing import Any, NamedTuple

from spec.language import Always, Disabled, Group, Property, Sometimes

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


OF_THE_TRANSACTION_MANAGER = ("TMCommit", "TMAbort")
OF_A_RESOURCE_MANAGER = ("RMPrepare", "RMChooseToAbort")
BETWEEN_THEM = ("TMRcvPrepared", "RMRcvCommitMsg", "RMRcvAbortMsg")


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
    for name in OF_THE_TRANSACTION_MANAGER:
        yield Action(name)
    for manager in range(1, c.managers + 1):
        for name in (*OF_A_RESOURCE_MANAGER, *BETWEEN_THEM):
            yield Action(name, manager)


def step(c: Constants, state: State, action: Action) -> State:
    if action.name in OF_THE_TRANSACTION_MANAGER:
        return decide(c, state, action)
    return attend(state, action)


def decide(c: Constants, state: State, action: Action) -> State:
    if state.tm_state != INIT:
        raise Disabled("the transaction manager decides once")
    if action.name == "TMAbort":
        return state._replace(tm_state=ABORTED, messages=state.messages | {ABORT})
    if len(state.tm_prepared) < c.managers:
        raise Disabled("a commit needs all resource managers to be prepared")
    return state._replace(tm_state=COMMITTED, messages=state.messages | {COMMIT})


def attend(state: State, action: Action) -> State:
    manager = action.manager
    prepared = Message("Prepared", manager)
    if action.name in OF_A_RESOURCE_MANAGER and state.rm_state[manager - 1] != WORKING:
        raise Disabled("a resource manager decides only while it is working")
    if action.name == "RMPrepare":
        return becomes(state, manager, PREPARED)._replace(messages=state.messages | {prepared})
    if action.name == "RMChooseToAbort":
        return becomes(state, manager, ABORTED)
    if action.name == "TMRcvPrepared":
        if state.tm_state != INIT:
            raise Disabled("the transaction manager listens only until it has decided")
        if prepared not in state.messages:
            raise Disabled("only a message that was sent arrives")
        return state._replace(tm_prepared=state.tm_prepared | {manager})
    order, end = (COMMIT, COMMITTED) if action.name == "RMRcvCommitMsg" else (ABORT, ABORTED)
    if order not in state.messages:
        raise Disabled("only a message that was sent arrives")
    return becomes(state, manager, end)


def becomes(state: State, manager: int, what: str) -> State:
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
    return (*OF_THE_TRANSACTION_MANAGER, *OF_A_RESOURCE_MANAGER, *BETWEEN_THEM)


# In parts: each resource manager with what it said, then the transaction manager with what it heard and said


class Manager(NamedTuple):
    state: str
    said_prepared: bool


class Coordinator(NamedTuple):
    state: str
    prepared: frozenset[int]
    said: frozenset[Message]


def split(c: Constants, state: State) -> tuple[Any, ...]:
    managers = tuple(
        Manager(what, Message("Prepared", manager) in state.messages) for manager, what in enumerate(state.rm_state, 1)
    )
    return (*managers, Coordinator(state.tm_state, state.tm_prepared, state.messages & {COMMIT, ABORT}))


def join(c: Constants, parts: tuple[Any, ...]) -> State:
    *managers, coordinator = parts
    said = {Message("Prepared", manager) for manager, part in enumerate(managers, 1) if part.said_prepared}
    return State(
        tuple(part.state for part in managers), coordinator.state, coordinator.prepared, coordinator.said | said
    )


def groups(c: Constants) -> Sequence[Group]:
    alone = [Group("resource manager", (k,)) for k in range(c.managers)]
    both = [Group("both", (k, c.managers)) for k in range(c.managers)]
    return (*alone, *both, Group("transaction manager", (c.managers,)))


def group_steps(c: Constants, group: Group, parts: tuple[Any, ...]) -> Iterator[tuple[Action, tuple[Any, ...]]]:
    """The parts are put into an otherwise initial state, and the five functions do the rest."""
    state = split(c, next(initial(c)))
    here = dict(zip(group.parts, parts, strict=True))
    whole = join(c, tuple(here.get(k, part) for k, part in enumerate(state)))
    names = {
        "resource manager": OF_A_RESOURCE_MANAGER,
        "transaction manager": OF_THE_TRANSACTION_MANAGER,
        "both": BETWEEN_THEM,
    }[group.name]
    manager = 0 if group.name == "transaction manager" else group.parts[0] + 1
    for name in names:
        action = Action(name, manager)
        try:
            after = split(c, step(c, whole, action))
        except Disabled:
            continue
        yield action, tuple(after[k] for k in group.parts)


def part_within(c: Constants, position: int, part: Any) -> str | None:
    return None


# Resource managers are alike


def permutations(c: Constants) -> Iterator[tuple[int, ...]]:
    """The new number of each resource manager; the identity is the first."""
    return orders(range(1, c.managers + 1))


def permute(c: Constants, permutation: tuple[int, ...], state: State) -> State:
    moved = dict(permute_part(c, permutation, k, part) for k, part in enumerate(split(c, state)))
    return join(c, tuple(moved[k] for k in range(c.managers + 1)))


def permute_part(c: Constants, permutation: tuple[int, ...], position: int, part: Any) -> tuple[int, Any]:
    if position < c.managers:
        return permutation[position] - 1, part
    return position, part._replace(prepared=frozenset(permutation[manager - 1] for manager in part.prepared))
