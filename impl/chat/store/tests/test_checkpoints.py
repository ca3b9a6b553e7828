"""Who copies the -wal file into the database, and when."""

import sqlite3
import threading
from contextlib import closing

import pytest

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import database
from telegraft.impl.chat.store.database import Checkpoints
from telegraft.impl.chat.tests.logs import LENGTH, digest_after, the_log
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


@pytest.fixture
def machine(tmp_path):
    """Any commit is worth a checkpoint, and it makes none itself."""
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    machine.set_limits(Limits(checkpoint_bytes=1))
    machine.auto_checkpoint = False
    yield machine
    machine.close()


def copied_index(machine, folder):
    """The applied index in the database alone, without its -wal file."""
    alone = folder / "alone.db"
    alone.write_bytes(machine.path.read_bytes())
    with closing(sqlite3.connect(f"{alone.as_uri()}?immutable=1", uri=True)) as connection:
        return connection.execute("SELECT applied_index FROM progress").fetchone()[0]


def test_a_checkpoint_copies_what_is_committed_while_the_next_transaction_is_open(machine, tmp_path):
    machine.apply(the_log()[:20])
    machine.apply(the_log()[20:30], commit=False)
    assert machine.needs_checkpoint
    beside = threading.Thread(target=machine.checkpoint)
    beside.start()
    beside.join()
    assert copied_index(machine, tmp_path) == 20
    assert not machine.needs_checkpoint
    machine.apply(the_log()[30:])
    assert machine.digest() == digest_after(the_log(), LENGTH)


def test_a_checkpoint_begins_only_after_a_commit_that_began_after_the_last_one(tmp_path, monkeypatch):
    """Otherwise there may be nothing to copy when it begins."""
    copied = []
    state = Checkpoints(tmp_path / "chat.db")

    class Copying:
        def execute(self, statement):
            copied.append(statement)
            return self

        def fetchone(self):
            if len(copied) == 2:
                state.commit_begins()  # it ends after the checkpoint

        def close(self):
            pass

    monkeypatch.setattr(database, "open_reader", lambda path, connect: Copying())
    state.run()
    assert copied == []
    state.commit_begins()
    assert not state.is_due(DEFAULT_LIMITS.checkpoint_bytes)
    state.committed()
    assert state.is_due(DEFAULT_LIMITS.checkpoint_bytes)
    assert not state.is_due(DEFAULT_LIMITS.checkpoint_bytes - 1)
    state.run()
    assert len(copied) == 2
    state.committed()
    state.run()
    assert len(copied) == 2
    state.commit_begins()
    state.committed()
    state.close()
    state.run()
    assert len(copied) == 2


@pytest.mark.long
def test_wal_is_bounded_without_background_checkpoints(machine, tmp_path):
    machine.set_limits(Limits(checkpoint_bytes=1, max_wal_bytes=200_000))
    longest = 0
    for entry in the_log():
        machine.apply([entry])
        longest = max(longest, machine.statistics().wal_bytes)
    assert 200_000 < longest < 300_000
    assert machine.digest() == digest_after(the_log(), LENGTH)


@pytest.mark.long
def test_the_wal_is_restarted_after_a_checkpoint(machine):
    empty_bytes = machine.statistics().database_bytes  # no single entry changes as many pages
    for entry in the_log():
        machine.apply([entry])
        machine.checkpoint()
        assert machine.statistics().wal_bytes < empty_bytes
    assert machine.digest() == digest_after(the_log(), LENGTH)
