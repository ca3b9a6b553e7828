"""Discovery of the cluster under load, its counters, and the workloads on a real node."""

import json
import socket
from types import SimpleNamespace

import psutil
import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load import workloads
from telegraft.harness.bench.load.cluster import (
    Counters,
    Endpoints,
    discover,
    fetch_counters,
    parse_counters,
    parse_url,
    temporary_cluster,
    tmpfs_warning,
)
from telegraft.harness.bench.load.generator import Stats
from telegraft.harness.bench.load.noisy_neighbor import Noise
from telegraft.harness.bench.load.registry import WORKLOADS
from telegraft.harness.bench.load.results import Load, NodeUsage, summarize_loads, summarize_run
from telegraft.harness.bench.load.runner import (
    run_checked_load,
    run_loads,
)
from telegraft.harness.bench.load.systems import telegraft_system
from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.harness.verdict.checker_process import check_history
from telegraft.impl.chat import commands
from telegraft.impl.client.tests.addresses import refusing_address

STATUS = dict.fromkeys(("cluster", "run_id", "incarnation", "role", "leader_url", "peer", "url"), "1") | dict.fromkeys(
    ("term", "commit_index", "applied_index", "last_index", "configuration_index"), 1
)
METRICS = b"""# TYPE telegraft_disk_wal_fsync_duration_seconds histogram
telegraft_disk_wal_fsync_duration_seconds_bucket{group="0",le="+Inf"} 7.0
telegraft_disk_wal_fsync_duration_seconds_count{group="0"} 7.0
telegraft_server_proposals_committed_total{group="0"} 21.0
telegraft_server_leader_changes_seen_total{group="0"} 2.0
process_cpu_seconds_total 1.5
process_resident_memory_bytes 7.0e+07
"""
runner = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"})


def node(node_id, leader_id, peers):
    """Return the handler of a fake node. ``peers`` is filled once all nodes have their addresses."""

    def answer_to(request):
        if request.startswith(b"GET /metrics "):
            return answer(body=METRICS)
        fields = {**STATUS, "node_id": node_id, "leader_id": leader_id, "membership": "voter", "peers": peers}
        return answer(body=json.dumps(fields).encode())

    return answer_to


def test_counters_of_both_systems_are_read():
    expected = Counters(cpu_s=1.5, memory_bytes=7e7, syncs=7, commits=21, leader_changes=2)
    assert parse_counters(METRICS.decode()) == expected
    assert parse_counters(METRICS.decode().replace("telegraft_", "etcd_")) == expected
    assert parse_counters("go_threads 8") == Counters()


def test_counters_that_a_node_does_not_report_are_unknown():
    with served(lambda request: answer(404)) as address:
        assert fetch_counters(address) == Counters()
    assert fetch_counters(address) == Counters()


def test_cluster_is_discovered_from_one_node():
    peers = {}
    with served(node(1, 2, peers)) as one, served(node(2, 2, peers)) as two:
        urls = ["http://{}:{}".format(*address) for address in (one, two)]
        peers |= {"1": "http://elsewhere:1", "2": urls[1]}
        assert trio.run(discover, urls[:1]) == Endpoints((1, 2), (one, two), leader=1)
        assert trio.run(discover, [urls[1] + "/", urls[0]]) == Endpoints((1, 2), (one, two), leader=1)
        assert fetch_counters(one).commits == 21


def test_a_node_that_is_down_is_left_out():
    peers = {}
    with refusing_address() as down, served(node(2, 2, peers)) as two:
        peers |= {"1": f"http://{down}", "2": "http://{}:{}".format(*two)}
        assert trio.run(discover, list(peers.values())) == Endpoints((2,), (two,), leader=0)


def test_a_leader_that_is_not_among_the_given_nodes_is_named():
    with (
        served(node(1, 3, {})) as one,
        served(node(2, 3, {})) as two,
        pytest.raises(BenchmarkError, match="node 3 is the leader"),
    ):
        trio.run(discover, ["http://{}:{}".format(*address) for address in (one, two)])


@pytest.mark.parametrize(
    "url", ["127.0.0.1:8101", "ftp://x:1", "http://x:port", "https://x/v1", "http://", "http://[x"]
)
def test_an_invalid_url_is_refused(url):
    with pytest.raises(BenchmarkError, match="expected a URL such as"):
        parse_url(url)
    result = runner.invoke(bench_app, ["load", "--cluster", url])
    assert result.exit_code == 2
    assert "--cluster" in result.output


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--workload", "send,sned"], "unknown workload 'sned'; expected one of send, "),
        (["--clients", "1,,2"], "such as 1,16,64"),
        (["--clients", "0"], "such as 1,16,64"),
        (["--workload", "send:many"], "such as send:64"),
        (["--baseline", __file__], "is not a `telegraft` command"),
        (["--html", "."], "is a folder"),
        (["--workload", "team", "--tls-cost"], "always use TLS"),
        (["--cluster", "http://127.0.0.1:1", "--tls"], "start their own clusters"),
        (["--dir", "/nowhere"], "is not a folder"),
    ],
)
def test_wrong_usage_is_reported_before_anything_starts(arguments, words):
    result = runner.invoke(bench_app, ["load", *arguments])
    assert result.exit_code == 2
    assert words in result.output


def test_a_folder_that_is_in_memory_is_named(tmp_path, monkeypatch):
    file_systems = {"/": "ext4", str(tmp_path): "tmpfs", f"{tmp_path}/disk": "ext4"}
    mounts = [SimpleNamespace(mountpoint=path, fstype=kind) for path, kind in file_systems.items()]
    monkeypatch.setattr(psutil, "disk_partitions", lambda all: mounts if all else [])
    assert "is in memory" in tmpfs_warning(tmp_path / "a" / "b")
    assert tmpfs_warning(tmp_path / "disk" / "b") == ""
    assert tmpfs_warning(tmp_path.parent) == ""


def test_an_unresponsive_cluster_is_named():
    with served(answer) as address:
        pass
    url = "http://{}:{}".format(*address)
    result = runner.invoke(bench_app, ["load", "--cluster", url])
    assert result.exit_code == 1
    assert f"{url} does not respond as a Telegraft node" in result.output


def test_a_checked_load_whose_nodes_fail_is_unknown(monkeypatch):
    def fail(*arguments, **options):
        raise OSError("node 1 has exited")

    monkeypatch.setattr("telegraft.harness.bench.cli.load.deployed", fail)
    result = runner.invoke(bench_app, ["load", "--check"])
    assert (result.exit_code, "node 1 has exited" in result.output) == (3, True)


def forgetting(history):
    """The same history, in which nobody sent the last message that a read shows."""
    lines = history.read_text().splitlines(keepends=True)
    shown = json.loads(next(line for line in reversed(lines) if '"kind":"text"' in line))["value"]["reply"]["items"]
    txn_id = shown[-1]["txn_id"]
    history.write_text("".join(line for line in lines if f'"txn_id":"{txn_id}"' not in line or '"items"' in line))
    return history


def answers(address, asks, codec):
    """What the server at this address answers to one request after the other."""
    with socket.create_connection(address, 60) as connection:
        for request in asks:
            codec.send(request.data, None)
            while codec.waiting:
                connection.sendall(codec.unsent)
                codec.unsent = b""
                data = connection.recv(1 << 16)
                assert data, "the connection was closed"
                yield from (answer for _, answer in codec.receive(data))


@pytest.mark.long
def test_every_workload_succeeds_on_a_real_node(tmp_path, monkeypatch):
    monkeypatch.setattr(workloads, "CHATS", 3)
    monkeypatch.setattr(workloads, "PAGE", 2)
    monkeypatch.setattr(workloads, "ACCOUNTS", 2)
    monkeypatch.setattr(workloads, "PAGE_MAX_ITEMS", 5)
    monkeypatch.setattr(workloads.NoisyNeighbor, "chats", 3)
    history = tmp_path / "history.jsonl"
    loads = [Load(name, 2) for name, workload in WORKLOADS.items() if not workload.needs_tls]  # see test_team
    with temporary_cluster(1, tmp_path) as urls:
        judgement = run_checked_load(urls, history, seconds=0.2)
        system = telegraft_system(urls, loads)
        for name, workload in system.workloads.items():
            asks = [workload.next_request(number % 2) for number in range(4)]
            found = list(answers(parse_url(urls[0]), asks, workload.new_codec(0)))
            assert len(found) == len(asks)
            assert all(map(workload.is_success, found)), (name, found)
            sent = [request.command.txn_id for request in asks if isinstance(request.command, commands.Send)]
            assert len(set(sent)) == len(sent)
        noise = Noise(system.endpoints(), *system.workloads["noisy-neighbor"].neighbor)  # its load ignores every status
        found = list(answers(parse_url(urls[0]), map(noise.next_request, range(8)), noise.new_codec(0)))
        assert [answer[9:12] for answer in found] == [b"200"] * 8
        options = ["--workload", "send,read", "--clients", "2", "--duration", "0.3", "--warm-up", "0", "--json"]
        result = runner.invoke(
            bench_app, ["load", "--cluster", urls[0], *options, "--html", str(tmp_path / "page.html")]
        )
        both = [Load("mixed", 2), Load("listen", 3)]
        (name, run), (_, heard) = run_loads([system], both, seconds=0.3, warm_up_s=0.0, rounds=1)
        ((_, noisy),) = run_loads([system], [Load("noisy-neighbor", 8)], seconds=0.3, warm_up_s=0.0, rounds=1)
    assert (noisy.quiet_p99_ms is None, run.quiet_p99_ms) == (False, None)
    assert (name, run.errors, heard.errors) == ("telegraft", {}, {})
    assert heard.per_s > 0
    (node,) = run.nodes
    assert node.leads
    assert node.memory_mb > 10
    assert result.exit_code == 0, result.output
    assert [row["workload"] for row in json.loads(result.stdout)["rows"]] == ["send", "read"]
    assert "telegraft, send, 2 clients: " in result.stderr
    assert (tmp_path / "page.html").read_text().startswith("<!DOCTYPE html>")
    assert {path.name for path in tmp_path.iterdir()} == {"history.jsonl", "page.html"}  # nothing of the nodes is left
    assert judgement.verdict == "valid", judgement
    assert judgement.operations > 100
    assert check_history(forgetting(history), 60, "chat").verdict == "invalid"


@pytest.mark.parametrize(("nodes", "leader", "used"), [(3, 1, {0, 2}), (5, 4, {0, 1, 2, 3}), (1, 0, {0})])
def test_sends_through_followers_leave_out_the_leader(nodes, leader, used):
    sends = workloads.SendThroughFollower(Endpoints(tuple(range(nodes)), (("x", 1),) * nodes, leader), "run-12345")
    sends._users, sends._chat = iter(range(1, 9)), 1
    assert {sends.next_request(client).node for client in range(8)} == used


def test_a_batch_that_was_partly_applied_is_not_a_success():
    batch = workloads.Batch(Endpoints((1,), (("x", 1),), 0), "run-12345")
    outcomes = [b'{"status":201,"seq":1}'] * batch.per_request
    assert batch.is_success(answer(body=b",".join(outcomes)))
    assert not batch.is_success(answer(body=b",".join([*outcomes[1:], b'{"status":503}'])))


def test_resource_use_is_reported_per_request():
    stats = Stats(seconds=2.0, responses=100, over_time=[(0.3, 5), (0.6, 12), (1.1, 22)])
    before, after = Counters(1.0, 5e7, 10, 100, 3), Counters(1.5, 7e7, 30, 200, 4)
    run = summarize_run(Load("send", 1), stats, 10, 2.0, [(1, True, before, after), (2, False, Counters(), after)])
    leader, follower = run.nodes
    assert leader == NodeUsage(1, True, cpu_us=5000, cpu_share=0.25, memory_mb=70, syncs_per_commit=0.2)
    assert follower == NodeUsage(2, False, memory_mb=70)
    assert run.leader_changes == 1
    assert run.over_time == [(0.6, 200.0), (1.1, 200.0)]
    (row,) = summarize_loads([run, run])
    assert (row.runs, row.leader_cpu_us, row.follower_cpu_us) == (2, 5000, None)
