"""Drives the chat's state machine by itself, in the node's process and in a separate one, under all their faults.

A random walk of ``telegraft model chat`` writes a log. Two replicas take turns in following it, so that the other falls
behind with warm caches. Any SQLite call, file operation or exchange with the separate process may fail. Between the
commands come commits, checkpoints, exports and searches, and now and then an *incident*, such as a restart on a damaged
file. Each step of the workload ends with one incident, and all kinds occur before any is repeated.
"""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any, TypeAlias

from harness.randomness import deck
from harness.simulation.call_sites import CallSites
from harness.simulation.cluster.databases import CORRUPT, FULL, NO_MEMORY
from harness.simulation.workloads.state import costs, exports, queries, restarts, rollbacks, scrubs, searches
from harness.simulation.workloads.state.costs import Member
from harness.simulation.workloads.state.exports import Exports
from harness.simulation.workloads.state.file_system import FileSystem
from harness.simulation.workloads.state.history import History, marker
from harness.simulation.workloads.state.replica import Replica, Stopped, World
from harness.simulation.workloads.state.verdict import Steps, require, require_equal, require_refusal
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.commands.batch_entry import BatchEntry, encode_batch
from impl.chat.state_machine import OutOfOrder
from impl.chat.store.logical_state import UnusableEntry
from impl.raft.messages import Entry
from impl.runtime.limits import Limits
from model_checks.conformance.chat_lockstep import to_impl
from model_checks.conformance.chat_rules import steps, walks
from model_checks.conformance.chat_rules.branches import BranchCoverage
from model_checks.conformance.chat_rules.driver import Driver
from spec import chat
from spec.chat import account_types as account
from spec.chat import user_views

COVERAGE = (
    *(f"state machine error: {error}" for error in (FULL, CORRUPT, NO_MEMORY, "SQLITE_IOERR_WRITE", "death")),
    restarts.MIGRATED,
)

COMMANDS_PER_INCIDENT = 7
FIRST_INCIDENT = 40
"""The commands of a walk before its first incident."""

KEPT_QUERIES = 12
"""The queries that a replica repeats, to find stale caches."""

LIMITS: dict[str, tuple[int, ...]] = {
    "max_cached_members": (4, 1000, 1000),
    "max_cached_sessions": (2, 1000),
    "max_buffered_responses": (3, 100),
    "checkpoint_bytes": (1, 100_000, 200_000),
    "scrub_step_pages": (25, 60),
    "max_wal_bytes": (250_000, 2**27),
    "catch_up_rows": (2, 5),
    "catch_up_chats": (1, 2),
    "max_items_in_place": (1, 2, 3),
    "search_index_batch": (8, 12),
    "search_window_messages": (3, 20),
    "search_max_backlog": (5, 1000),
}

Incident: TypeAlias = Callable[["_Replicas"], object]


class _Finished(Exception):
    """The workload has taken all its steps."""


class _WalkEnded(Exception):
    """The walk has left nobody who can log in."""


def _check_version(write: commands.Write, step: steps.Write, payload: bytes) -> None:
    """Check that a release which lacks a part of an entry refuses it, and that the leader adds no needless part."""
    session_id, request = commands.in_session(write)
    declared = commands.DECLARATIONS[type(request)]
    values = [kind.since.get(getattr(request, field), kind.others) for field, kind in declared.values.items()]
    own = max(declared.since, *values, commands.DECLARATIONS[commands.LogIn].since if session_id else 1)
    least = own
    if isinstance(write, commands.WriteInSteps):
        least = max(own, commands.STEPS_SINCE, write.rules_version)
    most = max(own, step.rules_version, commands.STEPS_SINCE if step.step_limit else 1)
    require(least == payload[0] <= most, "entry-version", f"{write} has the version {payload[0]}")


def _marked(write: Any) -> Any:
    """Translate a write, and add a word to its text by which an erased text can be found."""
    if isinstance(write, account.InSession):
        return commands.WriteInSession(write.session_id, _marked(write.command))
    if isinstance(write, chat.Send):
        write = write._replace(text=f"{write.text} {marker(write.txn_id)}")
    return to_impl(write)


class _Replicas(Driver):
    """Takes the steps of one walk."""

    def __init__(self, world: World, folder: Path, incidents: Iterator[Incident]) -> None:
        self._world = world
        self._folder = folder
        self._incidents = incidents
        self._history = History()
        self._term = 1
        self._until_incident = FIRST_INCIDENT
        self._subscriber = queries.Subscriber()
        super().__init__(BranchCoverage([]), Counter())

    def _open(self) -> None:
        self._exports: dict[Replica, Exports] = {}
        self.in_process = self._new_replica("in-process")
        self.separate = self._new_replica("separate")
        self.active = self.in_process

    def _new_replica(self, name: str) -> Replica:
        values: dict[str, Any] = {limit: self._world.random.choice(choices) for limit, choices in LIMITS.items()}
        limits = Limits(**values)
        replica = Replica(self._world, self._history, self._folder / name, limits, is_separate=name == "separate")
        replica.start()
        self._exports[replica] = Exports(replica)
        return replica

    def close(self) -> None:
        for replica in self._exports:
            for connection in [*replica.databases.connections]:
                connection.close()
            with suppress(Exception):  # it must not hide a violation
                replica.machine.close()
        shutil.rmtree(self._folder)

    @property
    def state(self) -> account.State:
        return self._history.states[-1]

    @property
    def exports(self) -> Exports:
        return self._exports[self.active]

    # --- the log -----------------------------------------------------------------------------------------------------

    def take(self, step: steps.Step) -> Any:
        reply = self._append(step)
        self._survive(partial(self._follow, step))
        self._until_incident -= 1
        if not self._until_incident:
            self._until_incident = COMMANDS_PER_INCIDENT
            incident = next(self._incidents, None)
            if incident is None:
                raise _Finished
            while not self._survive(partial(incident, self)):
                pass
        return reply

    def _append(self, step: steps.Step) -> Any:
        """Append the entries of a step, if it has any, and return the specified reply to its last write."""
        match step:
            case steps.Write():
                for write in step.commands:
                    limited = commands.with_step_limit(_marked(write), step.step_limit, step.rules_version)
                    payload = commands.encode_command(limited)
                    _check_version(limited, step, payload)
                    (reply,) = self._append_entry(payload)
                return reply
            case steps.Batch():
                self._append_entry(encode_batch(BatchEntry(tuple(map(_marked, step.commands)), step.proposed_id)))
            case steps.WaitUntil():
                for stamp_ms in range(self.state.chat.stamp_ms, step.stamp_ms, chat.LOG_TIME_STEP_MS):
                    self._append_entry(commands.encode_command(commands.UseSession(0, stamp_ms << chat.TIME_SHIFT)))
            case steps.Event.NEW_TERM:
                self._term += 1
                self._append_entry(b"")
        return None

    def _append_entry(self, payload: bytes) -> list[Any]:
        return self._history.append(Entry(self._history.last_index + 1, self._term, payload))

    def _write(self, command: account.Command) -> Any:
        """Append a write without having it applied."""
        return self._append(steps.Write((command,)))

    @contextmanager
    def _new_chat(self) -> Iterator[Member]:
        """Log any user in and create a chat. Delete it after the block, so that the state stays small."""
        if not self.state.passwords:
            raise _WalkEnded
        user_id, password = max(self.state.passwords, key=lambda row: row.password)
        login = self._write(account.LogIn(user_id, password, self.unique(), "phone"))
        if not isinstance(login, account.SessionOpened):
            raise _WalkEnded

        def write(request: account.Request) -> Any:
            return self._write(account.InSession(login.session_id, request))

        chat_id = write(chat.CreateChat(user_id, self.unique(), "tea", private=True)).chat_id
        try:
            yield Member(
                login.session_id, user_id, chat_id, lambda text: write(chat.Send(user_id, chat_id, self.unique(), text))
            )
        finally:
            write(account.DeleteChat(user_id, chat_id))

    def _append_mixed_entry(self, member: Member, seq: int) -> None:
        """Append an entry with two of each frequent write. They refer to the message ``seq``."""
        requests: list[account.Request] = []
        for _ in range(2):
            requests.append(chat.Send(member.user_id, member.chat_id, self.unique(), "@ann"))
            requests.append(user_views.MoveMarker(member.user_id, member.chat_id, seq))
            for kind in ("reply", "react"):
                requests.append(chat.SendAbout(member.user_id, member.chat_id, self.unique(), kind, seq, "tea"))
        self._append(steps.Batch(tuple(account.InSession(member.session_id, request) for request in requests), 0))

    def _expire_responses(self) -> None:
        """Keep the specification fast, which scans all stored responses."""
        self._append(steps.WaitUntil(self.state.chat.stamp_ms + chat.RETENTION_MS + 2 * chat.LOG_TIME_STEP_MS))

    # --- the replicas ------------------------------------------------------------------------------------------------

    def _survive(self, work: Callable[[], object]) -> bool:
        """Return whether the work was done. Otherwise restart the replica that it has stopped."""
        try:
            work()
        except Stopped:
            self.active.stop()
            self.active.start(with_errors=True)
            return False
        return True

    def _follow(self, step: steps.Step) -> None:
        replica = self.active
        if isinstance(step, steps.Query):
            replica.catch_up()
            replica.queries = [*replica.queries[-KEPT_QUERIES:], step.command]
            queries.ask(replica, step.command)
        elif isinstance(step, steps.CatchUp):
            self._subscriber.subscribe(step)
        elif self._world.chance(0.5):
            replica.catch_up()

        moves: dict[Callable[[], object], float] = {
            lambda: None: 55,
            partial(self._subscriber.read, replica): 20,
            self.exports.commit_and_checkpoint: 12,
            self.exports.advance: 5,
            partial(searches.index_some, replica): 3,
            partial(searches.find, replica): 1.5,
            partial(searches.erase, replica): 0.3,
            replica.compare_state: 1,
        }
        (move,) = self._world.random.choices(list(moves), list(moves.values()))
        move()

    def use(self, *, is_separate: bool) -> None:
        """Go on with one of the replicas. If it is behind, it may get the other's snapshot."""
        replica = self.separate if is_separate else self.in_process
        if replica is not self.active and self._world.chance(0.3):
            snapshot = self.exports.take()
            self.active = replica
            exports.install(replica, snapshot, is_rebuild=False)
        self.active = replica
        replica.reconnect()

    # --- incidents ---------------------------------------------------------------------------------------------------

    def rebuild(self) -> None:
        snapshot = self.exports.take()
        exports.install(self.active, snapshot, is_rebuild=False)
        with self._new_chat():
            self.active.catch_up()
        exports.install(self.active, snapshot, is_rebuild=True)

    def compare_replicas(self) -> None:
        found = []
        for replica in (self.in_process, self.separate):
            self.active = replica
            blocks = self.exports.take().blocks
            replica.commit()
            found.append((replica.machine.digest(), blocks))
        require(found[0] == found[1], exports.CONTENT, "replicas of one log differ in their digests or snapshots")

    def write_in_bulk(self) -> None:
        """Write more than fits into one block of a snapshot, or into the socket of the separate process."""
        self.active = self.separate
        self.active.catch_up()
        with self._new_chat() as member:
            for _ in range(125):
                member.post("." * 4100)
            self.active.apply_without_errors(commit=False)
            self.active.commit()  # otherwise each error would have all of it applied again
            for _ in range(15):  # several frames, of which any may fail
                member.post("." * 4100)
            snapshot = self.exports.take()
            self.active = self.in_process
            exports.install(self.active, snapshot, is_rebuild=False)
        self._expire_responses()
        self.compare_replicas()

    def overflow(self, *, is_disk_full: bool) -> None:
        with self._new_chat() as member:
            self.exports.overflow(partial(member.post, "tea"), is_disk_full=is_disk_full)

    def fail_index_replacement(self) -> None:
        with self._new_chat() as member:
            deletion = chat.SendAbout(member.user_id, member.chat_id, "t", "delete", member.post("tea").seq, "")
            searches.fail_replacement(self.active, partial(self._write, account.InSession(member.session_id, deletion)))

    def erase_chat(self) -> None:
        with self._new_chat() as member:
            member.post("tea")
            searches.find(self.active)
        searches.erase(self.active)

    def scrub(self) -> None:
        with self._new_chat() as member:
            scrubs.scrub(self.active, partial(member.post, "tea"))

    def fall_behind_index(self) -> None:
        with self._new_chat() as member:
            searches.fall_behind(self.active, partial(member.post, "tea"))

    def roll_back(self) -> None:
        with self._new_chat() as member:
            rollbacks.roll_back(self.active, member)

    def count_costs(self) -> None:
        with self._new_chat() as member:
            costs.use_caches(self.active, member)
        with self._new_chat() as quiet, self._new_chat() as busy:
            costs.outrun_subscriber(self.active, quiet, busy)
        with self._new_chat() as member:
            costs.share_statements(self.active, partial(self._append_mixed_entry, member, member.post("tea").seq))
        self._expire_responses()

    def exhaust_ids(self) -> None:
        """Check that an entry which needs an id beyond the last has no effect."""
        replica = self.active
        with self._new_chat() as member:
            member.post("tea")
            replica.catch_up()
            sends = (commands.Send(member.user_id, member.chat_id, self.unique(), "tea") for _ in range(2))
            batch = BatchEntry(tuple(commands.WriteInSession(member.session_id, send) for send in sends), chat.ID_MAX)
            entry = Entry(self._history.last_index + 1, self._term, encode_batch(batch))
            require_refusal(UnusableEntry, "an id beyond the last", partial(replica.machine.apply, [entry]))
            replica.compare_state()

    def offer_wrong_entries(self) -> None:
        """Check that a batch with an entry out of order, or with an unusable one, has no effect at all."""
        replica = self.active
        replica.catch_up()
        index = self._history.last_index + 1
        payload = commands.encode_command(commands.Register(self.unique(), "nobody", "hash"))
        newer = bytes([commands.SCHEMA_VERSION + 1]) + payload[1:]
        query = commands.encode_command(commands.FindUser("ann"))
        for error, what, entry in (
            (OutOfOrder, "a repeated entry", Entry(index, self._term + 1, payload)),
            (OutOfOrder, "an entry after a gap", Entry(index + 2, self._term + 1, payload)),
            (OutOfOrder, "an entry of an earlier term", Entry(index + 1, self._term, payload)),
            (UnusableEntry, "an entry of a newer release", Entry(index + 1, self._term + 1, newer)),
            (UnusableEntry, "a truncated entry", Entry(index + 1, self._term + 1, payload[:-1])),
            (UnusableEntry, "a query in the log", Entry(index + 1, self._term + 1, query)),
        ):
            batch = [Entry(index, self._term + 1, payload), entry]
            require_refusal(error, what, partial(replica.machine.apply, batch, commit=False))
        require_equal("apply-order", "the responses to no entries", replica.machine.apply([], commit=False), [])
        replica.compare_state()


def _on(is_separate: bool, incident: Incident) -> Incident:
    def happen(replicas: _Replicas) -> None:
        replicas.use(is_separate=is_separate)
        incident(replicas)

    return happen


def _of_replica(incident: Callable[[Replica], None]) -> Incident:
    return lambda replicas: incident(replicas.active)


_OF_EACH: tuple[Incident, ...] = (
    *map(_of_replica, restarts.OF_EACH_REPLICA),
    _Replicas.rebuild,
    _Replicas.roll_back,
    _Replicas.scrub,
    _Replicas.offer_wrong_entries,
    lambda replicas: replicas.exports.verify_damaged(),
    lambda replicas: replicas.exports.rescue(),
)
_IN_PROCESS: tuple[Incident, ...] = (
    *map(_of_replica, (*restarts.IN_PROCESS, *searches.RESTARTS)),
    _Replicas.count_costs,
    _Replicas.fail_index_replacement,
    _Replicas.fall_behind_index,
    _Replicas.exhaust_ids,
    partial(_Replicas.overflow, is_disk_full=False),
    partial(_Replicas.overflow, is_disk_full=True),
    lambda replicas: exports.offer_damaged(replicas.active, replicas.exports.take()),
)
INCIDENTS: tuple[Incident, ...] = (
    *(_on(False, incident) for incident in (*_OF_EACH, *_IN_PROCESS)),
    *(_on(True, incident) for incident in (*_OF_EACH, *map(_of_replica, restarts.SEPARATE))),
    _on(True, _Replicas.erase_chat),
    _Replicas.write_in_bulk,
)


async def run(workload: Workload) -> None:
    sites = CallSites(frames=4)
    world = World(random=workload.random, steps=Steps(workload), sites=sites, files=FileSystem(sites))
    incidents = islice(deck(world.random, INCIDENTS), workload.steps)
    with world.steps.judging(), world.files.installed(), suppress(_Finished):
        for number in count():
            folder = workload.cluster.folder / f"walk-{number}"
            with closing(_Replicas(world, folder, incidents)) as replicas, suppress(_WalkEnded):
                walks.walk(replicas, str(world.random.random()))
