"""Checks that every step of a model of ``telegraft.spec.raft`` refines the proved protocol.

The protocol remembers every vote and acknowledgement, so making it a part of the model's state would multiply the
states. Instead, each state keeps the protocol state of the first path that reached it. Every step is checked, including
those that leave the bounds, but not after every history.
"""

from collections import deque
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import cast

from linearizability.verdict import Verdict
from telegraft.model_checks.explorer.explore import compile_specification
from telegraft.model_checks.explorer.transitions.transition_system import Key
from telegraft.model_checks.proof.refinement import LeavesProtocol, Refinement, ServerStep
from telegraft.spec import raft
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.prefix import prefix_steps
from telegraft.spec.raft.server_actions import apply_action
from telegraft.spec.raft.state import Action, Server, State


@dataclass(frozen=True)
class ModelResult:
    states: int
    steps: int
    taken: Mapping[str, int]  # actions of the protocol, by name
    problem: str = ""  # why the last of ``actions`` leaves the protocol
    actions: tuple[Action, ...] = ()  # the model's prefix, then a shortest path

    @property
    def verdict(self) -> Verdict:
        if self.problem:
            return Verdict.INVALID
        return Verdict.VALID if self.taken else Verdict.UNKNOWN


class Histories:
    """The protocol states of one model. Few of them differ, so equal ones are shared and their steps are cached."""

    def __init__(self, constants: Constants) -> None:
        self.initial = Refinement(constants)
        self._shared: dict[Hashable, Refinement] = {}
        self._cached_follow = cache(self._follow)

    def after(self, history: Refinement, state: State, action: Action) -> Refinement:
        """Return the protocol state after an action of the model. Raises ``LeavesProtocol``."""
        if not action.server:  # the protocol has no network
            return history
        return self._cached_follow(history, state.servers[action.server - 1], action, len(state.history.committed))

    def _follow(self, history: Refinement, server: Server, action: Action, committed: int) -> Refinement:
        outcome = apply_action(history.constants, action.server, server, action, committed)
        result = history.copy()
        result.follow(ServerStep(server, action, outcome))
        return self._shared.setdefault(result.key(), result)


def check_model(constants: Constants) -> ModelResult:
    """Follow the steps of a model in breadth-first order, until one leaves the protocol."""
    histories = Histories(constants._replace(standing=()))  # in a prefix, any server may campaign
    history = histories.initial
    taken = history.taken

    prefix: list[Action] = []
    for before, action, _ in prefix_steps(constants):
        prefix.append(action)
        try:
            history = histories.after(history, before, action)
        except LeavesProtocol as problem:
            return ModelResult(0, len(prefix), taken, str(problem), tuple(prefix))

    system = compile_specification(raft, constants)
    parents: dict[Key, tuple[Key, Action] | None] = dict.fromkeys(system.initial())
    queue = deque((key, history) for key in parents)
    steps = len(prefix)
    while queue:
        key, history = queue.popleft()
        state = cast("State", system.decode(key))
        for successor in system.steps(key):
            action = cast("Action", successor.action)
            steps += 1
            try:
                next_history = histories.after(history, state, action)
            except LeavesProtocol as problem:
                return ModelResult(len(parents), steps, taken, str(problem), (*prefix, *_path(parents, key), action))
            if successor.key is not None and successor.key not in parents:
                parents[successor.key] = (key, action)
                queue.append((successor.key, next_history))
    return ModelResult(len(parents), steps, taken)


def _path(parents: Mapping[Key, tuple[Key, Action] | None], key: Key) -> list[Action]:
    actions = []
    while (parent := parents[key]) is not None:
        key, action = parent
        actions.append(action)
    return actions[::-1]
