"""Raft with a server that forgets durable state, and the fence that keeps the cluster safe.

This specification extends ``spec.raft``: every other step is one of that specification. A server *forgets* its vote,
any number of terms and any suffix of its log, and knows that it may have. It is then *fenced*:

1. It ignores all messages, and asks every other server for its term and the end of its log. A quorum would not do: a
   candidate outside of it may hold the forgotten vote.
2. It *rejoins* in a term above all answers. It has never voted there, and it now rejects every leader that it may have
   promised to reject. The current leader steps down, and with it goes its record of the forgotten entries.
3. It follows leaders, but does not stand. Each entry that it has helped to commit was in the log of a server that
   answered, so it votes only for logs that are as up-to-date as the best answer, the *floor*.
4. The fence is *lifted* once its own log is as up-to-date as the floor.

Membership is fixed here. See also protocol-aware recovery (Alagappan et al., FAST 2018).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from spec import raft
from spec.language import Always, Property, Sometimes, no_violations
from spec.raft import correctness_properties as safety
from spec.raft.constants import Constants, describe_bounds
from spec.raft.rules import last_term
from spec.raft.state import NOBODY, Action, Id, RequestVoteRequest, Server
from spec.raft.state import State as Cluster
from spec.raft.step_builder import require

__all__ = ["actions", "describe_bounds", "initial", "properties", "step", "within"]

FIXED_BY_PROFILE = raft.FIXED_BY_PROFILE

FORGETFUL: Id = 2
"""The server that forgets, once per behavior."""

INTACT = "Intact"
ASKING = "Asking"
REJOINED = "Rejoined"
LIFTED = "Lifted"

Position: TypeAlias = tuple[int, int]
"""The last term and the length of a log. The greater position is the more up-to-date (paper 5.4.1)."""


class Fence(NamedTuple):
    phase: str = INTACT
    answered: tuple[Id, ...] = ()
    term: int = 0  # the highest among the answers
    floor: Position = (0, 0)


class State(NamedTuple):
    cluster: Cluster
    fence: Fence = Fence()


# --- rules -----------------------------------------------------------------------------------------------------------


def has_all_answers(constants: Constants, fence: Fence) -> bool:
    return len(fence.answered) == constants.servers - 1


def rejoining_term(own_term: int, fence: Fence) -> int:
    return max(own_term, fence.term) + 1


def may_stand(fence: Fence) -> bool:
    return fence.phase in (INTACT, LIFTED)


def ignores(fence: Fence, message: object) -> bool:
    if fence.phase == REJOINED and isinstance(message, RequestVoteRequest):
        return (message.last_log_term, message.last_log_index) < fence.floor
    return fence.phase == ASKING


def may_lift(server: Server, fence: Fence) -> bool:
    return position(server) >= fence.floor


def position(server: Server) -> Position:
    return last_term(server.log), len(server.log)


# --- steps -----------------------------------------------------------------------------------------------------------


def initial(constants: Constants) -> list[State]:
    return [State(cluster) for cluster in raft.initial(constants)]


def actions(constants: Constants, state: State) -> list[Action]:
    ordinary = [action for action in raft.actions(constants, state.cluster) if _passes(state.fence, action)]
    return [*ordinary, *_fence_actions(constants, state)]


def _passes(fence: Fence, action: Action) -> bool:
    """Return whether the fence allows an action of ``spec.raft``. An ignored message stays in the network."""
    if action.server != FORGETFUL:
        return True
    if action.name == "Timeout":
        return may_stand(fence)
    return action.name != "Receive" or not ignores(fence, action.arguments[0])


def _fence_actions(constants: Constants, state: State) -> Iterator[Action]:
    server = state.cluster.servers[FORGETFUL - 1]
    fence = state.fence
    if fence.phase == INTACT:
        for length in range(len(server.log) + 1):
            lowest_term = max(last_term(server.log[:length]), constants.initial_term)
            for term in range(lowest_term, server.current_term + 1):
                yield Action("Forget", FORGETFUL, (term, length))
    elif fence.phase == ASKING:
        for j in range(1, constants.servers + 1):
            if j not in (FORGETFUL, *fence.answered):
                yield Action("Answer", j)
        if has_all_answers(constants, fence):
            yield Action("Rejoin", FORGETFUL)
    elif fence.phase == REJOINED and may_lift(server, fence):
        yield Action("Lift", FORGETFUL)


def step(constants: Constants, state: State, action: Action) -> State:
    cluster, fence = state
    if action.name not in ("Forget", "Answer", "Rejoin", "Lift"):
        require(_passes(fence, action), "the server is fenced")
        return State(raft.step(constants, cluster, action), fence)

    require(action in _fence_actions(constants, state), "the fence does not allow this step now")
    server = cluster.servers[action.server - 1]
    match action:
        case Action("Forget", _, (int(term), int(length))):
            return State(_replaced(cluster, Server(term, NOBODY, server.log[:length])), Fence(ASKING))
        case Action("Answer", j):
            answered = tuple(sorted((*fence.answered, j)))
            floor = max(fence.floor, position(server))
            return State(cluster, Fence(ASKING, answered, max(fence.term, server.current_term), floor))
        case Action("Rejoin"):
            rejoined = Server(rejoining_term(server.current_term, fence), NOBODY, server.log)
            return State(_replaced(cluster, rejoined), Fence(REJOINED, floor=fence.floor))
        case _:
            return State(cluster, Fence(LIFTED))


def _replaced(cluster: Cluster, server: Server) -> Cluster:
    return cluster._replace(servers=(*cluster.servers[: FORGETFUL - 1], server, *cluster.servers[FORGETFUL:]))


def within(constants: Constants, state: State) -> str | None:
    return raft.within(constants, state.cluster)


# --- properties ------------------------------------------------------------------------------------------------------


def _of_cluster(holds: Callable[[Constants, Cluster], bool]) -> Callable[..., bool]:
    def problems(constants: Constants, state: State) -> Iterator[str]:
        yield from holds.problems(constants, state.cluster)  # type: ignore[attr-defined]

    problems.__doc__ = holds.__doc__
    return no_violations(problems)


@no_violations
def repaired_when_lifted(constants: Constants, state: State) -> Iterator[str]:
    """Whenever no server is fenced, every committed entry is on the disks of a quorum."""
    if state.fence.phase in (INTACT, LIFTED):
        yield from safety.committed_is_durable.problems(constants, state.cluster)  # type: ignore[attr-defined]


def committed_entry_forgotten(constants: Constants, state: State) -> bool:
    return not safety.committed_is_durable(constants, state.cluster)


def fenced_server_votes(constants: Constants, state: State) -> bool:
    return state.fence.phase == REJOINED and state.cluster.servers[FORGETFUL - 1].voted_for != NOBODY


def fence_lifted(constants: Constants, state: State) -> bool:
    return state.fence.phase == LIFTED


SITUATIONS = {
    "committed entry forgotten": committed_entry_forgotten,
    "fenced server votes": fenced_server_votes,
    "fence lifted": fence_lifted,
}


def properties(constants: Constants) -> Sequence[Property]:
    return [
        Always("election safety", "paper figure 3", _of_cluster(safety.election_safety)),
        Always("leader completeness", "paper figure 3", _of_cluster(safety.leader_completeness)),
        Always("state machine safety", "paper figure 3", _of_cluster(safety.state_machine_safety)),
        Always("committed is durable", "paper 5.4.3", repaired_when_lifted),
        *(Sometimes(name, "spec.raft.fencing", SITUATIONS[name]) for name in constants.reaches),
    ]
