"""The node's proxy for an out-of-process ``ChatStateMachine``. Its methods block until the process responds.

The process may exit at any time. Its successor opens the database and reports the last committed index. The proxy keeps
all entries since the last commit and resends them, suppressing duplicate responses, and retries the pending request. If
the node itself exits, its log has the entries.

The process owns the database while it has it open. It releases the file so that the node can check or rebuild it at
startup, or replace it with a received snapshot.
"""

from __future__ import annotations

import os
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final, TypeAlias, TypeVar

import structlog

from impl.chat.commands import FoundMessages, Query, Reply
from impl.chat.commands.batch_entry import is_batch_entry
from impl.chat.out_of_process.protocol import (
    VERSION,
    Answer,
    Applied,
    Apply,
    Ask,
    Channel,
    Commit,
    Condemn,
    Ended,
    Failed,
    Fix,
    HasSessions,
    Look,
    Open,
    Opened,
    Release,
    Search,
    Standing,
    answers,
    raised,
)
from impl.chat.out_of_process.server import address_of
from impl.chat.search_index import SearchQuery
from impl.chat.state_machine import ChatStateMachine, EntryReply, OutOfOrder, StateMachineStatistics
from impl.chat.store.change_log import News
from impl.chat.store.database import Origin, StateUnusable
from impl.chat.store.snapshots import PreparedState, decode_footer, place_database, prepare_state, read_blocks
from impl.node.state_machine import SnapshotAbandoned
from impl.raft.messages import Entry
from impl.storage.disk import RealDisk

PIECE_BYTES: Final = 16 * 1024
"""Payload per ``Apply`` frame, which holds at least one entry. The next frame is sent while one is being applied."""

POLL_S: Final = 0.05
"""Interval between attempts to connect to a starting process."""

END_S: Final = 5.0
"""How long shutdown waits for the process; the same as for a log write."""

COMMAND: Final = [sys.executable, "-P", "-m", "impl", "statemachine", "--data-dir"]

STANDARD_ERROR: Final = 2

T = TypeVar("T")
log = structlog.get_logger()


class Process:
    """The state-machine process: either a child of the node or started externally."""

    def __init__(self, database: Path, *, is_child: bool) -> None:
        self._database = database
        self._is_child = is_child
        self._child: subprocess.Popen[bytes] | None = None
        self._is_missed = False  # its absence has been logged

    def dial(self) -> socket.socket:
        """Connect to the process. Raises ``OSError`` if it is not listening, ``StateUnusable`` if the child failed."""
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(address_of(self._database))
        except OSError:
            connection.close()
            if self._is_child:
                self._start()
            elif not self._is_missed:
                self._is_missed = True
                do = f"telegraft statemachine --data-dir {self._database.parent}"
                log.warning("waiting for the process of the state machine", do=do)
            raise
        self._is_missed = False
        return connection

    def _start(self) -> None:
        """Start the child, unless it runs. It ends with the calling thread."""
        status = None if self._child is None else self._child.poll()
        if status is not None and status > 0:
            raise StateUnusable(f"the state machine process exited with status {status}; see the log")
        if self._child is None or status is not None:
            # A new session, so that Ctrl-C reaches only the node, which then stops the process.
            self._child = subprocess.Popen(
                [*COMMAND, str(self._database.parent), "--parent-id", str(os.getpid())],
                stdin=subprocess.DEVNULL,
                stdout=STANDARD_ERROR,
                start_new_session=True,
            )

    def end(self) -> None:
        """End the child, if there is one."""
        if self._child is not None:
            self._child.kill()
            self._child.wait()
            Path(address_of(self._database)).unlink(missing_ok=True)


class StateMachineProxy:
    """Stands in for a ``ChatStateMachine`` in another process. Call ``take`` and then ``open`` before use."""

    def __init__(self, path: Path, process: Process, program: Path | None = None) -> None:
        self.path: Final = path
        self.origin = Origin()
        self.news = News()
        self.plugin: Final = self
        """Not None, so that the node treats calls as blocking (``Application.may_block``)."""
        self.checkpoints_itself = True
        self.needs_checkpoint: Final = False
        """The process makes the checkpoints."""
        self._process = process
        self._program = program
        self._channel: Channel[Answer] | None = None
        self._is_open = False  # the process has the database open
        self._credit_bytes = 0
        self._standing = Standing(StateMachineStatistics(0, 0, 0, 0, 0, 0), 0, needs_sessions=False, claim="")
        self._committed_index: int | None = None  # None until the database is first opened
        self._entries: list[Entry] = []  # entries since the last commit
        self._applied = 0  # how many of them the current process has applied
        self._replied = 0  # how many of them have had a response
        self._replies: list[EntryReply] = []  # for the current ``apply`` call
        self._end: threading.Timer | None = None  # set during shutdown

    # --- the connection ------------------------------------------------------------------------------------------

    def take(self) -> None:
        """Connect to the process and make it release the database until ``open``. Raises ``StateUnusable``."""
        while self._channel is None:
            if self._end is not None:
                raise Ended
            try:
                self._channel = Channel(self._process.dial(), answers)
                self._channel.ask(Release())
            except (OSError, Ended):
                self._lose()
                time.sleep(POLL_S)

    def open(self, origin: Origin) -> None:
        """Make the process open the database, which must be fully committed. Raises as ``ChatStateMachine.open``."""
        self.origin = origin
        self._until_done(lambda channel: None)

    def _lose(self) -> None:
        channel, self._channel, self._is_open = self._channel, None, False
        if channel is not None:
            channel.close()

    def _until_done(self, work: Callable[[Channel[Answer]], T]) -> T:
        """Bring the process up to date and run ``work``, retrying if the process exits."""
        while True:
            self.take()
            channel = self._channel
            assert channel is not None
            try:
                if not self._is_open:
                    self._begin(channel.ask(Open(VERSION, self.origin, str(self._program or ""))))
                self._send(channel, self._replied)
                return work(channel)
            except Ended:
                self._lose()
                if self._end is not None:
                    raise
                log.warning("the state machine process exited; reconnecting")

    def _begin(self, opened: Opened) -> None:
        """Resume from the applied index that the process reports."""
        reached = opened.standing.statistics.applied_index
        begin = reached if self._committed_index is None else self._committed_index
        if not begin <= reached <= begin + self._replied:
            raise StateUnusable(
                f"{self.path} has entries applied up to {reached}, and the node was at {begin + self._replied}: it was "
                "replaced meanwhile. Start the node again, which continues from its log or makes the file anew"
            )
        self._credit_bytes = opened.credit_bytes
        self._committed_index, self._applied = begin, reached - begin
        self._is_open = True
        self._note(opened.standing)

    def _note(self, standing: Standing) -> None:
        """Cache a status, unless it is from a restarted process that has not caught up yet."""
        if standing.statistics.applied_index >= self.applied_index:
            self._standing = standing

    def give_up(self) -> None:
        """Begin shutdown: wait at most ``END_S`` for the process, and do not reconnect. Thread-safe."""
        if self._end is None:
            self._end = threading.Timer(END_S, self._abort)
            self._end.daemon = True
            self._end.start()

    def _abort(self) -> None:
        if self._channel is not None:
            self._channel.abort()

    def close(self) -> None:
        """Commit, and stop the process if it is a child. Idempotent."""
        self.give_up()
        with suppress(Ended, OSError, sqlite3.Error, StateUnusable):
            if self._channel is not None:
                if self._is_open:
                    self._channel.ask(Commit())
                self._channel.ask(Release())
        self._lose()
        self._process.end()
        assert self._end is not None
        self._end.cancel()

    # --- entries and queries -------------------------------------------------------------------------------------

    def apply(self, entries: Sequence[Entry], *, commit: bool = True) -> list[EntryReply]:
        """As ``ChatStateMachine.apply``. After an error, the next call has to begin with the same entries: some of them
        may have been applied."""
        self._entries += entries[len(self._replies) :]
        try:
            self._until_done(lambda channel: self._send(channel, len(self._entries)))
        except BaseException:
            del self._entries[self._replied :]
            raise
        replies, self._replies = self._replies, []
        if commit:
            self.commit()
        return replies

    def _send(self, channel: Channel[Answer], end: int) -> None:
        """Send those of the first ``end`` entries that the process has not applied yet."""
        sent, credit_bytes, failed = self._applied, self._credit_bytes, None
        on_their_way: deque[int] = deque()  # sizes of unacknowledged frames
        while on_their_way or (sent < end and failed is None):
            if sent < end and failed is None:
                piece, piece_bytes = self._piece(sent, end)
                if piece_bytes <= credit_bytes or not on_their_way:
                    channel.send(Apply(piece, self.news.is_wanted))
                    on_their_way.append(piece_bytes)
                    credit_bytes -= piece_bytes
                    sent += len(piece)
                    continue
            answer = channel.receive()
            credit_bytes += on_their_way.popleft()
            if isinstance(answer, Applied):
                self._take(answer)
            elif failed is None:
                assert isinstance(answer, Failed)
                failed = answer
        if failed is not None:
            raise raised(failed)

    def _piece(self, begin: int, end: int) -> tuple[list[Entry], int]:
        """Return the entries for the next frame and their payload size."""
        piece: list[Entry] = []
        piece_bytes = 0
        for entry in islice(self._entries, begin, end):
            if piece and piece_bytes + len(entry.payload) > PIECE_BYTES:
                break
            piece.append(entry)
            piece_bytes += len(entry.payload)
        return piece, piece_bytes

    def _take(self, applied: Applied) -> None:
        for replies in applied.replies:
            if self._applied == self._replied:  # otherwise the reply was given before
                payload = self._entries[self._applied].payload
                one = replies[0] if replies else None
                self._replies.append(tuple(replies) if payload and is_batch_entry(payload) else one)
                self._replied += 1
            self._applied += 1
        self.news.add(applied.news)
        self._note(applied.standing)

    def query(self, query: Query) -> Reply:
        """As ``ChatStateMachine.query``."""
        reply: Reply = self._until_done(lambda channel: channel.ask(Ask(query))).reply
        return reply

    def has_sessions(self) -> bool:
        """As ``ChatStateMachine.has_sessions``."""
        told: bool = self._until_done(lambda channel: channel.ask(HasSessions())).is_so
        return told

    def commit(self) -> None:
        """As ``ChatStateMachine.commit``."""
        standing: Standing = self._until_done(lambda channel: channel.ask(Commit()))
        self._note(standing)
        self._committed_index = standing.statistics.applied_index
        del self._entries[: self._applied]
        self._replied -= self._applied
        self._applied = 0

    def checkpoint(self) -> None:
        """Do nothing: the process runs its own checkpoints."""

    # --- snapshots and readers -----------------------------------------------------------------------------------

    def restore(self, blocks: Iterable[bytes]) -> None:
        """Replace the state with a snapshot's. Raises the errors of ``prepare_state`` and ``install``."""
        prepared = prepare_state(self.path, blocks, self.origin)
        try:
            self.install(prepared)
        except BaseException:
            prepared.discard()
            raise

    def install(self, prepared: PreparedState) -> None:
        """As ``ChatStateMachine.install``. Raises ``OutOfOrder`` and ``OSError``."""
        if prepared.applied_index <= self.applied_index:
            raise OutOfOrder(f"the snapshot of entry {prepared.applied_index} is not ahead of {self.applied_index}")
        assert prepared.path is not None
        if self._channel is not None:
            try:
                self._channel.ask(Release())
                self._is_open = False
            except Ended:
                self._lose()
        self.take()
        place_database(RealDisk(), prepared.path, self.path)
        self._entries, self._replies = [], []
        self._applied = self._replied = 0
        self._committed_index = prepared.applied_index
        self.open(self.origin)

    def open_snapshot(self) -> SnapshotProxy:
        """As ``ChatStateMachine.open_snapshot``."""
        fixed = self._until_done(lambda channel: channel.ask(Fix(is_snapshot=True)))
        return SnapshotProxy(self._look(fixed.number), fixed.applied_index)

    def open_reader(self) -> ReaderProxy:
        """Pin the current state for searching. Close the result promptly."""
        fixed = self._until_done(lambda channel: channel.ask(Fix(is_snapshot=False)))
        return ReaderProxy(self._look(fixed.number))

    def _look(self, number: int) -> Channel[Answer] | None:
        """Open a connection to a pinned state, or return None if the process is unreachable."""
        with suppress(OSError):
            channel = Channel(self._process.dial(), answers)
            with suppress(Ended):  # the next call reports it
                channel.send(Look(number))
            return channel
        self._lose()  # a process that still runs keeps the state's read transaction until the node disconnects
        return None

    def condemn(self) -> None:
        """As ``ChatStateMachine.condemn``."""
        with suppress(Ended, OSError, sqlite3.Error, StateUnusable):
            if self._channel is not None and self._is_open:
                self._channel.ask(Condemn())

    def digest(self) -> str:
        """As ``ChatStateMachine.digest``."""
        blocks: list[bytes] = []
        self.open_snapshot().write_to(blocks.append)
        *_, footer = read_blocks(blocks)
        return decode_footer(footer).digest

    # --- cached status -------------------------------------------------------------------------------------------

    @property
    def applied_index(self) -> int:
        return self._standing.statistics.applied_index

    @property
    def applied_term(self) -> int:
        return self._standing.statistics.applied_term

    @property
    def last_id(self) -> int:
        return self._standing.statistics.last_id

    @property
    def stamp_ms(self) -> int:
        return self._standing.statistics.stamp_ms

    @property
    def uncommitted(self) -> int:
        return self._standing.uncommitted

    @property
    def needs_sessions(self) -> bool:
        return self._standing.needs_sessions

    @property
    def claim(self) -> str:
        return self._standing.claim

    def statistics(self) -> StateMachineStatistics:
        """As ``ChatStateMachine.statistics``; the counters are those since the process opened the database."""
        return self._standing.statistics


class SnapshotProxy:
    """A proxy for ``StateSnapshot``. Read it once, from one thread, and close it."""

    def __init__(self, channel: Channel[Answer] | None, applied_index: int) -> None:
        self._channel = channel
        self.applied_index: Final = applied_index

    def write_to(self, write: Callable[[bytes], object]) -> int:
        """As ``StateSnapshot.write_to``."""
        total = 0
        try:
            while data := _next(self._channel).data:
                write(data)
                total += len(data)
        except Ended as error:
            raise SnapshotAbandoned(
                f"the snapshot of entry {self.applied_index} cannot be read any further: the process has ended"
            ) from error
        finally:
            self.close()
        return total

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()


class ReaderProxy:
    """A proxy for searching a pinned state."""

    def __init__(self, channel: Channel[Answer] | None) -> None:
        self._channel = channel

    def answer(self, question: SearchQuery) -> FoundMessages | None:
        """As ``SearchIndex.answer``."""
        try:
            found: FoundMessages | None = _next(self._channel, Search(question)).found
        except Ended as error:
            raise sqlite3.OperationalError("the process of the state machine has ended") from error
        return found

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()


def _next(channel: Channel[Answer] | None, request: Search | None = None) -> Any:
    """Send ``request``, if any, and return the next response. Raises ``Ended``, or the state machine's exception."""
    if channel is None:
        raise Ended
    if request is not None:
        channel.send(request)
    answer = channel.receive()
    if isinstance(answer, Failed):
        raise raised(answer)
    return answer


AnyMachine: TypeAlias = ChatStateMachine | StateMachineProxy
