"""Nodes that do not act like one cluster get a warning."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.setup.service_cluster import ServiceCluster
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.tests.support import (
    VALID,
    beside,
    check_of,
    cluster_of,
    invalid,
    outcome,
    service,
    share_file,
)


@pytest.mark.parametrize(
    ("peer_bytes", "params", "warning"),
    [(0, {"nodes": 2}, " no-peer-traffic"), (1, {}, ""), (0, {"nodes": 1}, ""), (0, {"tiers": {"db": 1}}, "")],
)
def test_silent_peers_are_a_possible_cause(tmp_path, peer_bytes, params, warning):
    check = check_of(ServiceCluster, cluster_of(peer_bytes=lambda nodes: peer_bytes), service(tmp_path), **params)
    assert (outcome(check, VALID), outcome(check, invalid())) == ("valid", f"invalid{warning}")


@pytest.mark.parametrize(
    ("faults", "expected"), [((), "valid about-file"), (("kill",), "unknown leader-ambiguous about-file")]
)
def test_faults_prove_nothing_if_every_node_claims_to_lead(faults, expected):
    system = SimpleNamespace(model="register", warnings=["a typo"], do_all_nodes_lead=True)
    check = check_of(ServiceCluster, system=system)
    check.run.schedule = SimpleNamespace(faults=faults)
    assert outcome(check, VALID) == expected


def test_nodes_that_share_a_file_need_no_traffic(tmp_path):
    check = check_of(ServiceCluster, cluster_of(peer_bytes=lambda nodes: 0), service(tmp_path))
    share_file(beside(check, DataFiles), 1, 2)
    assert outcome(check, invalid()) == "invalid"
