"""Batch a member's writes, and hold messages until the writes they depend on are durable.

Votes, vote requests and acknowledgments may be sent only after a durable write (dissertation 3.8). Each step's changes
become one numbered batch, which the driver reports by number. A held message is released once its step's batch and all
earlier ones are durable. Ticks with an unconfirmed write are counted, so that a leader with a hung disk steps down.
"""

from collections import deque
from collections.abc import Sequence

from telegraft.impl.raft.events import Persist, ProtocolViolation
from telegraft.impl.raft.messages import Base, Entry, HardState, Message

MAX_HELD_MESSAGES = 1024
"""Limit on held messages. A leader has fewer appends in flight, so more means that the disk hangs; the oldest
are then dropped, as if lost by the network."""


class Durability:
    """Collects a member's disk writes into numbered batches, and holds messages until their batch is durable."""

    def __init__(self, hard_state: HardState) -> None:
        """Start from the ``hard_state`` that is on disk."""
        self.disk_full = False
        self.stalled_ticks = 0  # since the last report, while a write is unconfirmed
        self._saved = hard_state  # as it was last handed over
        self._saved_sequence = 0  # the newest batch with a term and a vote
        self.sequence = 0  # of the last batch that was handed over
        self._durable_sequence = 0
        self._entries: list[Entry] = []  # of this step, like the two below
        self._base: Base | None = None
        self._held_now: list[Message] = []
        self._held: deque[tuple[int, Message]] = deque(maxlen=MAX_HELD_MESSAGES)  # (batch to be durable first, …)

    @property
    def held(self) -> int:
        """The number of messages that are waiting for a write to become durable."""
        return len(self._held)

    def reached(self, sequence: int) -> bool:
        """Return whether batch ``sequence`` and all earlier batches are durable."""
        return sequence <= self._durable_sequence

    def holds(self, hard_state: HardState) -> bool:
        """Return whether this term and vote are the latest ones written and are durable."""
        return hard_state == self._saved and self.reached(self._saved_sequence)

    # --- within a step -----------------------------------------------------------------------------------------------

    def store(self, entries: Sequence[Entry]) -> None:
        """Add entries to the current step's write batch."""
        self._entries.extend(entries)

    def begin_after(self, base: Base) -> None:
        """Add to this step's disk write that the log now starts after ``base``, the last entry of a snapshot."""
        self._base = base

    def hold(self, message: Message) -> None:
        """Hold a message until the current step's write batch and all earlier ones are durable."""
        self._held_now.append(message)

    def drop_held(self) -> None:
        """Discard the held messages, as if the network had lost them."""
        self._held.clear()

    # --- at its end --------------------------------------------------------------------------------------------------

    def batch(self, hard_state: HardState) -> Persist | None:
        """Return the next disk write, with all term, vote and log changes since the last; None if there are none."""
        changed = hard_state != self._saved
        if not changed and not self._entries and self._base is None:
            return None
        self.sequence += 1
        if changed:
            self._saved = hard_state
            self._saved_sequence = self.sequence
        entries = tuple(self._entries)
        self._entries = []
        base = self._base
        self._base = None
        return Persist(self.sequence, hard_state if changed else None, entries, base)

    def release(self) -> list[Message]:
        """Return the held messages whose batch is now durable, in order."""
        if self._held_now:
            for message in self._held_now:
                self._held.append((self.sequence, message))
            self._held_now = []
        released = []
        while self._held and self._held[0][0] <= self._durable_sequence:
            released.append(self._held.popleft()[1])
        return released

    # --- as the disk reports -----------------------------------------------------------------------------------------

    def persisted(self, sequence: int) -> bool:
        """Record that a batch and all before it are durable. Return False if this was already known."""
        if sequence > self.sequence:
            raise ProtocolViolation(f"batch {sequence} reported durable, of {self.sequence} given out")
        if sequence <= self._durable_sequence:
            return False  # reported already, by a report of a later batch
        self._durable_sequence = sequence
        self.stalled_ticks = 0
        return True

    def tick(self, count: int) -> None:
        """Count the ticks during which a disk write is pending, to detect a hung disk. Reset while the disk is full."""
        unconfirmed = self._durable_sequence < self.sequence and not self.disk_full
        self.stalled_ticks = self.stalled_ticks + count if unconfirmed else 0
