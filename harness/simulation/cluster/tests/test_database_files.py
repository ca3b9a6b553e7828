"""What a power loss does to SQLite's files."""

import shutil
import sqlite3
from contextlib import closing
from functools import partial
from random import Random

import pytest

from harness.chat.faulty_disk import FaultyConnection
from harness.simulation.cluster.database_files import lose_unsynced_commits
from impl.chat.store.database import open_database


@pytest.mark.parametrize("checkpointed", [0, 3, 6])
def test_only_the_commits_after_the_last_checkpoint_can_be_lost(checkpointed, tmp_path):
    (live := tmp_path / "live").mkdir()
    with (
        closing(sqlite3.connect(live / "a.db", isolation_level=None)) as writer,
        closing(sqlite3.connect(live / "a.db", isolation_level=None)) as reader,
    ):
        writer.executescript("PRAGMA synchronous = OFF; CREATE TABLE texts (text); PRAGMA journal_mode = WAL")
        for number in range(1, 7):
            writer.execute("INSERT INTO texts VALUES (?)", (str(number) * 5000,))
            if number == checkpointed:
                reader.execute("BEGIN")
                reader.execute("SELECT count(*) FROM texts").fetchall()  # keeps the -wal file from restarting
                writer.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        counts = set()
        for seed in range(20):
            copy = shutil.copytree(live, tmp_path / str(seed), ignore=shutil.ignore_patterns("*-shm"))
            lose_unsynced_commits(copy, Random(seed))
            with closing(sqlite3.connect(copy / "a.db")) as connection:
                connection.execute("PRAGMA synchronous = OFF")
                assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
                counts.add(connection.execute("SELECT count(*) FROM texts").fetchone()[0])
    assert (min(counts), max(counts)) == (checkpointed, 6)


def test_a_new_database_opens_on_a_full_disk_after_a_power_loss(tmp_path):
    (live := tmp_path / "live").mkdir()
    with closing(open_database(live / "chat.db").conn):
        copies = [shutil.copytree(live, tmp_path / str(seed)) for seed in range(10)]
    for seed, copy in enumerate(copies):
        lose_unsynced_commits(copy, Random(seed))
        database = open_database(copy / "chat.db", connect=partial(FaultyConnection, lambda: True, None))
        with closing(database.conn) as connection:
            assert connection.execute("SELECT applied_index FROM progress").fetchall() == [(0,)]
