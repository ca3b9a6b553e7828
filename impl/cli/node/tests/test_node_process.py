"""The node process: its clock, startup warnings and exit messages."""

import json
import signal
import sqlite3
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
import structlog

from telegraft.impl.api.auth.sessions import Authenticator
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.cli.node import node_process
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.cli.node.node_process import FATAL_ERRORS, OPERATOR_ERRORS, raise_open_file_limit
from telegraft.impl.cli.tests.processes import require_end
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.raft import ProtocolViolation
from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.runtime.log_config import configure_logging
from telegraft.impl.runtime.output import EXIT_FAILED, EXIT_USAGE, report_errors
from telegraft.impl.runtime.processes import shutdown
from telegraft.impl.storage.errors import LogDamaged, StorageFailed

ENDS = (OPERATOR_ERRORS, FATAL_ERRORS)


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (ConfigError("node.toml: key 'http' is missing"), EXIT_USAGE),
        (LogDamaged(Path("log"), 104, "a frame does not match its checksum"), EXIT_USAGE),
        (StorageFailed("sync", Path("log"), OSError(5, "Input/output error")), EXIT_FAILED),
        (ProtocolViolation("nodes 1 and 2 both lead term 3"), EXIT_FAILED),
        (sqlite3.OperationalError("database or disk is full"), EXIT_FAILED),
    ],
)
def test_expected_node_failure_is_reported_with_a_message(error, status, capsys):
    assert report_errors(BaseExceptionGroup("nursery", [BaseExceptionGroup("inner", [error])]), *ENDS) == status
    assert str(error) in capsys.readouterr().err


def test_unexpected_node_error_is_not_hidden():
    with pytest.raises(ExceptionGroup):
        report_errors(ExceptionGroup("nursery", [ZeroDivisionError(), ConfigError("x")]), *ENDS)


@pytest.mark.parametrize(
    ("peers", "words"),
    [
        ({}, "it bootstraps cluster 'tea' alone; to join an existing cluster, format with --join"),
        ({2: "127.0.0.1:9102", 3: "127.0.0.1:9103"}, "it bootstraps cluster 'tea' together with nodes 2, 3"),
    ],
)
def test_init_prints_the_initial_members(peers, words, tmp_path):
    config = NodeConfig(
        cluster="tea", node_id=1, data_dir=tmp_path / "data", http="127.0.0.1:1", peer="127.0.0.1:2", peers=peers
    )
    assert words in format_node(config, join=False)


def test_transfer_timeout_grows_with_the_election_timeout(tmp_path):
    config = NodeConfig(cluster="tea", node_id=1, data_dir=tmp_path, http="127.0.0.1:1", peer="127.0.0.1:2")
    assert node_process.hand_over_timeout_s(config) == pytest.approx(2.1)
    slow = config.model_copy(update={"tick_ms": 2 * config.tick_ms, "election_ticks": 3 * config.election_ticks})
    assert node_process.hand_over_timeout_s(slow) == pytest.approx(12.6)


async def test_pages_of_the_origins_in_the_configuration_may_write():
    ours, addresses = "http://chat.corp", {"http": "127.0.0.1:1", "peer": "127.0.0.1:2"}
    config = NodeConfig(cluster="tea", node_id=1, data_dir=Path("data"), **addresses, allowed_origins=(ours,))
    node = FakeService()
    node.config, node.statistics = config, None
    node.service = node
    app = node_process.make_application(
        node, Authenticator(node, request_timeout_s=1.0), SimpleNamespace(statistics=None), HttpCounters()
    )
    for origin, status in ((ours, 422), ("http://elsewhere.example", 403)):
        assert (await call(app, "POST", "/v1/users", b"{}", headers={"Origin": origin})).status == status


@pytest.mark.parametrize(("parent_id", "parent_now", "ended"), [(1, 1, False), (77, 77, False), (77, 1, True)])
def test_a_node_whose_parent_has_ended_does_not_start(parent_id, parent_now, ended, monkeypatch):
    """In a container the supervisor is process 1 itself."""
    asked = []
    monkeypatch.setattr(shutdown.sys, "platform", "linux")
    monkeypatch.setattr(shutdown.ctypes, "CDLL", lambda _: SimpleNamespace(prctl=lambda *words: asked.extend(words)))
    monkeypatch.setattr(shutdown.os, "getppid", lambda: parent_now)
    with pytest.raises(SystemExit) if ended else nullcontext():
        shutdown.end_with_parent(parent_id)
    assert asked[:2] == [shutdown.PR_SET_PDEATHSIG, signal.SIGKILL]


CHILD = """
import os
from types import SimpleNamespace
from telegraft.impl.runtime.processes import shutdown
shutdown.sys = SimpleNamespace(platform="{platform}")
shutdown.end_with_parent()
print(os.getpid(), flush=True)
while True: pass
"""

KILLED = """
import os, subprocess, sys
child = subprocess.Popen([sys.executable, "-P", "-c", sys.argv[1]], stdout=subprocess.PIPE)
print(int(child.stdout.readline()), flush=True)
os.kill(os.getpid(), 9)
"""


@pytest.mark.long
@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_busy_child_ends_with_a_parent_that_is_killed(platform):
    words = [sys.executable, "-P", "-c", KILLED, CHILD.format(platform=platform)]
    parent = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    child_id = int(parent.stdout.readline())
    require_end(parent, child_id)


def test_a_limit_on_open_files_that_cannot_be_raised_is_reported_at_the_start(logging_as_before, monkeypatch, capsys):
    configure_logging()
    monkeypatch.setattr(node_process, "open_file_limit", lambda wanted: min(wanted, 256))
    raise_open_file_limit(256)
    assert capsys.readouterr().err == ""
    raise_open_file_limit()
    said = json.loads(capsys.readouterr().err)
    assert said["limit"] == 256
    assert f"ulimit -Hn {said['needed']}" in said["do"]


@pytest.fixture
def logging_as_before():
    before = structlog.get_config()
    yield
    structlog.configure(**before)


def test_the_log_reports_where_an_unexpected_error_came_from(logging_as_before, capsys):
    configure_logging()
    try:
        raise KeyError("what nobody planned for")
    except KeyError:
        structlog.get_logger().exception("request failed", request_id="r1")
    (line,) = capsys.readouterr().err.splitlines()
    said = json.loads(line)
    assert said["request_id"] == "r1"
    assert said["exception"].startswith("Traceback")
    assert said["exception"].endswith("KeyError: 'what nobody planned for'")
    assert "test_node_process.py" in said["exception"]
