"""Recovery of a data directory whose log, snapshot and state disagree after a crash."""

from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.chat.commands import CreateUser, encode_command
from telegraft.impl.chat.node.data_directory import open_chat_directory, origin_of
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.disk.data_directory import last_index, log_contains
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import NOBODY, Base, Configuration, Entry, HardState, Member
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.errors import SnapshotNeeded
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.wal import Wal
from telegraft.impl.tests.cleanup import closed_after_test

DIRECTORY = Path("/node-1")
IDENTITY = Identity("town", 1)
GROUP = Configuration((Member(1), Member(2)), (1, 2))
CONFIG = NodeConfig(cluster="town", node_id=1, data_dir=DIRECTORY, http="127.0.0.1:8101", peer="127.0.0.1:9101")


@pytest.mark.long
@pytest.mark.parametrize(
    ("promised", "kept"),
    [
        (HardState(3, 2), HardState(3, 2)),  # a vote in the term in which the snapshot ends
        (HardState(4, 2), HardState(4, 2)),
        (HardState(2, 2), HardState(3, NOBODY)),  # the term of the snapshot had not become durable
    ],
    ids=str,
)
def test_a_vote_outlives_a_crash_before_the_log_begins_at_the_snapshot(promised, kept):
    """The snapshot was received whole, and the log does not have its last entry yet."""
    disk = SimulatedDisk()
    base = Base(1, 3, GROUP, 0)
    format_directory(disk, DIRECTORY, IDENTITY, Base(0, 0, GROUP), segment_bytes=4096)
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=4096)
    wal.append(promised, [])
    wal.close()
    machine = closed_after_test(ChatStateMachine.open(":memory:", origin_of(IDENTITY)))
    machine.apply([Entry(1, 3, encode_command(CreateUser("t", "ann", proposed_id=1 << 22)))])
    writer = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY).create(base)
    machine.export_snapshot(writer.write)
    writer.finish()
    for _ in range(2):  # the second start reads what the first has written
        disk = disk.crash(Random(1))
        opened = open_chat_directory(disk, CONFIG, ":memory:")
        assert (opened.hard_state, opened.base, opened.machine.applied_index) == (kept, base, 1)
        opened.machine.close()


@pytest.mark.parametrize(
    ("begins_at", "index", "term", "fitting"),
    [
        (Base(10, 2), 5, 1, True),
        (Base(10, 2), 10, 2, True),
        (Base(10, 2), 11, 2, True),
        (Base(10, 2), 11, 1, False),
        (Base(10, 2), 13, 3, True),
        (Base(10, 2), 13, 2, False),
        (Base(10, 2), 14, 3, False),
        (None, 3, 3, True),
        (None, 1, 1, False),
        (None, 4, 3, False),
    ],
)
def test_a_log_fits_a_snapshot_whose_last_entry_it_has_or_has_dropped(begins_at, index, term, fitting):
    before = begins_at.index if begins_at else 0
    entries = [Entry(before + place, at, b"") for place, at in ((1, 2), (2, 2), (3, 3))]
    assert log_contains(Base(index, term), begins_at, entries) is fitting
    assert last_index(begins_at, entries) == before + 3
    assert last_index(begins_at, []) == before


@pytest.mark.parametrize("base", [Base(1, 1, GROUP, 0), Base(50, 3, GROUP, 0)])
def test_node_without_the_snapshot_before_its_log_keeps_that_log(base):
    disk = SimulatedDisk()
    format_directory(disk, DIRECTORY, IDENTITY, base, segment_bytes=4096)
    opened = open_chat_directory(disk, CONFIG, ":memory:")
    opened.close()
    assert (opened.base, opened.integrity.stored.fenced, opened.lacks_snapshot) == (base, "", True)


def test_sole_voter_without_the_snapshot_before_its_log_does_not_start():
    base = Base(50, 3, initial_configuration([IDENTITY.node_id]))
    disk = SimulatedDisk()
    format_directory(disk, DIRECTORY, IDENTITY, base, segment_bytes=4096)
    for _ in range(2):
        with pytest.raises(SnapshotNeeded, match=f"{base.index}"):
            open_chat_directory(disk, CONFIG, ":memory:")


def test_a_state_that_cannot_be_put_in_place_leaves_no_file(tmp_path, monkeypatch):
    database, base = tmp_path / "chat.db", Base(1, 1, GROUP, 0)
    machine = ChatStateMachine.open(database, origin_of(IDENTITY))
    machine.apply([Entry(1, 1, encode_command(CreateUser("t", "ann", proposed_id=1 << 22)))])
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    store = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY)
    writer = store.create(base)
    machine.export_snapshot(writer.write)
    writer.finish()
    before = sorted(tmp_path.iterdir())

    def install(prepared):
        raise OSError("Input/output error")

    monkeypatch.setattr(machine, "install", install)
    with pytest.raises(OSError, match="Input/output error"):
        machine.restore(store.open(base))
    assert sorted(tmp_path.iterdir()) == before
    machine.close()
