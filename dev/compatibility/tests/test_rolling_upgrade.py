"""Real nodes of the last release and of this checkout form one cluster, and are upgraded under load."""

import subprocess
import sys
from collections import Counter
from types import SimpleNamespace

import pytest

from linearizability.verdict import ExitCode
from telegraft.dev.compatibility import rolling_upgrade
from telegraft.dev.compatibility.stored_formats import last_released
from telegraft.dev.compatibility.tests.embedded_cluster import EmbeddedCluster
from telegraft.dev.compatibility.tests.last_release import LAST_RELEASE, install_or_skip
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.bench.framework import python
from telegraft.harness.bench.load.audited_writes import STEPS, Writer
from telegraft.harness.bench.load.cluster import Endpoints
from telegraft.harness.bench.load.workloads import new_run_id

LIGHT_LOAD = {"CLIENTS": 6, "PHASE_SUCCESSES": 4}

OTHER_DIGEST = """
import hashlib, types
from telegraft.impl.node.comparison import rounds
rounds.hashlib = types.SimpleNamespace(sha256=hashlib.sha3_256)
"""
OTHER_PEER_PROTOCOL = """
from telegraft.impl.runtime import formats
formats.PEER_PROTOCOL += 1
"""
OTHER_VERSION = """
from telegraft.impl.runtime import version
version.version = lambda: "99.0.0"
"""


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return install_or_skip(tmp_path_factory.mktemp("release"))


@pytest.mark.long
def test_cluster_of_the_last_release_is_upgraded_under_load(program, monkeypatch):
    for name, light in LIGHT_LOAD.items():
        monkeypatch.setattr(rolling_upgrade, name, sized(light, getattr(rolling_upgrade, name)))
    assert rolling_upgrade.main([str(program)]) == ExitCode.VALID


@pytest.mark.long
@pytest.mark.parametrize("map_type", ["dict", "frozendict"])
def test_embedded_service_of_the_last_release_is_upgraded(program, tmp_path, map_type):
    with EmbeddedCluster(tmp_path, map_type, program.with_name("python")) as cluster:
        cluster.use("old")
        for node_id in cluster.nodes:
            cluster.restart(node_id, sys.executable)
            cluster.use(f"upgraded {node_id}")
            if node_id == 1 and map_type == "dict":
                cluster.restart(1, program.with_name("python"))  # on a snapshot of this checkout
                cluster.use("downgraded")
                cluster.restart(1, sys.executable)
                cluster.use("upgraded again")

        cluster.use("new")
        assert cluster.ask(1, "execute", "upgraded 3", "upgraded 3 at node 1") == "ResultError"
        cluster.use("after the retry")


@pytest.mark.long
@sampled("digest")
@pytest.mark.parametrize(
    ("change", "exit_code", "clue"),
    [
        (OTHER_DIGEST, ExitCode.INVALID, "diverged"),
        (OTHER_PEER_PROTOCOL, ExitCode.UNKNOWN, "not served"),
        (OTHER_VERSION, ExitCode.UNKNOWN, "99.0.0"),
    ],
    ids=["digest", "peer protocol", "version"],
)
def test_change_that_is_harmless_among_new_nodes_fails_the_upgrade(
    change, exit_code, clue, program, monkeypatch, capsys
):
    monkeypatch.setattr(
        rolling_upgrade, "THIS_RELEASE", python("-c", f"{change}from telegraft.impl.__main__ import main; main()")
    )
    for name, light in LIGHT_LOAD.items():
        monkeypatch.setattr(rolling_upgrade, name, light)
    if change == OTHER_PEER_PROTOCOL:  # only this failure ends with a timeout
        monkeypatch.setattr(rolling_upgrade, "PHASE_TIMEOUT_S", 30.0)
    assert rolling_upgrade.main([str(program)]) == exit_code
    assert clue in "".join(capsys.readouterr())


@pytest.mark.long
def test_last_release_runs_its_own_code(program):
    source = "import inspect, telegraft.impl.runtime.formats as module; print(module.FORMAT, inspect.getfile(module))"
    output = subprocess.check_output([program.with_name("python"), "-P", "-c", source], text=True)
    assert output.startswith(f"{LAST_RELEASE.format} {program.parents[1]}/")


def test_one_client_sends_every_kind_of_request_to_every_node():
    writer = Writer(user=1, chat=1, tabs=[], webhook="", last_text=1, attempts=0)
    workload = rolling_upgrade.RotatingWrites(Endpoints((1, 2, 3), (("127.0.0.1", 1),) * 3, 0), new_run_id())
    vars(workload).update(writers=[writer], successes=Counter(), acknowledged={1: []}, alerts={1: set()}, violations=[])
    body = b'{"seq": 1, "read": 1, "items": [{"chat_id": 1, "read": 1}]}'
    response = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)

    for _ in range(3 * len(STEPS)):
        writer.attempts += 1  # as with each request
        workload.record(SimpleNamespace(client=0, response=response))

    assert workload.successes.keys() == {(node, step) for node in range(3) for step in STEPS}


def test_table_of_formats_names_the_commit_of_the_last_release():
    assert LAST_RELEASE.format == last_released(), "docs/reference/compatibility.md: enter the commit"
    assert set(LAST_RELEASE.commit) <= set("0123456789abcdef")


@pytest.mark.long
def test_upgrade_is_reported_as_not_run_without_the_commit(tmp_path, monkeypatch):
    monkeypatch.setenv("GIT_DIR", str(tmp_path))
    with pytest.raises(pytest.skip.Exception, match="NOT RUN"):
        install_or_skip(tmp_path)
