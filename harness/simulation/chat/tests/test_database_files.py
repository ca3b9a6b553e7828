"""What a power loss does to SQLite's files."""

import shutil
import sqlite3
from contextlib import closing
from copy import deepcopy
from functools import partial
from random import Random
from unittest.mock import Mock

import pytest

from telegraft.harness.chat.faulty_disk import FaultyConnection
from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.chat.databases import Databases
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.themes.common import FREQUENT_SNAPSHOTS
from telegraft.impl.chat.store.database import open_database
from telegraft.impl.runtime import free_space

COMMITS = 6
CORRUPT = -1


def count_commits(file):
    with closing(sqlite3.connect(file)) as connection:
        try:
            connection.execute("PRAGMA synchronous = OFF")
            if connection.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                return CORRUPT
            return connection.execute("SELECT count(*) FROM texts").fetchone()[0]
        except sqlite3.DatabaseError:
            return CORRUPT


@pytest.mark.parametrize(
    ("synchronous", "checkpointed", "worst"),
    [
        ("FULL", 0, COMMITS),
        ("FULL", 3, COMMITS),
        ("NORMAL", 0, 0),
        ("NORMAL", 3, 3),
        ("NORMAL", 6, 6),
        ("OFF", 6, CORRUPT),
    ],
)
def test_a_power_loss_takes_more_with_a_weaker_setting(synchronous, checkpointed, worst, tmp_path):
    (live := tmp_path / "live").mkdir()
    databases = Databases(CallSites(), Random(0))
    with (
        closing(databases.connect(live / "a.db", isolation_level=None, check_same_thread=False)) as writer,
        closing(sqlite3.connect(live / "a.db", isolation_level=None)) as reader,
    ):
        writer.executescript("CREATE TABLE texts (text); PRAGMA journal_mode = WAL")
        writer.execute(f"PRAGMA synchronous = {synchronous}")
        for number in range(1, COMMITS + 1):
            writer.execute("INSERT INTO texts VALUES (?)", (str(number) * 5000,))
            if number == checkpointed:
                reader.execute("BEGIN")
                reader.execute("SELECT count(*) FROM texts").fetchall()  # keeps the -wal file from restarting
                writer.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()

        counts = set()
        for seed in range(20):
            copy = shutil.copytree(live, tmp_path / str(seed), ignore=shutil.ignore_patterns("*-shm"))
            deepcopy(databases.files).lose_power(copy, Random(seed))
            counts.add(count_commits(copy / "a.db"))
    assert (min(counts), max(counts)) == (worst, COMMITS)


def test_a_new_database_opens_on_a_full_disk_after_a_power_loss(tmp_path):
    (live := tmp_path / "live").mkdir()
    databases = Databases(CallSites(), Random(0))
    with closing(open_database(live / "chat.db", connect=databases.connect).conn):
        copies = [shutil.copytree(live, tmp_path / str(seed)) for seed in range(10)]
    for seed, copy in enumerate(copies):
        deepcopy(databases.files).lose_power(copy, Random(seed))
        database = open_database(copy / "chat.db", connect=partial(FaultyConnection, lambda: True, None))
        with closing(database.conn) as connection:
            assert connection.execute("SELECT applied_index FROM progress").fetchall() == [(0,)]


@pytest.mark.long
@pytest.mark.parametrize("out_of_process", [False, True])
def test_a_simulated_node_never_reads_the_real_free_space(out_of_process, monkeypatch):
    real = Mock()
    monkeypatch.setattr(free_space, "shutil", real)
    plan = Plan(
        seed=1,
        duration_s=1.0,
        voters=1,
        clients=1,
        out_of_process=out_of_process,
        options=FREQUENT_SNAPSHOTS,
        limits={"search_index_batch": 1, "search_index_period_s": 0.4},
    )
    assert run_plan(plan).failure is None
    assert not real.mock_calls
