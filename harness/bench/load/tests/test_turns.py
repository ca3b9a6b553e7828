"""Systems take turns, pay for the work that they leave behind, and are compared with their targets."""

import pytest
from msgspec.structs import replace

from harness.bench import processes
from harness.bench.framework import BenchmarkError
from harness.bench.load import cluster, runner, systems, targets
from harness.bench.load.cluster import Counters, Endpoints
from harness.bench.load.generator import Stats
from harness.bench.load.results import MAIN_SYSTEM, WITHOUT_TLS, Load, summarize_loads, summarize_run
from harness.bench.load.systems import Meter, System


class FakeNode:
    is_running = True

    crashed = ""

    def note_crash(self):
        return bool(self.crashed)

    def pause(self):
        self.is_running = False

    def resume(self):
        self.is_running = True


def test_only_the_system_under_load_runs_and_all_are_resumed(monkeypatch):
    both = [System(name, None, {"send": None}, [FakeNode()]) for name in "ab"]

    def running(*arguments):
        return [system.name for system in both if system.nodes[0].is_running]

    monkeypatch.setattr(runner, "run_load", running)
    monkeypatch.setattr(systems, "cpu_time_s", lambda node: None)
    turns = runner.run_loads(both, [Load("send", 1)], seconds=1, warm_up_s=0, rounds=2)
    assert list(turns) == [("a", ["a"]), ("b", ["b"])] * 2
    assert running() == ["a", "b"]


def test_slow_node_is_waited_for_and_a_crashed_one_is_reported(monkeypatch):
    monkeypatch.setattr(cluster, "POLL_S", 0)
    nodes = [FakeNode(), FakeNode()]
    found = [Endpoints((1, 2), (), 0), Endpoints((1,), (), 0)]
    assert cluster.wait_for_nodes(nodes, found.pop).ids == (1, 2)

    nodes[1].crashed = "node 2 exited"
    with pytest.raises(BenchmarkError, match="node 2 exited"):
        cluster.wait_for_nodes(nodes, found.pop)


def test_work_after_a_turn_is_charged_to_it_and_earlier_work_is_not(monkeypatch):
    used_s = []
    backlog_s = []

    def work(seconds):
        if backlog_s:
            used_s.append(backlog_s.pop())

    monkeypatch.setattr(processes.time, "sleep", work)
    monkeypatch.setattr(systems, "cpu_time_s", lambda node: sum(used_s))
    monkeypatch.setattr(systems, "peak_rss_mb", lambda node: 1.0)
    monkeypatch.setattr(systems, "fetch_counters", lambda address, use_tls: Counters())
    system = System("a", None, {}, [FakeNode()], flush=lambda: backlog_s.extend([1, 2]))

    backlog_s.append(7)
    assert system.wake() == 7
    meter = Meter(system, Endpoints((1,), (("127.0.0.1", 1),), 0))
    used_s.append(10)
    usage = meter.stop()
    ((_, _, before, after),) = usage.nodes
    assert (usage.leftover_s, after.cpu_s - before.cpu_s) == (3, 13)


def test_nodes_that_never_become_idle_fail_the_benchmark(monkeypatch):
    monkeypatch.setattr(processes, "BUSY_TIMEOUT_S", 0.0)
    times_s = iter(range(100))
    with pytest.raises(BenchmarkError, match="still busy"):
        processes.wait_until_idle(lambda: [next(times_s)], 0.001)


def row(workload, clients, responses, leftover_s=0.0):
    """Return the row of a load that kept one node busy for a second."""
    stats = Stats(seconds=1.0, responses=responses)
    for _ in range(responses):
        stats.times.record(100)
    nodes = [(1, True, Counters(0.0), Counters(1.0))]
    return summarize_loads([summarize_run(Load(workload, clients), stats, 1, 1.0, nodes, leftover_s=leftover_s)])[0]


def verdicts(rows):
    return [(figure.value, figure.target, figure.met) for figure in targets.figures(rows)]


def test_leftover_work_lowers_the_throughput_that_is_compared():
    etcd = [row("send", 64, 10)]
    assert verdicts({MAIN_SYSTEM: [row("send", 64, 20)], "etcd": etcd}) == [(2.0, 1.5, True)]
    assert verdicts({MAIN_SYSTEM: [row("send", 64, 20, leftover_s=1.0)], "etcd": etcd}) == [(1.0, 1.5, False)]


def test_cpu_time_is_compared_with_a_plain_send_of_as_many_clients():
    ours = [row("send", 1, 5), row("send", 64, 25), row("browser-reply", 64, 20)]
    found = verdicts({MAIN_SYSTEM: ours, WITHOUT_TLS: [row("send", 1, 10)]})
    assert found == [(2.0, 1.3, False), (2.0, 1.3, False), (1.25, 1.3, True)]


@pytest.mark.parametrize("failure", [{"errors": {"missing delivery": 1}}, {"late": 1}, {"leader_changes": 1}])
@pytest.mark.parametrize("system", [MAIN_SYSTEM, "baseline 0.2.0"])
def test_failure_on_either_side_voids_a_comparison(failure, system):
    rows = {MAIN_SYSTEM: [row("team", 64, 40)], "baseline 0.2.0": [row("team", 64, 10)]}
    assert verdicts(rows) == [(4.0, 3.0, True)]
    rows[system] = [replace(rows[system][0], **failure)]
    assert [figure.met for figure in targets.figures(rows)] == [False]


@pytest.mark.parametrize(("p99_ms", "is_met"), [(100.0, True), (101.0, False)])
def test_target_beside_a_noisy_neighbor_does_not_grow_with_the_quiet_latency(p99_ms, is_met):
    noisy = replace(row("noisy-neighbor", 16, 1), p99_ms=p99_ms, quiet_p99_ms=90.0)
    assert verdicts({MAIN_SYSTEM: [noisy]}) == [(p99_ms, 100.0, is_met)]
