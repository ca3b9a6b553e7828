"""Nodes as real processes, with a stand-in for the node: start, kill, pause, stop, and ends that nobody asked for."""

import os
import signal
import sys
import tomllib
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import psutil
import pytest
import trio
import trio.testing

from telegraft.harness.chat.cluster import SEGMENT_BYTES, Cluster, Node, is_ready_line, node_command, prepare_direct
from telegraft.harness.chat.system import prepare
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.links import Links, dedicated_routes
from telegraft.harness.cluster.network.ports import ephemeral_start, free_ports
from telegraft.harness.cluster.node import CRASH_POLL_S, node_environment
from telegraft.impl.runtime.config import load_config
from telegraft.impl.storage.identity import IDENTITY_FILE

NOWHERE = ("127.0.0.1", 1)

PATIENCE_S = 60.0
"""For what takes milliseconds on an idle machine."""


@pytest.fixture
def node_that(tmp_path: Path) -> Iterator[Callable[[str], Node]]:
    """Makes stand-ins that behave in a given manner; whatever still runs at the end is killed."""
    made: list[Node] = []

    def make(manner: str) -> Node:
        number = len(made) + 1
        command = [sys.executable, "-P", "-m", "telegraft.harness.cluster.tests.fake_node", manner]
        node = Node(number, NOWHERE, NOWHERE, tmp_path / "x", tmp_path / f"{number}.log", tmp_path / "d", command)
        made.append(node)
        return node

    yield make
    for node in made:
        if node.process is not None and node.process.poll() is None:
            node.process.kill()
            node.process.wait(5)


def process_state(node: Node) -> str:
    assert node.process is not None
    return psutil.Process(node.process.pid).status()


@pytest.mark.long
async def test_killed_node_can_be_restarted(node_that: Callable[[str], Node]) -> None:
    node = node_that("good")
    await node.start()
    first = node.process
    assert first is not None
    assert (node.state, first.poll()) == ("up", None)
    await node.kill()
    assert (node.state, first.returncode) == ("down", -9)
    await node.start()
    assert node.process is not first
    assert node.starts == 2
    assert await node.stop()
    assert not node.note_crash()
    assert node.failures == []


@pytest.mark.long
async def test_a_paused_node_can_be_killed_and_one_that_is_down_cannot_be_paused(
    node_that: Callable[[str], Node],
) -> None:
    node = node_that("good")
    await node.start()
    node.pause()
    with trio.fail_after(PATIENCE_S):
        while process_state(node) != psutil.STATUS_STOPPED:
            await trio.sleep(0.01)
    await node.kill()
    node.pause()
    node.resume()
    assert node.state == "down"


@pytest.mark.long
async def test_a_paused_node_resumes_and_stops_gracefully(node_that: Callable[[str], Node]) -> None:
    node = node_that("good")
    await node.start()
    node.pause()
    assert node.state == "paused"
    assert await node.stop()


@pytest.mark.long
async def test_a_node_that_ignores_sigterm_is_killed(
    node_that: Callable[[str], Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("telegraft.harness.cluster.node.STOP_TIMEOUT_S", 0.2)
    node = node_that("stubborn")
    await node.start()
    assert not await node.stop()
    assert node.process is not None
    assert node.process.returncode == -9
    (disorder,) = (failure.message.text for failure in node.failures)
    assert "node 1 did not exit within 0.2 s of SIGTERM (signal SIGKILL)" in disorder


@pytest.mark.long
async def test_a_node_that_ends_with_an_error_after_sigterm_is_an_unclean_shutdown(
    node_that: Callable[[str], Node],
) -> None:
    node = node_that("untidy")
    await node.start()
    assert not await node.stop()
    (disorder,) = (failure.message.text for failure in node.failures)
    assert "node 1 did not exit cleanly after SIGTERM (exit code 3)" in disorder


ENDS: dict[str, Callable[[Cluster], Awaitable[None]]] = {
    "kill": lambda cluster_under_test: cluster_under_test.nodes[1].kill(),
    "stop": lambda cluster_under_test: cluster_under_test.stop(),
    "kill-and-start": lambda cluster_under_test: kill_and_start(cluster_under_test),
    "kill-now": lambda cluster_under_test: kill_now(cluster_under_test),
}


async def kill_and_start(cluster_under_test: Cluster) -> None:
    await cluster_under_test.nodes[1].kill()
    await cluster_under_test.start()
    await cluster_under_test.nodes[1].kill()


async def kill_now(cluster_under_test: Cluster) -> None:
    cluster_under_test.kill_now()


async def crash(node: Node) -> None:
    """Let the process exit without the supervisor noticing yet."""
    assert node.process is not None
    node.process.send_signal(signal.SIGUSR1)
    with trio.fail_after(PATIENCE_S):
        while node.process.poll() is None:
            await trio.sleep(0.01)


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS)
async def test_crash_just_before_a_stop_or_kill_is_reported(end: str, node_that: Callable[[str], Node]) -> None:
    node = node_that("good")
    cluster_under_test = Cluster({1: node}, Links(dedicated_routes({1: NOWHERE}, {1: NOWHERE})))
    await node.start()
    await crash(node)
    await ENDS[end](cluster_under_test)
    assert node.state == "down"
    (disorder,) = (failure.message.text for failure in cluster_under_test.take_failures())
    assert "node 1 exited unexpectedly (exit code 1)" in disorder
    assert cluster_under_test.take_failures() == []


@pytest.mark.long
async def test_a_crash_that_is_quicker_than_the_kill_is_seen(
    node_that: Callable[[str], Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = node_that("untidy")
    await node.start()

    def send(number: signal.Signals) -> None:  # SIGKILL comes too late: the node ends by what this stands for
        assert number == signal.SIGKILL
        assert node.process is not None
        node.process.terminate()

    monkeypatch.setattr(node, "_signal", send)
    await node.kill()
    (disorder,) = (failure.message.text for failure in node.failures)
    assert "node 1 exited unexpectedly (exit code 3)" in disorder


@pytest.mark.long
async def test_failed_start_is_reported_with_the_nodes_output(node_that: Callable[[str], Node]) -> None:
    node = node_that("broken")
    with pytest.raises(NodeFailed, match=r"node 1 exited unexpectedly \(exit code 1\)(.|\n)*4711 is in use"):
        await node.start()
    assert node.state == "down"


@pytest.mark.long
async def test_a_node_that_is_never_ready_is_ended(
    node_that: Callable[[str], Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("telegraft.harness.cluster.node.READY_TIMEOUT_S", 0.3)
    node = node_that("mute")
    with pytest.raises(NodeFailed, match=r"not ready after 0\.3 s"):
        await node.start()
    assert node.process is not None
    assert node.process.returncode == -9


@pytest.mark.long
async def test_a_node_that_ends_by_itself_is_noticed_once(node_that: Callable[[str], Node]) -> None:
    node = node_that("good")
    await node.start()
    await crash(node)
    crashes = []
    links = Links(dedicated_routes({1: NOWHERE}, {1: NOWHERE}))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Cluster({1: node}, links).watch_for_crashes, crashes.append)
        with trio.fail_after(PATIENCE_S):
            while not crashes:
                await trio.sleep(0.01)
        await trio.sleep(3 * CRASH_POLL_S)
        nursery.cancel_scope.cancel()
    assert len(crashes) == 1
    assert "exit code 1" in crashes[0].message.text


@pytest.mark.long
async def test_all_failures_of_a_start_are_reported(node_that: Callable[[str], Node]) -> None:
    nodes = {1: node_that("broken"), 2: node_that("good"), 3: node_that("broken")}
    cluster_under_test = Cluster(
        nodes, Links(dedicated_routes(dict.fromkeys(nodes, NOWHERE), dict.fromkeys(nodes, NOWHERE)))
    )
    with pytest.raises(NodeFailed, match=r"node 1 (.|\n)*node 3 "):
        await cluster_under_test.start()
    assert [node.state for node in nodes.values()] == ["down", "up", "down"]
    await cluster_under_test.stop()
    assert [node.state for node in nodes.values()] == ["down", "down", "down"]


async def test_configs_point_at_proxies_and_the_node_accepts_them(tmp_path: Path) -> None:
    made = await prepare(tmp_path, nodes=3, name="demo")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(made.links.serve)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    for node in made.nodes.values():
        values = tomllib.loads(node.config_path.read_text())
        others = {j for j in (1, 2, 3) if j != node.node_id}
        for j in others:
            host, port = made.links.addresses[node.node_id, j, "peer"]
            assert values["peers"][str(j)] == f"{host}:{port}"
        assert values["peer_urls"] == {str(j): url for j, url in made.client_urls().items()}
        config = load_config(node.config_path)
        assert (config.node_id, config.voters) == (node.node_id, (1, 2, 3))


def test_nodes_do_not_inherit_configuration_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TELEGRAFT_HTTP", "127.0.0.1:1")
    monkeypatch.setenv("HOME", "/home/somebody")
    environment = node_environment()
    assert "TELEGRAFT_HTTP" not in environment
    assert environment["HOME"] == "/home/somebody"


async def test_formatting_ignores_configuration_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TELEGRAFT_DATA_DIR", str(tmp_path / "other"))
    node = prepare_direct(tmp_path, nodes=1, name="tested").nodes[1]
    node.segment_bytes = SEGMENT_BYTES
    await node.before_start()
    assert (node.data_dir / IDENTITY_FILE).exists()
    assert not (tmp_path / "other").exists()


async def test_directory_that_cannot_be_formatted_fails_the_start(tmp_path: Path) -> None:
    node = prepare_direct(tmp_path, nodes=1, name="tested").nodes[1]
    node.data_dir.touch()
    with pytest.raises(NodeFailed, match="node 1: cannot initialize the data directory"):
        await node.start()


def test_an_injected_bug_changes_the_program_and_nothing_else() -> None:
    plain, with_bug = node_command(Path("/x.toml"), ""), node_command(Path("/x.toml"), "early-ack")
    assert plain[3:8] == ["telegraft.harness.chat.node_main", "--config", "/x.toml", "--disk", "/x.disk"]
    assert plain[8:] == ["--end-with-parent", "--parent-id", str(os.getpid())]
    assert with_bug == [*plain, "--bug", "early-ack"]


@pytest.mark.parametrize(
    ("line", "ready"),
    [
        (b'{"event": "ready", "node_id": 1}\n', True),
        (b'{"event": "recovered"}\n', False),
        (b'{"event": "ready"', False),
        (b"ready\n", False),
        (b'["event", "ready"]\n', False),
    ],
)
def test_only_ready_lines_are_recognized_as_ready(line: bytes, ready: bool) -> None:
    assert is_ready_line(line) is ready


def test_ports_are_different_and_below_those_that_the_kernel_hands_out() -> None:
    ports = free_ports(20)
    assert len(set(ports)) == 20
    assert all(port < ephemeral_start() for port in ports)
