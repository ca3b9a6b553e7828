"""Systems take turns, pay for the work that they leave behind, and are compared with their targets."""

import sys

import pytest
from msgspec.structs import replace

from telegraft.harness.bench import processes
from telegraft.harness.bench.cli.output import show_loads
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load import cluster, runner, system_comparison, systems, targets
from telegraft.harness.bench.load.cluster import Counters, Endpoints
from telegraft.harness.bench.load.generator import Stats
from telegraft.harness.bench.load.results import (
    MAIN_SYSTEM,
    WITHOUT_TLS,
    Load,
    report_of_turns,
    summarize_loads,
    summarize_run,
)
from telegraft.harness.bench.load.systems import Meter, System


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
    assert (usage.leftover_s, after.cpu_s - before.cpu_s) == ([3], 13)


@pytest.mark.parametrize(("flushes_s", "leftover_s"), [((1, 5, 1), 4), ((9, 5, 1), 4), ((1, 5, 9), 4), ((2, 1, 2), 0)])
def test_only_the_cost_of_flushing_an_idle_node_is_deducted(flushes_s, leftover_s, monkeypatch):
    used_s = []
    monkeypatch.setattr(processes.time, "sleep", lambda seconds: None)
    monkeypatch.setattr(systems, "cpu_time_s", lambda node: sum(used_s))
    monkeypatch.setattr(systems, "peak_rss_mb", lambda node: 1.0)
    monkeypatch.setattr(systems, "fetch_counters", lambda address, use_tls: Counters())
    system = System("a", None, {}, [FakeNode()], flush=lambda: used_s.append(flushes_s[len(used_s)]))
    usage = Meter(system, Endpoints((1,), (("127.0.0.1", 1),), 0)).stop()
    ((_, _, before, after),) = usage.nodes
    assert usage.leftover_s == [after.cpu_s - before.cpu_s] == [leftover_s]


@pytest.mark.parametrize(("cores", "work_s", "wall_s"), [(2, [2, 2, 2], 3), (2, [6, 0, 0], 6), (8, [2, 2, 2], 2)])
def test_leftover_work_of_one_node_is_not_divided_among_cores(cores, work_s, wall_s, monkeypatch):
    monkeypatch.setattr(processes.os, "sched_getaffinity", lambda pid: range(cores), raising=False)
    assert processes.wall_time_s(work_s) == wall_s


@pytest.mark.long
@pytest.mark.parametrize(("build", "suffix"), [(sys.version, ""), ("3.99.1 (main)", " on Python 3.99.1")])
def test_baseline_on_another_python_says_so(build, suffix, tmp_path):
    for name, output in (("telegraft", "telegraft 0.5.0"), ("python3", build)):
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{output}'\n")
        (tmp_path / name).chmod(0o755)
    assert systems.baseline_name(tmp_path / "telegraft") == f"baseline 0.5.0{suffix}"


def test_nodes_that_never_become_idle_fail_the_benchmark(monkeypatch):
    monkeypatch.setattr(processes, "BUSY_TIMEOUT_S", 0.0)
    times_s = iter(range(100))
    with pytest.raises(BenchmarkError, match="still busy"):
        processes.wait_until_idle(lambda: [next(times_s)], 0.001)


def run(workload, clients, responses, leftover_s=0.0):
    """Return the run of a load that kept one node busy for a second."""
    stats = Stats(seconds=1.0, responses=responses)
    for _ in range(responses):
        stats.times.record(100)
    nodes = [(1, True, Counters(0.0), Counters(1.0))]
    return summarize_run(Load(workload, clients), stats, 1, 1.0, nodes, leftover_s=[leftover_s])


def row(*arguments, **options):
    return summarize_loads([run(*arguments, **options)])[0]


def verdicts(rows):
    return [(figure.value, figure.target, figure.met) for figure in targets.figures(rows) if figure.target]


def test_leftover_work_lowers_the_throughput_that_is_compared():
    etcd = [row("send", 64, 10)]
    assert verdicts({MAIN_SYSTEM: [row("send", 64, 20)], "etcd": etcd}) == [(2.0, 1.5, True)]
    assert verdicts({MAIN_SYSTEM: [row("send", 64, 20, leftover_s=1.0)], "etcd": etcd}) == [(1.0, 1.5, False)]


def test_plain_throughput_ratio_is_reported_beside_the_net_one():
    turns = [(MAIN_SYSTEM, run("send", 64, 20, leftover_s=1.0)), ("etcd", run("send", 64, 10))]
    plain, net, cpu = targets.figures(report_of_turns([], turns).systems)
    assert (plain.value, net.value, cpu.value) == (2.0, 1.0, 0.5)
    (comparison,) = system_comparison.compare(turns)
    assert (comparison.ratio, comparison.net_ratio) == (2.0, 1.0)


def test_comparison_divides_medians_and_shows_the_range_of_its_rounds():
    ours = summarize_loads([run("send", 64, count) for count in (20, 20, 10)])
    etcd = summarize_loads([run("send", 64, count) for count in (20, 10, 10)])
    figure = targets.net_throughput_ratio(*ours, *etcd, "etcd")
    assert (figure.value, figure.met) == (2.0, True)
    assert figure.detail == "rounds: 1.00 to 2.00; medians: 20.0 against 10.0 per second"


def test_tables_of_three_systems_fit_into_120_columns(capsys):
    names = (MAIN_SYSTEM, "etcd", "baseline 0.5.0 on Python 3.14.0")
    show_loads(report_of_turns([], [(name, run("send", 256, 1000)) for name in names] * 2), False, {})
    *lines, _summary = capsys.readouterr().out.splitlines()
    assert set(names) <= set(lines)
    assert max(map(len, lines)) <= 120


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
    assert [figure.met for figure in targets.figures(rows)] == [None, False]


@pytest.mark.parametrize(("p99_ms", "is_met"), [(100.0, True), (101.0, False)])
def test_target_beside_a_noisy_neighbor_does_not_grow_with_the_quiet_latency(p99_ms, is_met):
    noisy = replace(row("noisy-neighbor", 16, 1), p99_ms=p99_ms, quiet_p99_ms=90.0)
    assert verdicts({MAIN_SYSTEM: [noisy]}) == [(p99_ms, 100.0, is_met)]
