"""Which errors of SQLite stop a node, and which databases a node rebuilds when it starts."""

import shutil
import sqlite3
from contextlib import closing
from itertools import cycle, islice

import pytest
import trio

from telegraft.harness.simulation.chat.databases import CORRUPT, FAILED_SYNC, FULL
from telegraft.harness.simulation.faults.file_damage import snapshots_of
from telegraft.impl.chat.node.data_directory import DATABASE
from telegraft.impl.chat.node.tests.sole_voter import INDEXED_S, sole_voter
from telegraft.impl.node.tests.replayed_log import assert_specified
from telegraft.impl.node.tests.scripted_cluster import until
from telegraft.impl.node.threads.disk_io import RETRY_S
from telegraft.impl.storage.repair.safety_copies import COPIES_FOLDER
from telegraft.model_checks.conformance.chat_lockstep import to_impl
from telegraft.spec.chat.timeline import ReadTimeline

pytestmark = pytest.mark.long

WRONG_TEXT = "UPDATE messages SET text = 'wrong' WHERE seq = 1"


def alter(machine, statement):
    with closing(sqlite3.connect(machine.database)) as connection:
        connection.executescript(statement)


async def starts_with_rebuild(machine):
    """Start the node, and return whether it has set its database aside."""
    aside = machine.database_dir / COPIES_FOLDER
    shutil.rmtree(aside, ignore_errors=True)
    node = await machine.cluster.start(1)
    assert not node.status().alarms
    await until(node.raft.comparisons.last, 2.0)
    return (aside / "db-1" / DATABASE).exists()


@pytest.mark.parametrize(
    ("calls", "error", "stops"),
    [
        ("db.state.write", FULL, False),
        ("db.state.commit", FULL, False),
        ("db.state.commit", "SQLITE_IOERR_WRITE", True),
        ("db.state.commit", FAILED_SYNC, True),
        ("db.state.write", "SQLITE_READONLY", None),  # a node may try once more, and so survive a single error
        ("db.state.read", "SQLITE_BUSY", None),
        ("db.reader", "SQLITE_IOERR_READ", False),
        ("db.checkpoint", FULL, False),
        ("db.checkpoint", FAILED_SYNC, True),
        ("db.checkpoint", CORRUPT, True),
        ("db.search", CORRUPT, False),
        ("db.search", "SQLITE_IOERR_WRITE", False),
    ],
)
async def test_error_stops_the_node_or_not_and_only_corruption_causes_a_rebuild(
    calls, error, stops, tmp_path, virtual_clock
):
    async with sole_voter(tmp_path, checkpoint_bytes=1, search_max_backlog=1000) as (machine, chat):
        timeline = to_impl(ReadTimeline(chat.user, chat.chat, "after", 0, 100))  # exceeds its budget
        requests = (lambda: machine.execute(chat.new_message()), lambda: machine.execute(timeline), machine.search)
        machine.may_exit = stops is not False
        with machine.failing(calls, error) as failing:
            for request in islice(cycle(requests), 300):
                outcome = await request()
                if failing.errors:
                    break
                assert not isinstance(outcome, Exception)
        assert failing.errors

        await trio.sleep(RETRY_S + INDEXED_S)
        assert stops in (None, machine.process is None)
        if machine.process is None:
            assert await starts_with_rebuild(machine) == (error == CORRUPT)
        assert len((await machine.search()).items) == len(await chat.texts(machine.node))
        await assert_specified(chat.cluster)


async def test_start_rebuilds_a_database_only_if_it_can_be_checked_and_differs(tmp_path, virtual_clock):
    async with sole_voter(tmp_path, {"snapshot_entries": 6}, startup_check_bytes=2**20) as (machine, chat):
        cluster = chat.cluster
        await machine.stop()
        early = machine.database.read_bytes()
        for is_wrong in (True, False, True):  # first without a snapshot
            if is_wrong:
                alter(machine, WRONG_TEXT)
            assert await starts_with_rebuild(machine) == is_wrong
            assert machine.node.statistics().startup_rebuilds == is_wrong
            for _ in range(3):
                await chat.post()
            await assert_specified(cluster)
            await machine.stop()

        del cluster.options["snapshot_entries"]  # the verification of a new snapshot would repair the database too

        # A database that is behind the snapshot cannot be checked, and is replaced once there is space.
        machine.database.write_bytes(early)
        alter(machine, WRONG_TEXT)
        assert not await starts_with_rebuild(machine)
        await assert_specified(cluster)
        await machine.stop()
        machine.database.write_bytes(early)
        with machine.failing("db.import", FULL):
            assert not await starts_with_rebuild(machine)
        await machine.stop()

        # A complete log reveals a row even though the snapshot is damaged.
        alter(machine, "INSERT INTO closed_names VALUES ('nobody')")
        snapshot = snapshots_of(machine.disk)[-1]
        machine.disk.flip_bit(snapshot, machine.disk.file_size(snapshot) // 2, 0)
        assert await starts_with_rebuild(machine)
        await assert_specified(cluster)
