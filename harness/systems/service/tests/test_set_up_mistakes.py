"""In whole runs, a mistake in the set-up gives no verdict, and does not hide a violation that it cannot explain."""

import json
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.checks.setup.other_runs import OtherRuns
from telegraft.harness.cluster.machines import private_network
from telegraft.harness.systems.tests.forked_commands import FEW_CLIENTS, run_harness

pytestmark = pytest.mark.long

STORE = [sys.executable, "-I", "-S", str(Path(__file__).with_name("folder_store.py"))]

HTTP = """
[http]
healthy.request = "GET /health/"
read.request = "GET /$key/"
write.request = "GET /$key/$value"
"""

SMOKE_TEST = ("--nodes=1", "--faults=none", "--duration=2")


@pytest.fixture
def flags(tmp_path):
    if obstacle := private_network.describe_obstacle():
        pytest.skip(obstacle)

    def flags(arguments, *more, fault=None, rest=HTTP):
        command = json.dumps([*STORE, *arguments.split()])
        (tmp_path / "store.toml").write_text(f"command = {command}\nport = 8000\nhas_leader = false\n{rest}")
        if fault:
            (tmp_path / "fault.json").write_text(json.dumps([{"family": fault, "start_s": 1.2, "duration_s": 0.5}]))
            more = (*more, "--nodes=2", "--duration=2", f"--schedule={tmp_path}/fault.json")
        return [f"--system={tmp_path}/store.toml", f"--out={tmp_path}/runs", "--seed=1", "--no-report", *more]

    return flags


def python_client(program):
    return "client = " + json.dumps([sys.executable, "-I", "-S", "-u", "-c", program])


def first_doubt(record):
    assert record["verdict"] == "unknown", record["reason"]
    return record["coded_doubts"][0]


def test_partition_between_nodes_that_share_their_files_is_untested(flags, tmp_path):
    record = run_harness(flags("$here/data chatty", fault="partition"))
    doubt = first_doubt(record)
    assert (doubt["code"], doubt["nodes"]) == ("data-file-shared", [1, 2])
    assert f"{tmp_path}/data/" in record["reason"]
    assert record["fault_outcomes"]["partition"]["untested"] == 1


def test_nodes_may_share_their_files_in_a_run_without_faults_between_them(flags):
    record = run_harness(flags("$here/data journal held", fault="pause"))
    assert record["verdict"] == "valid", record["reason"]
    assert "write the same data file" in record["warnings"][0]


def test_seed_that_meets_another_run_uses_other_keys_and_is_not_blamed_for_their_file(flags, tmp_path):
    arguments = [flag for flag in flags("$here/data forgets journal", *SMOKE_TEST) if flag != "--seed=1"]
    with closing(OtherRuns(str(tmp_path / "store.toml"))) as other_run:
        for name in ("keys", f"{tmp_path}/data/journal"):
            other_run.claim(name)
        run_harness([*arguments, "--seeds=1", "--no-shrink", "--fixed-shape"])

    (history,) = {path.resolve() for path in (tmp_path / "runs").rglob("history.jsonl")}
    assert '"0-1"' not in history.read_text()
    assert first_doubt(json.loads(history.with_name("verdict.json").read_text()))["code"] == "data-file-of-other-run"


@sampled("chatty")
@pytest.mark.parametrize("quirk", ["", "chatty"])
def test_violation_in_shared_files_counts_unless_replicas_may_have_overwritten_each_other(flags, quirk):
    record = run_harness(flags(f"$here/data node2-forgets {quirk}", fault="partition"))
    if quirk:
        assert first_doubt(record)["code"] == "data-file-shared"
        assert record["core"] == []
    else:
        assert record["verdict"] == "invalid", record["reason"]
        assert "write the same data file" in record["warnings"][0]


def test_volume_has_the_same_path_in_all_nodes_and_is_not_shared(flags, tmp_path):
    (tmp_path / "data").mkdir()
    rest = f'volumes = ["$here/data"]\n{HTTP}'
    record = run_harness(flags("$here/data journal held chatty socket $here/data/s", fault="partition", rest=rest))
    assert record["verdict"] == "invalid", record["reason"]
    assert not record.get("warnings")
    assert record["problems"] == []
    assert '"0-1"' in (tmp_path / "runs/latest/history.jsonl").read_text(), "no file counts as outside"


def test_partition_between_nodes_that_share_a_unix_socket_is_untested(flags, tmp_path):
    record = run_harness(flags("data chatty socket ../s", fault="partition"))
    assert record["verdict"] == "invalid", record["reason"]  # they replicate nothing
    assert "through the Unix socket ../s" in record["problems"][0]
    assert record["fault_outcomes"]["partition"]["untested"] == 1


def test_separate_servers_are_invalid_with_advice(flags):
    record = run_harness(flags("data", "--nodes=2", "--faults=none", "--duration=2"))
    assert record["verdict"] == "invalid", record["reason"]
    assert "--nodes 1" in record["warnings"][0]


@sampled("forgets")
@pytest.mark.parametrize(("quirk", "verdict"), [("", "valid"), ("forgets", "invalid")])
def test_data_of_an_earlier_run_is_no_violation_and_hides_none(flags, tmp_path, quirk, verdict):
    (tmp_path / "data").mkdir()
    for key in ("0-2", "1-0", "progress"):
        (tmp_path / "data" / key).write_text("-5")

    record = run_harness(flags(f"$here/data held {quirk}", *SMOKE_TEST))
    assert record["verdict"] == verdict, record["reason"]
    assert "phantom" not in record["anomaly"]
    (warning,) = record["warnings"]
    assert "the key 0-2 had the value -5" in warning
    assert f"{tmp_path}/data/journal" in warning


@sampled("forgets")
@pytest.mark.parametrize("quirk", ["", "forgets"])
def test_value_for_a_missing_key_is_a_doubt_and_hides_no_violation(flags, quirk):
    record = run_harness(flags(f"data zero {quirk}", *SMOKE_TEST))
    if quirk:
        assert record["verdict"] == "invalid", record["reason"]
        assert "phantom" not in record["anomaly"]
    else:
        doubt = first_doubt(record)
        assert (doubt["code"], doubt["value"]) == ("new-key-has-value", "0")


def test_value_inside_an_object_is_no_phantom(flags):
    assert first_doubt(run_harness(flags("data wraps", *SMOKE_TEST)))["code"] == "value-wrapped"


def test_server_error_in_null_is_no_stale_read(flags):
    doubt = first_doubt(run_harness(flags("data busy", *SMOKE_TEST, rest=f"{HTTP}read.null = [404, 503]")))
    assert doubt == {"code": "error-taken-for-null", "status": 503}


@sampled("tires")
@pytest.mark.parametrize("quirk", ["", "tires"])
def test_health_check_that_deletes_the_data_hides_only_later_violations(flags, quirk):
    record = run_harness(flags(f"data resets {quirk}", *SMOKE_TEST))
    if quirk:
        assert record["verdict"] == "invalid", record["reason"]
        assert "the health check deletes data" in record["problems"][0]
    else:
        assert first_doubt(record)["code"] == "health-check-deletes"


FIXED_HOST_CLIENT = """
import json, sys
from urllib.request import urlopen

for request in map(json.loads, sys.stdin):
    body = urlopen(f"http://node1:8000/{request['key']}/{request['value'] or ''}").read()
    print(json.dumps({"type": "ok", "value": True if request["key"] is None else json.loads(body)}))
"""


OWN_HOST_CHECK = "import os, socket; socket.create_connection((os.environ['HOST'], 8000)).close()"


@sampled("checks")
@pytest.mark.parametrize("opening", ["", OWN_HOST_CHECK], ids=["ignores-its-host", "checks-its-host"])
def test_client_of_one_node_is_valid_with_a_warning(flags, opening):
    rest = python_client(opening + FIXED_HOST_CLIENT)
    record = run_harness(flags("data", "--nodes=2", "--faults=none", "--duration=2", *FEW_CLIENTS, rest=rest))
    assert record["verdict"] == "valid", record["reason"]
    assert "no request to node 2" in record["warnings"][0]
    assert record["coded_warnings"] == [{"code": "nodes-not-asked", "nodes": [2]}]


SHIFTING_CLIENT = """
import json, sys
from itertools import count
from urllib.request import urlopen

urlopen("http://node1:8000/health/").read()
for number, line in zip(count(), sys.stdin):
    print(json.dumps({"type": "ok", "value": True if "healthy" in line else -1 if number > 20 else None}))
    if number == 40:
        print(json.dumps({"type": "info"}))
"""


def test_history_of_a_client_that_answers_twice_is_no_evidence(flags):
    rest = python_client(SHIFTING_CLIENT)
    record = run_harness(flags("data", "--nodes=1", "--faults=none", "--duration=30", rest=rest))
    assert first_doubt(record)["code"] == "extra-answer"
    assert "the history has a violation" in record["history_reason"]


def test_error_of_every_update_is_shown_before_the_faults_begin(flags):
    command = [sys.executable, "-P", "-m", "telegraft.impl", "harness", "run", *flags("data refuses", fault="pause")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as harness:
        line = next(line for line in harness.stdout if "status 500" in line or "faults anyway" in line)
        harness.send_signal(signal.SIGTERM)
        harness.communicate()
    assert "no write has succeeded yet" in line
