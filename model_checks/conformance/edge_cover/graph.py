"""The whole state graph of a model of the specification: every state within its bounds, and every edge between them.

Theory of operation
-------------------
A plain breadth-first walk over the states that the model checker has compiled
(``model_checks.explorer.compiled_steps``).

A core takes other requests than ``spec.raft`` lists. Its clients ask for bytes: ``b"1"`` for the value 1. And its group
changes as the edge-cover model says, with learners, which ``spec.raft`` does not list by itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from model_checks.explorer.compiled_steps import GroupedSystem
from spec import raft
from spec.language import Disabled, Group
from spec.raft.cluster import server_step
from spec.raft.constants import Constants
from spec.raft.state import Action, Id, State

StateId: TypeAlias = int

Change: TypeAlias = tuple[tuple[Id, ...], tuple[Id, ...]]
"""Voters and learners."""


class TooLarge(Exception):
    """The model has more states than allowed."""


@dataclass(slots=True)
class Graph:
    """``edges[s]``: each action that is enabled in state ``s`` and stays within the bounds, with the state it leads to.
    Breadth-first order: state 0 is the initial one, and ``parents[s]`` is an edge of a shortest path to ``s``."""

    constants: Constants
    system: GroupedSystem
    keys: list[int]  # of the states, as the model checker encodes them
    edges: list[dict[Action, StateId]] = field(default_factory=list)
    parents: list[tuple[StateId, Action] | None] = field(default_factory=lambda: [None])
    cut: int = 0  # steps that lead out of the bounds

    def state(self, s: StateId) -> State:
        return self.system.decode(self.keys[s])  # type: ignore[return-value]

    def path(self, s: StateId) -> list[Action]:
        """The actions of a shortest path to a state."""
        actions: list[Action] = []
        while (parent := self.parents[s]) is not None:
            s, action = parent
            actions.append(action)
        return actions[::-1]


def walk(constants: Constants, changes: tuple[Change, ...] = (), max_states: int = 1_000_000) -> Graph:
    """The graph of a model in which these ``changes`` of the group may be requested. Raises ``TooLarge``."""
    system = GroupedSystem(RaftForCores(changes), constants)
    graph = Graph(constants, system, system.initial())
    index = {graph.keys[0]: 0}
    for s, key in enumerate(graph.keys):  # grows while it is read
        outgoing: dict[Action, StateId] = {}
        for step in system.steps(key):
            if step.key is None:
                graph.cut += 1
                continue
            action: Any = step.action
            t = outgoing[action] = index.setdefault(step.key, len(index))
            if t == len(graph.keys):
                if t == max_states:
                    raise TooLarge(f"more than {max_states:,} states")
                graph.keys.append(step.key)
                graph.parents.append((s, action))
        graph.edges.append(outgoing)
    return graph


class RaftForCores:
    """``spec.raft``, with the requests that a core can be given."""

    def __init__(self, changes: tuple[Change, ...]) -> None:
        self._changes = changes

    def __getattr__(self, name: str) -> Any:
        return getattr(raft, name)

    def group_steps(
        self, constants: Constants, group: Group, parts: tuple[Any, ...]
    ) -> Iterator[tuple[Action, tuple[Any, ...]]]:
        for action, after in raft.group_steps(constants, group, parts):
            if action.name == "ClientRequest":
                action = Action(action.name, action.server, payloads(action))
                server, messages, history = parts
                yield action, server_step(constants, action.server, server, messages, history, action)
            elif action.name != "Reconfigure":
                yield action, after
        if len(parts) == 3:  # a server, not the network alone
            i = group.parts[0] + 1
            server, messages, history = parts
            for change in self._changes:
                action = Action("Reconfigure", i, change)
                with suppress(Disabled):
                    yield action, server_step(constants, i, server, messages, history, action)


def payloads(action: Action) -> tuple[bytes, ...]:
    """The values of a ``ClientRequest`` as the bytes that a core is given."""
    return tuple(str(value).encode() for value in action.arguments)
