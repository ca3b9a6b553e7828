"""Defines the interface between the node and the application that it replicates.

``StateMachine`` is the replicated state. ``Application`` tells the node how to encode commands and how to schedule the
state machine, and carries optional callbacks. The node treats commands, queries and responses as opaque values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from impl.raft.messages import Entry

if TYPE_CHECKING:
    from impl.transport.framing import Hello


class SnapshotAbandoned(Exception):
    """A snapshot became unreadable before it was fully exported. Take a new one."""


class SnapshotSource(Protocol):
    """The state at one log index. Another thread exports it while the state machine keeps applying entries."""

    @property
    def applied_index(self) -> int: ...

    def write_to(self, write: Callable[[bytes], object]) -> object:
        """Pass the serialized state to ``write`` in blocks. May raise ``SnapshotAbandoned``."""
        ...

    def close(self) -> None: ...


class StateMachine(Protocol):
    """A deterministic state machine. The node calls one method at a time, from any thread.

    If a method raises ``OSError`` or ``sqlite3.OperationalError`` because the disk is full, it must have had no effect:
    the node retries it. Any other exception stops the node.
    """

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry; 0 before the first."""
        ...

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> Sequence[Any]:
        """Apply committed entries in order and return one response for each, None only if it holds no command.

        Without ``commit``, the effects may stay in an open transaction: the node replays them after a crash."""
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

    def open_snapshot(self) -> SnapshotSource:
        """Capture the current state for export."""
        ...

    def restore(self, blocks: Iterable[bytes]) -> None:
        """Replace the state with that of a newer snapshot."""
        ...

    def digest(self) -> str:
        """Return a hash of the state that is equal on replicas with the same applied index."""
        ...

    def close(self) -> None: ...


@dataclass(frozen=True, kw_only=True)
class Application:
    """Everything that the node knows about an application besides its state machine. No callback may block."""

    to_entry: Callable[[Any], bytes]
    """Return a command's non-empty log payload. Called on the leader; may raise ``NotDone`` to reject the command."""
    encode_command: Callable[[Any], bytes]
    """Serialize a command for forwarding to the leader."""
    decode_command: Callable[[bytes], Any]
    """Deserialize a forwarded command. Raises ``NotDone``, ``ValueError`` or ``msgspec.MsgspecError``."""
    encode_response: Callable[[Any], bytes]
    decode_response: Callable[[bytes], Any]
    hides_outcome: Callable[[Any], bool] | None = None
    """Return whether a response rejects a retried command without revealing if an earlier attempt was applied."""

    may_block: bool = False
    """The state machine may wait for another process, so it always runs on a worker thread."""
    is_short: Callable[[Any], bool] = lambda query: True
    """Return whether a query is cheap enough to run on the event loop."""
    state_file: Path | None = None
    """The state machine's SQLite file, if any. The node probes next to it to tell a full disk from a failed one."""
    has_subscribers: Callable[[], bool] = lambda: False
    """Return whether clients of this node wait for new entries, so that a follower must apply them without delay."""

    schema: int = 1
    """The newest command version that this node can apply. Announced to peers, like ``has_program``."""
    has_program: bool = False
    on_peer: Callable[[Hello], None] = lambda hello: None
    """Called with the announcement of each accepted peer."""
    on_applied: Callable[[], None] = lambda: None
    """Called after each batch of entries."""
    on_restored: Callable[[], None] = lambda: None
    """Called after a snapshot has replaced the state."""
