"""A kill or a pause counts only if it reaches the owner of the node's ports."""

import io
import socket
import subprocess
import sys
from contextlib import asynccontextmanager
from tempfile import TemporaryDirectory

import pytest
import trio

from telegraft.harness.checks.setup.signal_reach import NodeReach, SignalReach
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.cluster.node import HOST, SupervisedNode
from telegraft.harness.faults.ledger import Unreached
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.tests.support import plan, target
from telegraft.harness.report.tests.records import verdict_record
from telegraft.harness.run.tests.conclusion import check_in
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

SERVER = """
import socket, sys, time
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
print("ready", flush=True)
time.sleep(600)
"""
IDLE = ["sleep", "600"]
ATTACH = ["sh", "-c", "echo ready; exec sleep 600"]
UNSHARE = ["unshare", "--user", "--map-root-user", "--net"]


def server(port, host=HOST):
    return [sys.executable, "-P", "-S", "-c", SERVER, host, str(port)]


@asynccontextmanager
async def started(folder, commands):
    node = SupervisedNode(1, folder / "1.log", lambda: commands, is_ready_line=lambda line: line == b"ready\n")
    try:
        await node.start()
        yield node
    finally:
        await node.stop()


async def unreached_states(folder, commands, ports, **options):
    """Pause, kill and restart a node. Return the states in which the check objected, and whether with a doubt."""
    found = {}
    async with started(folder, commands) as node:
        check = NodeReach(node, {(HOST, port) for port in ports}, **options)

        def examine(state):
            if unreached := check.state_changed():
                found[state] = bool(unreached.doubt)

        node.on_state_change = examine
        node.pause()
        node.resume()
        await node.kill()
        await node.start()
    return found


def hide_sockets(monkeypatch):
    monkeypatch.setattr(socket_owners, "descriptors", lambda pids: {})
    monkeypatch.setattr(socket_owners, "hides_descriptors", lambda pid: True)


@pytest.mark.parametrize("kind", ["daemon", "not bound", "only its helper is bound", "other user"])
async def test_a_server_that_the_command_started_is_reached(kind, tmp_path, monkeypatch):
    ports = free_ports(2)
    commands = {
        "daemon": [["sh", "-c", '(setsid "$@" &); exec sleep 600', "sh", *server(ports[0])]],
        "not bound": [ATTACH],
        "only its helper is bound": [IDLE, server(ports[1])],
        "other user": [server(ports[0])],
    }
    if kind == "other user":
        hide_sockets(monkeypatch)
    assert await unreached_states(tmp_path, commands[kind], ports) == {}


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
async def test_the_server_of_an_engine_is_not_reached(kind, tmp_path):
    with socket.socket(type=kind) as engine:
        engine.bind((HOST, 0))
        if kind == socket.SOCK_STREAM:
            engine.listen()
        found = await unreached_states(tmp_path, [ATTACH], engine.getsockname()[1:], with_udp=True)
    assert found == {"paused": True, "down": True}


async def test_a_listener_with_a_hidden_owner_is_foreign_if_it_outlives_a_kill(tmp_path, monkeypatch):
    hide_sockets(monkeypatch)
    with socket.create_server((HOST, 0)) as engine:
        assert await unreached_states(tmp_path, [ATTACH], engine.getsockname()[1:]) == {"up": True}


@pytest.mark.parametrize("own_network", [False, True])
async def test_a_server_in_the_second_command_is_killed_but_not_paused(own_network, tmp_path):
    ports = free_ports(1)
    found = await unreached_states(tmp_path, [IDLE, server(ports[0])], ports, own_network=own_network)
    assert found == {"paused": False}


def test_the_same_port_outside_the_network_of_a_node_is_not_its_port(tmp_path):
    if subprocess.run(["env", *UNSHARE, "true"], check=False).returncode:
        pytest.skip("needs user namespaces")
    with socket.create_server((HOST, 0)) as other:
        port = other.getsockname()[1]
        commands = [[*UNSHARE, *server(port, "0.0.0.0")]]
        assert trio.run(lambda: unreached_states(tmp_path, commands, [port], own_network=True)) == {}


@pytest.mark.parametrize("family", ["kill", "pause", "power-loss", "rolling-restart"])
async def test_an_unreached_fault_prevents_valid_but_not_invalid(family, tmp_path, autojump_clock):
    class Engine:
        def state_changed(self):
            return Unreached("the reason", "the doubt")

    run = system_run(Table(), tmp_path, io.BytesIO())
    check_in(run, SignalReach)._nodes = {2: Engine()}
    faulted = target()
    node = faulted.cluster.nodes[2]
    node.on_state_change = lambda state: run._node_changed(node, state)
    ledger = run.state.recorder.ledger
    ledger.acknowledge([("add", "x")], ledger.tick())
    await Nemesis(Schedule(seed=1, duration_s=5, faults=(plan(family, "one"),)), faulted, run.state.recorder).run()
    ledger.acknowledge([("read", "x")], ledger.tick())

    for check, expected in [(VALID, ("unknown", "the doubt")), (HistoryCheck("invalid", "lost"), ("invalid", "lost"))]:
        of_run = run.findings(check)
        found = findings(history_check=check, unreached=of_run.unreached, untested=of_run.untested)
        found.fault_outcomes.update(of_run.fault_outcomes)
        record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
        assert (record["verdict"], record["reason"]) == expected
        assert record["fault_outcomes"][family] == {"tested": 0, "untested": 1, "missed": 0}
        assert "untested: the reason" in record["fault_notes"][0]


async def test_a_port_that_a_healthy_node_does_not_use_excuses_no_pause(tmp_path):
    ports = free_ports(2)
    async with started(tmp_path, [IDLE, server(ports[0])]) as node:
        check = NodeReach(node, {(HOST, port) for port in ports})
        check.note_healthy()
        node.pause()
        assert check.state_changed()


UNIX_SERVER = """
import socket, sys, time
listener = socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen()
open("bound", "w").close()
time.sleep(600)
"""


@pytest.mark.parametrize(
    ("case", "is_foreign"),
    [("in its directory", True), ("named", True), ("unrelated", False), ("besides its own", False)],
)
async def test_the_unix_socket_of_an_engine_behind_a_gateway_is_not_reached(case, is_foreign, tmp_path, monkeypatch):
    (port,) = free_ports(1)
    home = tmp_path / "1"
    home.mkdir()
    monkeypatch.chdir(home if case in ("in its directory", "besides its own") else tmp_path)
    first = [sys.executable, "-P", "-S", "-c", UNIX_SERVER, "own.sock"] if case == "besides its own" else IDLE

    with TemporaryDirectory() as short, socket.socket(socket.AF_UNIX) as engine:  # a socket's path has about 100 bytes
        name = f"{short}/store.sock" if case == "named" else "store.sock"
        engine.bind(name)
        engine.listen()
        async with started(tmp_path, [first, [*server(port), f"unix:{name}"]]) as node:
            with trio.fail_after(30):
                while first is not IDLE and not await trio.Path("bound").exists():
                    await trio.sleep(0.01)
            check = NodeReach(node, {(HOST, port)})
            check.note_healthy(home)
            causes = {}
            node.on_state_change = lambda state: causes.update({state: check.state_changed()})
            node.pause()
            node.resume()
            await node.kill()

    doubted = [state for state, cause in causes.items() if cause and cause.doubt]
    assert doubted == (["paused", "down"] if is_foreign else [])
