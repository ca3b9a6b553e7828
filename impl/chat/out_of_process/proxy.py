"""The node's proxy for an out-of-process ``ChatStateMachine``. Its methods block until the process responds.

The process may exit at any time. Its successor opens the database and reports the last committed index. The proxy keeps
all entries since the last commit and resends them, suppressing duplicate responses, and retries the pending request. If
the node itself exits, its log has the entries.

The process owns the database while it has it open. It releases the file so that the node can check or rebuild it at
startup, or replace it with a received snapshot.
"""

import os
import shlex
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final, TypeAlias

import structlog

from telegraft.impl.chat.commands import FoundMessages, Query, Reply
from telegraft.impl.chat.commands.batch_entry import is_batch_entry
from telegraft.impl.chat.out_of_process import protocol
from telegraft.impl.chat.out_of_process.protocol import Channel, Disconnected, Request, Response
from telegraft.impl.chat.out_of_process.server import address_of
from telegraft.impl.chat.rules.dispatch import WithinBudget
from telegraft.impl.chat.search_index import IndexStatus, SearchQuery
from telegraft.impl.chat.state_machine import (
    BaseStateMachine,
    ChatStateMachine,
    EntryReply,
    OutOfOrder,
    StateMachineStatistics,
)
from telegraft.impl.chat.store.cache import AuthMode
from telegraft.impl.chat.store.change_log import ChangeLog
from telegraft.impl.chat.store.database import Origin, StateUnusable
from telegraft.impl.chat.store.snapshots import PreparedState, decode_footer, place_database, read_blocks, set_aside
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import RealDisk

FRAME_BYTES: Final = 16 * 1024
"""Payload per ``Apply`` frame, which holds at least one entry. The next frame is sent while one is being applied."""

POLL_S: Final = 0.05
"""Interval between attempts to connect to a starting process."""

SHUTDOWN_TIMEOUT_S: Final = 5.0
"""How long shutdown waits for the process; the same as for a log write."""

COMMAND: Final = [sys.executable, "-P", "-m", "telegraft.impl", "statemachine", "--data-dir"]

STANDARD_ERROR: Final = 2

log = structlog.get_logger()


class Process:
    """The state-machine process: either a child of the node or started externally."""

    def __init__(self, database: Path, *, is_child: bool) -> None:
        self._database = database
        self._is_child = is_child
        self._child: subprocess.Popen[bytes] | None = None
        self._has_warned = False  # its absence has been logged

    def connect_if_running(self) -> socket.socket:
        """Connect to the process. Thread-safe. Raises ``OSError`` if it is not listening."""
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(socket.socket(socket.AF_UNIX))
            connection.connect(address_of(self._database))
            on_failure.pop_all()
        return connection

    def connect(self) -> socket.socket:
        """Connect to the process. Raises ``OSError`` if it is not listening, ``StateUnusable`` if the child failed."""
        try:
            connection = self.connect_if_running()
        except OSError:
            if self._is_child:
                self._start()
            elif not self._has_warned:
                self._has_warned = True
                do = f"telegraft statemachine --data-dir {shlex.quote(str(self._database.parent))}"
                log.warning("waiting for the state machine process", do=do)
            raise
        self._has_warned = False
        return connection

    def _start(self) -> None:
        """Start the state-machine child process unless it is running. The child is killed when this thread exits."""
        if self._child is not None:
            status = self._child.poll()
            if status is None:
                return
            if status > 0:  # a negative status means that a signal killed the child, which is then restarted
                raise StateUnusable(f"the state machine process exited with status {status}; see the log")

        self._child = self._spawn()

    def _spawn(self) -> subprocess.Popen[bytes]:
        # A new session, so that Ctrl-C reaches only the node, which then stops the process.
        return subprocess.Popen(
            [*COMMAND, str(self._database.parent), "--parent-id", str(os.getpid())],
            stdin=subprocess.DEVNULL,
            stdout=STANDARD_ERROR,
            start_new_session=True,
        )

    def pause(self) -> None:
        """Wait before the next attempt to connect."""
        time.sleep(POLL_S)

    def set_timeout(self, delay_s: float, on_timeout: Callable[[], None]) -> Callable[[], None]:
        """Call ``on_timeout`` on another thread after a delay. Return a function that cancels the call."""
        timer = threading.Timer(delay_s, on_timeout)
        timer.daemon = True
        timer.start()
        return timer.cancel

    def end(self) -> None:
        """Kill the state-machine process if this node started it."""
        if self._child is not None:
            self._child.kill()
            self._child.wait()
            Path(address_of(self._database)).unlink(missing_ok=True)


class StateMachineProxy(BaseStateMachine):
    """A proxy for a ``ChatStateMachine`` in another process. Call ``acquire`` and then ``open`` before use."""

    path: Path
    progress: StateMachineStatistics

    def __init__(self, path: Path, process: Process, program: Path | None = None) -> None:
        self.path = path
        self.origin = Origin()
        self.changes = ChangeLog()
        self.plugin: Final = self
        """Not None, so that the node treats calls as blocking (``Application.may_block``)."""
        self.auto_checkpoint = True
        self.needs_checkpoint: Final = False
        """The process makes the checkpoints."""

        self._process = process
        self._program = program
        self._channel: Channel[Response] | None = None
        self._side_channels: dict[type, Channel[Response]] = {}  # of the last ``_call_separately``, by type of request
        self._is_open = False  # the process has the database open
        self._credit_bytes = 0

        # The process's last status; see ``_cache_status``.
        self.progress = StateMachineStatistics(0, 0, 0, 0, 0, 0)
        self.uncommitted = 0
        self.needs_sessions = False
        self.auth = AuthMode(frozenset(), "", frozenset(), needs_sessions=False)

        self._committed_index: int | None = None  # None until the database is first opened
        self._entries: list[Entry] = []  # entries since the last commit
        self._applied = 0  # how many of them the current process has applied
        self._replied = 0  # how many of them have had a response
        self._replies: list[EntryReply] = []  # for the current ``apply`` call
        self._cancel_timeout: Callable[[], None] | None = None  # set during shutdown

    # --- the connection ------------------------------------------------------------------------------------------

    def acquire(self) -> None:
        """Connect to the process and make it close the database until ``open`` is called. Raises ``StateUnusable``."""
        while self._channel is None:
            if self._cancel_timeout is not None:
                raise Disconnected
            try:
                self._channel = Channel(self._process.connect(), protocol.response_decoder)
                self._channel.call(protocol.Release())
            except OSError, Disconnected:
                self._disconnect()
                self._process.pause()

    def open(self, origin: Origin) -> None:
        """Make the process open the database, which must be fully committed. Raises as ``ChatStateMachine.open``."""
        self.origin = origin
        self._with_retries(lambda channel: None)  # connecting opens it

    def _disconnect(self) -> None:
        channel = self._channel
        self._channel = None
        self._is_open = False
        if channel is not None:
            channel.close()

    def _with_retries[T](self, work: Callable[[Channel[Response]], T]) -> T:
        """Call ``work`` with the connection. If the process exits, reconnect, resend uncommitted entries and retry."""
        while True:
            self.acquire()
            channel = self._channel
            assert channel is not None
            try:
                if not self._is_open:
                    request = protocol.Open(protocol.VERSION, self.origin, str(self._program or ""))
                    self._resume(channel.call(request))
                self._send(channel, self._replied)  # resends the entries that a restarted process has lost
                return work(channel)
            except Disconnected:
                self._disconnect()
                if self._cancel_timeout is not None:
                    raise
                log.warning("the state machine process exited; reconnecting")

    def _call(self, request: Request) -> Any:
        return self._with_retries(lambda channel: channel.call(request))

    def _resume(self, opened: protocol.Opened) -> None:
        """After the state-machine process opens the database, use its applied index to decide what to resend."""
        applied_index = opened.status.statistics.applied_index
        committed_index = applied_index if self._committed_index is None else self._committed_index
        replied_index = committed_index + self._replied
        if not committed_index <= applied_index <= replied_index:
            raise StateUnusable(
                f"{self.path} has entries applied up to {applied_index}, and the node was at {replied_index}: it was "
                "replaced meanwhile. Restart the node to replay its log or rebuild the file"
            )

        self._credit_bytes = opened.credit_bytes
        self._committed_index = committed_index
        self._applied = applied_index - committed_index
        self._remember_files()
        self._is_open = True
        self._cache_status(opened.status)

    def _cache_status(self, status: protocol.Status) -> None:
        """Cache the state-machine process's status, unless the process has restarted and not caught up yet."""
        if status.statistics.applied_index >= self.applied_index:
            self.progress = status.statistics
            self.needs_purge = status.statistics.needs_purge
            self.reusable_bytes = status.statistics.reusable_bytes
            self.push_change_index = status.statistics.push_change_index
            self.uncommitted = status.uncommitted
            self.needs_sessions = status.auth.needs_sessions
            self.auth = status.auth

    def abort(self) -> None:
        """Begin shutdown: wait at most ``SHUTDOWN_TIMEOUT_S`` for the process, and do not reconnect. Thread-safe."""
        if self._cancel_timeout is None:
            self._cancel_timeout = self._process.set_timeout(SHUTDOWN_TIMEOUT_S, self._abort_channel)

    def _abort_channel(self) -> None:
        for channel in (self._channel, *self._side_channels.values()):
            if channel is not None:
                channel.abort()

    def close(self) -> None:
        """Commit the open transaction, and stop the state-machine process if this node started it. Idempotent."""
        self.abort()
        # The commit repeats the error of a failed checkpoint, which arrives as ``RuntimeError``.
        with suppress(Disconnected, OSError, sqlite3.Error, StateUnusable, RuntimeError):
            if self._channel is not None:
                if self._is_open:
                    self._channel.call(protocol.Commit())
                self._channel.call(protocol.Release())
        self._disconnect()
        self._process.end()
        assert self._cancel_timeout is not None
        self._cancel_timeout()

    # --- entries and queries -------------------------------------------------------------------------------------

    def apply(self, entries: Sequence[Entry], *, commit: bool = True) -> list[EntryReply]:
        """Apply entries in the process and return their replies. After an error, the next call must begin with the same
        entries, because some may have been applied."""
        self._entries += entries[len(self._replies) :]  # skips the entries that an earlier, failed call applied
        try:
            self._with_retries(lambda channel: self._send(channel, len(self._entries)))
        except BaseException:
            del self._entries[self._replied :]  # the next call passes them again
            raise

        if commit:
            self.commit()  # if it fails, the replies stay for the retry
        replies = self._replies
        self._replies = []
        return replies

    def _send(self, channel: Channel[Response], end: int) -> None:
        """Have the process apply ``_entries[:end]``, except those that it has applied already, and collect the replies.

        Frames are sent without waiting for their responses, up to the limit on unacknowledged bytes.
        """
        assert 0 <= self._applied <= self._replied <= len(self._entries), "applied entries are answered and kept"
        sent = self._applied
        credit_bytes = self._credit_bytes
        failed = None
        in_flight: deque[int] = deque()  # sizes of unacknowledged frames

        # After a failure nothing more is sent, but the outstanding responses must still be read.
        while True:
            has_more_to_send = sent < end and failed is None
            if not has_more_to_send and not in_flight:
                break

            if has_more_to_send:
                frame, frame_bytes = self._next_frame(sent, end)
                if frame_bytes <= credit_bytes or not in_flight:  # a frame larger than the whole credit goes alone
                    channel.send(protocol.Apply(frame, self.changes.is_enabled))
                    in_flight.append(frame_bytes)
                    credit_bytes -= frame_bytes
                    sent += len(frame)
                    continue

            answer = channel.receive()
            credit_bytes += in_flight.popleft()
            if isinstance(answer, protocol.Applied):
                self._on_applied(answer)
            elif failed is None:
                assert isinstance(answer, protocol.Failed)
                failed = answer

        assert credit_bytes == self._credit_bytes, "every frame has had its response"
        if failed is not None:
            raise protocol.decode_error(failed)

    def _next_frame(self, begin: int, end: int) -> tuple[list[Entry], int]:
        """Return as many uncommitted entries from position ``begin`` as fit in one frame, and their size in bytes."""
        frame: list[Entry] = []
        frame_bytes = 0
        for entry in islice(self._entries, begin, end):
            if frame and frame_bytes + len(entry.payload) > FRAME_BYTES:
                break
            frame.append(entry)
            frame_bytes += len(entry.payload)
        return frame, frame_bytes

    def _on_applied(self, applied: protocol.Applied) -> None:
        """Record the response to one frame of entries."""
        for replies in applied.replies:
            if self._applied == self._replied:  # otherwise this entry was resent, and already has its reply
                payload = self._entries[self._applied].payload
                if payload and is_batch_entry(payload):
                    self._replies.append(tuple(replies))
                else:
                    self._replies.append(replies[0] if replies else None)
                self._replied += 1
            self._applied += 1
        self.changes.add(applied.changes)
        self._cache_status(applied.status)

    def query(self, query: Query | WithinBudget) -> Reply:
        reply: Reply = self._call(protocol.RunQuery(query)).reply
        return reply

    def has_sessions(self) -> bool:
        exist: bool = self._call(protocol.HasSessions()).exist
        return exist

    def commit(self) -> None:
        """Make the state-machine process commit its transaction, and drop the entries that were kept for resending."""
        status: protocol.Status = self._call(protocol.Commit())
        self._cache_status(status)
        self._committed_index = status.statistics.applied_index
        del self._entries[: self._applied]
        self._replied -= self._applied
        self._applied = 0

    def checkpoint(self) -> None:
        """Do nothing: the state-machine process runs its own SQLite checkpoints."""

    def purge_files(self) -> bool:
        self._cache_status(self._call(protocol.PurgeFiles()))
        return not self.needs_purge

    def scrub(self, now_ms: int, period_ms: int) -> bool:
        is_done: bool = self._call(protocol.Scrub(now_ms, period_ms)).is_done
        return is_done

    # --- snapshots and readers -----------------------------------------------------------------------------------

    def install(self, prepared: PreparedState, *, is_damaged: bool = False) -> None:
        """Make the process release the database, replace the file with a prepared state, and reopen it. Raises
        ``OutOfOrder`` and ``StorageFailed``."""
        if prepared.applied_index <= self.applied_index and not is_damaged:
            raise OutOfOrder(f"the snapshot of entry {prepared.applied_index} is not ahead of {self.applied_index}")
        assert prepared.path is not None

        if self._channel is not None:
            try:
                self._channel.call(protocol.Release())
                self._is_open = False
            except Disconnected:
                self._disconnect()
        self.acquire()

        if is_damaged:
            set_aside(RealDisk(), self.path)
            self.progress = StateMachineStatistics(*prepared.progress)  # or ``_cache_status`` ignores the earlier state
        place_database(RealDisk(), prepared.path, self.path)

        self._entries = []
        self._replies = []
        self._applied = 0
        self._replied = 0
        self._committed_index = prepared.applied_index
        self.open(self.origin)

    def open_snapshot(self, *, verify: bool = False, sample: int | None = None) -> ReaderProxy:
        """Return a fixed view of the current state, to export as a snapshot. The caller must close it."""
        pinned = self._call(protocol.Pin(verify, sample))
        channel = None
        try:
            channel = Channel(self._process.connect(), protocol.response_decoder)
        except OSError:
            self._disconnect()  # so that the process, if it still runs, releases the pinned state
        else:
            with suppress(Disconnected):  # the next call reports it
                channel.send(protocol.Read(pinned.number))
        return ReaderProxy(channel, pinned.applied_index)

    def search_step(self, query: SearchQuery | None, expired_ms: int) -> tuple[FoundMessages | None, IndexStatus]:
        """Run ``SearchIndex.step`` in the process; see ``_call_separately``."""
        result = self._call_separately(protocol.Search(query, expired_ms))
        return result.found, result.status

    def large_query(self, query: Query) -> Reply:
        """Answer a query from the state as last committed; see ``_call_separately``."""
        reply: Reply = self._call_separately(protocol.RunLargeQuery(query)).reply
        return reply

    def _call_separately(self, request: Request) -> Any:
        """Make a request on a connection of its own, while another thread may use the proxy. Raises ``sqlite3.Error``
        and ``OSError``."""
        with closing(Channel(self._process.connect_if_running(), protocol.response_decoder)) as channel:
            self._side_channels[type(request)] = channel
            try:
                return channel.call(request)
            except (Disconnected, StateUnusable) as error:
                raise sqlite3.OperationalError("the state machine process exited or closed the database") from error

    def mark_corrupt(self) -> None:
        """Mark the database as corrupt if the process is connected, so that the next start rebuilds it."""
        with suppress(Disconnected, OSError, sqlite3.Error, StateUnusable):
            if self._channel is not None and self._is_open:
                self._channel.call(protocol.MarkCorrupt())

    def digest(self) -> str:
        """Return the digest of the state, by exporting a snapshot and reading its footer."""
        blocks: list[bytes] = []
        self.open_snapshot().write_to(blocks.append)
        *_, footer = read_blocks(blocks)
        return decode_footer(footer).digest

    def statistics(self) -> StateMachineStatistics:
        """Return the last statistics that the process reported. Its counters restart when it opens the database."""
        return self.progress


class ReaderProxy:
    """A fixed view of the other process's state, for one export. Use it in one thread and close it."""

    def __init__(self, channel: Channel[Response] | None, applied_index: int) -> None:
        """Wrap a connection for reading the state-machine process's state; ``channel`` is None if connecting failed."""
        self._channel = channel
        self.applied_index: Final = applied_index

    def write_to(self, write: Callable[[bytes], object]) -> int:
        """Pass the snapshot's blocks to ``write``, close the reader, and return their size. Raises
        ``SnapshotAbandoned`` if the process exits."""
        total = 0
        try:
            if self._channel is None:
                raise Disconnected
            while data := self._channel.call().data:
                write(data)
                total += len(data)
        except Disconnected as error:
            raise SnapshotAbandoned(
                f"the snapshot at entry {self.applied_index} was abandoned: the state machine process exited"
            ) from error
        finally:
            self.close()
        return total

    def close(self) -> None:
        if self._channel is not None:
            self._channel.abort()  # wakes a thread that waits for a block
            self._channel.close()


AnyMachine: TypeAlias = ChatStateMachine | StateMachineProxy
