"""Whole runs of a service that a file describes."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.cluster.machines import namespaces
from telegraft.harness.cluster.machines.tests.local_images import programs, save_image
from telegraft.harness.systems.service.tests.local_service import PROGRAM
from telegraft.harness.systems.tests.forked_commands import FEW_CLIENTS, UNSTRETCHED, run_command, run_harness
from telegraft.impl.runtime.processes.supervisor import with_descendants

pytestmark = pytest.mark.long

COMMAND = [sys.executable, "-P", "-m", "telegraft.impl", "harness", "run"]

SERVICE = f"""
command = {json.dumps([sys.executable, "-I", "-S", str(Path(__file__).with_name("relay_store.py"))])}
port = 8000
volumes = ["/relay_store"]
fault_s = [0.5, 0.8]
environment.DATA = "/relay_store"
files."/etc/relay_store.conf" = "correct"

[http]
healthy.request = "GET /health/"
read.request = "GET /$key/"
write.request = "GET /$key/$value"
"""


def pinned_load(nodes):
    """Return the lightest load that keeps writers on every node, which takes more clients than nodes."""
    return sized([f"--clients={nodes + 1}", "--rate=12"], [])


def test_partitions_cut_an_undeclared_port_and_a_volume_survives_kills(flags, tmp_path):
    arguments = flags(SERVICE, "--faults=partition,kill", "--duration=6", *pinned_load(nodes=2))
    record = run_harness(arguments, constants=UNSTRETCHED | {"faults.families.kill.REPEAT_S": 0})
    assert record["verdict"] == "valid", record["reason"]
    assert (tmp_path / "latest/nodes/1/relay_store/health").exists()
    assert not (tmp_path / "latest/nodes/machines").exists()
    assert not Path("/relay_store").exists()


@sampled("fails_in_a_loop")
@pytest.mark.parametrize(
    ("recovery", "verdict", "reason"),
    [
        ("fails_in_a_loop", "invalid", "ERROR cannot install the download"),
        ("copies_slowly_into_memory", "unknown", "receives new data"),
    ],
)
def test_a_member_that_loops_cannot_rejoin_unlike_one_that_catches_up(flags, tmp_path, recovery, verdict, reason):
    command = [sys.executable, "-I", "-S", str(Path(__file__).with_name("follower_store.py")), recovery]
    text = f"command = {json.dumps(command)}\nport = 8000\npatience_s = 2\n{SERVICE[SERVICE.index('[http]') :]}"
    schedule = tmp_path / "faults.json"
    schedule.write_text(json.dumps([{"family": "kill", "nodes": [3], "start_s": 0.5, "duration_s": 0.2}]))

    record = run_harness(flags(text, f"--schedule={schedule}", "--duration=2", "--nodes=3", *pinned_load(nodes=3)))
    assert record["verdict"] == verdict, record["reason"]
    assert reason in record["reason"]
    assert (tmp_path / "latest/nodes/3/mark").exists()


def test_campaign_finds_stale_reads(flags):
    options = ["--faults=slow-link", "--duration=2", "--seeds=1", "--no-shrink", "--fixed-shape"]
    arguments = [flag for flag in flags(SERVICE.replace("correct", "stale"), *options) if flag != "--seed=1"]
    assert run_harness(arguments)["verdict"] == "invalid"


@pytest.mark.parametrize(("flaw", "verdict"), [("none", "valid"), ("hides", "invalid")])
def test_store_is_judged_through_a_client_program(flags, flaw, verdict):
    command = [sys.executable, "-I", "-S", str(Path(__file__).with_name("line_store.py")), "register", flaw, "read"]
    text = f"command = {json.dumps(command)}\nport = 8000\nhas_leader = false\n{PROGRAM}"
    record = run_harness(flags(text, "--faults=none", "--nodes=1", "--duration=2", *FEW_CLIENTS), constants=UNSTRETCHED)
    assert record["verdict"] == verdict, record["reason"]


@sampled("power-loss")
@pytest.mark.parametrize(("family", "outcome"), [("power-loss", "silent, then reset"), ("kill", "ended")])
def test_only_a_power_loss_leaves_the_connections_of_a_peer_open(flags, tmp_path, family, outcome):
    # After a boot, no old connection occupies a port, so a server needs no SO_REUSEADDR.
    binding = "reuse" if outcome == "ended" else "plain"
    script = f'"$0" -I -S "$1/idle_peer.py" {binding} & exec "$0" -I -S "$1/line_store.py" register'
    command = ["sh", "-c", script, sys.executable, str(Path(__file__).parent)]
    text = f"command = {json.dumps(command)}\nport = 8000\nhas_leader = false\n{PROGRAM}"
    schedule = tmp_path / "faults.json"
    schedule.write_text(json.dumps([{"family": family, "nodes": [1], "start_s": 0.5, "duration_s": 0.3}]))

    run_harness(flags(text, f"--schedule={schedule}", "--duration=4", *FEW_CLIENTS))
    assert "Address already in use" not in (tmp_path / "latest/nodes/1.log").read_text()
    assert (tmp_path / "latest/nodes/2.log").read_text() == f"{outcome}\n"


def test_image_supplies_the_entry_point_and_the_file_adds_to_it(flags, tmp_path):
    entry = '#!/bin/sh\necho "$HOSTNAME $A $B $1" > /data/seen; echo "chown: Invalid argument"; exit 1'
    layer = {**programs("sh"), "entry": entry}
    save_image(tmp_path / "i.tar", [layer], Entrypoint=["/entry"], Env=["A=a", "B=b"], Volumes={"/data": {}})
    text = 'image = "i.tar"\ncommand = "$peers"\nport = 1\nclient = "cat"\nhas_leader = false\nenvironment.B = "$id"'

    record = run_harness(flags(text, "--faults=none", "--nodes=1"))
    assert (tmp_path / "latest/nodes/1/data/seen").read_text() == "node1 a 1 node1\n"
    assert record["verdict"] == "unknown"
    assert 'user = "' in record["reason"]


def test_volumes_scratch_files_and_files_have_variables(flags, tmp_path):
    store = [sys.executable, "-I", "-S", str(Path(__file__).with_name("relay_store.py"))]
    (tmp_path / "cache").mkdir()
    script = 'cat /etc/$name > $here/cache/$id; exec "$@"'
    more = f'command = {json.dumps(["sh", "-c", script, "sh", *store])}\nscratch_files = ["$here/cache/$id"]\n'
    more += 'files."/etc/$name" = "$id ${}id"\n'
    rest = SERVICE.split("\n", 2)[2].replace('"/relay_store"', '"$here/data-$id"')

    arguments = flags(more + rest, "--faults=none", "--lose-unsynced", "--duration=2", *FEW_CLIENTS)
    record = run_harness(arguments, constants=UNSTRETCHED)
    assert (tmp_path / f"latest/nodes/1{tmp_path}/data-1/health").exists(), record["reason"]
    assert not (tmp_path / "data-1").exists()
    assert (tmp_path / "cache/2").read_text() == "2 $id"
    assert json.dumps(record).count("a scratch file") == 2


def test_warning_about_the_file_comes_first_and_stays_in_the_verdict_of_a_failed_start(flags):
    text = 'model = "set"\ncommand = "false"\nport = 1\nload = "true"\ncheck = "true"'
    done = run_command(["harness", "run", *flags(text, "--faults=none", "--json")])
    record = json.loads(done.stdout)
    assert record["verdict"] == "unknown"
    assert done.stderr.startswith("warning: in store.toml, line 1: `load` replaces")
    assert record["warnings"] == [done.stderr.splitlines()[0].removeprefix("warning: ")]


def is_running(pid):
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_nothing_outlives_a_killed_harness(flags, tmp_path):
    daemon = "sh -c '(setsid sleep 90 &); touch \"$here/$0.started\"; sleep 90'"
    text = f'command = """{daemon} $name"""\nclient = """{daemon} client$id"""\nport = 1'

    with subprocess.Popen([*COMMAND, *flags(text)]) as harness:
        try:
            wait_until(lambda: len(list(tmp_path.glob("*.started"))) == 4)
            started = with_descendants([harness.pid])
        finally:
            harness.send_signal(signal.SIGKILL)
    assert len(started) > 12
    wait_until(lambda: not any(map(is_running, started)))
    assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()


def test_refused_namespaces_are_a_usage_error_with_the_remedy(flags):
    def refuse():  # the limit belongs to the new namespace, not to the host
        namespaces.become_only_user(1000, 1000)
        Path("/proc/sys/user/max_user_namespaces").write_text("0")

    done = subprocess.run([*COMMAND, *flags(SERVICE)], preexec_fn=refuse, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "sudo sysctl -w user.max_user_namespaces=10000" in done.stderr
