"""The node as a library (``telegraft.embedded``), on real disks and loopback sockets."""

import errno
import json
import os
import pickle
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import trio
import trio.testing

from telegraft.dev.sizes import sampled, sized
from telegraft.embedded import (
    ConfigError,
    NotDone,
    OutcomeUnknown,
    Refused,
    ResultError,
    StateMachineError,
    StorageError,
    open_node,
)
from telegraft.impl.embedded.records import Receipt, decode_entry
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.wal import Wal
from telegraft.impl.transport.tests.endpoints import free_port

DOCS = Path(__file__).resolve().parents[3] / "docs"


@pytest.mark.long
async def test_a_command_is_applied_once_across_leader_changes_snapshots_and_restarts(tmp_path):
    async with running(tmp_path, snapshot_entries=10, keep_entries=0) as cluster:
        old = await cluster.leader()
        assert await retried(cluster.nodes[old].execute, "first", request_id="a") == 1
        await cluster.stop(old)
        other = next(iter(cluster.nodes.values()))
        assert await retried(other.execute, "first", request_id="a") == 1
        for number in range(40):
            await retried(other.execute, number, request_id=str(number))
        expected = ["first", *range(40)]

        assert await retried((await cluster.start(old)).query) == expected
        assert cluster.machines[old].restored >= 1  # it had none: the leader sent it a snapshot

        for node_id in cluster.peers:
            await cluster.stop(node_id)
        for node_id in cluster.peers:
            await cluster.start(node_id)
            assert cluster.machines[node_id].restored >= 1
        for node in cluster.nodes.values():
            assert await retried(node.execute, "first", request_id="a") == 1
        for node in cluster.nodes.values():
            assert await retried(node.query) == expected
        digests = {await node.digest() for node in cluster.nodes.values()}
        assert len(digests) == len(dict(digests))


@pytest.mark.long
async def test_without_a_majority_only_stale_reads_succeed(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        node, followers = cluster.nodes[leader], [node_id for node_id in cluster.peers if node_id != leader]
        await retried(node.execute, "before", request_id="a")
        for node_id in followers:
            await cluster.stop(node_id)
        with pytest.raises((OutcomeUnknown, NotDone)):
            await node.execute("cut off", request_id="b", timeout_s=0.2)
        with pytest.raises(NotDone):
            await node.query(timeout_s=0.2)
        assert await node.query(consistency="stale") == ["before"]
        await cluster.start(followers[0])
        assert await retried(node.execute, "cut off", request_id="b") == 2
        assert await retried(node.query) == ["before", "cut off"]


async def test_concurrent_commands_are_applied_once_although_few_responses_are_kept(tmp_path):
    async with alone(tmp_path, keep_responses=3) as node:
        await retried(node.query)
        async with trio.open_nursery() as nursery:
            for number in range(30):
                nursery.start_soon(lambda number=number: node.execute(number, timeout_s=PATIENCE_S))
        assert sorted(await node.query()) == list(range(30))


async def test_nonfatal_errors_leave_the_node_running(tmp_path):
    async with alone(tmp_path) as node:
        await retried(node.query)
        for _ in range(2):  # the second round gets the stored responses
            with pytest.raises(Refused, match="no, at 0"):
                await node.execute("refuse", request_id="r")
            with pytest.raises(ResultError, match=r"was applied.*type object is unsupported"):
                await node.execute("object", request_id="o")
            with pytest.raises(ResultError, match=r"was applied.*exceed the limit"):
                await node.execute("huge", request_id="h")
        with pytest.raises(ValueError, match="already used for a different command"):
            await node.execute("other", request_id="o")
        for command in (object(), 2**70, bytes(2**20), "\ud800"):
            with pytest.raises(ValueError, match="Cannot serialize the command"):
                await node.execute(command)
        for request_id in ("", "x" * 256, 7):
            with pytest.raises(ValueError, match="Invalid request_id"):
                await node.execute(1, request_id=request_id)
        for timeout_s in (0, float("inf"), float("nan")):
            with pytest.raises(ValueError, match="Invalid timeout_s"):
                await node.execute(1, timeout_s=timeout_s)
        with pytest.raises(ValueError, match="Invalid consistency 'strong'"):
            await node.query(consistency="strong")
        with pytest.raises(KeyError):
            await node.query("unknown")
        with pytest.raises(ResultError, match="result of the query"):
            await node.query("object")
        (await node.query()).clear()  # a copy
        assert await node.query() == ["object", "huge"]


async def test_an_exception_in_apply_stops_the_node_until_the_code_is_fixed(tmp_path):
    class Fixed(Journal):
        def apply(self, command):
            self.items.append(command)

    for _ in range(2):  # the restart replays the entry
        with pytest.raises(StateMachineError, match=r"Cannot apply log entry \d+: KeyError") as raised:
            async with alone(tmp_path) as node:
                await retried(node.execute, "crash", request_id="a")
        assert isinstance(raised.value.__cause__, KeyError)
    async with alone(tmp_path, Fixed()) as node:
        assert await retried(node.query) == ["crash"]


@pytest.mark.long
async def test_a_failing_snapshot_or_restore_stops_the_node(tmp_path):
    async def write_forever(machine):
        async with alone(tmp_path, machine, snapshot_entries=2) as node:
            with trio.fail_after(PATIENCE_S):
                while True:
                    await retried(node.execute, 1)

    machine = Journal()
    machine.snapshot = lambda: "text"
    with pytest.raises(StateMachineError, match=r"Cannot take a snapshot: TypeError.*bytes-like"):
        await write_forever(machine)
    async with alone(tmp_path, snapshot_entries=2) as node:
        with trio.fail_after(PATIENCE_S):
            while not list(tmp_path.glob("snapshots/snapshot-*[0-9]")):
                await retried(node.execute, 1)
    machine = Journal()
    machine.restore = lambda snapshot: 1 / 0
    with pytest.raises(StateMachineError, match="Cannot restore a snapshot: ZeroDivisionError"):
        await write_forever(machine)


async def test_calls_end_with_their_node(tmp_path):
    async def wait_for_leader():
        with pytest.raises(OutcomeUnknown, match="stopped"):
            await node.execute(1, timeout_s=PATIENCE_S)

    peers = {node_id: f"127.0.0.1:{free_port()}" for node_id in (1, 2)}
    async with trio.open_nursery() as nursery, alone(tmp_path, peers=peers) as node:
        nursery.start_soon(wait_for_leader)
        await trio.testing.wait_all_tasks_blocked()
    for call in (node.execute, node.query):
        with pytest.raises(NotDone, match="has stopped"):
            await call(None)


@pytest.mark.long
@pytest.mark.parametrize("error", [KeyError("mine"), ExceptionGroup("mine", [KeyError()])], ids=["plain", "group"])
async def test_an_exception_of_the_block_propagates_unchanged(error, tmp_path):
    with pytest.raises(type(error)) as raised:
        async with alone(tmp_path):
            raise error
    assert raised.value is error


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"bootstrap": False}, "pass bootstrap=True"),
        ({"join": True}, "either bootstrap=True"),
        ({"version": 0}, "Invalid version"),
        ({"node_id": 2}, "no address for this node"),
        ({"peers": {1: "nowhere"}}, "Invalid peer: 'nowhere' is not an address"),
        ({"http": "127.0.0.1:1"}, "Unknown option 'http'"),
        ({"keep_responses": 0}, "Invalid keep_responses"),
        ({"heartbeat_ticks": 99}, "must be less than election_ticks"),
        ({"peer_certificate": Path("absent.pem"), "peer_ca": Path("absent.pem")}, "absent.pem"),
        ({"machine": Journal}, r"must be an instance, not a class; pass Journal\(\)"),
        ({"machine": object()}, "must be an object with a synchronous method apply"),
    ],
)
async def test_an_invalid_configuration_is_rejected_before_anything_is_written(options, message, tmp_path):
    with pytest.raises(ConfigError, match=message):
        async with alone(tmp_path / "data", **options):
            pass
    assert not list(tmp_path.iterdir())


async def test_a_directory_or_port_in_use_is_reported_and_the_environment_is_ignored(tmp_path, monkeypatch):
    monkeypatch.setenv("TELEGRAFT_NODE_ID", "9")
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(ConfigError, match="in use"):
        async with alone(tmp_path, peers={1: f"127.0.0.1:{taken.getsockname()[1]}"}):
            pass
    async with alone(tmp_path) as node:
        assert node.status().node_id == 1
        with pytest.raises(StorageError, match="in use"):
            async with alone(tmp_path):
                pass


@pytest.mark.long
def test_the_documented_example_counts_across_runs_without_loading_the_chat(tmp_path):
    assert (DOCS / "examples/embedded_counter.py").read_text() in (DOCS / "embedding/library.md").read_text()
    script = f"""
import sys, trio, embedded_counter as example
example.PEERS = { ({node_id: f"127.0.0.1:{free_port()}" for node_id in (1, 2, 3)})!r}
trio.run(example.main, {str(tmp_path)!r})
assert "telegraft.impl.node.node" in sys.modules
of_the_chat = ("telegraft.impl.chat", "telegraft.impl.api", "telegraft.impl.plugin", "telegraft.impl.client")
loaded = [name for name in sys.modules if name.startswith(of_the_chat)]
assert not loaded, loaded
"""
    environment = os.environ | {"PYTHONPATH": str(DOCS / "examples")}
    for count in (101, 102):
        command = [sys.executable, "-P", "-B", "-c", script]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, done.stderr
        assert f"count: {count}\n" in done.stdout
        logged = [line for line in done.stdout.splitlines() if not line.startswith("count:")]
        assert {line.partition(" node=")[2][:1] for line in logged} == {"1", "2", "3"}, logged


@pytest.mark.long
@sampled("no-request-ids")
@pytest.mark.skipif(sys.platform != "linux", reason="the harness tests other systems only on Linux")
@pytest.mark.parametrize(
    ("option", "faults", "duration_s", "verdict"),
    [
        ("", "--faults kill,pause,partition", 15, "valid"),
        ("stale-reads", "--faults partition --targets follower --fault-duration 2.5..3", 4, "invalid"),
        # The example repeats every tenth command, so this bug shows without faults.
        ("no-request-ids", sized("--faults none", "--faults kill,pause,partition"), sized(2, 15), "invalid"),
    ],
)
def test_the_harness_gives_the_example_and_its_broken_variants_the_right_verdict(
    option, faults, duration_s, verdict, tmp_path
):
    command = [sys.executable, "-P", "-m", "telegraft.impl", "harness", "run"]
    command += ["--system", DOCS / "examples/embedded_counter_system.py"]
    command += [*faults.split(), "--duration", str(duration_s), "--seed", "1", "--no-report", "--json"]
    command += ["--out", tmp_path, *(["--option", option] if option else [])]
    done = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)
    assert json.loads(done.stdout)["verdict"] == verdict, done.stdout


@pytest.mark.long
async def test_peers_beyond_the_bootstrapped_members_are_refused(tmp_path):
    peers = {1: f"127.0.0.1:{free_port()}"}
    async with open_node(Journal(), node_id=1, peers=peers, data_dir=tmp_path, bootstrap=True) as node:
        await retried(node.execute, "kept", request_id="r")
    grown = peers | {2: f"127.0.0.1:{free_port()}"}
    with pytest.raises(ConfigError, match=r"nodes \[1, 2\], but .* a cluster of \[1\]"):
        async with open_node(Journal(), node_id=1, peers=grown, data_dir=tmp_path, bootstrap=True):
            pass
    async with open_node(Journal(), node_id=1, peers=peers, data_dir=tmp_path) as node:
        assert await retried(node.query) == ["kept"]


async def test_no_command_is_acknowledged_while_the_data_directory_is_away(tmp_path):
    data = tmp_path / "data"
    peers = {1: f"127.0.0.1:{free_port()}"}
    async with open_node(Journal(), node_id=1, peers=peers, data_dir=data, bootstrap=True) as node:
        await node.execute("before", timeout_s=PATIENCE_S)
        data.rename(tmp_path / "moved")
        with pytest.raises((NotDone, OutcomeUnknown)):
            await node.execute("after", timeout_s=0.2)
        with trio.fail_after(PATIENCE_S):
            while "files-missing" not in node.status().alarms:
                await trio.sleep(0.05)


@pytest.mark.long
@pytest.mark.parametrize("files", ["log-*", "snapshots/snapshot-*"])
async def test_node_with_a_damaged_file_is_repaired_by_its_peers(tmp_path, files):
    async with running(tmp_path, snapshot_entries=5) as cluster:
        with trio.fail_after(PATIENCE_S):
            while not any(not path.suffix for path in tmp_path.glob("1/snapshots/*")):
                await retried(cluster.nodes[1].execute, "quince")
        await cluster.stop(1)
        for path in (tmp_path / "1").glob(files):
            path.write_bytes(path.read_bytes().replace(b"quince", b"quinze", 1))

        items = await retried((await cluster.start(1)).query)
        assert items == await retried(cluster.nodes[2].query)
        assert set(items) == {"quince"}
        assert any((tmp_path / "1").glob("set-aside/*/*"))


@pytest.mark.parametrize("error", [NotDone("no-leader", "try again"), OutcomeUnknown("timed out"), Refused("no")])
def test_error_of_a_request_survives_pickling(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


@pytest.mark.long
async def test_waits_outlast_a_leader_change_and_see_it(tmp_path):
    async def wait_for_item():
        assert await follower.wait_for(bool, timeout_s=PATIENCE_S) == ["item"]

    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        old = await cluster.leader()
        follower = cluster.nodes[old % 3 + 1]
        nursery.start_soon(wait_for_item)
        with pytest.raises(TimeoutError):
            await follower.wait_for(bool, timeout_s=0.05)
        await cluster.stop(old)
        status = await follower.wait_for_status(lambda status: status.leader_id not in (0, old), timeout_s=PATIENCE_S)
        await retried(cluster.nodes[status.leader_id].execute, "item", request_id="a")


async def test_retry_with_reordered_keys_is_not_applied_again_although_its_result_was_dropped(tmp_path):
    class Verbose(Journal):
        def apply(self, command):
            return "x" * 100 * super().apply(command)

    async with alone(tmp_path, Verbose(), keep_response_bytes=250) as node:
        result = await retried(node.execute, {"a": 1, "b": {"c": {0, 8}, "d": 2}}, request_id="r")
        reordered = {"b": {"d": 2, "c": {8, 0}}, "a": 1}
        assert await node.execute(reordered, request_id="r") == result
        await node.execute("other")
        with pytest.raises(ResultError, match=r"was applied.*no longer stored"):
            await node.execute(reordered, request_id="r")
        assert len(await node.query()) == 2


@pytest.mark.long
@pytest.mark.parametrize("is_leader_full", [True, False])
async def test_all_nodes_answer_queries_if_disks_fill_between_a_command_and_its_receipt(
    tmp_path, monkeypatch, is_leader_full
):
    append = Wal.append

    def append_no_receipt(wal, hard_state, entries, base=None):
        records = [decode_entry(entry.payload) for entry in entries if entry.payload]
        if wal in full and any(isinstance(record, Receipt) for record in records):
            raise DiskFull(tmp_path, 1, OSError(errno.ENOSPC, "full"))
        append(wal, hard_state, entries, base)

    full = []
    monkeypatch.setattr(Wal, "append", append_no_receipt)
    async with running(tmp_path, count=2, election_ticks=100) as cluster, trio.open_nursery() as nursery:
        leader = cluster.nodes[await cluster.leader()]
        for node in cluster.nodes.values():
            if is_leader_full or node is not leader:
                full.append(node._member.raft.persistence._wal)

        nursery.start_soon(lambda: retried(leader.execute, "jam", request_id="a"))
        for node in cluster.nodes.values():
            assert await node.wait_for(bool, timeout_s=PATIENCE_S) == ["jam"]
        assert nursery.child_tasks  # the command is acknowledged only once there is space
        full.clear()
