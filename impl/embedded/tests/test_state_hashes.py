"""Code that gives the same results, and perhaps another state."""

import gzip
import json
import pickle
import shutil
import sqlite3
import threading
from contextlib import AsyncExitStack
from itertools import count

import pytest
import trio
from msgspec import msgpack

from telegraft.embedded import (
    ConfigError,
    NotDone,
    OutcomeUnknown,
    ReplayMismatch,
    StateMachine,
    backup_directory,
    recover,
)
from telegraft.impl.embedded.records import DigestHash, Receipt, StateHash
from telegraft.impl.embedded.state_hashes import LoggedHash, StateHashes, last_confirmed_hash
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running
from telegraft.impl.embedded.tests.test_replica import apply, command, replica_of
from telegraft.impl.embedded.values import fingerprint, short_hash
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import CONFIGURATION, Configuration, Entry
from telegraft.impl.tests.cleanup import closed_after_test

ITEMS = ["tea", "marmalade"]
CLOCK = count(1)


class Silent(Journal):
    def apply(self, command):
        self.items.append(command)


class IgnoresLong(Silent):
    def apply(self, command):
        if len(command) <= 5:
            super().apply(command)


class Indented(Silent):
    def snapshot(self):
        return json.dumps(self.items, indent=2).encode()


class DigestsText(Silent):
    def state_digest(self):
        return " ".join(self.items)


class Untidy:
    """Equal states differ in their attributes, in their snapshots, and before and after a restore."""

    __slots__ = ("cache", "database", "groups", "lengths", "lock", "number")

    def __init__(self):
        self.number = next(CLOCK)
        self.lock = threading.Lock()
        self.cache = {}
        self.groups = set()
        self.lengths = {}
        self.database = closed_after_test(sqlite3.connect(":memory:", check_same_thread=False))
        self.database.execute("CREATE TABLE items (item)")

    def apply(self, item):
        self.cache.clear()
        self.groups.add(frozenset(item))
        self.lengths[len(item)] = (item, 1.0)
        self.database.execute("INSERT INTO items VALUES (?)", [item])

    def items(self):
        return [item for (item,) in self.database.execute("SELECT item FROM items ORDER BY rowid")]

    def query(self, key):
        return self.cache.setdefault(key, self.items())

    def snapshot(self):
        return gzip.compress(pickle.dumps((self.groups, self.items())), mtime=next(CLOCK))

    def restore(self, snapshot):
        self.groups, items = pickle.loads(gzip.decompress(snapshot))
        self.cache.clear()
        self.lengths = {len(item): [item, 1] for item in reversed(items)}
        self.database.execute("DELETE FROM items")
        self.database.executemany("INSERT INTO items VALUES (?)", [[item] for item in items])

    def state_digest(self):
        return self.groups, self.lengths, self.items()


@pytest.fixture
def _hash_however_slow_the_machine(monkeypatch):
    monkeypatch.setattr("telegraft.impl.embedded.state_hashes.MAX_DEFERRED_PAUSE_S", 1e6)


def with_nodes(test):
    return pytest.mark.long(pytest.mark.usefixtures("_hash_however_slow_the_machine")(test))


async def killed(folder, machine):
    """Return the files of a node at the instant of its last acknowledgment."""
    async with alone(folder / "running", machine) as node:
        for item in ITEMS:
            await retried(node.execute, item, request_id=item)
        return shutil.copytree(folder / "running", folder / "killed")


async def reopened(folder, machine, **options):
    async with alone(folder, machine, **options) as node:
        return await retried(node.query)


async def until_hashed(*nodes):
    for node in nodes:
        await retried(node.query)
        member = node._member
        hashes = member._confirmation._hashes
        with trio.fail_after(PATIENCE_S):
            await member.until(
                lambda member=member, hashes=hashes: hashes.confirmed_index >= member.replica.changed_index
            )


async def assert_changed_code_stops(cluster, *node_ids):
    async def run():
        options = {"peers": cluster.peers, "tick_ms": 10, "snapshot_entries": 1, "keep_entries": 0}
        async with AsyncExitStack() as stack:
            for node_id in node_ids:
                opening = alone(cluster.folder / str(node_id), IgnoresLong(), node_id=node_id, **options)
                await stack.enter_async_context(opening)
            await trio.sleep(PATIENCE_S)

    with pytest.raises(ReplayMismatch, match="another state"):
        await run()


@with_nodes
async def test_machine_without_a_digest_is_refused_before_anything_is_stored(tmp_path):
    class Inherits(Silent, StateMachine):
        state_digest = StateMachine.state_digest

    class Lacks(Silent):
        state_digest = None

    for machine in (Inherits(), Lacks()):
        with pytest.raises(ConfigError, match=r"def state_digest\(self\)"):
            await reopened(tmp_path / "node", machine)
    assert not (tmp_path / "node").exists()


@with_nodes
async def test_sole_voter_that_ignores_a_command_stops_and_the_previous_code_recovers_it(tmp_path):
    folder = await killed(tmp_path, Silent())
    for _ in range(2):
        with pytest.raises(ReplayMismatch, match="another state"):
            await reopened(folder, IgnoresLong(), snapshot_entries=1, keep_entries=0)
    with pytest.raises(ReplayMismatch):
        backup_directory(IgnoresLong(), folder, tmp_path / "backup")
    with pytest.raises(ReplayMismatch):
        recover(IgnoresLong(), [folder], tmp_path / "backup")
    assert not (tmp_path / "backup").exists()

    for machine in (Indented(), IgnoresLong()):  # the first leaves a snapshot
        assert await reopened(folder, machine) == ITEMS


@with_nodes
async def test_new_encoding_of_the_digest_needs_one_unchecked_run_with_a_backup(tmp_path):
    for folder in (await killed(tmp_path, Silent()), tmp_path / "running"):  # with a log, and with a snapshot
        with pytest.raises(ReplayMismatch, match=r"state_digest\(\) has changed.*Python"):
            await reopened(folder, DigestsText())
        async with alone(folder, DigestsText(), check_results=False) as node:
            await retried(node.backup, folder.with_suffix(".backup"))
        assert await reopened(folder, DigestsText()) == ITEMS


@with_nodes
async def test_late_hash_stops_changed_code_in_a_rolling_restart_and_on_a_majority(tmp_path, monkeypatch):
    async with running(tmp_path, machine=Silent) as cluster:
        with monkeypatch.context() as paused:
            paused.setattr(StateHashes, "may_mark", lambda _: False)
            await retried(cluster.nodes[1].execute, "marmalade", request_id="a")
        await until_hashed(*cluster.nodes.values())

        await cluster.stop(1)
        await assert_changed_code_stops(cluster, 1)
        await cluster.stop(2)
        await cluster.stop(3)
        await assert_changed_code_stops(cluster, 2, 3)

        for node in [await cluster.start(node_id) for node_id in cluster.peers]:
            assert await retried(node.query) == ["marmalade"]


@with_nodes
async def test_damaged_leader_is_rebuilt_and_its_hash_stops_no_node(tmp_path):
    async with running(tmp_path, machine=Silent) as cluster:
        leader = await cluster.leader()
        damaged = cluster.machines[leader]
        damaged.items.append("damage")
        await retried(cluster.nodes[leader].execute, "tea", request_id="a")
        assert await retried(cluster.nodes[leader].query) == ["tea"]
        assert damaged.restored

        for node_id in cluster.peers:
            assert await retried((await cluster.restart(node_id)).query) == ["tea"]


@with_nodes
async def test_damaged_learner_is_rebuilt(tmp_path):
    async with running(tmp_path, count=2, machine=Silent) as cluster:
        await retried(cluster.nodes[1].add_member, 3, await cluster.join(3), learner=True)
        cluster.machines[3].items.append("damage")
        await retried(cluster.nodes[1].execute, "tea", request_id="a")
        assert await retried(cluster.nodes[3].query) == ["tea"]


@with_nodes
async def test_nothing_is_served_while_two_states_differ_and_the_third_voter_is_down(tmp_path):
    async with running(tmp_path, machine=Silent) as cluster:
        await cluster.stop(3)
        await retried(cluster.nodes[2].query)
        cluster.machines[2].items.append("damage")
        with pytest.raises(OutcomeUnknown):
            await cluster.nodes[1].execute("tea", request_id="a", timeout_s=0.5)

        await cluster.nodes[1]._member.raft.compare()
        for node in cluster.nodes.values():
            await node.wait_for_status(lambda status: "state-disputed" in status.alarms, timeout_s=PATIENCE_S)
            with pytest.raises(NotDone, match="states differ"):
                await node.query(consistency="stale", timeout_s=0.1)

        await cluster.start(3)
        for node in cluster.nodes.values():
            assert await retried(node.query) == ["tea"]


@with_nodes
async def test_untidy_machine_is_neither_stopped_nor_rebuilt(tmp_path):
    async with running(tmp_path, machine=Untidy) as cluster:
        items = []
        for node_id in cluster.peers:
            for _ in range(2):
                await retried(cluster.nodes[node_id].backup, tmp_path / f"backup {len(items)}")
                items.append("abcdefgh"[len(items) :])
                await retried(cluster.nodes[node_id].execute, items[-1], request_id=items[-1])
            await until_hashed(cluster.nodes[node_id])
            assert await retried((await cluster.restart(node_id)).query) == items
        await until_hashed(*cluster.nodes.values())
        digests = {await node.digest() for node in cluster.nodes.values()}
        assert len(digests) == len({index for index, _ in digests})
        assert not any(node.status().alarms or node.status().safety_copies for node in cluster.nodes.values())


def test_a_state_with_integers_beyond_64_bits_has_a_hash():
    large = 2**64
    states = [large, -large, large + 1, hex(large), [1, large], {large: 1}, {1: large}, {"a": {2, large}}]
    assert len(set(map(fingerprint, states))) == len(states)
    assert fingerprint({1: 2, large: (3.0, large)}) == fingerprint({large: [3, large], 1: 2})


def test_replay_gives_no_answer_and_no_snapshot_before_it_reaches_the_hash():
    replica = replica_of(log_end=2)
    replica.expect(LoggedHash(DigestHash(2, fingerprint(["a", "b"]))))
    apply(replica, command("a", "a", needs_receipt=False))
    assert replica.awaits_hash()
    with pytest.raises(SnapshotAbandoned):
        replica.open_snapshot().write_to(len)

    apply(replica, command("b", "b", needs_receipt=False))
    assert not replica.awaits_hash()
    replica.open_snapshot().write_to(len)


@pytest.mark.parametrize(
    ("is_of_digest", "voters", "has_shrunk", "counts"),
    [
        (True, (1,), False, True),
        (False, (1,), False, False),
        (True, (1, 2, 3), False, False),
        (True, (1,), True, False),
    ],
)
def test_hash_of_an_earlier_release_counts_only_if_a_sole_voter_took_it_of_a_digest(
    is_of_digest, voters, has_shrunk, counts
):
    logged = StateHash(1, is_of_digest, b"hash")
    entries = [Entry(2, 1, msgpack.encode(Receipt([], logged)))]
    if has_shrunk:
        entries.append(Entry(3, 1, b"voters", CONFIGURATION))
    assert last_confirmed_hash(entries, Configuration(voters=voters)) == (LoggedHash(logged, []) if counts else None)


def test_hash_of_an_earlier_release_is_compared_in_its_own_encoding():
    logged = LoggedHash(StateHash(1, True, short_hash(b"\x91\x82\xa1a\x01\xa1b\x02")))
    same = replica_of(log_end=1)
    same.expect(logged)
    apply(same, command("r", {"b": 2, "a": 1}))

    other = replica_of(log_end=1)
    other.expect(logged)
    with pytest.raises(ReplayMismatch):
        apply(other, command("r", {"b": 2}))


def test_slow_hashes_are_paced_and_marked_one_at_a_time_but_a_freeze_adds_no_pause(mock_clock):
    hashes = StateHashes(mock_clock.current_time)
    hashes.take(1, lambda: None)
    hashes.take(2, lambda: mock_clock.jump(100))
    assert hashes.may_mark()
    hashes.note_marked()
    assert not hashes.may_mark()

    for index in (3, 4):
        hashes.take(index, lambda: mock_clock.jump(1))
    mock_clock.jump(90)
    assert not hashes.may_mark()
    mock_clock.jump(10)
    assert hashes.may_mark()


def test_one_slow_hash_of_a_large_digest_sets_the_pause(mock_clock):
    def large_digest():
        mock_clock.jump(1)
        return bytes(2_000_000)

    hashes = StateHashes(mock_clock.current_time)
    hashes.take(1, lambda: None)
    hashes.take(2, large_digest)
    mock_clock.jump(90)
    assert not hashes.may_mark()


@with_nodes
async def test_slow_hash_does_not_run_on_the_event_loop(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.impl.embedded.state_hashes.QUICK_HASH_S", -1)
    threads = set()
    machine = Silent()
    machine.state_digest = lambda: threads.add(threading.current_thread())
    await killed(tmp_path, machine)
    assert threads
    assert threading.current_thread() not in threads
