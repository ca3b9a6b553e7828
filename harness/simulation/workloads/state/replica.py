"""Runs one state machine as a node does, under injected errors, and checks each call against a ``History``."""

from __future__ import annotations

import shutil
import sqlite3
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, TypeVar

from harness.chat.replay.specified_log import execute
from harness.simulation.call_sites import CallSites, InjectedError
from harness.simulation.cluster.database_files import lose_unsynced_commits
from harness.simulation.cluster.databases import CORRUPT, FAILED_SYNC, FULL, NO_MEMORY, Databases
from harness.simulation.cluster.state_machine_process import SimulatedProcess
from harness.simulation.runtime.scheduler import CURRENT_PROCESS
from harness.simulation.workloads.state.file_system import FileSystem
from harness.simulation.workloads.state.history import History
from harness.simulation.workloads.state.verdict import Steps, require, require_equal
from impl.chat.commands.batch_entry import is_batch_entry
from impl.chat.node.data_directory import DATABASE, is_disk_full
from impl.chat.out_of_process.proxy import AnyMachine, StateMachineProxy
from impl.chat.recovery import LogExtent, open_or_rebuild
from impl.chat.search_index import SearchIndex
from impl.chat.state_machine import ChatStateMachine, EntryReply
from impl.chat.store.database import Origin, StateUnusable, is_corruption
from impl.chat.store.snapshots import SET_ASIDE_SUFFIX
from impl.node.environment import Environment
from impl.raft.messages import Entry
from impl.runtime.limits import Limits
from impl.storage.errors import StorageFailed
from model_checks.conformance.chat_lockstep import (
    DATED,
    LogicalState,
    check_dates,
    expect,
    implemented_state,
    specified_state,
    to_impl,
    to_spec,
)
from model_checks.conformance.chat_rules import side_effects
from spec.chat import TIME_SHIFT
from spec.chat.account_types import Command, State

ORIGIN = Origin("simulated", 3, 7)
ID_EPOCH = datetime(2025, 1, 1, tzinfo=UTC)

FAULTY_SHARE = 0.6
"""The share of the calls during which errors may be injected."""

REPEATS = 0.25
"""Low enough that a call with dozens of statements often gets to its last; see ``CallSites.arming``."""

_WRITING: dict[str, object] = {"journal_mode": "wal", "synchronous": 1, "fullfsync": 1, "temp_store": 2}
SETTINGS: dict[str, dict[str, object]] = {
    "state": _WRITING | {"secure_delete": 1, "wal_autocheckpoint": 0, "journal_size_limit": 0},
    "search": _WRITING | {"locking_mode": "exclusive"},
    "reader": {"fullfsync": 1, "wal_autocheckpoint": 0, "query_only": 1},
}
"""What the simulation assumes of each kind of connection. Otherwise a real power loss or a real full disk would do more
harm than a simulated one, or checkpoints would run unobserved."""

T = TypeVar("T")


class Interrupted(Exception):
    """A call has failed because of an injected error. It had no effect, and the state machine remains usable."""


class Stopped(Exception):
    """A call has failed in a way that stops a node."""


class Snapshot(NamedTuple):
    log_index: int = 0
    blocks: list[bytes] | None = None


@dataclass(kw_only=True)
class World:
    """What the replicas of a workload share."""

    random: Random
    steps: Steps
    sites: CallSites
    files: FileSystem
    is_database_full: bool = False
    now_s: float = 0.0
    reading_s: float = 0.0
    """The time that passes between two readings of the clock."""

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def timer_s(self) -> float:
        self.now_s += self.reading_s
        return self.now_s


class Replica:
    """The state machine, database and newest snapshot of one node, whose log begins after that snapshot."""

    machine: AnyMachine
    index: SearchIndex

    def __init__(self, world: World, history: History, folder: Path, limits: Limits, *, is_separate: bool) -> None:
        self.world = world
        self.history = history
        self.limits = limits
        self.is_separate = is_separate
        self.path = folder / DATABASE
        self.databases = Databases(world.sites, world.random, lambda: world.is_database_full)
        self.snapshot = Snapshot()
        self.process: SimulatedProcess | None = None
        self.committed_index = 0
        self.generation = 0
        """Grows whenever the database is closed, which ends its snapshots."""
        self.counts: Counter[str] = Counter()
        """What the machine's statistics must say."""
        self.injected: list[InjectedError] = []
        """The errors of the last call."""
        self.queries: list[Command] = []
        self._failed_checkpoints: list[InjectedError] = []  # a separate process reports them with a later commit
        folder.mkdir(parents=True)

    @property
    def state(self) -> State:
        return self.history.states[self.machine.applied_index]

    @property
    def inner(self) -> ChatStateMachine:
        """The state machine itself, even behind a proxy."""
        machine = self.process.server.machine if self.process else self.machine
        assert isinstance(machine, ChatStateMachine)
        return machine

    def note(self, text: str) -> None:
        self.world.steps.note(f"the {'separate' if self.is_separate else 'in-process'} state machine {text}")

    def size_of(self, suffix: str) -> int:
        file = Path(f"{self.path}{suffix}")
        return file.stat().st_size if file.exists() else 0

    # --- errors ------------------------------------------------------------------------------------------------------

    def call(self, function: Callable[[], T], *, survives_death: bool = True, repeats: float = REPEATS) -> T:
        """Call the product, perhaps with injected errors. Raises ``Interrupted`` or ``Stopped`` if it then fails."""
        world = self.world
        kills = self.is_separate and world.chance(0.3)
        calls = ("machine.",) if kills else ("db.", "file.")
        limit = world.random.choice((1, 1, 2)) if world.chance(FAULTY_SHARE) else 0
        host = CURRENT_PROCESS.get().host
        self.injected = []
        try:
            with world.sites.arming(host, calls, world.random, self._on_error, limit=limit, repeats=repeats):
                result = function()
        except (sqlite3.Error, OSError, MemoryError, RuntimeError, StateUnusable, StorageFailed) as error:
            if self._failed_checkpoints:
                raise Stopped from error
            if not self.injected or (kills and survives_death):
                raise
            if kills:
                raise Interrupted from error
            raise self._consequence(error) from error

        if not self.is_separate:
            require(not self._failed_checkpoints, "database-error", "a checkpoint hides a failed sync or corruption")
        return result

    def _on_error(self, injected: InjectedError) -> None:
        self.injected.append(injected)
        self.note(f"gets {injected.error} from {injected.call} in {injected.site}")
        self.world.steps.coverage[f"state machine error: {injected.error}"] += 1
        if injected.call.startswith("machine."):
            self.generation += 1
            self._failed_checkpoints.clear()
        if injected.call.startswith("db.checkpoint") and injected.error in (FAILED_SYNC, CORRUPT, NO_MEMORY):
            self._failed_checkpoints.append(injected)

    def _consequence(self, error: Exception) -> Exception:
        """Check that an error tells the node what was injected, and return what it means for the node."""
        if any(injected.call == "db.state.rollback" for injected in self.injected):
            return Stopped()
        (first, *others) = self.injected
        if first.call.startswith("db.checkpoint"):
            require(others, "database-error", f"{first.error} in a checkpoint is raised, although a later one will do")
        if isinstance(error, StateUnusable | StorageFailed):
            return Stopped()
        if isinstance(error, RuntimeError):
            is_unknown_type = any(injected.error == NO_MEMORY for injected in self.injected)
            require(is_unknown_type, "database-error", f"{first.error} reaches the node as {error!r}")

        if not others and first.error != NO_MEMORY:
            # SQLite reports an exhausted quota like any other failure to write or create a file.
            self.world.files.is_over_quota = self.world.chance(0.5)
            is_quota = self.world.files.is_over_quota and first.error in ("SQLITE_IOERR_WRITE", "SQLITE_CANTOPEN")
            taken_for = (is_disk_full(error, self.path), is_corruption(error))
            truth = (first.error in (FULL, "ENOSPC") or is_quota, first.error == CORRUPT)
            require_equal("database-error", f"whether {first.error} means (full, corrupt)", taken_for, truth)
        return Interrupted()

    def insist(self, function: Callable[[], T]) -> T:
        """Repeat a call until it succeeds. In between, the state must still be that of the applied index."""
        while True:
            with suppress(Interrupted):
                return self.call(function)
            self._ask_again()

    # --- starting and stopping ---------------------------------------------------------------------------------------

    def open_directly(self) -> tuple[ChatStateMachine, str | None]:
        extent = LogExtent(self.snapshot.log_index, self.history.last_index, self.history.term_at)
        connect = self.databases.connect
        return open_or_rebuild(ChatStateMachine, self.path, ORIGIN, extent, lambda: self.snapshot.blocks, None, connect)

    def start(self, *, with_errors: bool = False) -> bool:
        """Open and check the database. Return whether it had to be rebuilt."""
        opened = None
        for _ in range(4 if with_errors else 0):
            with suppress(Interrupted, Stopped):
                opened = self.call(self.open_directly)
                break
            self._check_closed()
        machine, reason = opened or self.open_directly()

        if self.is_separate:
            machine.close()
            self.process = self.new_process(is_child=self.world.chance(0.5))
            self.machine = StateMachineProxy(self.path, self.process)
            self.machine.acquire()
            self.machine.open(ORIGIN)
        else:
            machine.set_limits(self.limits)
            machine.auto_checkpoint = self.world.chance(0.3)
            self.machine = machine
        self.index = SearchIndex(self.path, self.limits, self.databases.connect, self.world.timer_s)
        self.machine.changes.is_enabled = self.world.chance(0.7)
        self.committed_index = machine.applied_index
        self.counts.clear()

        self.note(f"starts at entry {machine.applied_index}")
        require(machine.applied_index >= self.snapshot.log_index, "state-recovery", "it starts before its log begins")
        self.compare_state()
        counters = self.machine.statistics()
        counted = (counters.rejections, counters.repeated_answers, counters.snapshots_abandoned)
        require(not any(counted), "statistics", f"a state machine starts with {counters}")
        return reason is not None

    def new_process(self, *, is_child: bool) -> SimulatedProcess:
        environment = Environment(
            connect_database=self.databases.connect, timer_s=self.world.timer_s, limits=self.limits
        )
        return SimulatedProcess(self.path, environment, sites=self.world.sites, is_child=is_child, start_pauses=2)

    def reconnect(self) -> None:
        """Start the separate process again if it has died during a search or an export, which do not restart it."""
        if self.process is not None and self.process.server.machine is None:
            self.machine.has_sessions()

    def remove_set_aside(self) -> Path:
        """Remove the files of the database that was last set aside, and return its path."""
        aside = Path(f"{self.path}{SET_ASIDE_SUFFIX}")
        for file in sorted(aside.parent.glob(f"{aside.name}*")):
            file.unlink()
        return aside

    def replaced(self, index: int) -> None:
        """Note that the snapshot of this entry has replaced the database."""
        self.index.close()
        self.machine.changes.drop()
        self.committed_index = index
        self.counts["installs"] += 1
        self._failed_checkpoints.clear()

    def stop(self) -> None:
        self.note("is closed")
        self.generation += 1
        self._failed_checkpoints.clear()
        self.index.close()
        self.machine.close()
        self._check_closed()

    def _check_closed(self) -> None:
        roles = [connection.role for connection in self.databases.connections]
        require_equal("leak", "the connections of a closed state machine", roles, [])
        require(not self.process or not self.process.timeouts, "leak", "a closed proxy leaves a timer running")

    def crash(self, *, loses_power: bool) -> None:
        """Stop, and leave the files as they are now."""
        self.note("loses power" if loses_power else "is killed")
        folder = self.path.parent
        copy = shutil.copytree(folder, folder.with_suffix(".copy"), copy_function=shutil.copy)
        self.stop()
        shutil.rmtree(folder)
        copy.rename(folder)
        if loses_power:
            lose_unsynced_commits(folder, self.world.random)

    # --- entries and queries -----------------------------------------------------------------------------------------

    def catch_up(self) -> None:
        while (first := self.machine.applied_index + 1) <= self.history.last_index:
            count = self.world.random.choice((1, 3, 100, 100))
            self._apply(self.history.entries[first : first + count], commit=self.world.chance(0.1))

    def apply_without_errors(self, *, commit: bool) -> None:
        """Apply the rest of the log in one call, for a check that counts what that call does."""
        entries = self.history.entries[self.machine.applied_index + 1 :]
        self._check_applied(entries, self.machine.apply(entries, commit=commit), commit=commit)
        self._check_changes(entries)

    def _apply(self, entries: Sequence[Entry], *, commit: bool) -> None:
        self.note(f"applies entries {entries[0].index} to {entries[-1].index}{' and commits' if commit else ''}")
        replies = self.insist(partial(self.machine.apply, entries, commit=commit))
        self._check_applied(entries, replies, commit=commit)
        if self.world.chance(0.2):
            self._ask_again()  # a node answers the waiting queries before it takes the changes
        self._check_changes(entries)

    def _check_applied(self, entries: Sequence[Entry], replies: Sequence[EntryReply], *, commit: bool) -> None:
        self.counts.update(batches=1, entries=len(entries))
        if commit:
            self.committed_index = entries[-1].index

        require_equal("apply-order", "the applied index", self.machine.applied_index, entries[-1].index)
        for entry, reply in zip(entries, replies, strict=True):
            self._check_reply(entry, reply)
        self.check_properties()

    def _check_reply(self, entry: Entry, reply: EntryReply) -> None:
        specified = self.history.replies[entry.index]
        wanted = tuple(specified) if is_batch_entry(entry.payload) else next(iter(specified), None)
        expect(f"the response to entry {entry.index}", wanted, to_spec(reply))

    def _check_changes(self, entries: Sequence[Entry]) -> None:
        """Check what subscribers are told. A rollback may repeat an entry's changes, but must not alter or lose any."""
        changes = self.machine.changes.take()
        if not self.machine.changes.is_enabled:
            require_equal("leak", "the changes recorded without subscribers", changes, [])
            return

        by_index = {change.index: change for change in changes}
        for change in changes:
            require_equal("change-log", f"the changes of entry {change.index}", change, by_index[change.index])
            require(change.index <= entries[-1].index, "change-log", f"the unapplied entry {change.index} has changes")
        for entry in entries:
            if len(self.history.replies[entry.index]) <= 1:  # in a batch, one write may undo the effect of another
                before, after = self.history.states[entry.index - 1 : entry.index + 1]
                side_effects.check_changes(before, after, [by_index[entry.index]] if entry.index in by_index else [])

    def commit(self) -> None:
        self.note("commits")
        must_fail = bool(self._failed_checkpoints)
        self.insist(self.machine.commit)
        if must_fail:
            require(not self._failed_checkpoints or self.injected, "database-error", "a failed checkpoint is ignored")
        self.committed_index = self.machine.applied_index
        require_equal("statistics", "the uncommitted writes after a commit", self.machine.uncommitted, 0)

    def ask(self, query: Command) -> None:
        request: Any = to_impl(query)
        self.check_answer(query, self.call(partial(self.machine.query, request)))

    def _ask_again(self) -> None:
        self.check_properties()
        if self.queries:
            with suppress(Interrupted):
                self.ask(self.world.random.choice(self.queries))

    def check_answer(self, query: Command, reply: object) -> None:
        _, wanted = execute(self.state, 0, query)
        expect(f"the response to {query}", wanted, to_spec(reply))
        check_dates(self.state.chat, reply)
        for item in getattr(reply, "items", ()):
            dated = getattr(item, "last_activity", item)
            if isinstance(dated, DATED):
                sent_at = ID_EPOCH + timedelta(milliseconds=(dated.message_id >> TIME_SHIFT) - dated.id_ahead_ms)
                expect(f"the time of message {dated.message_id}", sent_at, dated.sent_at)

    def check_properties(self) -> None:
        """Check what the node reads without a query, also while a transaction is rolled back."""
        machine = self.machine
        state = self.state
        promised = {
            "applied_term": self.history.term_at(machine.applied_index),
            "last_id": state.chat.last_id,
            "stamp_ms": state.chat.stamp_ms,
            "needs_sessions": state.needs_sessions,
            "claim": state.claim,
            "offered_claims": state.offered_claims,
        }
        uncommitted = self.history.replies[self.committed_index + 1 : machine.applied_index + 1]
        promised["uncommitted"] = sum(max(len(replies), 1) for replies in uncommitted)
        for name, value in promised.items():
            require_equal("specified-state", f"the state machine's {name}", getattr(machine, name), value)

    def compare_state(self) -> None:
        """Compare all tables with the specification, and the statistics with the files and the calls so far."""
        state = self.state
        expect("whether sessions exist", bool(state.sessions or state.reset_codes), self.machine.has_sessions())
        self.inner.cache.flush()
        for field, wanted, found in zip(
            LogicalState._fields, specified_state(state), implemented_state(self.inner), strict=True
        ):
            expect(f"the state of {field}", wanted, found)
        side_effects.check_database(self.inner)
        self.check_properties()
        self.check_files()

        promised = {"users": len(state.chat.users), "time_ms": state.chat.time_ms}
        if not self.is_separate:
            promised |= {name: self.counts[name] for name in ("batches", "entries", "snapshots", "installs")}
            promised |= {"database_bytes": self.size_of(""), "wal_bytes": self.size_of("-wal")}
        statistics = self.machine.statistics()
        for name, value in promised.items():
            require_equal("statistics", f"the state machine's {name}", getattr(statistics, name), value)

    def check_files(self) -> None:
        require_equal("state-files", "the file reported as missing", self.machine.missing_file(), "")
        for file in sorted(self.path.parent.iterdir()):
            require(not file.stat().st_mode & 0o077, "state-files", f"other accounts have access to {file.name}")
        for connection in self.databases.connections:
            for name, assumed in SETTINGS.get(connection.role, {}).items():
                (value,) = connection.execute(f"PRAGMA {name}").fetchone()
                require_equal("state-durability", f"{name} of the {connection.role} connection", value, assumed)
