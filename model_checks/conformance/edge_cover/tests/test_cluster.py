"""``copy_core`` returns an independent copy that behaves like the original."""

import copy

import pytest

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Persisted, Propose, Tick
from telegraft.model_checks.conformance.edge_cover.cluster import copy_core
from telegraft.model_checks.conformance.edge_cover.driver import cover
from telegraft.model_checks.conformance.edge_cover.models import MODELS, build_graph


def leader() -> Core:
    """That of a cluster of two, out of a model, with entries in flight."""
    reached = cover(build_graph(MODELS["replication"].constants))
    cores = [node.core for clusters in reached.clusters.values() for each in clusters for node in each.nodes]
    return max((core for core in cores if core.leader is not None), key=lambda core: core.log.last_index)


def test_a_copy_is_independent() -> None:
    core = leader()
    before, copied = core.statistics(), copy_core(core)
    assert copied.statistics() == before
    for event in (Propose(((7, b"x"),)), Tick(0), Tick(0), Tick(0), Persisted(1)):
        copied.step(event)
    assert copied.leader is None or copied.log.last_index > core.log.last_index
    assert core.statistics() == before


@pytest.mark.long
def test_a_copy_does_what_the_original_does() -> None:
    """As a copy of everything does (``copy.deepcopy``, which is slower)."""
    core = leader()
    quick, slow = copy_core(core), copy.deepcopy(core)
    for event in (Tick(0), Propose(((7, b"x"),)), Tick(0), Persisted(1), Tick(0)):
        assert quick.step(event) == slow.step(event)
        assert quick.statistics() == slow.statistics()
