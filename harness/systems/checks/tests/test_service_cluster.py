"""Nodes that do not act like one cluster get a warning."""

from types import SimpleNamespace

import pytest

from harness.systems.checks.service_cluster import ServiceCluster
from harness.systems.checks.shared_files import DataFiles
from harness.systems.checks.tests.support import (
    VALID,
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


def test_warnings_about_the_file_and_the_leaders_reach_a_valid_run():
    system = SimpleNamespace(model="register", warnings=["a typo"], do_all_nodes_lead=True)
    assert outcome(check_of(ServiceCluster, system=system), VALID) == "valid about-file all-nodes-lead"


def test_nodes_that_share_a_file_need_no_traffic(tmp_path):
    check = check_of(ServiceCluster, cluster_of(peer_bytes=lambda nodes: 0), service(tmp_path))
    share_file(check.context.need(DataFiles), 1, 2)
    assert outcome(check, invalid()) == "invalid"
