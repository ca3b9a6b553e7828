"""Testing other systems: adapters, proxies, operation outcomes and verdict messages."""

import io
import json
import os
import re
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from rich.console import Console
from typer.testing import CliRunner

from linearizability.verdict import EXIT_CODES
from telegraft.dev.seed_search import seeds_from
from telegraft.dev.sizes import sampled, sized
from telegraft.harness import cli
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.system import Chat
from telegraft.harness.checks.history.lost_writes import lost_writes
from telegraft.harness.cli import harness_app
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.params.base import Checker
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.records import sentences, show, verdict_record
from telegraft.harness.run.display import Display
from telegraft.harness.run.phases import Run
from telegraft.harness.run.run_setup import with_local_code
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.run.tests.conclusion import concluded, idle_run
from telegraft.harness.saved_runs.run_folder import create, load_params
from telegraft.harness.saved_runs.user_code import CodeFinder
from telegraft.harness.systems import NotDone, System
from telegraft.harness.systems.adapter_calls import SystemCaller, call_adapter
from telegraft.harness.systems.clusters.shared_proxies import SharedProxies
from telegraft.harness.systems.clusters.system_cluster import prepare
from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.systems.system import HOST, Site
from telegraft.harness.systems.tests.forked_commands import run_harness
from telegraft.harness.systems.tests.scripted_system import SITES, SMALL, Scripted, params_for
from telegraft.harness.systems.tests.table_system import waits_of
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.chat.commands.replies import ChatCreated, Message, Messages
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.client import errors
from telegraft.impl.http.limits import PAGE_MAX_ITEMS

# --- adapters ----------------------------------------------------------------------------------------------------


def test_a_run_is_described_by_its_adapter_and_can_be_repeated(tmp_path):
    params = params_for(SMALL, options=["bug=cache"])
    assert (params.model, params.fault_s, params.options) == ("register", (1.0, 2.0), {"bug": "cache"})
    assert set(params.faults) == {"kill", "pause", "partition", "client-link"}
    folder = create(tmp_path / "my runs", params, draw_schedule(params))
    assert with_local_code(load_params(folder.path), CodeFinder(folder.path)) == params
    replay = (folder.path / "replay.txt").read_text()
    assert f"--system {portable(SMALL)} --model register --option bug=cache" in replay
    assert f"telegraft check '{folder.history}' --model register --partition key" in replay


@pytest.mark.parametrize(
    ("system", "model", "options", "faults", "output"),
    [
        ("nothing", "", [], (), "unknown system 'nothing'; expected one of chat"),
        ("missing.py", "", [], (), "missing.py does not exist"),
        (str(SMALL), "queue", [], (), "unsupported model 'queue'; expected one of register.*`models`"),
        (
            str(SMALL),
            "",
            ["speed"],
            (),
            r"unknown option 'speed'; available options: bug \(memory, unsynced, clock or cache\)",
        ),
        (str(SMALL), "", [], ("disk-full",), "does not support disk-full"),
    ],
)
def test_unsupported_run_options_are_rejected(system, model, options, faults, output):
    with pytest.raises(SystemUnusable, match=output):
        params_for(system, model, options, faults=faults)


@pytest.mark.parametrize(
    ("chosen", "option", "output"),
    [
        (["--model", "kv"], "--model", "model 'kv' requires --state-machine or --system"),
        (["--model", "chat", "--option", "x"], "--option", "--option requires --system"),
        (["--state-machine", str(SMALL), "--sessions"], "--sessions", "sessions require the chat workload"),
        (["--state-machine", str(SMALL), "--bug", "late-log-out"], "--bug", "sessions require the chat workload"),
        (["--lose-unsynced", "--faults", "pause"], "--lose-unsynced", "requires the kill fault"),
        (["--system", str(SMALL), "--trace"], "--trace", "does not record traces"),
        (
            ["--system", str(SMALL), "--lose-unsynced", "--faults", "pause"],
            "--lose-unsynced",
            "requires the kill fault",
        ),
    ],
)
def test_an_option_that_would_have_no_effect_is_refused(chosen, option, output, monkeypatch):
    monkeypatch.setattr(cli.run, "execute_run", lambda *_, **__: 0)
    result = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"}).invoke(harness_app, ["run", *chosen])
    assert result.exit_code == 2
    assert f"error: invalid value for {option}" in result.output
    assert output in result.output


@pytest.mark.parametrize(
    ("chosen", "ends"),
    [
        ([], "ran with kill, pause, partition, client-link"),
        (["--faults", "all"], "ran with kill, pause, partition, client-link"),
        (["--faults", "none"], "ran with "),
        (["--faults", "all,clock-step"], "ran with kill, pause, partition, client-link, clock-step"),
        (["--faults", "clock-step"], "ran with clock-step"),
        (["--faults", "kill,disk-slow,disk-failing"], "ran with kill, disk-slow, disk-failing"),
        (["--faults", "all,disk-hung"], "ran with kill, pause, partition, client-link, disk-hung"),
        (["--faults", "disk-full,disk-slow"], "this system does not support disk-full"),
        (["--faults", "all,disk-full"], "this system does not support disk-full"),
    ],
)
def test_faults_that_were_asked_for_are_injected_or_rejected(chosen, ends, monkeypatch):
    monkeypatch.setattr(cli.run, "execute_run", lambda params, *_, **__: print("ran with", ", ".join(params.faults)))
    runner = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"})
    output = runner.invoke(harness_app, ["run", "--system", str(SMALL), *chosen]).output
    assert f"{ends}\n" in output or f"{ends}; expected any of kill, pause, partition, client-link" in output


def test_a_run_with_room_for_one_fault_kills_the_leader():
    params = params_for(SMALL, duration_s=30)
    for seed in range(20):
        drawn = draw_schedule(params.model_copy(update={"seed": seed, "fault_s": (25.0, 30.0)})).faults
        long = [(fault.family, fault.aim) for fault in drawn if fault.family != "client-link"]
        assert long == [("kill", "leader")]
        assert max(fault.duration_ms for fault in drawn) >= 25_000  # long enough for another node to take over


def test_a_system_has_the_name_that_its_adapter_gives(tmp_path):
    nameless = tmp_path / "nameless.py"
    nameless.write_text(SMALL.read_text().replace('name = "small store"', ""))
    for path, name in ((SMALL, "small store"), (nameless, "nameless")):
        _, record = concluded(idle_run(params_for(path), tmp_path))
        assert record["system"]["name"] == name


@pytest.mark.parametrize(
    ("text", "output"),
    [
        ("import nothing_of_the_kind", "cannot be loaded: ModuleNotFoundError"),
        ("x = 1", "needs one subclass of telegraft.harness.systems.System, and has none"),
        (
            "from telegraft.harness.systems import System\nclass Half(System): ...",
            "Half lacks ask, commands, connect, is_healthy",
        ),
    ],
)
def test_unusable_adapter_is_rejected_with_the_cause(text, output, tmp_path):
    path = tmp_path / "mine.py"
    path.write_text(text)
    with pytest.raises(match=output):
        load(str(path))


@pytest.mark.parametrize("name", ["mine.py", "app.toml"])
def test_a_new_system_loads_and_is_never_overwritten(tmp_path, name):
    path = tmp_path / name
    runner = CliRunner()
    written = runner.invoke(harness_app, ["new-system", str(path)])
    assert f"telegraft harness run --system {path}" in written.output
    assert issubclass(load(str(path)), System)
    again = runner.invoke(harness_app, ["new-system", str(path)])
    assert again.exit_code == 2
    assert "exists" in again.output


@pytest.mark.long
def test_systems_are_listed_with_what_is_missing(monkeypatch):
    monkeypatch.setattr("telegraft.harness.systems.adapters.executables.find", lambda *names: "")
    listed = CliRunner().invoke(harness_app, ["run", "--list-systems"]).output
    assert re.search(r"^etcd: etcd is not installed: `apt install etcd-server`", listed, re.MULTILINE)
    assert "--option serializable" in listed


class FakeChat:
    """The messages of one chat, as the client of Telegraft gives them."""

    def __init__(self):
        self.items = [Message(1, 1, "create", 1, "t", "0-1")]
        self.created = []

    async def create_chat(self, name, txn_id):
        self.created.append((name, txn_id))
        return ChatCreated(7, 1)

    async def send(self, chat, text):
        if text == "13":
            raise errors.NotDone("no-leader", "", attempts=1, node=1)
        self.items.append(Message(len(self.items) + 1, 1, "text", 1, text, text))

    async def read(self, chat, *, after=0, before=None, limit, consistency):
        found = self.items[-limit:] if before else self.items[after : after + limit]
        return Messages(tuple(found), len(self.items))


@pytest.mark.parametrize("model", ["register", "set"])
async def test_the_chat_is_a_system_like_others(model):
    chat, client = Chat(model), FakeChat()
    write, numbers = "add" if model == "set" else "write", list(range(100, 100 + 2 * PAGE_MAX_ITEMS))
    assert await chat.ask(client, "read", "0-1", None) == ([] if model == "set" else None)
    for number in numbers:
        await chat.ask(client, write, "0-1", number)
    with pytest.raises(NotDone, match="no-leader"):
        await chat.ask(client, write, "0-1", 13)
    assert await chat.ask(client, "read", "0-1", None) == (numbers if model == "set" else numbers[-1])
    assert client.created == [("0-1", "chat-0-1")]


# --- a first look at an adapter ---------------------------------------------------------------------------------


@pytest.fixture
def make_run(tmp_path):
    """Makes a run without faults of an adapter, which is not started."""
    with ExitStack() as files:

        def make(adapter=SMALL, **changes):
            params = params_for(adapter, faults=()).model_copy(update=changes)
            schedule = draw_schedule(params)
            folder = create(tmp_path, params, schedule)
            history = files.enter_context(folder.history.open("wb"))
            return Run(params, schedule, folder, Recorder(history, lanes=8), Display(), Supervisor(folder))

        yield make


def ask(run, f, outcome, **more):
    run.state.recorder.invoke(0, f, {"key": "a"})
    run.state.recorder.complete(0, outcome, {"request": {"key": "a"}, **more})


RIGHT = HistoryCheck("valid", "one order explains all")


def test_run_without_faults_confirms_the_adapter_and_prints_the_next_step(make_run, tmp_path, monkeypatch):
    monkeypatch.chdir(SMALL.parent)
    run = make_run()
    for f, outcome in (("read", "ok"), ("write", "ok"), ("write", "fail")):
        ask(run, f, outcome)
    found = run.findings(RIGHT)
    record = verdict_record(run.state.params, found, run_dir="x", replay="y", duration_s=5)
    go_on = f"telegraft harness run --system ./small_system.py --out {tmp_path}"
    assert record["adapter"] == {
        "works": True,
        "headline": "the adapter works and every reply was correct. No faults were injected",
        "hints": [
            "Operations succeeded through every node: read 1, write 1 of 2",
        ],
        "go_on": go_on,
    }
    assert EXIT_CODES[record["verdict"]] == 0
    assert "adapter-works" in [hint["code"] for hint in record["coded_hints"]]
    stream = io.StringIO()
    show(record, Console(file=stream, width=300))
    assert stream.getvalue().startswith("VALID  The adapter works and every reply was correct.\n")
    assert "Not tried: any fault." in stream.getvalue()
    assert go_on in stream.getvalue()
    run.state.folder.write_json(run.state.folder.verdict, record)
    page = write_report(run.state.folder.path).read_text()
    assert "Valid: the adapter works and every reply was correct. No faults were injected.<" in page
    assert f'<code id="go-on">{go_on}</code>' in page


def test_replies_that_could_not_be_checked_are_not_called_right(make_run):
    run = make_run()
    ask(run, "read", "ok")
    ask(run, "write", "ok")
    found = run.findings(HistoryCheck("unknown", "the checker did not end"))
    record = verdict_record(run.state.params, found, run_dir="x", replay="y", duration_s=5)
    assert (record["verdict"], record["reason"]) == ("unknown", "the checker did not end")
    assert record["adapter"]["headline"] == "the adapter works, but its replies could not be checked"


def test_an_operation_that_never_succeeds_is_reported_with_its_most_common_error(make_run):
    run = make_run()
    ask(run, "read", "ok")
    for detail in ("no connection", "KeyError: 1", "KeyError: 2"):
        ask(run, "write", "fail", detail=detail)
    found = run.findings(RIGHT)
    assert sentences(found.doubts) == [
        "no write succeeded: 2 of 3 ended with KeyError: 1; "
        "it came from `ask` of the adapter, so check that and the nodes' logs"
    ]
    assert found.doubts[0].code == "never-succeeded"
    told = verdict_record(run.state.params, found, run_dir="x", replay="y", duration_s=5)["adapter"]
    assert (told["works"], told["headline"], told["go_on"]) == (False, "the adapter does not work yet", "")


def test_wrong_answers_without_faults_point_to_the_adapter(make_run):
    run = make_run()
    ask(run, "read", "ok")
    ask(run, "write", "ok")
    found = run.findings(HistoryCheck("invalid", "a stale read"))
    record = verdict_record(run.state.params, found, run_dir="x", replay="y", duration_s=5)
    assert "first check that `ask` returns" in record["adapter"]["hints"][-1]


def test_a_run_names_its_adapters_restart_as_a_possible_cause_of_lost_writes(make_run):
    own = (AdapterFault("reinstall", "wipe", restarts_node=True),)
    run = make_run(model="set", checker=Checker(model="set", partition_by="key"), adapter_faults=own)
    with run.state.folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
        recorder.invoke(0, "add", request := {"key": "a", "value": 1})
        recorder.complete(0, "ok", {"request": request, "reply": None, "node": 1})
        recorder.nemesis("reinstall", {"phase": "start", "description": "reinstall on node 1"})
        recorder.invoke(0, "read", {"key": "a"})
        recorder.complete(0, "ok", {"request": {"key": "a"}, "reply": [], "node": 1})
    [loss] = run.findings(HistoryCheck("invalid", "a lost write")).violations
    assert ", before: reinstall on node 1" in loss.claim


def test_dropped_replies_are_a_possible_cause_of_lost_writes(make_run):
    run = make_run()
    with run.state.folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
        recorder.invoke(0, "add", request := {"key": "a", "value": 1})
        recorder.complete(0, "ok", {"request": request, "reply": None, "node": 1})
        for family, kind in (("client-link", "lose-replies"), ("kill", "kill")):
            recorder.nemesis(family, {"phase": "start", "kind": kind, "description": kind})
        recorder.invoke(0, "read", {"key": "a"})
        recorder.complete(0, "ok", {"request": {"key": "a"}, "reply": [], "node": 1})
    assert lost_writes(run.state.folder.history).faults == ["lose-replies", "kill"]


async def test_the_wait_ends_early_if_the_cluster_cannot_become_healthy(make_run, tmp_path, autojump_clock):
    def missing(more, crashed=""):
        path = tmp_path / f"adapter{len(more)}.py"
        path.write_text(f"{SMALL.read_text()}\n\n{more}")
        run = make_run(path)
        node = SimpleNamespace(label="node 1", crashed=crashed)
        return waits_of(run, SimpleNamespace(sites={}, nodes={1: node}, serving={1})).why_unhealthy(at_start=True)

    replaced = "async def is_healthy(self, sites):\n    {}\nSmallStore.is_healthy = is_healthy\n"
    began_s = trio.current_time()
    output = await missing(replaced.format("raise NotImplementedError('ask each node')"))
    assert re.fullmatch(
        r": `is_healthy` .* failed: NotImplementedError: ask each node \(adapter.*py, line \d+\)", output
    )
    assert await missing(replaced.format("return False"), "exit code 2") == ": node 1 exited unexpectedly"
    assert trio.current_time() == began_s
    output = await missing(replaced.format("return {}['role']"))
    assert str(output).startswith(" within 60 s. `is_healthy` of the adapter failed: KeyError: 'role' (")
    output = await missing(replaced.format("return False") + "SmallStore.patience_s = 90\n")
    assert str(output).startswith(" within 90 s.")


# --- what is known of an operation's end ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("answer", "f", "outcome"),
    [
        (5, "read", "ok"),
        (NotDone("no leader"), "write", "fail"),
        (ValueError("no idea"), "write", "info"),
        (None, "write", "info"),
        (ValueError("no idea"), "read", "fail"),
    ],
)
async def test_only_a_definite_rejection_counts_as_failed(answer, f, outcome, autojump_clock):
    system = Scripted([answer, 7])
    caller = SystemCaller(system, SITES, 0)
    done = await caller.call(f, {"key": "x", "value": 1}, node=None, timeout_s=2)
    assert (done.outcome, done.value["node"]) == (outcome, 1)
    # After an error the connection is not used again, and the next node is asked.
    assert (await caller.call("read", {"key": "x"}, node=None, timeout_s=2)).value["reply"] == 7
    assert (system.closed, system.connected) == (([], [1]) if outcome == "ok" else ([1], [1, 2]))


async def test_failed_connect_counts_as_not_done(autojump_clock):
    system = Scripted([7], refuses={1, 2, 3})
    caller = SystemCaller(system, SITES, 1)
    done = await caller.call("write", {"key": "x", "value": 1}, node=None, timeout_s=2)
    assert (done.outcome, done.value["detail"]) == ("fail", "no connection: ConnectionRefusedError: nobody is there")
    assert system.connected[:4] == [2, 3, 1, 2]
    system.refuses = {2}
    assert (await caller.call("write", {"key": "x", "value": 1}, node=None, timeout_s=2)).outcome == "ok"


async def test_an_abandoned_thread_closes_its_connection_itself():
    may_end, closed = threading.Event(), threading.Event()
    with trio.move_on_after(0.01):
        await call_adapter(may_end.wait, on_abandoned=lambda result: closed.set() if result else None)
    assert not closed.is_set()
    may_end.set()
    assert await trio.to_thread.run_sync(closed.wait, 10)


@pytest.mark.parametrize("slow", ["connect", "ask"])
async def test_an_async_close_is_awaited_after_a_blocking_call_that_timed_out(slow):
    entered, may_end, closed = threading.Event(), threading.Event(), trio.Event()

    def block(*_):
        entered.set()
        may_end.wait(10)
        return "connection"

    async def close(connection):
        await trio.lowlevel.checkpoint()
        closed.set()

    system = SimpleNamespace(**{"connect": lambda site: "connection", "ask": None, "close": close, slow: block})
    caller = SystemCaller(system, {1: Site(1, Path(), {}, {})}, 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: caller.call("read", {"key": "x"}, node=None, timeout_s=10))
        await trio.to_thread.run_sync(entered.wait, 10)
        nursery.cancel_scope.cancel()
    may_end.set()
    with trio.fail_after(5):
        await closed.wait()


# --- proxies ---------------------------------------------------------------------------------------------------


def test_the_end_of_a_connection_is_found_among_all_sockets():
    with socket.create_server((HOST, 0)) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection((HOST, port)) as near, socket.socket(socket.AF_INET6) as java:
            java.connect((f"::ffff:{HOST}", port))
            for dialler in (near, java):
                far, _ = listener.accept()
                with far:
                    inode = os.fstat(dialler.fileno()).st_ino
                    assert socket_owners.inode_of(far.getpeername(), far.getsockname()) == inode
                    assert inode in socket_owners.descriptors([os.getpid()])
                    same = [end for end in socket_owners.tcp_sockets(socket_owners.ESTABLISHED) if end.inode == inode]
                    assert same == [end for end in socket_owners._read(socket_owners.ESTABLISHED) if end.inode == inode]
                    assert (same[0].far_host, same[0].far_port) == (HOST, port)
    assert socket_owners.inode_of((HOST, 1), (HOST, port)) == 0


ECHO = """
import socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    connection, _ = listener.accept()
    connection.sendall(b"here")
"""

DIAL = """
import socket, sys
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
connection.settimeout(float(sys.argv[2]))
try:
    print(connection.recv(4).decode(), flush=True)
except TimeoutError:
    print("silence", flush=True)
sys.stdin.read()
"""


@pytest.mark.long
async def test_a_partition_cuts_the_node_that_dials_and_no_other():
    real, advertised = free_ports(2)
    sites = {1: Site(1, Path(), {"p": real}, {"p": advertised}), 2: Site(2, Path(), {}, {})}
    sites[2].bind, sites[2].advertise = {"p": free_ports(1)[0]}, {"p": free_ports(1)[0]}
    running = []

    def dial(port, patience_s):
        pipe = subprocess.PIPE
        command = [sys.executable, "-P", "-c", DIAL, str(port), str(patience_s)]
        running.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        return running[-1]

    proxies = SharedProxies(sites, lambda node: [process.pid for process in running[1:]] if node == 2 else [])
    await proxies.open()
    proxies.listen(1)
    try:
        running.append(await trio.to_thread.run_sync(subprocess.Popen, [sys.executable, "-P", "-c", ECHO, str(real)]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(proxies.serve)
            with trio.fail_after(60):
                while True:  # refused until the node listens
                    try:
                        stream = await trio.open_tcp_stream(HOST, advertised)
                        break
                    except OSError:
                        await trio.sleep(0.05)
                proxies.cut("test", [(1, 2), (2, 1)])
                assert await stream.receive_some() == b"here"
                assert await trio.to_thread.run_sync(dial(advertised, 1).stdout.readline) == "silence\n"
                proxies.heal("test", reset=False)
                assert await trio.to_thread.run_sync(dial(advertised, 30).stdout.readline) == "here\n"
                assert proxies.bypasses == set()
                assert await trio.to_thread.run_sync(dial(real, 30).stdout.readline) == "here\n"
                while not proxies.bypasses:
                    await trio.sleep(0.05)
                assert proxies.bypasses == {(2, 1, "p")}
                await stream.aclose()
            nursery.cancel_scope.cancel()
    finally:
        for process in running:
            process.kill()
            process.communicate()


@pytest.mark.long
async def test_stopped_cluster_leaves_only_node_files_and_logs(tmp_path):
    (tmp_path / "nodes").mkdir()
    cluster = await prepare(load(str(SMALL))(), tmp_path, 1, lose_unsynced=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        await cluster.start()
        await cluster.nodes[1].kill()
        await cluster.start()
        await cluster.stop()
        nursery.cancel_scope.cancel()
    assert {path.name for path in (tmp_path / "nodes").iterdir()} == {"1", "1.log"}


# --- runs ------------------------------------------------------------------------------------------------------


def test_lost_writes_are_reported_first(tmp_path):
    recorder = Recorder(io.BytesIO(), lanes=4, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
    stream = recorder._stream

    def done(f, value, reply, node):
        request = {"key": "a", "value": value} if f == "add" else {"key": "a"}
        recorder.invoke(0, f, request)
        recorder.complete(0, "ok", {"request": request, "reply": reply, "node": node})

    done("add", 1, None, 2)
    recorder.nemesis("partition", {"phase": "start", "description": "node 1 cut off", "nodes": [1], "kind": "x"})
    done("add", 2, None, 1)
    done("add", 3, None, 1)
    recorder.nemesis("partition", {"phase": "end", "description": "node 1 cut off", "nodes": [1], "kind": "x"})
    done("add", 4, None, 2)
    done("read", None, [1, 4], 2)
    history = tmp_path / "history.jsonl"
    history.write_bytes(stream.getvalue())
    assert lost_writes(history).summary == (
        "2 of 4 acknowledged adds are missing; all of them were acknowledged by node 1 between 5.0 and 7.0 s, during: "
        "node 1 cut off"
    )
    assert check_history(history, 60, "set", "key").verdict == "invalid"


@pytest.mark.parametrize(
    ("active", "ending"),
    [(False, "3.5 s, before: kill -9 at 3.0 s"), (True, "4.0 s, during: delay, before: kill -9 at 3.5 s")],
)
def test_lost_writes_are_not_during_a_kill_that_only_the_last_one_touches(active, ending, tmp_path):
    family, kill = "kill", "kill -9"
    with (history := tmp_path / "history.jsonl").open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9 // 2)).__next__)
        if active:
            recorder.nemesis("slow-link", {"phase": "start", "description": "delay"})
        for value in (1, 2, 3):
            recorder.invoke(0, "add", request := {"key": "a", "value": value})
            if value == 3:
                recorder.nemesis(family, {"phase": "start", "description": kill})
            recorder.complete(0, "ok", {"request": request, "reply": None, "node": 1})
        recorder.invoke(0, "read", {"key": "a"})
        recorder.complete(0, "ok", {"request": {"key": "a"}, "reply": [], "node": 1})
    lost = lost_writes(history)
    assert lost.summary.endswith(ending)
    assert lost.faults == [fault for fault in ("delay", kill) if fault in ending]


@pytest.mark.long
@pytest.mark.parametrize("model", MIXES)
async def test_clients_use_the_operations_of_the_model(model, tmp_path, autojump_clock):
    """One right object, behind every node."""
    values = {}

    class Right(Scripted):
        async def ask(self, connection, f, key, value):
            await trio.sleep(0.001)
            if f in ("read", "get"):
                return list(values.get(key, [])) if model == "set" else values.get(key, "" if f == "get" else None)
            if f == "dequeue":
                return values[key].pop() if values.get(key) else None
            if f in ("add", "enqueue"):
                values.setdefault(key, []).append(value)
            elif f != "cas":
                values[key] = value
            elif values.get(key, "") != value[0]:
                return False
            else:
                values[key] = value[1]
                return True
            return None

    stream, params = io.BytesIO(), ChatParams(seed=1, clients=4)
    workload = KeyedWorkload(
        params, Recorder(stream, lanes=4), lambda lane: SystemCaller(Right([]), SITES, lane), MIXES[model]
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(workload.run)
        await trio.sleep(3)
        workload.stop()
    assert await workload.wait_for_progress() == await workload.read_everything() == ""
    (tmp_path / "history.jsonl").write_bytes(stream.getvalue())
    assert model != "unordered-queue" or not any(values.values())
    found = check_history(tmp_path / "history.jsonl", 60, model, "" if model == "kv" else "key")
    assert (found.verdict, found.operations > 100) == ("valid", True), found


@pytest.mark.long
async def test_read_only_clients_follow_the_keys_of_writers(autojump_clock):
    class SlowToWrite(Scripted):
        async def ask(self, connection, f, key, value):
            await trio.sleep(1 if f == "write" else 0)

    stream, params = io.BytesIO(), ChatParams(seed=1, clients=4)
    workload = KeyedWorkload(
        params, Recorder(stream, lanes=4), lambda lane: SystemCaller(SlowToWrite([]), SITES, lane), MIXES["register"]
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(workload.run)
        await trio.sleep(30)
        workload.stop()
    records = map(json.loads, stream.getvalue().splitlines())
    asked = [int(record["value"]["key"].partition("-")[0]) for record in records if record["type"] == "invoke"]
    assert asked == sorted(asked)
    assert asked[-1] > 2


@pytest.mark.long
@sampled("-valid")
@pytest.mark.parametrize(
    ("bug", "verdict", "more"),
    [
        ("", "valid", []),
        ("cache", "invalid", []),
        ("unsynced", "invalid", ["--lose-unsynced", "--faults", "kill"]),
        ("clock", "invalid", ["--faults", "clock-step"]),
    ],
)
def test_small_system_is_invalid_only_with_an_injected_bug(bug, verdict, more, tmp_path):
    options = ["--duration", "4", "--out", str(tmp_path), *more]
    options += ["--option", f"bug={bug}"] if bug else sized(["--rate", "8"], [])
    for seed in seeds_from(1, 4 if bug else 1):
        record = run_harness(["--system", SMALL, *options, "--seed", seed])
        if record["history_verdict"] == verdict:
            break
    assert record["history_verdict"] == verdict, record
    assert record["crashes"] == record["problems"] == []
    assert record["system"]["name"] == "small store"
    page = (Path(record["run_dir"]) / "report.html").read_text()
    assert "small store" in page
    assert "--trace" not in page
    assert len(record["core"]) <= 4
