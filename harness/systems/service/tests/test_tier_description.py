"""The tiers of a file become nodes, targets and default faults, or an error that names the line."""

import pytest
from typer import BadParameter

from telegraft.harness.cluster.topology import Topology
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.systems.clusters.system_cluster import _create_sites
from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.systems.service.adapter import scratch_patterns
from telegraft.harness.systems.tests.scripted_system import params_for

GOOD = """command = "echo $name $id $nodes $peers"
port = 1
client = "cat"
environment = { A = "top", B = "top" }
scratch_files = ["/a/$name"]

[tier.db]
command = "true"

[tier.worker]
command = "echo $name $id $nodes $peers"
nodes = 2
peer = "$id=$name"
environment.B = "own"
scratch_files = ["/b"]
restart = true
"""


@pytest.fixture
def saved(tmp_path):
    def saved(text, name="app.toml"):
        (tmp_path / name).write_text(text)
        return str(tmp_path / name)

    return saved


def test_variables_count_within_a_tier_and_only_the_environment_and_scratch_files_are_inherited(saved, tmp_path):
    service = load(saved(GOOD))()
    topology = Topology(2, {"db": 1, "worker": 2})
    sites = _create_sites(service, tmp_path, topology, None)
    for number, site in sites.items():
        site.host_name = topology.host_name(number)

    assert [site.log.name for site in sites.values()] == ["1.log", "2.log", "db.log", "worker1.log", "worker2.log"]
    assert service.commands(sites[2]) == [["echo", "node2", "2", "2", "node1,node2"]]
    assert service.commands(sites[5]) == [["echo", "worker2", "2", "2", "1=worker1,2=worker2"]]
    assert service.program_of(sites[5]).keys.environment == {"A": "top", "B": "own"}
    assert scratch_patterns(service, sites[5]) == ("/a/worker2", "/b")
    assert [number for number, site in sites.items() if service.supervised_node(site).restart_policy] == [4, 5]
    assert not service.has_leader


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("tier.db", "tier.all", "line 7: the name all is already in use"),
        ("tier.db", "tier.node2", "line 7: the name node2 is already in use"),
        ("tier.db", "tier.worker1", "line 10: the name worker1 is already in use"),
        ("tier.db", 'tier."../db"', "line 7: '../db' cannot be the name"),
        ("tier.db", "tiers.db", "line 7: unknown key 'tiers'; did you mean `tier`"),
        ("tier.db", "tier", "line 8: `tier.command`: expected a table with the tier's name"),
        ('command = "true"', "", "line 7: give the tier db a `command`"),
        ('"true"', '"no-such-program"', "tier db: no-such-program is not on PATH"),
        ("nodes = 2", "nodes = 0", "line 12: `tier.worker.nodes`"),
        ("nodes = 2", "model = 'set'", "line 12: `model` must come before .tier.worker."),
        ("nodes = 2", "depends_on = 'db'", "line 12: unknown key 'depends_on'; all nodes start at once"),
        ("port = 1", "port = 1\nnodes = 2", "line 3: unknown key 'nodes'; the option --nodes"),
    ],
)
def test_mistake_in_a_tier_is_named(saved, old, new, message):
    with pytest.raises(SystemUnusable, match=message):
        params_for(saved(GOOD.replace(old, new)))


def test_shell_syntax_in_a_tier_is_refused(saved):
    with pytest.raises(SystemUnusable, match="line 8: no shell runs `command`"):
        load(saved(GOOD.replace('"true"', '"true > log"')))


@pytest.mark.long
def test_only_tiers_add_targets_and_a_rolling_restart(saved):
    def params(file, *targets):
        return params_of_system(file, "", [], {"seed": 1, "targets": targets}, ["all"])

    tiered = params(saved(GOOD), "db", "node")
    assert "rolling-restart" in tiered.faults
    assert not tiered.required_faults

    plain = saved(GOOD.partition("[tier")[0], "plain.toml")
    assert "rolling-restart" not in params(plain).faults
    with pytest.raises(BadParameter, match="invalid target 'node'"):
        params(plain, "node")
    with pytest.raises(BadParameter, match="all, node, db, worker"):
        params(tiered.adapter, "cache")
