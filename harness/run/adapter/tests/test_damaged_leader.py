"""After file damage, a run reads everything while the damaged node leads."""

import io

import pytest
import trio

from telegraft.harness.checks.setup.proxies import Proxies
from telegraft.harness.faults.tests.support import target
from telegraft.harness.run.adapter.damaged_leader import MAX_ELECTIONS
from telegraft.harness.run.tests.conclusion import check_in, give_cluster
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.table_system import Table, system_run
from telegraft.harness.verdict.checker_process import check_history

pytestmark = pytest.mark.long


class Replicated(Table):
    """The leader serves every request. Node 3 loses its rows if it is damaged, which shows once it leads."""

    def __init__(self, nodes, successors):
        super().__init__("register")
        self.nodes = nodes
        self.successors = successors
        self.leaders = [1]

    async def leader(self, sites):
        assert sum(node.state == "down" for node in self.nodes.values()) <= 1
        leader = self.leaders[-1]
        if self.nodes[leader].state == "down" and leader in self.successors:
            self.leaders.append(self.successors[leader])
            if self.leaders[-1] == 3:
                self.rows = {}
        return self.leaders[-1]


@pytest.mark.parametrize(
    ("damaged", "successors", "elections", "verdict"),
    [
        pytest.param([3], {1: 2, 2: 3}, 2, "invalid", id="it wins the second election"),
        pytest.param([3], {1: 2, 2: 1}, MAX_ELECTIONS, "valid", id="it never wins"),
        pytest.param([3], {}, 0, "valid", id="there is no failover"),
        pytest.param([1], {1: 3}, 0, "valid", id="it leads already"),
        pytest.param([], {1: 3}, 0, "valid", id="there is no damage"),
    ],
)
async def test_leaders_restart_until_the_damaged_node_leads(
    damaged, successors, elections, verdict, tmp_path, autojump_clock
):
    cluster = target().cluster
    cluster.sites = cluster.all_sites = {number: Site(number, tmp_path, {}, {}) for number in cluster.nodes}
    for number in damaged:
        cluster.nodes[number].may_exit = True
    system = Replicated(cluster.nodes, successors)
    history = io.BytesIO()
    run = system_run(system, tmp_path, history, faults=(), duration_s=1)
    run.state.observer = run.system.observer(cluster, run.state.recorder)
    give_cluster(run, cluster)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run.state.observer.run)
        await run.use_clients()
        nursery.cancel_scope.cancel()

    run.state.folder.history.write_bytes(history.getvalue())
    check = check_history(run.state.folder.history, 60, "register", run.state.params.partition_by)
    assert (check.verdict, len(system.leaders) - 1) == (verdict, elections)
    assert {node.state for node in cluster.nodes.values()} == {"up"}
    run.checks.remove(check_in(run, Proxies))  # the links have carried nothing
    assert run.findings(check).leader_changes == 0
