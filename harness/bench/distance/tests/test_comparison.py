"""The comparison at a distance: what it verifies, and how it reports failures."""

import json
import sys
from contextlib import nullcontext

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sized
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.distance import comparison, measurements
from telegraft.harness.bench.distance.measurements import WORKLOADS, Plan, Sample, Trial, measure
from telegraft.harness.bench.distance.subject import MIB, Progress
from telegraft.harness.bench.framework import Refused, TimedOut
from telegraft.harness.bench.load import system_comparison
from telegraft.harness.bench.load.cluster import Endpoints
from telegraft.harness.bench.load.generator import RawRequest, Workload
from telegraft.harness.bench.load.grpc_calls import field, values_of
from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.harness.cluster.network.wire import Distance
from telegraft.harness.http1 import encode_http
from telegraft.harness.systems.adapters import executables

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the proxies need Linux")

runner = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"})

PLAN = Plan(WORKLOADS, [4], 1.0, 0.0, None, messages=3, file_bytes=30, snapshot_bytes=30)


class Get(Workload):
    def next_request(self, client):
        return RawRequest(self.leader, encode_http("GET", "/", {"Host": "node"}, b""))


class Fake:
    """A system, its nodes and its network, all of which work until a test replaces a part."""

    distance = Distance(10_000, 5)
    splits_files = False
    crashed = ""
    snapshots = 0

    def __init__(self, address):
        self.nodes = [self] * 3
        self.addresses = dict.fromkeys((1, 2, 3), address)
        self.writes = self.reads = Get()
        self.endpoints = lambda: Endpoints((1, 2, 3), (address,) * 3, 0)
        self.note_crash = lambda: False
        self.nearby = lambda *nodes: nullcontext()
        self.progress = lambda node: Progress(7, self.snapshots)
        self.count_writes = lambda node: PLAN.messages
        self.upload = lambda node, content, *_, **__: [content]
        self.download = lambda node, parts, *_, **__: parts[0]
        self.discard_log = lambda *nodes: PLAN.snapshot_bytes
        self.carried = 0

    def bytes_to(self, node):
        self.carried += MIB
        return self.carried

    async def start(self):
        pass

    kill = start


def time_out(*_, **__):
    raise TimedOut("too slow")


@pytest.mark.long
@pytest.mark.parametrize(
    ("step", "status", "changes", "expected"),
    [
        ("files", 200, {}, ""),
        ("files", 200, {"download": lambda *_, **__: bytes(30)}, "failed: the 30 bytes from node 2 are not"),
        ("files", 200, {"download": time_out}, "timeout: too slow"),
        ("files", 200, {"bytes_to": lambda node: 0}, "failed: only 0 of 30 bytes crossed"),
        ("log", 200, {}, ""),
        ("log", 503, {}, "refused: 3 requests failed (not done: 3)"),
        ("log", 504, {}, "timeout: 3 requests failed"),
        ("log", 200, {"count_writes": lambda node: 2}, "failed: node 3 has 2 of 3"),
        ("log", 200, {"snapshots": 1}, "failed: node 3 caught up from a snapshot"),
        ("lone", 200, {}, "failed: a request took"),
        ("snapshot", 200, {"snapshots": 1}, ""),
        ("snapshot", 200, {}, "failed: node 3 caught up without"),
        ("snapshot", 200, {"download": lambda *_, **__: b""}, "failed: the 0 bytes from node 3"),
    ],
)
def test_a_wrong_or_missing_result_replaces_the_figure(monkeypatch, step, status, changes, expected):
    monkeypatch.setattr(measurements, "LONE_REQUESTS", 1)
    monkeypatch.setattr(measurements, "timed", lambda call: (1.0, call()))  # without collecting garbage
    with served(lambda request: answer(status)) as address:
        fake = Fake(address)
        vars(fake).update(changes)
        samples = list(getattr(Trial(fake, fake, PLAN), step)())
    failure = next((f"{sample.failure}: {sample.detail}" for sample in samples if sample.value is None), "")
    assert failure.startswith(expected)
    assert bool(failure) == bool(expected)


def test_elections_are_attributed_to_their_workload():
    fake = Fake(None)
    terms = [2]
    fake.term = lambda node: terms[-1]
    steps = {"lone": list, "send": lambda: terms.append(5) or [], "log": list}
    (sample,) = Trial(fake, fake, PLAN).run(steps, "elections")
    assert (sample.value, sample.detail) == (3, "3 during `send`")


def test_no_median_hides_a_failed_round_or_an_election():
    turns = [("telegraft", Sample("write", value)) for value in (1, 9, 2)] + [("etcd", Sample("write", 4))]
    turns += [("telegraft", sample) for sample in (Sample("read", 1), Sample("read", None, "refused", "503"))]
    turns += [("etcd", Sample("elections", count, is_count=True)) for count in (0, 1, 0)]
    table = comparison.table(Distance(2), ["telegraft", "etcd"], comparison.compare(Distance(2), turns))
    assert table.rows == [["write", "2", "4", "0.50"], ["read", "refused", "", ""], ["elections", "", "1", ""]]
    assert table.notes == ["telegraft, read: 503"]


@pytest.mark.parametrize(
    ("options", "distances", "workloads", "clients"),
    [
        ("--round-trip 2,30", [(2, 0), (30, 0)], "lone send files log", [256]),
        ("--bandwidth 5 --clients 8", [(0, 5)], "lone send files log snapshot", [8]),
        ("--round-trip 2 --bandwidth 5,20 --workload snapshot", [(2, 5), (2, 20)], "snapshot", []),
    ],
)
def test_the_command_measures_each_link_despite_failures(monkeypatch, options, distances, workloads, clients):
    def refuse(new_subject, distance, plan):
        assert (plan.workloads, plan.clients) == (set(workloads.split()), clients)
        raise Refused("no")

    monkeypatch.setattr(system_comparison, "find_etcd", lambda: "etcd")
    monkeypatch.setattr(comparison, "measure", refuse)
    result = runner.invoke(bench_app, ["peers", "--json", *options.split()])
    assert result.exit_code == 1
    assert [(row["round_trip_ms"], row["bandwidth_mbit"]) for row in json.loads(result.stdout)["rows"]] == distances


@pytest.mark.parametrize("options", ["--round-trip=nan", "--bandwidth=-1", "--round-trip=", "--round-trip=2 --tls"])
def test_an_invalid_link_is_a_usage_error(options):
    result = runner.invoke(bench_app, ["peers", *options.split()])
    assert result.exit_code == 2
    assert options.partition("=")[0] in result.output


def test_fields_of_any_length_are_found_among_integers():
    assert field(2, bytes(300))[:3] == b"\x12\xac\x02"
    values = [bytes(size) for size in (0, 127, 128, 20_000)]
    assert list(values_of(2, b"\x18\xac\x02".join(field(1, b"key") + field(2, value) for value in values))) == values


@pytest.mark.long
@pytest.mark.parametrize("system", ["telegraft", pytest.param("etcd", marks=pytest.mark.external)])
def test_every_figure_of_a_real_cluster_is_measured(system, tmp_path, monkeypatch):
    etcd = executables.find("etcd")
    if system == "etcd" and not etcd:
        pytest.skip(system_comparison.ETCD_HINT)
    monkeypatch.setattr(measurements, "LONE_REQUESTS", sized(3, measurements.LONE_REQUESTS))
    plan = PLAN._replace(directory=tmp_path, messages=500, file_bytes=MIB + 1, snapshot_bytes=MIB)
    samples = list(measure(comparison.subjects(etcd, None)[system], Distance(10, 100), plan))
    assert [sample for sample in samples if sample.failure] == []
    assert len(samples) == 18
