"""A client must ask every node, unless it follows the leader."""

from types import SimpleNamespace

import pytest

from harness.systems.checks.tests.support import VALID, check_of, cluster_of, invalid, merged, outcome, record, service
from harness.systems.checks.unused_nodes import UnusedNodes


async def after_run(folder, reached, leader, **params):
    cluster = cluster_of(nodes_with_clients=lambda: set(reached))
    check = check_of(UnusedNodes, cluster, service(folder), **params)
    check.run.observer = SimpleNamespace(leader=lambda: leader)
    record(check, folder, [("write", "a", 1, None)])
    await check.after_final_reads()
    return check


@pytest.mark.parametrize(
    ("reached", "leader", "has_leader", "if_valid", "if_invalid"),
    [
        ((1, 2, 3), None, False, "valid", "invalid"),
        ((1,), 1, True, "valid", "invalid"),
        ((1,), 2, True, "unknown nodes-unused", "invalid nodes-unused"),
        ((1,), None, True, "unknown nodes-unused", "invalid nodes-unused"),
        ((1, 2), 1, False, "unknown nodes-unused", "invalid nodes-unused"),
        ((), 1, True, "unknown host-ignored", "unknown host-ignored"),
    ],
)
async def test_only_a_client_that_follows_the_leader_may_leave_nodes_out(
    tmp_path, reached, leader, has_leader, if_valid, if_invalid
):
    check = await after_run(tmp_path, reached, leader, has_leader=has_leader)
    assert (outcome(check, VALID), outcome(check, invalid())) == (if_valid, if_invalid)


async def test_a_valid_verdict_names_the_followers_that_it_does_not_cover(tmp_path):
    assert merged(await after_run(tmp_path, (1,), 1), VALID).not_checked == ["requests to nodes 2 and 3"]
