"""Runs one state machine as a node does, under injected errors, and checks each call against a ``History``."""

import shutil
import sqlite3
from collections import Counter
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from random import Random

import pytest

from telegraft.harness.chat.replay.specified_log import execute
from telegraft.harness.simulation.chat.databases import CORRUPT, FAILED_SYNC, FULL, NO_MEMORY, Databases
from telegraft.harness.simulation.cluster.machines import PLENTY_BYTES
from telegraft.harness.simulation.plans.run import scratch_folder
from telegraft.impl.chat.commands.batch_entry import is_batch_entry
from telegraft.impl.chat.node.data_directory import DATABASE, is_disk_full
from telegraft.impl.chat.out_of_process.proxy import StateMachineProxy
from telegraft.impl.chat.recovery import LogExtent, applied_in, open_or_rebuild
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import LARGE_ENTRY_BYTES, LARGE_ENTRY_WRITES, ChatStateMachine
from telegraft.impl.chat.store.database import StateUnusable, is_corruption
from telegraft.impl.chat.tests.failing_process import FailingProcess
from telegraft.impl.chat.tests.failures import DEATH, Failures, FileOperations
from telegraft.impl.chat.tests.history import ANN, ORIGIN, TEA, History
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.errors import StorageFailed
from telegraft.model_checks.conformance.chat_lockstep import (
    DATED,
    check_dates,
    expect,
    implemented_state,
    specified_state,
    to_impl,
    to_spec,
)
from telegraft.model_checks.conformance.chat_rules import side_effects
from telegraft.spec import chat

ID_EPOCH = datetime(2025, 1, 1, tzinfo=UTC)
SMALL_LIMITS = Limits(checkpoint_bytes=1, scrub_step_pages=25, catch_up_rows=2, search_index_batch=8)

WRITER_SETTINGS = {"journal_mode": "wal", "synchronous": 1, "fullfsync": 1, "temp_store": 2}
SETTINGS = {
    "state": WRITER_SETTINGS | {"secure_delete": 1, "wal_autocheckpoint": 0, "journal_size_limit": 0},
    "search": WRITER_SETTINGS | {"locking_mode": "exclusive"},
    "reader": {"fullfsync": 1, "wal_autocheckpoint": 0, "query_only": 1},
}

in_both_places = pytest.mark.parametrize("replica", ["in-process", "separate"], indirect=True)


class Interrupted(Exception):
    """A call has failed because of an injected error. It had no effect, and the state machine remains usable."""


class Stopped(Exception):
    """A call has failed in a way that stops a node."""


class Replica:
    """The state machine, search index and newest snapshot of one node, whose log begins after that snapshot."""

    def __init__(self, limits=SMALL_LIMITS, failures=None, *, is_separate=False, seed=0):
        self.limits = limits
        self.failures = failures or Failures()
        self.is_separate = is_separate
        self.history = History()
        self.databases = Databases(self.failures, Random(seed), lambda: self.is_disk_full)

        self.is_child = True
        self.has_subscribers = True
        self.auto_checkpoint = False
        self.is_disk_full = False
        self.free_bytes = PLENTY_BYTES
        self.now_s = 0.0
        self.reading_s = 0.0
        """The time that passes between two readings of the clock."""

        self.machine = None
        self.process = None
        self.snapshot_index = 0
        self.snapshot_blocks = None
        self.committed_index = 0
        self.generation = 0
        """Grows whenever the database is closed, which ends its snapshots."""
        self.counts = Counter()
        """What the machine's statistics must say."""
        self.queries = [self.history.in_session(chat.ReadMessages(ANN, TEA, 0, 100))]
        """Those that are repeated to find stale caches."""
        self.has_failed_checkpoint = False  # a separate process reports that with a later commit

        self._cleanup = ExitStack()
        self.files = self._cleanup.enter_context(FileOperations(self.failures).observed())
        self.path = Path(self._cleanup.enter_context(scratch_folder()), "node", DATABASE)
        self.path.parent.mkdir()

    def close(self):
        with self._cleanup:
            with suppress(Exception):  # it must not hide the test's failure
                self.machine.close()
            for connection in [*self.databases.connections]:
                connection.close()

    @property
    def state(self):
        return self.history.states[self.machine.applied_index]

    @property
    def inner(self):
        """The state machine itself, even behind a proxy. None while its process is dead."""
        return self.process.server.machine if self.process else self.machine

    @property
    def injected(self):
        return self.failures.injected

    def file(self, suffix):
        return Path(f"{self.path}{suffix}")

    def size_of(self, suffix):
        return self.file(suffix).stat().st_size if self.file(suffix).exists() else 0

    def change_file(self, script, suffix=""):
        with closing(sqlite3.connect(self.file(suffix))) as connection:
            connection.executescript(script)

    def _timer_s(self):
        self.now_s += self.reading_s
        return self.now_s

    # --- errors ------------------------------------------------------------------------------------------------------

    def call(self, function, *, survives_death=True):
        """Make a call during which errors may be injected. Raises ``Interrupted`` or ``Stopped`` if it then fails."""
        try:
            with self.failures.armed(self._on_error):
                result = function()
        except (sqlite3.Error, OSError, MemoryError, RuntimeError, StateUnusable, StorageFailed) as error:
            if self.has_failed_checkpoint:
                raise Stopped from error
            if not self.injected:
                raise
            if not self.injected[0].call.startswith(DEATH):
                raise self._consequence(error) from error
            if survives_death:
                raise
            raise Interrupted from error

        assert self.is_separate or not self.has_failed_checkpoint, "a checkpoint hides a failed sync or corruption"
        return result

    def _on_error(self, injected):
        if injected.call.startswith(DEATH):
            self.generation += 1
            self.has_failed_checkpoint = False
        if injected.call.startswith("db.checkpoint") and injected.error in (FAILED_SYNC, CORRUPT, NO_MEMORY):
            self.has_failed_checkpoint = True

    def _consequence(self, error):
        """Check that an error tells the node what was injected, and return what it means for the node."""
        if any(injected.call == "db.state.rollback" for injected in self.injected):
            return Stopped()
        first, *others = self.injected
        assert others or not first.call.startswith("db.checkpoint"), "a later checkpoint would have done"
        if isinstance(error, StateUnusable | StorageFailed):
            return Stopped()

        if isinstance(error, RuntimeError):  # a type that the protocol of a separate process lacks
            assert any(injected.error == NO_MEMORY for injected in self.injected)
        if not others:
            assert is_disk_full(error) == (first.error in (FULL, "ENOSPC"))
            assert is_corruption(error) == (first.error == CORRUPT)
        return Interrupted()

    def insist(self, function):
        """Repeat a call until it succeeds. In between, the state must still be that of the applied index."""
        while True:
            with suppress(Interrupted):
                return self.call(function)
            self.check_properties()
            if self.failures.total % 2:  # otherwise the retry itself has to reapply what was rolled back
                self.ask(self.queries[-1])

    def survive(self, operation, *arguments, **options):
        """Run an operation on this replica, and restart if that stops it."""
        try:
            operation(self, *arguments, **options)
        except Stopped:
            self.stop()
            self.start()

    # --- starting and stopping ---------------------------------------------------------------------------------------

    def open_directly(self):
        extent = LogExtent(self.snapshot_index, self.history.last_index, self.history.term_at)
        connect = self.databases.connect
        return open_or_rebuild(ChatStateMachine, self.path, ORIGIN, extent, lambda: self.snapshot_blocks, None, connect)

    def start(self, *, with_errors=False):
        """Open and check the database. Return whether it had to be rebuilt."""
        while True:
            with suppress(Interrupted, Stopped):
                machine, reason = self.call(self.open_directly) if with_errors else self.open_directly()
                break
            assert not self.databases.connections

        if self.is_separate:
            machine.close()
            self.process = self.new_process()
            machine = StateMachineProxy(self.path, self.process)
            machine.acquire()
            machine.open(ORIGIN)
        else:
            machine.set_limits(self.limits)
            machine.free_bytes = lambda _: self.free_bytes
            machine.auto_checkpoint = self.auto_checkpoint
            machine.checks_invariants = True
        machine.changes.is_enabled = self.has_subscribers
        self.machine = machine
        self.index = SearchIndex(
            self.path, self.limits, self.databases.connect, self._timer_s, lambda _: self.free_bytes
        )
        self.committed_index = machine.applied_index
        self.counts.clear()

        assert machine.applied_index >= self.snapshot_index
        self.compare_state()
        counters = machine.statistics()
        assert (counters.rejections, counters.repeated_answers, counters.snapshots_abandoned) == (0, 0, 0)
        return reason is not None

    def new_process(self):
        environment = Environment(
            connect_database=self.databases.connect,
            free_bytes=lambda _: self.free_bytes,
            timer_s=self._timer_s,
            limits=self.limits,
        )
        return FailingProcess(self.path, environment, self.failures, is_child=self.is_child)

    def stop(self):
        self.generation += 1
        self.has_failed_checkpoint = False
        self.index.close()
        self.machine.close()
        assert not self.databases.connections
        assert not (self.process and self.process.timeouts)

    def stop_up_to_date(self):
        """Apply the whole log and close the machine, which must leave all entries in its file."""
        self.catch_up()
        self.machine.has_sessions()  # closing does not repeat a transaction that was rolled back
        self.stop()
        assert applied_in(self.path, ORIGIN) == self.history.last_index

    def crash(self):
        """Stop, and leave the files as they are now."""
        folder = self.path.parent
        copy = shutil.copytree(folder, folder.with_suffix(".copy"), copy_function=shutil.copy)
        self.stop()
        shutil.rmtree(folder)
        copy.rename(folder)

    # --- entries and queries -----------------------------------------------------------------------------------------

    def catch_up(self, batch_entries=1000, *, commit=False, asks=False):
        """Apply the rest of the log. With ``asks``, answer a query before taking the changes, as a node may."""
        while (first := self.machine.applied_index + 1) <= self.history.last_index:
            entries = self.history.entries[first : first + batch_entries]
            replies = self.insist(partial(self.machine.apply, entries, commit=commit))
            self.counts.update(batches=1, entries=len(entries))
            if commit:
                self.committed_index = entries[-1].index

            assert self.machine.applied_index == entries[-1].index
            for entry, reply in zip(entries, replies, strict=True):
                specified = self.history.replies[entry.index]
                wanted = tuple(specified) if is_batch_entry(entry.payload) else next(iter(specified), None)
                expect(f"the response to entry {entry.index}", wanted, to_spec(reply))
            self.check_properties()
            if asks:
                self.ask(self.queries[-1])
            self._check_changes(entries)

    def _check_changes(self, entries):
        """Check what subscribers are told. A rollback may repeat an entry's changes, but must not alter or lose any."""
        changes = self.machine.changes.take()
        if not self.machine.changes.is_enabled:
            assert changes == []
            return

        by_index = {change.index: change for change in changes}
        for change in changes:
            assert change == by_index[change.index]
            assert change.index <= entries[-1].index
        for entry in entries:
            if len(self.history.replies[entry.index]) <= 1:  # in a batch, one write may undo the effect of another
                before, after = self.history.states[entry.index - 1 : entry.index + 1]
                side_effects.check_changes(before, after, [by_index[entry.index]] if entry.index in by_index else [])

    def commit(self):
        must_fail = self.has_failed_checkpoint
        self.insist(self.machine.commit)
        assert not (must_fail and self.has_failed_checkpoint) or self.injected, "a failed checkpoint is ignored"
        self.committed_index = self.machine.applied_index
        assert self.machine.uncommitted == 0

    def ask(self, query):
        with suppress(Interrupted):
            self.check_answer(query, self.call(partial(self.machine.query, to_impl(query))))

    def check_answer(self, query, reply):
        _, wanted = execute(self.state, 0, query)
        expect(f"the response to {query}", wanted, to_spec(reply))
        check_dates(self.state.chat, reply)
        for item in getattr(reply, "items", ()):
            dated = getattr(item, "last_activity", item)
            if isinstance(dated, DATED):
                sent_ms = (dated.message_id >> chat.TIME_SHIFT) - dated.id_ahead_ms
                assert dated.sent_at == ID_EPOCH + timedelta(milliseconds=sent_ms)

    def check_properties(self):
        """Check what the node reads without a query, also while a transaction is rolled back."""
        machine = self.machine
        state = self.state
        assert machine.applied_term == self.history.term_at(machine.applied_index)
        assert machine.last_id == state.chat.last_id
        assert machine.stamp_ms == state.chat.stamp_ms
        assert machine.needs_sessions == state.needs_sessions
        assert machine.auth.claims == state.claims

        uncommitted = range(self.committed_index + 1, machine.applied_index + 1)
        assert machine.uncommitted == sum(map(self._writes_in, uncommitted))
        if self.inner is not None:
            self.inner.check_invariants()

    def _writes_in(self, index):
        payload = self.history.entries[index].payload
        weight = len(payload) // LARGE_ENTRY_BYTES * LARGE_ENTRY_WRITES
        writes = len(self.history.replies[index]) if is_batch_entry(payload) else weight
        return max(writes, 1)

    def compare_state(self):
        """Compare all tables with the specification, and the statistics with the files and the calls so far."""
        state = self.state
        assert self.machine.has_sessions() == bool(state.sessions or state.reset_codes or state.join_links)
        self.inner.cache.flush()
        assert implemented_state(self.inner) == specified_state(state)
        side_effects.check_database(self.inner)
        self.check_properties()
        self.check_files()

        statistics = self.machine.statistics()
        assert statistics.users == len(state.chat.users)
        assert statistics.time_ms == state.chat.time_ms
        if not self.is_separate:
            assert statistics.database_bytes == self.size_of("")
            assert statistics.wal_bytes == self.size_of("-wal")
            for name in ("batches", "entries", "snapshots", "installs"):
                assert getattr(statistics, name) == self.counts[name], name

    def check_files(self):
        assert self.machine.missing_file() == ""
        for file in self.path.parent.iterdir():
            assert not file.stat().st_mode & 0o077, f"other accounts have access to {file.name}"
        for connection in self.databases.connections:
            for name, value in SETTINGS.get(connection.role, {}).items():
                assert connection.execute(f"PRAGMA {name}").fetchone() == (value,), f"{connection.role}: {name}"
