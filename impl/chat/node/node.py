"""Implements ``ChatService`` on the generic Raft node, adding id generation, batching, subscriptions and search."""

import sqlite3
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any

import msgspec
import structlog
import trio

from telegraft.impl.chat.commands import (
    IN_SESSION,
    SCHEMA_VERSION,
    BeginUpload,
    CancelUpload,
    CatchUp,
    CloseAccount,
    Command,
    DeleteChat,
    EndSession,
    ExpireUploads,
    ForgetTexts,
    FoundMessages,
    ListMembers,
    PutChunk,
    QueryInSession,
    Rejected,
    RemoveFiles,
    Reply,
    Send,
    UnknownSchema,
    UseSession,
    Write,
    WriteInSession,
    batch_entry,
    decode_command,
    decode_reply,
    encode_command,
    encode_reply,
    is_write,
    stamped,
    with_step_limit,
)
from telegraft.impl.chat.commands.batch_entry import BatchEntry, can_batch, decode_batch, encode_batch
from telegraft.impl.chat.commands.replies import hides_outcome, masks_stored_response
from telegraft.impl.chat.node import logins
from telegraft.impl.chat.node.chunk_writes import CAUSE_NO_PACING, ChunkWrites
from telegraft.impl.chat.node.claims import Claims
from telegraft.impl.chat.node.data_directory import DATABASE, is_disk_full, open_configured
from telegraft.impl.chat.node.file_quota import FileQuota
from telegraft.impl.chat.node.file_space import FileSpaceMeter
from telegraft.impl.chat.node.id_clock import IdClock
from telegraft.impl.chat.node.large_queries import MAY_BE_LARGE, LargeQueries
from telegraft.impl.chat.node.link_queries import LINK_QUERIES, query_links
from telegraft.impl.chat.node.log_shortener import LogShortener
from telegraft.impl.chat.node.maintenance import (
    LogEraser,
    advance_log_time,
    announce_restore,
    awaits_epoch,
    begin_epoch,
    purge_files,
    run_checkpoints,
)
from telegraft.impl.chat.node.search_worker import SearchWorker
from telegraft.impl.chat.node.snapshot_replay import recorded_effects, replay
from telegraft.impl.chat.node.stamps import Stamper
from telegraft.impl.chat.node.version_gate import VersionGate
from telegraft.impl.chat.push.sender import PushSender
from telegraft.impl.chat.push.settings import load_push_settings
from telegraft.impl.chat.push.statistics import PushStatistics
from telegraft.impl.chat.rules.dispatch import is_short
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.service import ChatService, Outcome, execute_each
from telegraft.impl.chat.state_machine import ChatStateMachine, StateMachineStatistics
from telegraft.impl.chat.store.database import is_corruption
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher, SubscriptionStatistics
from telegraft.impl.node import reasons
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.node import Network, Node, NodeStatistics
from telegraft.impl.node.requests.request_routing import RequestKind
from telegraft.impl.node.service import Consistency, NodeStatus, NotDone, OutcomeUnknown, detached
from telegraft.impl.node.state_machine import Application, Bulk
from telegraft.impl.raft.messages import NOBODY
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import Wakeup, current_time

BATCH_KIND = 4
CHUNK_KIND = 5
FILE_QUOTA_KIND = 6
PRESENCE_KIND = 100
ACTIVE_USER_KIND = 117
"""Kinds of messages between nodes. The numbers are part of the wire format."""

MAX_ENTRY_BYTES = 2 * 1024 * 1024
"""Payload limit of a batch entry, well below the log's frame limit."""

IRREVERSIBLE = (
    CancelUpload,
    CloseAccount,
    DeleteChat,
    EndSession,
    ExpireUploads,
    ForgetTexts,
    PutChunk,
    RemoveFiles,
    UseSession,
)
"""Writes that no later write can undo. Repeating one only completes it, so it needs no transaction id. A
chunk is deleted only with its file, whose id is never used again."""

log = structlog.get_logger()


class ChatStatistics(NodeStatistics, frozen=True):
    """The generic node's statistics, plus those of the chat's state machine and subscriptions."""

    machine: StateMachineStatistics
    subscriptions: SubscriptionStatistics
    search_backlog: int = 0  # messages that the search index lacked after its last step
    startup_rebuilds: int = 0  # 1 if the database differed from the log when this process started
    file_quota_bytes: int = 0  # as configured
    push: PushStatistics = msgspec.field(default_factory=PushStatistics)
    effective_file_quota_bytes: int = 0  # as this node's disk allows


class ChatNode:
    """A cluster member that serves the chat. ``raft`` is the generic node underneath."""

    def __init__(self, config: NodeConfig, environment: Environment) -> None:
        """Open and recover the data directory.

        Raises ``StorageError`` if the directory is unformatted, damaged, in use or another node's,
        ``StateUnusable`` if the database needs an operator, and ``ConfigError`` if the push key is unusable.
        """
        self.push_settings = load_push_settings(config)
        disk = environment.disk
        limits = environment.limits
        database = (environment.database_dir or config.data_dir) / DATABASE
        opened = open_configured(disk, config, database, limits, environment.connect_database, environment.process)
        self._startup_rebuilds = int(opened.was_state_replaced)
        machine = opened.machine
        machine.auto_checkpoint = False  # ``run_checkpoints`` does them on a worker thread
        machine.free_bytes = environment.free_bytes
        machine.checks_invariants = config.check_invariants
        self.config = config
        self.service: ChatService = environment.wrap_service(self)
        """What the HTTP API and the subscribers call: this node, unless its environment puts a proxy in between."""
        self.subscriptions = Dispatcher(machine, self._query_for_subscriber, limits)
        self.certificate_days: Callable[[], int | None] = lambda: None
        """Returns the days until this node's first certificate expires; None without TLS."""

        has_program = config.state_machine is not None
        application = Application(
            to_entry=self._to_entry,
            encode_command=encode_command,
            decode_command=self._decode_forwarded,
            encode_response=encode_reply,
            decode_response=decode_reply,
            hides_outcome=_hides_outcome,
            may_repeat=_may_repeat,
            shared_bytes=batch_entry.shared_bytes,
            combine=batch_entry.combine,
            count_writes=batch_entry.count_writes,
            may_block=machine.plugin is not None,
            is_short=partial(is_short, limits=limits),
            use_idle_time=ChatStateMachine.flush_early,
            storage_errors=(sqlite3.Error,),
            is_disk_full=partial(is_disk_full, database=machine.path),
            missing_file=machine.missing_file,
            can_be_rescued=config.chat_process == "none",  # a separate process needs its socket in the directory
            is_damage=is_corruption,
            replay=partial(replay, machine.origin, machine.path, config.state_machine),
            bulk=Bulk(
                size_bytes=lambda: machine.progress.file_totals.used_bytes,
                max_compared_bytes=limits.max_compared_file_bytes,
                open_abridged=lambda machine, turn: machine.open_snapshot(verify=True, sample=turn),
                replay_abridged=partial(replay, machine.origin, machine.path, config.state_machine, is_abridged=True),
            ),
            effects=recorded_effects if has_program else lambda _: frozenset(),
            has_subscribers=self.subscriptions.has_subscribers,
            announce=lambda hello: msgspec.structs.replace(hello, schema=SCHEMA_VERSION, has_program=has_program),
            on_applied=self.subscriptions.applied,
            on_restored=self._on_restored,
        )

        raft = Node(config, environment, opened, application)
        self.raft = raft
        self._versions: VersionGate = VersionGate(
            raft.versions, config.node_id, lambda: machine.auth.rules_version, has_program=has_program
        )
        self._id_clock = IdClock(raft, environment.monotonic_ms)
        self._stamper = Stamper(raft, self._id_clock, environment.entropy)
        self._claims = Claims(raft, environment)
        self._logins = logins.Logins(raft)
        self._search = SearchWorker(raft.applier, environment)
        self._erasure = LogEraser(raft, self._id_clock.applied_ms, self._search.erase_before)
        self._file_quota: FileQuota = FileQuota(raft, FILE_QUOTA_KIND, environment.free_bytes)
        self._log_shortener = LogShortener(raft, self._file_quota, FileSpaceMeter(raft, opened.snapshots))
        self._purge_wakeup = Wakeup()
        self._chunks: ChunkWrites = ChunkWrites(raft, CHUNK_KIND)
        self._large_queries = LargeQueries(raft, environment.thread_pool(1))
        self._push = PushSender(raft, self, self.subscriptions, self.push_settings, environment)
        self._batches = RequestKind(
            BATCH_KIND,
            self.write_batch,
            encode_batch,
            decode_batch,
            batch_entry.encode_replies,
            batch_entry.decode_replies,
            submit=lambda batch, deadline, respond: raft.writes.submit(batch, deadline, respond, len(batch.commands)),
            count=lambda batch: len(batch.commands),
            hides_outcome=lambda _, replies: masks_stored_response(replies),
        )

        raft.requests.register(self._batches)
        raft.alarms.on_change.append(self._on_alarms_changed)
        raft.on_leader_change.append(self._push.check)
        raft.invariant_checks.append(self.subscriptions.check_invariants)
        raft.on_broadcast[PRESENCE_KIND] = self.subscriptions.presence.receive_report
        self.subscriptions.presence.broadcast = partial(raft.requests.broadcast, PRESENCE_KIND)

        # The rest of ``ChatService`` and ``ClusterService``, bound directly because some run for every request.
        self.cluster_time_ms = raft.clock.now_ms
        self.requires_login = self._logins.is_required
        self.file_quotas = self._file_quota.in_effect
        self.leadership = raft.leadership
        self.overload = raft.overload
        self.cluster = raft.cluster
        self.reconfigure = raft.reconfigure
        self.transfer = raft.transfer
        self.backup = raft.backup
        self.compare = raft.compare

    async def run(self, network: Network, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled or until an error stops the node, then close the data directory."""
        raft = self.raft
        tasks: list[Callable[[], Awaitable[None]]] = [
            self.subscriptions.run,
            self.subscriptions.presence.run,
            partial(self.subscriptions.keep_alive, lambda: raft.driver.core.leader_id != NOBODY),
            partial(self._logins.run, self._claims.run),
            self._erasure.run,
            self._id_clock.run,
            partial(advance_log_time, raft, self._id_clock.applied_ms),
            partial(run_checkpoints, raft, self._on_commit),
            partial(purge_files, raft, self._purge_wakeup),
            self._log_shortener.run,
            self._search.run,
            self._stop_process_on_exit,
        ]
        if awaits_epoch(raft.machine):
            tasks.append(partial(announce_restore, raft))

        try:
            await raft.run(network, tasks, task_status=task_status)
        except* sqlite3.DatabaseError as errors:
            # A violated constraint also means corruption, because no command causes one in an intact database.
            if errors.subgroup(is_corruption) or errors.subgroup(sqlite3.IntegrityError):
                log.error("the state is corrupt; the next start rebuilds it from the snapshot and the log")
                raft.machine.mark_corrupt()
            raise
        finally:
            self._search.close()
            raft.close()

    def _on_alarms_changed(self) -> None:
        if self.raft.alarms.blocking is not None:
            self.subscriptions.end_all("no-leader")  # this reason makes clients of every release switch nodes

    def _on_commit(self) -> None:
        self._search.notify()
        self._log_shortener.notify()
        self._push.check()
        if self.raft.machine.needs_purge:
            self._purge_wakeup.notify()

    def _on_restored(self) -> None:
        self.subscriptions.resync()
        self._search.state_replaced()

    async def _stop_process_on_exit(self) -> None:
        """On cancellation, abort the plug-in or state-machine process, if any, so that it cannot block shutdown."""
        if (process := self.raft.machine.plugin) is not None:
            try:
                await trio.sleep_forever()
            finally:
                process.abort()

    async def hand_over(self, timeout_s: float) -> None:
        """Prepare for shutdown: end subscriptions so that clients move to other nodes, and transfer leadership."""
        self.subscriptions.close("stopping")
        await self.raft.hand_over(timeout_s)

    def execute(
        self, command: Command, *, timeout_s: float, consistency: Consistency = "linearizable"
    ) -> Coroutine[Any, Any, Reply]:
        """Return a coroutine that executes a write on the leader, or a query on this node, and returns the reply.

        This method is not ``async``, which saves a coroutine per request. ``ChatService.execute`` lists the errors.
        """
        if isinstance(command, IN_SESSION):
            kind: type = type(command.command)
        else:
            kind = type(command)
            if kind in self._logins.need_session:
                return _refused(logins.SESSION_NEEDED)
            if consistency == "stale" and self._logins.may_trust_wrongly:
                consistency = "linearizable"

        deadline = current_time() + timeout_s
        if kind in logins.CHECKED:
            return self._logins.execute(command, consistency, partial(self._route, deadline))
        return self._route(deadline, command, consistency)

    def _route(self, deadline: float, command: Command, consistency: Consistency) -> Coroutine[Any, Any, Reply]:
        if is_write(command):
            write = command.command if type(command) is WriteInSession else command
            if type(write) is PutChunk or type(write) is BeginUpload:
                return self._chunks.execute(command, deadline)
            return self.raft.execute(command, deadline)

        query: Any = command
        request = query.command if isinstance(query, QueryInSession) else query
        if type(request) not in CAUSE_NO_PACING:
            self._chunks.make_way(current_time())
        if type(request) in LINK_QUERIES:
            return query_links(self.raft, query, deadline)
        source = self._large_queries if type(request) in MAY_BE_LARGE else self.raft
        return source.query(query, consistency, deadline)

    async def execute_many(self, commands: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
        """Execute several writes, and return each one's reply or exception, in order.

        The writes share one log entry, unless they cannot be batched.
        """
        lacks_session = not self._logins.need_session.isdisjoint(map(type, commands))
        if lacks_session or not can_batch(commands):
            return await execute_each(self, commands, timeout_s=timeout_s)

        deadline = trio.current_time() + timeout_s
        try:
            self.raft.alarms.check_in_service()
            return [*await self.raft.requests.run_on_leader(self._batches, BatchEntry(tuple(commands)), deadline)]
        except (NotDone, OutcomeUnknown) as error:
            return [detached(error)] * len(commands)

    def write_batch(self, batch: BatchEntry, deadline: float) -> Awaitable[tuple[Reply, ...]]:
        """On the leader, make one attempt to commit several writes in one log entry, and return their replies."""
        return self.raft.writes.write(batch, deadline, len(batch.commands))

    async def search(self, query: SearchQuery, *, timeout_s: float) -> FoundMessages:
        """Search a user's chats; see ``telegraft.impl.chat.service.search``."""
        self.raft.alarms.check_in_service()
        return await self._search.search(query, trio.current_time() + timeout_s)

    def status(self) -> NodeStatus:
        """Return the node's current status, without disk or network access."""
        return msgspec.structs.replace(
            self.raft.status(),
            needs_sessions=self._logins.is_required(),
            certificate_days=self.certificate_days(),
            epoch=self.subscriptions.epoch,
        )

    def statistics(self) -> ChatStatistics:
        """Return the counters of the node, the state machine and the subscriptions."""
        common = msgspec.structs.asdict(self.raft.statistics())
        return ChatStatistics(
            **common,
            machine=self.raft.machine.statistics(),
            subscriptions=self.subscriptions.statistics(),
            search_backlog=self._search.status.backlog,
            startup_rebuilds=self._startup_rebuilds,
            file_quota_bytes=self.config.file_quota_bytes,
            effective_file_quota_bytes=self._file_quota.own().effective_bytes,
            push=msgspec.structs.replace(self._push.statistics),
        )

    def _to_entry(self, command: Write | BatchEntry) -> bytes:
        """Encode a command and a new time-based id as a log payload. Raises ``NotDone`` if it cannot be proposed."""
        self._versions.check(command)
        proposed_id = self._stamper.stamp(command)
        write = command.command if type(command) is WriteInSession else command
        if type(write) not in CAUSE_NO_PACING:
            self._chunks.make_way(current_time())

        if not isinstance(command, BatchEntry):
            # The entry records the quota, the work limit and the version of the rules, so that all nodes apply it
            # identically. None affects a write that could have shared its entry.
            if type(command) is not Send and not batch_entry.shared_bytes(command):
                command = self._file_quota.write_into(command)
                command = with_step_limit(command, self.raft.limits.step_units, self._versions.rules_version())
            return encode_command(stamped(command, proposed_id))

        payload = encode_batch(BatchEntry(command.commands, proposed_id))
        if len(payload) > MAX_ENTRY_BYTES:
            raise NotDone(
                reasons.TOO_LARGE, f"{len(payload)} bytes exceed the limit for one log entry; send a smaller batch"
            )
        return payload

    def _decode_forwarded(self, payload: bytes) -> Write:
        """Decode a write that another node forwarded. Raises ``NotDone`` if this release does not know the command."""
        try:
            command = decode_command(payload)
        except UnknownSchema:
            problem = f"node {self.config.node_id} is the leader and runs an earlier release without this command"
            raise NotDone(reasons.EARLIER_RELEASE, f"{problem}: upgrade it") from None
        if not is_write(command):
            raise ValueError("queries are never forwarded")
        return command

    async def _query_for_subscriber(
        self, query: CatchUp | ListMembers, session_id: int, is_linearizable: bool
    ) -> Reply:
        """Run a subscriber's query in its login session (0 for none), and return the reply."""
        reply = await self.service.execute(
            QueryInSession(session_id, query) if session_id else query,
            timeout_s=self.raft.limits.request_timeout_s,
            consistency="linearizable" if is_linearizable else "stale",
        )
        # A stream tells its client the cluster's epoch only once. After a restore, the epoch has no number until the
        # first command is applied, so wait for that.
        if awaits_epoch(self.raft.machine):
            await begin_epoch(self.raft)
        return reply


async def _refused(rejection: Rejected) -> Reply:
    return rejection


def _may_repeat(write: Write) -> bool:
    """Return whether applying the write a second time is harmless, even after other writes."""
    command = write.command if isinstance(write, WriteInSession) else write
    return hasattr(command, "txn_id") or isinstance(command, IRREVERSIBLE)


def _hides_outcome(write: Write, reply: Reply) -> bool:
    """Return whether this reply to a retried write leaves it unknown if an earlier attempt took effect."""
    command = write.command if isinstance(write, WriteInSession) else write
    return hides_outcome(reply, has_txn_id=hasattr(command, "txn_id"))
