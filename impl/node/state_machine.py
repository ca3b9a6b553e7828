"""Defines the interface between the node and the application that it replicates.

``StateMachine`` is the replicated state. ``Application`` tells the node how to encode commands and how to schedule the
state machine, and carries optional callbacks. The node treats commands, queries and responses as opaque values.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import msgspec

from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.errors import is_out_of_space
lazy from telegraft.impl.transport.framing import Hello


class SnapshotAbandoned(Exception):
    """A snapshot became unreadable before it was fully exported. Take a new one."""


class NotVerified(Exception):
    """A new snapshot could not be verified, so it replaces nothing."""


class CannotReplay(NotVerified):
    """A snapshot and the entries after it give no state, because a part of them, or their code, is gone."""


class ReplayDisputed(NotVerified):
    """A replay gives no state or another one, and the user's code may be at fault. The message must quote no data."""


class StateDigest(msgspec.Struct, frozen=True, array_like=True):
    """What replicas compare. Equal states must have equal values."""

    value: bytes
    method: str = "snapshot"  # values of different methods are not compared, so an upgrade may change the method


class SnapshotSource(Protocol):
    """The state at one log index. Another thread exports it while the state machine keeps applying entries."""

    @property
    def applied_index(self) -> int: ...

    def write_to(self, write: Callable[[bytes], object]) -> object:
        """Pass the serialized state to ``write`` in blocks. May raise ``SnapshotAbandoned``."""
        ...

    def close(self) -> None:
        """Release the state, and end an export that another thread runs. Idempotent."""
        ...


class Replayed(NamedTuple):
    """A scratch state, and the evidence of whether the user's code did what ``Application.effects`` has recorded."""

    state: SnapshotSource
    effects: frozenset[object] = frozenset()
    """A record of what that code did for the last replayed commands."""
    has_all_effects: bool = False

    def repeats(self, recorded: frozenset[object]) -> bool:
        """Return whether the user's code is known to have done the same as before."""
        return self.has_all_effects and self.effects <= recorded

    def departs_from(self, recorded: frozenset[object]) -> bool:
        """Return whether it is known to have done something else, so that the replay lacks acknowledged results."""
        return bool(recorded) and not self.effects <= recorded


class Replay(Protocol):
    """Builds a scratch state on any thread, without touching the live one."""

    def __call__(
        self, blocks: Iterable[bytes] | None, entries: Iterable[Entry], index: int, step: Callable[[], None], /
    ) -> AbstractContextManager[Replayed]:
        """Import a snapshot (None: the initial state), apply the entries up to ``index``, and remove it all on exit.

        Call ``step`` often: it records progress, and raises to end the work. Raises ``CannotReplay`` if the data is at
        fault, ``ReplayDisputed`` if the user's code is, and ``NotVerified`` if another attempt may succeed.
        """
        ...


class Bulk(NamedTuple):
    """Describes a part of the state that has its own checksums and can dwarf the rest, such as the bytes of files.

    Frequent checks cover the *abridged* state, which omits that part. So it makes them neither slower nor rarer.
    """

    size_bytes: Callable[[], int]
    max_compared_bytes: int
    """Up to this size, nothing is omitted."""
    open_abridged: Callable[[Any, int], SnapshotSource]
    """Like ``open_snapshot(verify=True)`` of the given state machine. The export also verifies a sample of the bulk,
    which the number selects; consecutive numbers cover all of it."""
    replay_abridged: Replay


class StateMachine(Protocol):
    """A deterministic state machine. The node calls one method at a time, from any thread.

    If a method raises ``OSError`` or one of ``Application.storage_errors`` because the disk is full, it must have had
    no effect: the node retries it. Any other exception stops the node.
    """

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry; 0 before the first."""
        ...

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> Sequence[Any]:
        """Apply committed log entries in order, and return one response per entry (None only if it has no command).

        If ``commit`` is false, the changes may stay in an open transaction; the node replays the entries after a crash.
        """
        ...

    def query(self, query: Any) -> Any:
        """Answer a query from the applied state, without changing it. The result must not be None."""
        ...

    @property
    def uncommitted(self) -> int:
        """The number of writes in the open transaction; always 0 for a state that lives in memory."""
        ...

    def commit(self) -> None:
        """Commit the open transaction."""
        ...

    def open_snapshot(self, *, verify: bool = False) -> SnapshotSource:
        """Capture the current state for export. With ``verify``, the export also checks the data that it omits, such
        as indexes, and raises a storage error if they are damaged."""
        ...

    def restore(self, blocks: Iterable[bytes]) -> None:
        """Replace the state with that of a newer snapshot."""
        ...

    def rebuild(self, blocks: Iterable[bytes]) -> None:
        """Set the state aside in place of the last such copy, and take that of a snapshot, which may be older."""
        ...

    def digest(self) -> str:
        """Return a hash of the state that is equal on replicas with the same applied index."""
        ...

    def close(self) -> None: ...


async def _ignore(hello: Hello) -> None:
    pass


type _Hello = Hello  # a field would load the lazy name itself


@dataclass(frozen=True, kw_only=True)
class Application:
    """The codecs, options and callbacks that an application gives the node. Callbacks must not block unless noted."""

    to_entry: Callable[[Any], bytes]
    """Return a command's non-empty log payload. Called on the leader, in log order, when the log has room for it. May
    raise ``NotDone`` to reject the command; any other exception stops the node."""
    encode_command: Callable[[Any], bytes]
    """Serialize a command for forwarding to the leader."""
    decode_command: Callable[[bytes], Any]
    """Deserialize a forwarded command. Raises ``NotDone``, ``ValueError`` or ``msgspec.MsgspecError``."""
    encode_response: Callable[[Any], bytes]
    decode_response: Callable[[bytes], Any]
    hides_outcome: Callable[[Any, Any], bool] | None = None
    """Given a retried command and its response, return whether that leaves open if an earlier attempt was applied."""
    may_repeat: Callable[[Any], bool] | None = None
    """Return whether a command has no second effect if it is applied again, even after other commands. None: always."""

    shared_bytes: Callable[[Any], int] = lambda command: 0
    """Return the encoded size of a command that may share a log entry with others, or 0 if it needs its own."""
    combine: Callable[[Sequence[Any]], Any] = tuple
    """Return one command that executes several such commands in order. Its response is a tuple with an item for each
    client write. If this or ``to_entry`` raises ``NotDone``, the commands get an entry each."""
    count_writes: Callable[[bytes], int] = lambda payload: 1
    """Return the number of client writes in the payload of any log entry, and at least 1."""

    may_block: bool = False
    """The state machine may wait for another process, so it always runs on a worker thread."""
    is_in_memory: bool = False
    """A capture of the state takes time in proportion to its size; see ``telegraft.impl.node.replication.captures``."""
    is_short: Callable[[Any], bool] = lambda query: True
    """Return whether a query is cheap enough to run on the event loop."""
    is_quick: Callable[[Sequence[Entry]], bool] = lambda entries: True
    """Return whether a batch of entries is cheap enough to be applied on the event loop."""
    use_idle_time: Callable[[Any], None] = lambda machine: None
    """Let the state machine do work that it has put off, while the leader waits for a commit. It must be as short as a
    batch of entries, and change no response. May raise ``storage_errors``. Never called with ``may_block``."""
    storage_errors: tuple[type[Exception], ...] = ()
    """The exceptions of the state machine's storage engine, if it has one."""
    is_disk_full: Callable[[Exception], bool] = is_out_of_space
    """Return whether an ``OSError`` or a storage error means that the disk is full. May block."""
    missing_file: Callable[[], str] = lambda: ""
    """Return the name of a file of the state machine that was deleted or replaced, or "". Runs on any thread.
    Raises ``OSError`` if a lookup fails."""
    can_be_rescued: bool = True
    """Whether the state machine can open a snapshot after the data directory is deleted."""
    is_damage: Callable[[Exception], bool] = lambda error: False
    """Return whether a storage error means that the stored state is corrupt."""
    digest: Callable[[Any, bytes], StateDigest] = lambda state, exported: StateDigest(exported)
    """Return the digest of a ``SnapshotSource``, given the hash of the bytes that it has exported. May block."""
    replay: Replay | None = None
    """Verifies the snapshots that no majority confirms. May block. None: there is no second instance of the state."""
    bulk: Bulk | None = None
    effects: Callable[[Any], frozenset[object]] = lambda machine: frozenset()
    """Return the state machine's records of what the user's code did for recent commands; see ``Replayed``."""
    has_subscribers: Callable[[], bool] = lambda: False
    """Return whether clients of this node wait for new entries, so that a follower must apply them without delay."""

    announce: Callable[[_Hello], _Hello] = lambda hello: hello
    """Fill in the application's fields of the handshake that this node sends to a peer."""
    record_peer: Callable[[_Hello], Awaitable[None]] = _ignore
    """Note the handshake of a peer of this cluster, before its messages are delivered."""
    on_applied: Callable[[], None] = lambda: None
    """Called after each batch of entries."""
    on_restored: Callable[[], None] = lambda: None
    """Called after a snapshot has replaced the state."""

    @property
    def has_bulk(self) -> bool:
        """Whether the state has enough bulk to omit it."""
        return self.bulk is not None and self.bulk.size_bytes() > self.bulk.max_compared_bytes
