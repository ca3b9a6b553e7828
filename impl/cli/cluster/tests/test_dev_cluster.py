"""Supervision by ``telegraft cluster up``, in virtual time, with shell scripts as nodes."""

import socket
from collections.abc import Awaitable, Callable
from contextlib import closing

import pytest
import trio

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.cli.cluster import dev_cluster
from telegraft.impl.cli.cluster.dev_cluster_layout import bootstrap, node_folder, resume
from telegraft.impl.cli.connection_hints import ConnectionHints, connection_instructions

SERVES = """echo '{"http": "127.0.0.1:1", "pid": 7}'; kill -9 $$"""
FAILS = "echo 'error: the log is damaged' >&2; exit 2"

Supervise = Callable[..., Awaitable[None]]


@pytest.fixture
def configs(tmp_path):
    bootstrap(tmp_path, 1, *free_ports(2))
    return resume(tmp_path, 1, None, None)


@pytest.fixture
def supervise(configs, tmp_path, monkeypatch):
    async def supervise(*scripts, restart=True):
        """Run a node that is another script at each start. Raises ``IndexError`` at the start after the last one."""
        left = list(scripts)
        monkeypatch.setattr(dev_cluster, "node_command", lambda config: ["/bin/sh", "-c", left.pop(0)])
        folder, hints = node_folder(tmp_path, 1), ConnectionHints({1: "http://a", 2: "http://b"})
        await dev_cluster._keep_running(1, configs, folder, hints, restart=restart, trace=False)

    return supervise


@pytest.mark.long
async def test_a_node_whose_port_is_in_use_starts_once_it_comes_free(supervise, configs, autojump_clock, capfd):
    address = configs[1].peer
    async with trio.open_nursery() as nursery:
        with closing(socket.create_server(("127.0.0.1", int(address.rpartition(":")[2])))):
            nursery.start_soon(lambda: supervise(SERVES, restart=False))
            await trio.sleep(60)
            (said,) = capfd.readouterr().out.splitlines()
        assert said.startswith(
            f"node 1  is waiting for a port: its peer address {address} is in use by another process"
        )
    assert capfd.readouterr().out.startswith("node 1  http://127.0.0.1:1  pid 7\n")


@pytest.mark.long
async def test_a_node_that_could_not_be_started_once_is_tried_again(supervise, autojump_clock, capfd):
    with pytest.raises(IndexError):
        await supervise(FAILS, SERVES)
    assert capfd.readouterr().out.splitlines() == [
        "node 1  cannot be started: the log is damaged",
        "node 1  exited with status 2; restarts in 3 s",
        "node 1  http://127.0.0.1:1  pid 7",
        "node 1  killed by SIGKILL; restarts in 3 s",
    ]


@pytest.mark.long
async def test_a_node_that_is_given_up_is_named_with_the_command_that_starts_it(supervise, autojump_clock, capfd):
    await supervise(FAILS, FAILS)
    first, _, last = capfd.readouterr().out.splitlines()
    assert first == "node 1  cannot be started: the log is damaged"
    assert last.startswith("node 1  stays down; once that is fixed, start it with: telegraft node --config ")


def test_connection_hints_are_printed_once_a_majority_is_up(capfd):
    hints = ConnectionHints({1: "http://a", 2: "http://b", 3: "http://c"})
    for node_id, is_up in ((3, True), (1, False), (2, False)):
        hints.tried(node_id, is_up=is_up)
    assert capfd.readouterr().out == ""  # no majority
    for node_id in (2, 1, 3):
        hints.tried(node_id, is_up=True)
    assert capfd.readouterr().out.splitlines() == [
        *connection_instructions("http://b").splitlines(),
        "See the nodes in a browser",
        "http://b/#nodes",
    ]
    assert connection_instructions("http://b").endswith("--cluster http://b")
    ConnectionHints({1: "http://a"}, has_program=True).tried(1, is_up=True)
    assert capfd.readouterr().out.endswith("commands to your state machine at\nhttp://a/v1/state-machine/commands\n")


def test_a_cluster_that_was_made_without_certificates_gets_none(configs, tmp_path, capfd):
    assert dev_cluster.main(1, tmp_path, None, None, restart=False, tls=True) == 2
    assert "--tls is for a new cluster" in capfd.readouterr().err


@pytest.mark.long
def test_a_cluster_keeps_the_state_machine_that_it_was_made_with(configs, tmp_path, capfd):
    program = tmp_path / "kv.py"
    assert dev_cluster.main(1, tmp_path, None, None, restart=False, state_machine=program) == 2
    assert "--state-machine is for a new cluster" in capfd.readouterr().err
    bootstrap(tmp_path / "new", 1, *free_ports(2), state_machine=program)
    assert resume(tmp_path / "new", 1, None, None)[1].state_machine == program
