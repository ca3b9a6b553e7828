"""Runs a Raft node inside your own trio program, to replicate your own state machine. See docs/embedding/library.md.

Theory of operation
-------------------
The user's state lives in memory and is recovered from the newest snapshot plus the log. ``_Replica`` adapts it to
``impl.node.state_machine.StateMachine`` and adds a table of stored responses by request id. The table is part of the
replicated state and of every snapshot, so a retry finds its response on any leader.

The table is bounded. A request carries the commit index that its node knew when the call began, and every copy of the
request lands after that index. If a response from after that index has been evicted, the request might be a duplicate,
so it is not applied. A delayed or internally retried request therefore never runs twice, however small the table is.
"""

from __future__ import annotations

import errno
import hashlib
import inspect
import os
import secrets
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Literal, NamedTuple, Protocol, TypedDict, Unpack, get_args

import msgspec
import pydantic
import trio
from msgspec import msgpack
from structlog.contextvars import bound_contextvars

from impl.node import node as core
from impl.node.data_directory import OpenDirectory, open_directory
from impl.node.environment import Environment
from impl.node.service import Consistency, NodeStatus, NotDone, OutcomeUnknown
from impl.node.state_machine import Application, StateDigest
from impl.raft.configuration import initial_configuration
from impl.raft.messages import NORMAL, Base, Entry
from impl.runtime.config import ConfigError, NodeConfig
from impl.runtime.log_config import queue_default_log
from impl.runtime.output import leaf_exceptions
from impl.storage.checksummed_file import replace_file
from impl.storage.disk import RealDisk
from impl.storage.errors import AlreadyFormatted, DiskFull, NotFormatted, StorageError
from impl.storage.identity import Identity
from impl.storage.initialization import format_directory
from impl.transport.peer_tls import peer_security
from impl.transport.tcp import AddressUnusable
from impl.transport.tls.certificates import CertificateUnusable
from telegraft.state_machine import Refused

__all__ = [
    "ConfigError",
    "Node",
    "NotDone",
    "Options",
    "OutcomeUnknown",
    "Refused",
    "ResultError",
    "StateMachine",
    "StateMachineError",
    "StorageError",
    "open_node",
]

MAX_VALUE_BYTES = 1024 * 1024
"""Size limit for one serialized command, or for its result."""

MAX_REQUEST_ID_BYTES = 255

SET_ASIDE_FILE = "state.set-aside"
"""Holds the result of ``snapshot`` for the last state that differed from the majority's."""

HAND_OVER_ELECTION_TIMEOUTS = 3
"""How long a leader that is being closed waits for a successor."""

_CODEC_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)


class StateMachine(Protocol):
    """The state to replicate. Its methods run one at a time, on any thread, and must not block.

    An optional method ``state_digest()`` returns a value that is equal exactly if the states are. With it, a replica
    that differs from the majority in any way is rebuilt.
    """

    def apply(self, command: Any, /) -> Any:
        """Apply a command deterministically and return its result.

        Raise ``Refused``, before changing anything, to reject the command. Any other exception stops the node."""
        ...

    def query(self, query: Any, /) -> Any:
        """Answer a query without changing the state. An exception propagates to the caller."""
        ...

    def snapshot(self) -> bytes:
        """Serialize the whole state."""
        ...

    def restore(self, snapshot: bytes, /) -> None:
        """Replace the whole state with a snapshot, which may come from another node."""
        ...


class StateMachineError(Exception):
    """The node has stopped because ``apply``, ``snapshot`` or ``restore`` failed. ``__cause__`` is the reason."""


class ResultError(Exception):
    """The command was applied, or the query answered, but the result cannot be serialized or is too large."""


class Options(TypedDict, total=False):
    """Optional settings of ``open_node``. All but ``keep_responses`` are also keys of a node's configuration file."""

    cluster: str  # the name of the cluster, "embedded" by default; a node rejects peers and data with another
    peer: str  # the address to listen on; by default this node's entry in ``peers``
    tick_ms: int  # the time unit of the Raft core
    heartbeat_ticks: int  # the interval between heartbeats
    election_ticks: int  # the shortest election timeout
    lease_ms: int  # how long a leader may serve ``lease`` queries locally
    snapshot_entries: int  # entries between snapshots
    snapshot_bytes: int  # bytes of entries between snapshots
    keep_entries: int  # entries before a snapshot that stay in the log
    keep_responses: int  # responses stored for retries, in memory and in each snapshot; 100,000 by default
    peer_certificate: Path  # enables mutual TLS; without it, anyone who reaches the peer port can impersonate a member
    peer_key: Path  # the private key, if it is not in the certificate's file
    peer_ca: Path  # the certificate authority of all nodes


class _Config(NodeConfig):
    """The configuration of an embedded node. It has no HTTP address and ignores ``TELEGRAFT_*`` variables."""

    cluster: str = pydantic.Field("embedded", pattern=r"^[A-Za-z0-9._-]{1,64}$")
    http: str = ""
    keep_responses: pydantic.PositiveInt = 100_000

    @classmethod
    def _with_environment(cls, values: dict[str, Any]) -> dict[str, Any]:  # type: ignore[override]
        return values

    @property
    def url(self) -> str:
        return ""


class _Request(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A user's command and its request id, as stored in a log entry. The msgspec tag is the format version."""

    request_id: str
    command: bytes
    seen_index: int
    keep_responses: int  # in the entry, so that replicas evict alike even if their options differ


class _Response(msgspec.Struct, frozen=True, array_like=True, gc=False):
    status: Literal["ok", "refused", "bad-result", "id-reused", "expired"]
    value: bytes = b""  # the serialized result, or an error message
    index: int = 0  # of the request's entry
    command_hash: bytes = b""


class _State(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The user's state and the stored responses, as saved in a snapshot. The msgspec tag is the format version."""

    applied_index: int
    evicted_index: int
    responses: dict[str, _Response]  # oldest first
    user_state: bytes


class _Snapshot(NamedTuple):
    applied_index: int
    data: bytes
    responses: dict[str, _Response]
    user_digest: bytes | None

    def digest(self, exported: bytes) -> StateDigest:
        """Return what replicas compare. Equal states and results may be serialized differently, as sets are. So only
        the outcomes of the commands and the user's own digest count, and the bytes are a hint."""
        outcomes = [(one.index, one.status) for one in self.responses.values()]
        value = hashlib.sha256(msgpack.encode((outcomes, self.user_digest))).digest()
        if self.user_digest is None:
            return StateDigest(value, "outcomes", hint=exported)
        return StateDigest(value, "state_digest")

    def write_to(self, write: Callable[[bytes], object]) -> None:
        write(self.data)

    def close(self) -> None:
        pass


def _serialize(value: Any, limit_bytes: float = MAX_VALUE_BYTES) -> bytes:
    """Encode a value as MessagePack, and check that it decodes again. Raises one of ``_CODEC_ERRORS``."""
    data = msgpack.encode(value)
    if len(data) > limit_bytes:
        raise ValueError(f"{len(data)} bytes exceed the limit of {limit_bytes}")
    msgpack.decode(data)
    return data


class _Replica:
    """Adapts a user's state machine to the node, and deduplicates commands."""

    uncommitted = 0

    def __init__(self, machine: StateMachine, snapshot: Iterable[bytes] | None, data_dir: Path) -> None:
        self._aside = data_dir / SET_ASIDE_FILE
        self.applied_index = 0
        self._machine = machine
        self._responses: OrderedDict[str, _Response] = OrderedDict()
        self._evicted_index = 0  # of the newest evicted response
        self._failure: StateMachineError | None = None
        if snapshot is not None:
            self.restore(snapshot)

    @contextmanager
    def _fatal(self, action: str) -> Iterator[None]:
        """Wrap a call to the user's state machine: if it raises, the state may be half changed, so raise
        ``StateMachineError`` now and on every later use."""
        if self._failure is not None:
            raise self._failure
        try:
            yield
        except Exception as error:
            self._failure = StateMachineError(f"Cannot {action}: {error!r}. Fix the cause and restart the node")
            raise self._failure from error

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> list[_Response | None]:
        responses: list[_Response | None] = []
        for entry in entries:
            with self._fatal(f"apply log entry {entry.index}"):
                has_command = entry.payload and entry.kind == NORMAL
                responses.append(self._apply_once(entry) if has_command else None)
            self.applied_index = entry.index
        return responses

    def _apply_once(self, entry: Entry) -> _Response:
        request = msgpack.decode(entry.payload, type=_Request)
        command_hash = hashlib.blake2b(request.command, digest_size=8).digest()
        if (stored := self._responses.get(request.request_id)) is not None:
            return stored if stored.command_hash == command_hash else _Response("id-reused")
        if request.seen_index < self._evicted_index:
            return _Response("expired", index=entry.index)
        respond = partial(_Response, index=entry.index, command_hash=command_hash)
        try:
            result = self._machine.apply(msgpack.decode(request.command))
        except Refused as refusal:
            response = respond("refused", str(refusal).encode(errors="replace")[:MAX_VALUE_BYTES])
        else:
            try:
                response = respond("ok", _serialize(result))
            except _CODEC_ERRORS as error:
                response = respond("bad-result", str(error).encode(errors="replace"))
        self._responses[request.request_id] = response
        while len(self._responses) > request.keep_responses:
            self._evicted_index = self._responses.popitem(last=False)[1].index
        return response

    def query(self, query: Any) -> tuple[bytes, Exception | None]:
        """Run a query and return (result, exception or None). The result is serialized so it shares no state."""
        if self._failure is not None:
            return b"", NotDone("stopped", "The node is stopping because its state machine failed")
        try:
            result = self._machine.query(query)
        except Exception as error:
            return b"", error
        try:
            return _serialize(result, float("inf")), None
        except _CODEC_ERRORS as error:
            return b"", ResultError(f"Cannot return the result of the query: {error}")

    def open_snapshot(self, *, verify: bool = False) -> _Snapshot:
        state_digest = getattr(self._machine, "state_digest", None)
        with self._fatal("take a snapshot"):
            user_state = bytes(memoryview(self._machine.snapshot()))  # rejects anything but a bytes-like object
            user_digest = msgpack.encode(state_digest(), order="deterministic") if callable(state_digest) else None
        state = _State(self.applied_index, self._evicted_index, dict(self._responses), user_state)
        return _Snapshot(self.applied_index, msgpack.encode(state), state.responses, user_digest)

    def rebuild(self, blocks: Iterable[bytes]) -> None:
        with self._fatal("take a snapshot"):
            user_state = bytes(self._machine.snapshot())
        try:
            replace_file(RealDisk(), self._aside, self._aside.with_suffix(".draft"), user_state)
        except DiskFull as error:
            raise OSError(errno.ENOSPC, str(error)) from error  # the node waits for space
        self.restore(blocks)

    def restore(self, blocks: Iterable[bytes]) -> None:
        data = b"".join(blocks)
        with self._fatal("restore a snapshot"):
            state = msgpack.decode(data, type=_State)
            self._machine.restore(state.user_state)
        self._responses = OrderedDict(state.responses)
        self._evicted_index = state.evicted_index
        self.applied_index = state.applied_index

    def digest(self) -> str:
        return hashlib.blake2b(self.open_snapshot().data, digest_size=32).hexdigest()

    def commit(self) -> None:
        """Do nothing: the log and the snapshots are the only durable state."""

    def close(self) -> None:
        """Do nothing: the user owns the state machine."""


_APPLICATION = Application(
    to_entry=msgpack.encode,
    encode_command=msgpack.encode,
    decode_command=msgpack.Decoder(_Request).decode,
    encode_response=msgpack.encode,
    decode_response=msgpack.Decoder(_Response).decode,
    hides_outcome=lambda _, response: response.status == "expired",
    digest=_Snapshot.digest,
)


class Node:
    """A running member of the cluster, returned by ``open_node``. Any number of tasks may use it concurrently."""

    def __init__(self, node: core.Node[_Replica], keep_responses: int) -> None:
        self._node = node
        self._keep_responses = keep_responses
        self._calls: set[trio.CancelScope] = set()
        self._is_open = True

    async def execute(self, command: Any, *, request_id: str | None = None, timeout_s: float = 5.0) -> Any:
        """Replicate a command, apply it at most once, and return its result. Works on any node.

        A call with the ``request_id`` of an applied command returns that command's result and applies nothing.

        Raises ``NotDone`` if this call had no effect, ``OutcomeUnknown`` if it may have had one (retry with the same
        ``request_id``), ``Refused``, ``ResultError``, or ``ValueError`` for an invalid argument.
        """
        request_id = secrets.token_hex(16) if request_id is None else request_id
        if not isinstance(request_id, str) or not 0 < len(request_id.encode()) <= MAX_REQUEST_ID_BYTES:
            raise ValueError(f"Invalid request_id; expected a string of 1 to {MAX_REQUEST_ID_BYTES} bytes")
        try:
            data = _serialize(command)
        except _CODEC_ERRORS as error:
            raise ValueError(f"Cannot serialize the command: {error}") from error
        deadline = _deadline(timeout_s)
        stopped = OutcomeUnknown("The node stopped while the command was in progress")
        response = _Response("expired", index=self._node.driver.core.commit_index)
        while response.status == "expired":  # only if no copy was applied; ends with NotDone at the deadline
            request = _Request(request_id, data, response.index, self._keep_responses)
            response = await self._call(partial(self._node.execute, request, deadline), stopped)
        if response.status == "ok":
            return msgpack.decode(response.value)
        if response.status == "id-reused":
            raise ValueError(f"request_id {request_id!r} was already used for a different command")
        message = response.value.decode(errors="replace")
        if response.status == "refused":
            raise Refused(message)
        raise ResultError(f"The command was applied, but its result cannot be returned: {message}")

    async def query(
        self, query: Any = None, *, consistency: Consistency = "linearizable", timeout_s: float = 5.0
    ) -> Any:
        """Answer a query from this node's state. By default it reflects every command acknowledged before the call.

        Raises ``NotDone``, ``ResultError``, or the exception of ``StateMachine.query``."""
        if consistency not in get_args(Consistency):
            raise ValueError(f"Invalid consistency {consistency!r}; expected one of {', '.join(get_args(Consistency))}")
        read = partial(self._node.query, query, consistency, _deadline(timeout_s))
        data, error = await self._call(read, NotDone("stopped", "The node stopped during the query"))
        if error is not None:
            raise error
        return msgpack.decode(data)

    async def digest(self) -> tuple[int, str]:
        """Return the applied index and a hash of the state. Replicas at one index must have the same hash."""
        job = partial(self._node.applier.between_batches, lambda replica: (replica.applied_index, replica.digest()))
        result: tuple[int, str] = await self._call(job, NotDone("stopped", "The node has stopped"))
        return result

    def status(self) -> NodeStatus:
        """Return this node's role, term, leader and log indexes, without disk or network access."""
        return self._node.status()

    async def _call(self, call: Callable[[], Awaitable[Any]], if_stopped: Exception) -> Any:
        await trio.lowlevel.checkpoint()
        if not self._is_open:
            raise NotDone("stopped", "The node has stopped; use it only inside its `async with` block")
        with trio.CancelScope() as scope:
            self._calls.add(scope)
            try:
                return await call()
            finally:
                self._calls.remove(scope)
        raise if_stopped

    def _stop(self) -> None:
        self._is_open = False
        for scope in self._calls:
            scope.cancel()


def _deadline(timeout_s: float) -> float:
    if not 0 < timeout_s <= 86_400:
        raise ValueError(f"Invalid timeout_s {timeout_s!r}; expected more than 0 and at most 86400 seconds")
    return trio.current_time() + timeout_s


def _configure(node_id: int, peers: Mapping[int, str], data_dir: Path, options: Options) -> _Config:
    if unknown := options.keys() - Options.__optional_keys__:
        raise ConfigError(f"Unknown option {min(unknown)!r}; expected one of {', '.join(Options.__annotations__)}")
    if node_id not in peers:
        raise ConfigError(f"peers has no address for this node ({node_id!r}); list every member")
    data_dir = data_dir.absolute()  # the program may change its working directory
    given = {"node_id": node_id, "peers": peers, "data_dir": data_dir, "peer": peers[node_id], **options}
    try:
        return _Config.model_validate({**given, "advertise_peer": peers[node_id]})
    except pydantic.ValidationError as error:
        fault = error.errors()[0]
        name = ".".join(map(str, fault["loc"])) or "options"
        raise ConfigError(f"Invalid {name}: {fault['msg'].removeprefix('Value error, ')}") from None


def _recover(machine: StateMachine, config: _Config, bootstrap: bool) -> OpenDirectory[_Replica]:
    if bootstrap:
        base = Base(configuration=initial_configuration(config.voters))
        with suppress(AlreadyFormatted):
            format_directory(RealDisk(), config.data_dir, Identity(config.cluster, config.node_id), base)
    try:
        opened = open_directory(
            RealDisk(), config, lambda identity, base, entries, read: _Replica(machine, read(), config.data_dir)
        )
    except NotFormatted as error:
        raise ConfigError(f"{config.data_dir} holds no node; pass bootstrap=True to create a new cluster") from error

    members = (opened.base or Base()).configuration.voters
    if not set(config.voters) <= set(members):
        opened.close()
        raise ConfigError(
            f"peers lists the nodes {sorted(config.voters)}, but {config.data_dir} belongs to a cluster of "
            f"{list(members)}, and the others would form a second one. Pass the original peers, or bootstrap a new "
            "cluster with an empty data_dir on every node"
        )
    return opened


@asynccontextmanager
async def open_node(
    machine: StateMachine,
    *,
    node_id: int,
    peers: Mapping[int, str],
    data_dir: str | os.PathLike[str],
    bootstrap: bool = False,
    **options: Unpack[Options],
) -> AsyncIterator[Node]:
    """Run one member of a cluster for the duration of an ``async with`` block.

    ``machine`` must be in its initial state; the node recovers it from ``data_dir``. ``peers`` maps the id of every
    member, this one included, to its ``host:port``. ``bootstrap`` initializes ``data_dir`` if it holds no node yet.

    Raises ``ConfigError`` or ``StorageError`` if the node cannot start. If it has to stop later, the block is cancelled
    and raises ``StateMachineError`` or ``StorageError``.
    """
    if isinstance(machine, type):
        raise ConfigError(f"The state machine must be an instance, not a class; pass {machine.__name__}()")
    for name in ("apply", "query", "snapshot", "restore"):
        method = getattr(machine, name, None)
        if not callable(method) or inspect.iscoroutinefunction(method):
            raise ConfigError(f"The state machine must be an object with a synchronous method {name}()")

    config = _configure(node_id, peers, Path(data_dir), options)
    queue_default_log()
    with _as_config_error():
        security = peer_security(config)
    with bound_contextvars(node=node_id):  # labels log lines, since one process may run several nodes
        opened = await trio.to_thread.run_sync(_recover, machine, config, bootstrap)
        environment = Environment()
        member = core.Node(config, environment, opened, _APPLICATION)
    node = Node(member, config.keep_responses)
    network = member.tcp_network(security)
    watch_with = environment.detached_thread, environment.wall_clock_s
    tasks = [partial(security.certificates.watch, *watch_with)] if security else []

    failure: BaseException | None = None
    try:
        async with trio.open_nursery() as nursery:
            with bound_contextvars(node=node_id):
                await nursery.start(member.run, network, tasks)
            try:
                with _as_config_error(), bound_contextvars(node=node_id):
                    await nursery.start(network.run)
                yield node
            except Exception as error:
                failure = error
            with bound_contextvars(node=node_id):
                await member.hand_over(HAND_OVER_ELECTION_TIMEOUTS * config.election_ticks * config.tick_ms / 1000)
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        if failure is not None or len(errors := set(leaf_exceptions(group))) > 1:
            raise group from failure
        (failure,) = errors
    finally:
        node._stop()
        member.close()
    if failure is not None:
        raise failure  # as itself: the nurseries are an implementation detail


@contextmanager
def _as_config_error() -> Iterator[None]:
    try:
        yield
    except (AddressUnusable, CertificateUnusable) as error:
        raise ConfigError(str(error)) from error
