"""Serves a ``ChatStateMachine`` over a Unix socket, as ``telegraft statemachine`` or as a child of the node.

The process keeps ``chat.db`` open while the node that opened it is connected. On opening it reports the applied index,
and the node resends from there. On disconnect the open transaction is *rolled back*, because the node may have missed
the last responses. So no entry is lost or applied twice, and the file never holds an entry whose response the node
lacks.

No other process can read the open database (``telegraft.impl.chat.store.database``), so snapshots, large queries
and searches use additional connections.

The node's option ``check_invariants`` does not reach a state machine that runs in a real process of its own.
"""

import os
import secrets
import socket
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final, NoReturn

import structlog

from telegraft.impl.chat.commands import Reply
from telegraft.impl.chat.out_of_process import protocol
from telegraft.impl.chat.out_of_process.protocol import Channel, Disconnected, Request, Response
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine, EntryReply, query_reader
from telegraft.impl.chat.store.database import StateUnusable
from telegraft.impl.chat.store.snapshots import StateSnapshot
from telegraft.impl.runtime.log_config import configure_logging
from telegraft.impl.runtime.output import report_errors
from telegraft.impl.runtime.sockets.accept import ACCEPT_RETRY_S
from telegraft.impl.storage.initialization import STATE_FILE
lazy from telegraft.impl.plugin.process import PluginProcess, ProcessFailed

SOCKET_SUFFIX: Final = ".socket"
"""``chat.db.socket`` is where the process listens."""

OWNER_ONLY_UMASK: Final = 0o177
"""The umask of the process. Only its own account may connect, since a connection can read and change everything."""

NUMBER_BITS: Final = 62

log = structlog.get_logger()


def address_of(database: Path) -> str:
    return str(database.with_name(database.name + SOCKET_SUFFIX))


def _as_list(reply: EntryReply) -> list[Reply]:
    """Return an entry's reply in the form of the protocol: one item for each write."""
    if reply is None:
        return []
    if isinstance(reply, tuple):
        return list(reply)
    return [reply]


class StateMachineServer:
    """Executes a node's requests on the state machine of one database. Only one node is served at a time."""

    def __init__(
        self,
        database: Path,
        machine_class: type[ChatStateMachine] = ChatStateMachine,
        index: SearchIndex | None = None,
        checkpointer: Executor | None = None,
    ) -> None:
        self._database = database
        self._machine_class = machine_class
        self._main_lock = threading.Lock()  # held by the main connection
        self.machine: ChatStateMachine | None = None
        self._index = index or SearchIndex(database)
        self._index_lock = threading.Lock()
        self._large_query_lock = threading.Lock()
        self._pinned: dict[int, StateSnapshot] = {}  # pinned states awaiting ``Read``
        self._checkpointer = checkpointer or ThreadPoolExecutor(1)
        self._checkpoint: Future[None] | None = None

    def serve(self, connection: socket.socket) -> None:
        """Serve one connection until it closes. An error in it ends only that connection."""
        try:
            for _ in self.serve_in_steps(connection):
                pass
        except Exception:
            log.exception("connection failed")

    def serve_in_steps(self, connection: socket.socket) -> Iterator[None]:
        """Serve one connection until it closes, and yield after each response that another request may follow."""
        channel = Channel(connection, protocol.request_decoder)
        with closing(channel), suppress(Disconnected):
            request = channel.receive()
            if isinstance(request, protocol.Read):
                self._serve_reader(channel, request.number)
                return
            if isinstance(request, protocol.Search | protocol.RunLargeQuery):
                channel.send(self._respond(request))
                return

            # This is the node's main connection. The database is closed when it ends.
            with self._main_lock:
                try:
                    while True:
                        channel.send(self._respond(request))
                        yield
                        request = channel.receive()
                finally:
                    self._close()

    def _respond(self, request: Request) -> Response:
        try:
            return self._execute(request)
        except Exception as error:  # re-raised in the node
            return protocol.encode_error(error)

    def _execute(self, request: Request) -> Response:
        """Execute one request of the node and return the response. Raises whatever the state machine raises."""
        if isinstance(request, protocol.Release):
            self._close()
            return protocol.Done()
        if isinstance(request, protocol.Open):
            return self._open(request)

        machine = self.machine
        if machine is None:
            raise StateUnusable(f"{self._database} is not open")

        match request:
            case protocol.Apply(entries, wants_changes):
                if machine.changes.is_enabled != wants_changes:
                    machine.changes.drop()
                    machine.changes.is_enabled = wants_changes
                replies = [_as_list(reply) for reply in machine.apply(entries, commit=False)]
                return protocol.Applied(self._status(machine), replies, machine.changes.take())
            case protocol.RunQuery(query):
                return protocol.QueryResult(machine.query(query))
            case protocol.Commit():
                machine.commit()
                self._start_checkpoint(machine)
                return self._status(machine)
            case protocol.HasSessions():
                return protocol.SessionsExist(machine.has_sessions())
            case protocol.Scrub(now_ms, period_ms):
                return protocol.Scrubbed(machine.scrub(now_ms, period_ms))
            case protocol.PurgeFiles():
                machine.purge_files()
                self._start_checkpoint(machine)
                return self._status(machine)
            case protocol.MarkCorrupt():
                machine.mark_corrupt()
                return protocol.Done()
            case protocol.Search(query, expired_ms):
                with self._index_lock, closing(machine.open_reader()) as state:
                    return protocol.SearchResult(*self._index.step(state, query, expired_ms))
            case protocol.RunLargeQuery(query):
                with self._large_query_lock, closing(machine.open_reader()) as state:
                    return protocol.QueryResult(query_reader(state, query))
            case protocol.Pin(verify, sample):
                number = secrets.randbits(NUMBER_BITS)  # must not collide with a previous process's numbers
                self._pinned[number] = machine.open_snapshot(verify=verify, sample=sample)
                return protocol.Pinned(number, machine.applied_index)
        raise ValueError(f"{type(request).__name__} is not valid on this connection")

    def _open(self, request: protocol.Open) -> protocol.Opened:
        """Open the database and start the plug-in, if any. Raises ``StateUnusable`` for a node of another release."""
        if request.version != protocol.VERSION:
            raise StateUnusable(
                "the node and its state machine process are from different releases (protocol versions "
                f"{request.version} and {protocol.VERSION}): restart the process with the node's release"
            )

        self.machine = self._machine_class.open(self._database, request.origin)
        self.machine.auto_checkpoint = False
        if request.program:
            self.machine.plugin = PluginProcess(Path(request.program))
            with suppress(ProcessFailed):  # the first command retries and reports the error
                self.machine.plugin.start()
        log.info("opened the database for the node", applied=self.machine.applied_index)
        return protocol.Opened(self._status(self.machine), protocol.CREDIT_BYTES)

    def _status(self, machine: ChatStateMachine) -> protocol.Status:
        return protocol.Status(machine.statistics(), machine.uncommitted, machine.auth)

    def _start_checkpoint(self, machine: ChatStateMachine) -> None:
        """Start a checkpoint if one is due and none is running. Re-raises the previous checkpoint's error."""
        if self._checkpoint is not None:
            if not self._checkpoint.done():
                return
            self._checkpoint.result()
            self._checkpoint = None

        if machine.needs_checkpoint:
            self._checkpoint = self._checkpointer.submit(machine.checkpoint)

    def _close(self) -> None:
        """Roll back uncommitted entries, and close the database, its pinned snapshots and the search index."""
        machine = self.machine
        self.machine = None
        self._checkpoint = None
        if machine is not None:
            with suppress(sqlite3.Error, MemoryError):
                machine.database.conn.rollback()  # otherwise ``close`` would commit
            machine.close()

        pinned = self._pinned
        self._pinned = {}
        for state in pinned.values():
            state.close()

        # No reader may remain when the database is opened again: see ``Scrubber.close``.
        with self._large_query_lock, self._index_lock:
            self._index.close()

    def _serve_reader(self, channel: Channel[Request], number: int) -> None:
        """Send the pinned state with this number as a snapshot. An empty block marks its end."""
        state = self._pinned.pop(number, None)
        if state is None:
            return  # it was pinned by a previous process
        with closing(state):
            try:
                state.write_to(lambda block: channel.send(protocol.SnapshotBlock(block)))
                channel.send(protocol.SnapshotBlock(b""))
            except Disconnected:
                raise
            except Exception as error:  # re-raised in the node
                channel.send(protocol.encode_error(error))


def listen(database: Path) -> NoReturn:
    """Serve connections forever. Raises ``OSError``, or ``StateUnusable`` if another process serves the database."""
    address = address_of(database)
    os.umask(OWNER_ONLY_UMASK)
    with socket.socket(socket.AF_UNIX) as other:
        if other.connect_ex(address) == 0:
            raise StateUnusable(f"{address} is served by another process: stop that one first")
    Path(address).unlink(missing_ok=True)

    server = StateMachineServer(database)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address)
        listener.listen()
        accept_forever(listener, server.serve)


def accept_forever(listener: socket.socket, serve: Callable[[socket.socket], None]) -> NoReturn:
    """Give each connection a thread. Like ``impl/runtime/sockets/accept.py``, retry after errors and log the first."""
    has_failed = False
    while True:
        try:
            with ExitStack() as on_failure:
                connection, _ = listener.accept()
                on_failure.enter_context(connection)
                threading.Thread(target=serve, args=[connection], daemon=True).start()
                on_failure.pop_all()
            has_failed = False
        except (OSError, RuntimeError) as error:  # the latter: no thread can be started
            if not has_failed:
                log.warning("cannot accept a connection, retrying", port="state machine", reason=str(error))
            has_failed = True
            time.sleep(ACCEPT_RETRY_S)


def main(data_dir: Path) -> int:
    """Serve the node with this data directory until a signal ends the process. Returns the exit status."""
    configure_logging()
    try:
        listen(data_dir / STATE_FILE)
    except BaseException as raised:
        return report_errors(raised, (StateUnusable, OSError), ())
