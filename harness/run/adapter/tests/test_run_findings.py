"""What only the run of another system observes reaches its verdict: bypassed proxies, failing calls, stale reads."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.tests.support import check_of, cluster_of, invalid, outcome, routes
from telegraft.harness.run.adapter.final_reads import FinalReads
from telegraft.harness.run.tests.conclusion import codes, concluded, give_cluster, idle_run, set_course
from telegraft.harness.systems import System
from telegraft.harness.systems.clusters.bypass_detection import Bypass
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.table_system import Table, recover_and_read
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.recorder import Recorder, Tally


def table_run(tmp_path, system=None, **changes):
    """Return a valid smoke test, unless ``changes`` give it faults."""
    fields = {"seed": 1, "adapter": "table", "model": "register", "operations": ("read", "write"), "faults": ()}
    return idle_run(SystemParams(**fields | changes), tmp_path, ("read", "write"), adapter=system or Table())


def give_links(run, links):
    """Give the run a cluster with these links. Without any node, it would count as never created."""
    node = SimpleNamespace(traced_disk=None, first_commands=[], restart_policy=None, crashed="", shutdowns=[])
    node.refusal_before_exit = ""
    node.refusal = lambda: ""
    give_cluster(run, SystemCluster({1: node}, links, {}, {}))


def flows(count):
    return [Bypass(2, 1, f"port {number}") for number in range(count)]


@pytest.mark.parametrize(
    ("changes", "outputs"),
    [
        ({}, []),
        ({"bypasses": flows(1)}, ["did not affect it: node 2 to node 1 (port 0). "]),
        ({"bypasses": [Bypass(0, 1, "peer")]}, ["did not affect it: to node 1 (peer). "]),
        ({"bypasses": flows(6)}, ["(port 5). "]),
        ({"bypasses": flows(8)}, ["(port 5) and 2 more. "]),
        ({"bypasses": flows(1), "own_network": True}, []),
        ({"has_blocked_peer_traffic": False}, ["no partition blocked any traffic, so the nodes bypass"]),
        ({"has_blocked_peer_traffic": False, "own_network": True}, ["no partition blocked any traffic. Check"]),
        ({"has_blocked_peer_traffic": False, "nodes": 2}, ["no partition blocked"]),
        ({"has_blocked_peer_traffic": False, "nodes": 1}, []),
        ({"has_blocked_peer_traffic": False, "fault": "pause"}, []),
        ({"has_client_traffic": False}, ["clients bypassed"]),
        ({"has_client_traffic": False, "tallies": {"read": Tally(ok=1), "write": Tally()}}, ["clients bypassed"]),
        ({"has_client_traffic": False, "tallies": {"read": Tally()}}, []),
        ({"has_client_traffic": False, "bypasses": flows(1)}, ["did not affect it", "clients bypassed"]),
    ],
)
def test_traffic_that_the_link_faults_missed_is_a_doubt(changes, outputs, tmp_path):
    good = {"bypasses": [], "has_blocked_peer_traffic": True, "has_client_traffic": True}
    seen = SimpleNamespace(**good | {"own_network": False, "nodes": 3, "fault": "partition", "tallies": None} | changes)
    run = table_run(tmp_path, nodes=seen.nodes)
    run.system.adapter.own_network = seen.own_network
    run.state.recorder.tallies = seen.tallies or run.state.recorder.tallies
    run.state.recorder.ledger.start(seen.fault, "a fault")
    give_links(run, seen)

    _, record = concluded(run)
    details = [doubt["detail"] for doubt in record["coded_doubts"] if doubt["code"] == "proxies-bypassed"]
    assert len(details) == len(outputs)
    assert all(output in detail for output, detail in zip(outputs, details, strict=True))


def test_an_operation_that_never_succeeded_is_a_doubt_even_if_it_is_not_required(tmp_path):
    run = table_run(tmp_path)
    with run.state.folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        recorder.invoke(0, "cas", {})
        recorder.complete(0, "fail", {"detail": "no such table"})
    run.state.recorder.tallies |= recorder.tallies

    exit_code, record = concluded(run)
    [doubt] = record["coded_doubts"]
    assert (exit_code, doubt["code"], doubt["operation"]) == (3, "never-succeeded", "cas")
    assert record["adapter"]["works"] is False


async def recover(run, *, is_healthy=True, final_reads="", states=("up", "up"), serves=False):
    """Check the recovery with clients that make progress. Return the steps that were taken."""
    steps = []

    def step(name, result=""):
        async def take(*arguments):
            steps.append(name)
            run.state.recorder.tallies["read"].ok += serves
            return result

        return take

    nodes = {
        n: SimpleNamespace(label=f"node {n}", state=state, crashed="" if is_healthy else "exit")
        for n, state in enumerate(states, 1)
    }
    cluster = SimpleNamespace(nodes=nodes, serving=set(nodes), sites={n: Site(n, Path(), {}, {}) for n in nodes})
    workload = SimpleNamespace(
        wait_for_progress=step("progress"),
        read_everything=step("all keys", final_reads),
        read_remaining_keys=step("remaining keys"),
        shortfall=None,
    )
    run.system.adapter.is_healthy_again = is_healthy
    with patch.object(FinalReads, "_read_after_set_up", step("set up")):
        await recover_and_read(run, workload, cluster)
    return steps


class WithoutSetUp(Table):
    set_up = System.set_up


@pytest.mark.parametrize(
    ("system", "changes", "steps"),
    [
        (Table, {"is_healthy": True}, ["progress", "all keys"]),
        (Table, {}, ["remaining keys", "set up"]),
        (Table, {"serves": True}, ["remaining keys"]),
        (Table, {"states": ("up", "down")}, ["remaining keys"]),
        (WithoutSetUp, {}, ["remaining keys"]),
    ],
)
async def test_a_cluster_that_does_not_recover_is_searched_for_lost_data(system, changes, steps, tmp_path):
    run = table_run(tmp_path, system())
    assert await recover(run, **{"is_healthy": False} | changes) == steps
    assert codes(concluded(run)[1]) == ([] if "progress" in steps else ["no-progress"])


@pytest.mark.parametrize(
    ("anomaly", "settle_s", "recovery", "verdict"),
    [
        ("lost-write", 1, {"final_reads": "one key is unread"}, "unknown"),
        ("undercount", 1, {"is_healthy": False}, "unknown"),
        ("lost-write", 1, {}, "invalid"),
        ("lost-write", 0, {"is_healthy": False}, "invalid"),
        ("phantom", 1, {"is_healthy": False}, "invalid"),
    ],
)
async def test_a_missing_write_is_excused_only_while_the_system_may_settle(
    anomaly, settle_s, recovery, verdict, tmp_path
):
    run = table_run(tmp_path)
    run.system.adapter.workload = lambda: SimpleNamespace(settle_s=settle_s)
    with run.state.folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        recorder.invoke(0, "read", {"key": "a"})
        recorder.complete(0, "ok", {"request": {"key": "a"}, "reply": 1, "node": 1})
    await recover(run, **recovery)

    _, record = concluded(run, HistoryCheck("invalid", "why", anomaly=anomaly, core=[0], violations={anomaly: 1}))
    assert record["verdict"] == verdict
    if verdict == "invalid":
        assert (record["reason"], record["core"], record["violations"]) == ("why", [0], {anomaly: 1})
    else:
        assert (codes(record), record["core"], record["violations"]) == (["no-progress", "history-undecided"], [], {})
        assert "may be stale" in record["history_reason"]


@pytest.mark.parametrize(("note", "changes"), [("", 2), ("node 2 leads", 0)])
def test_leader_changes_after_the_faults_do_not_count(note, changes, tmp_path):
    run = table_run(tmp_path)
    run.state.observer.record_leader(1, 1)
    if note:
        run.state.observer.stop_counting()
    run.state.observer.record_leader(3, 2)
    run.state.observer.record_leader(2, 3)
    set_course(run.state, promotion=note)
    _, record = concluded(run)
    assert (record["leader_changes"], record["fault_notes"]) == (changes, [note] if note else [])


@pytest.mark.parametrize(
    ("faults", "changes", "hints"),
    [
        ((), {}, ["adapter-works", "no-leader-found"]),
        ((), {"is_interrupted": True}, []),
        (("pause",), {}, []),
    ],
)
def test_only_a_complete_smoke_test_judges_the_adapter(faults, changes, hints, tmp_path):
    run = table_run(tmp_path, faults=faults)
    vars(run.state.supervisor).update(changes)
    _, record = concluded(run)
    found = [hint["code"] for hint in record["coded_hints"] if hint["code"] in ("adapter-works", "no-leader-found")]
    assert (found, "adapter" in record) == (hints, bool(hints))


@pytest.mark.parametrize("was_set_up_again", [False, True])
def test_a_violation_is_stored_with_what_qualifies_it(was_set_up_again, tmp_path):
    run = table_run(tmp_path)
    set_course(run.state, was_set_up_again=was_set_up_again)
    _, record = concluded(run, HistoryCheck("invalid", "why", guarantee="serializable", warnings=["few reads"]))
    assert (record["verdict"], record["guarantee"], record["warnings"]) == ("invalid", "serializable", ["few reads"])
    assert ("`set_up` was run again" in record["reason"]) == was_set_up_again


@pytest.mark.parametrize("targets", [(), ("db",), ("all",), ("node",)])
def test_tiers_that_are_all_unused_are_a_doubt_with_any_targets(targets, tmp_path):
    run = table_run(tmp_path, tiers={"db": 1}, faults=("kill",), targets=targets)
    links = SimpleNamespace(routes={}, bypasses=[], has_client_traffic=True)
    give_links(run, links)

    _, record = concluded(run)
    assert "tiers-unused" in [doubt["code"] for doubt in record["coded_doubts"]]


@pytest.mark.parametrize(
    ("is_steady", "is_total", "verdict"), [(False, True, "unknown"), (False, False, "invalid"), (True, True, "invalid")]
)
def test_a_restarted_worker_excuses_lost_jobs_only_if_none_has_arrived(is_steady, is_total, verdict):
    cluster = cluster_of(4, routes=routes((4, 1)))
    cluster.nodes[4].restart_policy = SimpleNamespace(is_steady=is_steady)
    check = check_of(LateUpdates, cluster, Table("eventual-set"), tiers={"worker": 1})
    set_course(check.run, has_read_everything=True, shortfall=Shortfall(30, was_gaining=False, is_total=is_total))
    assert outcome(check, invalid()) == verdict
