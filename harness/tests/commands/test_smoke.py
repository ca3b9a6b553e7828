"""One short run of every command, in a real process and with fixed seeds.

The commands are those of the wheel, installed without extras. Each must work there, or name the extra that it needs.

``runs`` names the commands that a test runs. A quick test fails if a command is run neither here nor by a tutorial
(``test_tutorials``).
"""

import json
import os
import pty
import select
import shlex
import shutil
import socket
import subprocess
import termios
import time
import urllib.request
from collections import defaultdict
from contextlib import ExitStack
from xml.etree import ElementTree

import pytest
import tomli_w
import typer.main

from telegraft import SyncClient
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.local_cluster import contiguous_ports
from telegraft.harness.tests.manual.tutorial_runner import DOCS, is_run_by_a_page
from telegraft.impl.cli.app import build

TIMEOUT_S = 600.0
"""The scripted day takes 45 s on an idle machine, and five minutes on a busy one."""

PASSWORD = "a long password\n"

QUICK_BENCHMARKS = {
    "bench core": "--trials 1 --quick",
    "bench model": "--jobs 1 --quick",
    "bench check": "--only reading --quick",
    "bench client": "--quick",
    "bench harness": "--system chat --rounds 1 --duration 2",
}


class Shell:
    """Runs ``telegraft`` in a folder, and remembers the command lines."""

    def __init__(self, folder, environment, exit_stack):
        self.folder = folder
        self.exit_stack = exit_stack
        self.environment = environment
        self.lines = []

    def popen(self, line, **options):
        self.lines.append(line)
        argv = ["telegraft", *shlex.split(line)]
        process = subprocess.Popen(argv, cwd=self.folder, env=self.environment, text=True, **options)
        self.exit_stack.enter_context(process)
        self.exit_stack.callback(process.terminate)
        return process

    def run(self, line, *, stdin="", exit_code=0, error=""):
        """Returns the standard output. Standard error must contain ``error``."""
        process = self.popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = process.communicate(stdin, TIMEOUT_S)
        assert process.returncode == exit_code, f"telegraft {line}\n{output}\n{errors}"
        assert "Traceback" not in errors
        assert error in errors
        return output

    def json(self, line, **options):
        return json.loads(self.run(f"{line} --json", **options))

    def start(self, line):
        """Start a server. Returns the path of its output."""
        path = self.folder / f"server-{len(self.lines)}.log"
        with path.open("w") as log:
            self.popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return path

    def configure(self, name, node_id, *, cluster="smoke", founder=True, **options):
        """Write the configuration ``name``.toml. Returns the node's URL."""
        http, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        config = {"cluster": cluster, "node_id": node_id, "data_dir": name, "http": http, "peer": peer, **options}
        config["trust_user_header"] = "proxies" not in options
        if founder:
            config["peers"] = {str(node_id): peer}
        (self.folder / f"{name}.toml").write_text(tomli_w.dumps(config))
        return f"http://{http}"


RUN_BY = defaultdict(set)
"""The commands that each test promises to run."""


def runs(*commands):
    def decorate(test):
        RUN_BY[test.__name__].update(commands)
        return pytest.mark.long(test)

    return decorate


@pytest.fixture
def shell(request, installation, tmp_path):
    with ExitStack() as exit_stack:
        shell = Shell(tmp_path, installation.variables(), exit_stack)
        yield shell
    for command in RUN_BY[request.node.originalname]:
        assert any(f"{line} ".startswith(f"{command} ") for line in shell.lines), f"{command} was not run"


def wait_for(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            if hasattr(error, "close"):
                error.close()
        time.sleep(0.05)
    raise AssertionError("timed out")


def get(url):
    with urllib.request.urlopen(url, timeout=10) as response:
        return response.read()


def status(url):
    return json.loads(get(f"{url}/v1/status"))


def commands_of(command, *path):
    if not hasattr(command, "commands"):
        return {" ".join(path)}
    return set().union(*(commands_of(each, *path, name) for name, each in command.commands.items()))


def test_every_command_has_a_smoke_test():
    covered = set(QUICK_BENCHMARKS).union(*RUN_BY.values())
    commands = commands_of(typer.main.get_command(build()))
    assert covered | set(filter(is_run_by_a_page, commands)) == commands


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "extra"),
    [
        ("push-key push.pem", "push"),
        ("cluster up --push mailto:ops@example.org --nodes 1 --http-port {port}", "push"),
        ("harness simulate --scheduler 127.0.0.1:{port}", "dask"),
        ("harness run --system pysyncobj", "systems"),
    ],
)
def test_command_without_its_extra_names_it(shell, line, extra):
    listener = shell.exit_stack.enter_context(socket.create_server(("127.0.0.1", contiguous_ports(1))))
    shell.run(line.format(port=listener.getsockname()[1]), exit_code=2, error=f"pip install 'telegraft[{extra}]'")


@runs("verify", "model prove")
def test_checks_without_their_solvers_are_unknown_and_name_the_extra(shell):
    (contracts,) = shell.json("verify --only contracts", exit_code=3)["checks"]
    assert "`verify` extra" in contracts["reason"]
    assert "`verify` extra" in shell.json("model prove --profile liveness-repair", exit_code=3)["reason"]


@runs("model chat")
def test_check_of_the_chat_rules_loads(shell):
    """It has no short size, and ``make verify`` runs it whole. It reads the size after its imports."""
    shell.run("model chat --size none", exit_code=2, error="deep")


@runs("download", "files usage", "files list", "files remove")
def test_file_is_sent_downloaded_and_removed(shell):
    url = shell.configure("node", 1)
    shell.environment = {**shell.environment, "TELEGRAFT_URL": url}
    shell.run("init --config node.toml")
    shell.start("node --config node.toml")
    with SyncClient([url], timeout_s=TIMEOUT_S) as client:
        chat = client.as_user(client.create_user("ann").user_id).create_chat("tea").chat_id

    shell.run(f"send {chat} --user ann --file node.toml")
    shell.run(f"download {chat} --user ann --dir saved")
    assert (shell.folder / "saved/node.toml").read_bytes() == (shell.folder / "node.toml").read_bytes()
    assert str(chat) in shell.run("files list")
    shell.run(f"files remove --chat {chat} --yes")
    assert shell.json("files usage --user ann")["used_bytes"] == 0


@runs("push-key")
def test_push_key_is_created_with_the_extra(shell, installation):
    shell.environment = installation.variables(installation.addition("push"))
    assert "push_key_file" in shell.run("push-key push.pem")


@runs("manual")
def test_manual_prints_an_installed_page(shell):
    assert shell.run("manual operations/recovery") == (DOCS / "operations/recovery.md").read_text()
    assert shell.run("manual examples/services/etcd.toml") == (DOCS / "examples/services/etcd.toml").read_text()
    assert "faults/power_loss" in shell.run("manual fsync")


@runs("harness day")
def test_scripted_day_passes(shell):
    record = shell.json(f"harness day --seed 2 --duration-scale {sized(0.02, 0.1)} --markdown summary.md")
    assert (record["day_passed"], record["crashes"], record["problems"]) == (True, [], [])
    assert record["filled"]["audited"] == record["filled"]["messages"] > 0
    transfer = next(phase for phase in record["phases"] if phase["name"].startswith("transfer"))
    assert transfer["facts"]["snapshot_bytes"] > 1_000_000
    assert (shell.folder / "runs/latest/report.html").stat().st_size > 0
    assert "telegraft harness day: valid" in (shell.folder / "summary.md").read_text()


@runs("harness run", "certs")
def test_secured_run_is_valid_and_writes_ci_reports(shell):
    """With this seed, clients probed without a token before logins were required, which gave a false INVALID."""
    assert "certs" in shell.run("certs smoke 1=127.0.0.1 2 3")
    size = sized("--duration 12 --rate 5 --nodes 1 --faults none --no-report", "--duration 15")
    record = shell.json(f"harness run --secured --seed 6 {size} --junit junit.xml --markdown summary.md")
    assert json.loads((shell.folder / "runs/latest/verdict.json").read_text()) == record
    suite = ElementTree.parse(shell.folder / "junit.xml").getroot()
    assert (suite.get("tests"), suite.get("failures"), suite.get("errors")) == ("1", "0", "0")
    assert "telegraft harness run: valid" in (shell.folder / "summary.md").read_text()


@runs("harness run", "harness new-system")
def test_systems_can_be_listed_created_and_run(shell):
    assert "chat: installed" in shell.run("harness run --list-systems")
    assert "--system mine.py" in shell.run("harness new-system mine.py")
    size = sized("--nodes 1 --rate 8", "")
    record = shell.json(f"harness run --system chat --seed 1 --duration 8 {size} --faults kill --no-report")
    assert record["faults"]["kill"] > 0


@runs("model explore", "model replay", "model why")
def test_path_from_the_state_browser_can_be_replayed(shell):
    (port,) = free_ports(1)
    shell.start(f"model explore --profile election --port {port}")
    (shell.folder / "path.json").write_bytes(wait_for(lambda: get(f"http://127.0.0.1:{port}/path.json?path=0.0")))
    assert "Timeout" in shell.run("model replay path.json")
    assert "Timeout" in shell.run("model why path.json 'Timeout(2)'")


@runs("bench load", "bench compare", "bench peers")
def test_load_results_can_be_saved_and_compared(shell):
    short = "--workload send --clients 2 --duration 0.5 --warm-up 0"
    (shell.folder / "load.json").write_text(shell.run(f"bench load --nodes 1 {short} --json"))
    assert "send" in shell.run("bench compare load.json load.json")
    if shutil.which("etcd"):
        shell.run(f"bench peers {short} --rounds 1")
    else:
        shell.run(f"bench peers {short} --rounds 1", exit_code=2, error="`peers` extra")


@runs("bench growth")
def test_growth_benchmark_measures_a_new_node_and_a_backup(shell):
    found = shell.json("bench growth --quick --messages 300")
    assert found["sizes"] == [300]
    assert {"300 messages: new node", "300 messages: backup"} < {figure["name"] for figure in found["figures"]}


@runs("bench files")
def test_benchmark_of_files_stores_and_downloads_them(shell):
    found = shell.json("bench files --mib 25 --rounds 1 --duration 0.2")
    figures = {figure["name"]: figure for figure in found["figures"]}
    assert figures["disk per node"]["detail"] == "for 25 MiB of files"
    assert figures["download, 1 user"]["value"] > 0


@pytest.mark.long
@sampled("bench check", "bench client")
@pytest.mark.parametrize("command", QUICK_BENCHMARKS)
def test_quick_benchmarks_report_figures(shell, command):
    assert shell.json(f"{command} {QUICK_BENCHMARKS[command]}")["figures"]


@runs("cluster up", "chat", "send")
def test_terminal_chat_registers_a_user_who_can_send(shell):
    port = contiguous_ports(6)
    shell.start(f"cluster up --nodes 1 --http-port {port} --peer-port {port + 3}")
    url = f"http://127.0.0.1:{port}"
    wait_for(lambda: get(f"{url}/readyz"))
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (24, 80))  # a new terminal has no size, and the prompt would scroll out of view
    shell.exit_stack.callback(os.close, screen)
    shell.exit_stack.callback(os.close, terminal)
    chat = shell.popen(
        f"chat ann --cluster {url}", stdin=terminal, stdout=terminal, stderr=terminal, start_new_session=True
    )
    for prompt, answer in (("Choose a password", PASSWORD), ("Type it again", PASSWORD), ("/help", "/quit\r")):
        shown = b""
        while prompt.encode() not in shown:
            assert select.select([screen], [], [], TIMEOUT_S)[0], shown
            shown += os.read(screen, 4096)
        os.write(screen, answer.encode())
    assert chat.wait(TIMEOUT_S) == 0

    with SyncClient([url]) as client:
        chat_id = client.as_user(client.find_user("ann").user_id).create_chat("builds").chat_id
    assert shell.run(f"send {chat_id} --user ann --cluster {url}", stdin="passed\n") == "2\n"


@runs(
    "validate", "init", "node", "statemachine", "transfer", "backup", "restore", "recover", "doctor", "cluster health"
)
@runs("member list", "member add", "member promote", "member replace", "member remove", "cluster compare")
def test_cluster_can_be_changed_backed_up_and_restored(shell):
    urls = {1: shell.configure("node1", 1, chat_process="separate")}
    shell.run("validate --config node1.toml")
    shell.run("init --config node1.toml")
    shell.start("statemachine --data-dir node1")
    shell.start("node --config node1.toml")
    for node_id in (2, 3):
        urls[node_id] = shell.configure(f"node{node_id}", node_id, founder=False)
        shell.run(f"init --config node{node_id}.toml --join")
        shell.start(f"node --config node{node_id}.toml")
    wait_for(lambda: get(f"{urls[1]}/readyz") and status(urls[2]) and status(urls[3]))
    shell.environment["TELEGRAFT_URL"] = urls[1]
    shell.run(f"member add {urls[2]} --learner")
    shell.run("member promote 2")
    shell.run(f"member replace 2 {urls[3]}")
    assert shell.json(f"cluster health --wait 30 --cluster {urls[2]},{urls[3]}")["status"] == "healthy"
    assert shell.json("cluster compare")["members"] == {"1": "confirmed", "3": "confirmed"}
    shell.run("transfer 3")
    shell.environment["TELEGRAFT_URL"] = urls[3]
    shell.run("member remove 1")
    assert [member["node_id"] for member in shell.json("member list")["members"]] == [3]
    shell.run("backup chat.backup")
    shell.configure("restored", 1, cluster="restored")
    shell.run("restore chat.backup --config restored.toml")
    assert "restored" in shell.run("doctor restored")
    assert "No acknowledged write is lost" in shell.run("recover best.backup --config restored.toml")


@runs("auth register", "auth log-in", "auth claim", "auth require", "auth demote", "auth password")
@runs("auth close-registration", "auth open-registration", "auth close", "auth reset-code", "auth redeem")
@runs("auth token", "auth sessions", "auth end", "auth log-out", "auth new-claim")
@runs("auth join-link", "auth join-links", "auth revoke-link")
def test_auth_commands_work_on_a_real_node(shell):
    url = shell.environment["TELEGRAFT_URL"] = shell.configure("node", 1, proxies=["127.0.0.2"])
    shell.run("init --config node.toml")
    shell.start("node --config node.toml")
    wait_for(lambda: get(f"{url}/readyz") and (shell.folder / "node" / "first-administrator").exists())
    shell.run("auth register ann --link node/first-administrator", stdin=PASSWORD)
    shell.environment["TELEGRAFT_TOKEN"] = shell.run("auth log-in ann", stdin=PASSWORD).strip()
    shell.run(f"auth claim {shell.run('auth new-claim node').strip()}")
    shell.run("auth close-registration")
    shell.run("auth register bob", stdin=PASSWORD, exit_code=1)
    link = shell.run("auth join-link")
    shell.run("auth register cid --link -", stdin=f"{link}{PASSWORD}")
    shell.run(f"auth revoke-link {shell.run('auth join-links').split()[0]}")
    shell.run("auth register dee --link -", stdin=f"{link}{PASSWORD}", exit_code=1)
    shell.run("auth open-registration")
    shell.run("auth register bob", stdin=PASSWORD)
    shell.run("auth require bob")
    shell.run("auth demote bob")
    shell.run("auth password bob", stdin=f"{PASSWORD}another {PASSWORD}")
    code = shell.run("auth reset-code bob")
    shell.run("auth redeem bob", stdin=f"{code}a third {PASSWORD}")
    shell.run("auth close bob", stdin=f"a third {PASSWORD}")
    shell.run("auth token bot")
    (session,) = [line.split()[0] for line in shell.run("auth sessions").splitlines() if line.endswith("bot")]
    shell.run(f"auth end {session}")
    shell.run("auth log-out")
    shell.run("auth sessions", exit_code=1)
