"""The graph built from state parts equals the one given by the specification's five functions."""

import pytest

from telegraft.model_checks.conformance.edge_cover.models import MODELS, TooLarge, build_graph, payloads
from telegraft.spec import raft
from telegraft.spec.raft.state import Action, State


@pytest.mark.long
@pytest.mark.parametrize("name", ["elections-of-3", "replication"])
def test_states_and_edges_are_those_of_the_five_functions(name: str) -> None:
    constants = MODELS[name].constants
    graph = build_graph(constants)
    (first,) = raft.initial(constants)
    numbers: dict[State, int] = {first: 0}
    todo = [first]
    edges = 0
    for state in todo:
        for action in raft.actions(constants, state):
            if action.name == "ClientRequest":  # the core is given bytes
                action = Action(action.name, action.server, payloads(action))
            after = raft.step(constants, state, action)
            if raft.within(constants, after) is None:
                edges += 1
                if numbers.setdefault(after, len(numbers)) == len(todo):
                    todo.append(after)
    assert [graph.state(s) for s in range(len(graph.keys))] == todo
    assert sum(map(len, graph.edges)) == edges


def test_a_path_leads_to_its_state() -> None:
    constants = MODELS["elections-of-3"].constants
    graph = build_graph(constants)
    (state,) = raft.initial(constants)
    for action in graph.path(len(graph.keys) - 1):
        state = raft.step(constants, state, action)
    assert state == graph.state(len(graph.keys) - 1)


def test_a_model_that_is_too_large_is_rejected() -> None:
    with pytest.raises(TooLarge, match="more than 100 states"):
        build_graph(MODELS["elections"].constants, max_states=100)
