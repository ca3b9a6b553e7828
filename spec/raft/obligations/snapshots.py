"""What describes a snapshot, and how it is sent in chunks (paper section 7, figure 13)."""

from collections.abc import Collection
from typing import NamedTuple

from telegraft.spec.raft.obligations import Breach
from telegraft.spec.raft.obligations.flow_control import MIN_WINDOW_BYTES, Bound
from telegraft.spec.raft.rules import configuration_index, configuration_of, term_at
from telegraft.spec.raft.state import Configuration, Id, Log


class Metadata(NamedTuple):
    """What a snapshot keeps of the entries that it replaces."""

    term: int
    configuration: Configuration
    configuration_index: int


def metadata(log: Log, index: int, initial: Configuration) -> Metadata:
    """A snapshot has the term and the configuration of its last entry, not those of the server that takes it."""
    return Metadata(term_at(log, index), configuration_of(log[:index], initial), configuration_index(log[:index]))


def check_addressee(j: Id, term: int, senders: Collection[tuple[Id, int]]) -> None:
    """A chunk is answered in the term in which it was sent, or its round could confirm the reads of a later term."""
    if (j, term) not in senders:
        raise Breach("wrong-snapshot", f"answers a chunk that node {j} has not sent in term {term}")


def check_progress_report(index: int, offset: int, stored: Collection[tuple[int, int]]) -> None:
    """A receiver reports as many bytes of a snapshot as it has stored."""
    if (index, offset) not in stored:
        raise Breach("wrong-snapshot", f"reports {offset} bytes of snapshot {index}, which is not what it has stored")


def check_completion_report(index: int, commit_index: int) -> None:
    """A snapshot says nothing about later entries, so its receiver vouches only for those that are committed."""
    if index > commit_index:
        raise Breach("wrong-snapshot", f"answers a snapshot with entry {index}, but has committed only {commit_index}")


class ChunkStream:
    """The chunks that a leader sends to server ``j``: in order, within a window, and again only if ``j`` lacks them."""

    def __init__(self, j: Id, election_ticks: int, chunk_bytes: int, window: Bound) -> None:
        self._receiver = j
        self._election_ticks = election_ticks
        self._chunk_bytes = chunk_bytes
        self._window = window
        self.index = 0  # of the snapshot under way; 0 for none
        self._offset = 0  # where ``j`` says its copy ends
        self._in_flight: dict[int, int] = {}  # sizes, by end
        self._is_in_step = False  # that offset is the end of a chunk
        self._probe_at = 0  # a tick

    def end(self) -> None:
        """The receiver has the entries of the snapshot or no longer needs it, or a message to it was lost."""
        self.index = 0

    def reported(self, index: int, offset: int, now: int) -> None:
        """Note a response. The offset may go back, after a crash or damage."""
        if index == self.index and offset != self._offset:
            self._continue_at(offset, now)

    def _continue_at(self, offset: int, now: int) -> None:
        self._is_in_step = offset in self._in_flight
        self._in_flight = {end: size for end, size in self._in_flight.items() if self._is_in_step and end > offset}
        self._offset = offset
        self._probe_at = now + self._election_ticks

    def send(self, index: int, offset: int, limit_bytes: int, newest_index: int, now: int) -> None:
        """A stream begins with the newest snapshot, and keeps to it so that it ends however often the log is cut.

        Silence does not show a loss, so it justifies repeating no more than one byte.
        """
        if not self.index:
            self.index = newest_index
            self._continue_at(0, now)
        if now >= self._probe_at and (index, offset, limit_bytes) == (self.index, self._offset, 1):
            self._probe_at = now + self._election_ticks
            return

        next_offset = max(self._in_flight, default=self._offset)
        if (index, offset) != (self.index, next_offset):
            expected = f"byte {next_offset} of snapshot {self.index}"
            detail = f"sends byte {offset} of snapshot {index}, but node {self._receiver} needs {expected}"
            raise Breach("wrong-snapshot", detail)
        if not 0 < limit_bytes <= self._chunk_bytes:
            raise Breach("wrong-snapshot", f"sends a chunk of {limit_bytes} bytes; its limit is {self._chunk_bytes}")
        if not self._window.has_room(list(self._in_flight.values())):
            raise Breach("wrong-snapshot", f"sends node {self._receiver} a chunk beyond its window")
        self._in_flight[offset + limit_bytes] = limit_bytes

    def check(self, now: int, *, is_sending: bool) -> None:
        """A receiver that is in step gets a window of chunks. A silent one is asked again every election timeout."""
        if is_sending and not self.index:
            raise Breach("wrong-snapshot", f"holds node {self._receiver} to a snapshot whose transfer has ended")
        if self.index and not is_sending:
            raise Breach("wrong-snapshot", f"abandons the snapshot that node {self._receiver} is receiving")

        sizes = list(self._in_flight.values())
        has_room = self._is_in_step and self._window.has_room(sizes) and sum(sizes) < MIN_WINDOW_BYTES
        if self.index and (has_room or not sizes or now >= self._probe_at):
            raise Breach("leader-timer", f"does not send node {self._receiver} the chunk that is due")
