"""Logs hashes of the state, which expose code that gives the same results as before, but another state.

Theory of operation
-------------------
A hash may take as long as a snapshot, so the members must agree on where to take one. The leader *marks* a log entry
whenever its time budget allows, and each member hashes its ``state_digest`` after the last marked entry of a batch. The
hashes travel with the outcomes (``telegraft.impl.embedded.confirmation``), and one that a quorum shares is logged in a
receipt. A cheap digest is thus logged with the receipt that acknowledges a command, and a costly one follows after a
pause.

A node that starts looks up the last hash in its log. Until its replay has passed that hash, it releases no answer and
writes no snapshot. This works even if all nodes have the same changed code, and so agree with each other.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec import msgpack

from telegraft.impl.embedded.records import Command, DigestHash, Outcome, Receipt, Request, StateHash, decode_entry
from telegraft.impl.embedded.values import canonical, short_hash
from telegraft.impl.node.comparison.rounds import MAX_OUTLIER_WAIT_S
from telegraft.impl.raft.configuration import all_voters
from telegraft.impl.raft.messages import NORMAL, Configuration, Entry

QUICK_HASH_S = 0.001
"""A hash that takes no longer may run on the event loop, and many entries in flight may be marked for it."""

WORKER_COST_S = 0.002
"""What a slower hash costs besides its duration, because its batch moves to a worker thread."""

PAUSE_RATIO = 100
"""The pause after a hash, as a multiple of its duration."""

MAX_DEFERRED_PAUSE_S = 2.0
"""This much of the pauses may be deferred, so that a short burst is hashed completely."""

PACE_HASHES = 3
"""The pause follows the quickest of this many hashes, because one also seems slow if the process was frozen."""

MAX_S_PER_BYTE = 1e-6
"""As far as the size of a digest explains the duration of its hash, one hash is evidence enough."""

MARK_TIMEOUT_S = 1.0
"""How long the leader waits for its marked entry to be applied, before it marks another for a slow hash."""

MAX_UNCONFIRMED_HASHES = 16

_MARKABLE = Command, Receipt
_TRUE = msgpack.encode(True)


class LoggedHash(NamedTuple):
    """A hash that a replay must reach, and the outcomes in its receipt."""

    state_hash: DigestHash | StateHash
    outcomes: Sequence[Outcome] = ()

    def is_of(self, digest: Any, *, is_format_13: bool) -> bool:
        """Return whether this may be the hash of a result of ``state_digest``."""
        if isinstance(self.state_hash, StateHash):
            return self.state_hash.value == short_hash(msgpack.encode(digest, order="deterministic"))
        encoded = canonical(digest)
        return self.state_hash.value == encoded.fingerprint or (encoded.has_frozendict and not is_format_13)


def record_of(entry: Entry) -> Request | Receipt | None:
    """Return the record in an entry. Return None if it has none, or one that stops the node when it is applied."""
    if entry.kind != NORMAL or not entry.payload:
        return None
    try:
        return decode_entry(entry.payload)
    except msgspec.MsgspecError, ValueError:
        return None


def is_marked(record: Request | Receipt | None) -> bool:
    return isinstance(record, _MARKABLE) and record.asks_for_hash


def has_mark(entries: Sequence[Entry]) -> bool:
    """Return whether an entry is marked. The mark is the last field of a record, so most need not be decoded."""
    return any(is_marked(record_of(entry)) for entry in entries if entry.payload.endswith(_TRUE))


def last_confirmed_hash(entries: Iterable[Entry], configuration: Configuration) -> LoggedHash | None:
    """Return the last hash that a quorum has confirmed in a log, which ends with ``configuration`` in force.

    Its receipt need not be committed, because its subject is. Before format 12, a leader logged its own hash, which
    counts only if the leader was a quorum by itself, and hashed a digest rather than a snapshot.
    """
    confirmed = None
    of_last_voters = None
    for entry in entries:
        record = record_of(entry)
        if entry.kind != NORMAL:
            of_last_voters = None
        elif isinstance(record, Receipt) and record.confirmed_hash is not None:
            confirmed = LoggedHash(record.confirmed_hash, record.outcomes)
            of_last_voters = None
        elif isinstance(record, Receipt) and record.state_hash is not None and record.state_hash.is_of_digest:
            of_last_voters = LoggedHash(record.state_hash, record.outcomes)

    if of_last_voters is not None and len(all_voters(configuration)) == 1:
        return of_last_voters
    return confirmed


class StateHashes:
    """Takes and paces the hashes of one replica. The event loop may read it while a worker thread takes one."""

    def __init__(self, timer_s: Callable[[], float]) -> None:
        self._timer_s = timer_s
        self.unconfirmed: tuple[DigestHash, ...] = ()
        """This replica's hashes after ``confirmed_index``, oldest first."""
        self.confirmed_index = 0
        """The subject of the last hash in an applied receipt."""

        self._durations_s: deque[float] = deque(maxlen=PACE_HASHES)
        self._pause_end_s = -math.inf
        self._mark_timeout_s = -math.inf
        self.is_quick = False

    # --- on the leader -----------------------------------------------------------------------------------------------

    def may_mark(self) -> bool:
        """Return whether the time budget allows another hash."""
        now_s = self._timer_s()
        return now_s >= self._mark_timeout_s and self._pause_end_s - now_s <= MAX_DEFERRED_PAUSE_S

    def note_marked(self) -> None:
        if not self.is_quick:
            self._mark_timeout_s = self._timer_s() + MARK_TIMEOUT_S

    # --- on every member ---------------------------------------------------------------------------------------------

    @staticmethod
    def indexes_to_hash(entries: Sequence[Entry], records: Sequence[Request | Receipt | None]) -> tuple[int, int]:
        """Return the last marked entry of a batch, and the subject of its last confirmed hash; 0 stands for none.

        The second is in the same batch only on a member that is catching up.
        """
        marked_index = 0
        confirmed_index = 0
        for entry, record in zip(reversed(entries), reversed(records), strict=True):
            if not marked_index and is_marked(record):
                marked_index = entry.index
            if not confirmed_index and type(record) is Receipt and record.confirmed_hash is not None:
                confirmed_index = record.confirmed_hash.entry_index
        return marked_index, confirmed_index

    def take(self, index: int, state_digest: Callable[[], Any], *, is_format_13: bool = True) -> None:
        """Hash the state after the entry at ``index``."""
        started_s = self._timer_s()
        encoded = canonical(state_digest())
        own = DigestHash(index, encoded.fingerprint)
        duration_s = self._timer_s() - started_s
        if encoded.has_frozendict and not is_format_13:
            self.note_confirmed(index)  # a member of format 12 would get another hash, so this one abstains
        else:
            self.unconfirmed = (*self.unconfirmed, own)[-MAX_UNCONFIRMED_HASHES:]

        self._durations_s.append(duration_s)
        explained_s = min(duration_s, len(encoded.data) * MAX_S_PER_BYTE)
        cost_s = max(min(self._durations_s), explained_s)
        if cost_s > QUICK_HASH_S:
            cost_s += WORKER_COST_S
        pause_s = min(PAUSE_RATIO * cost_s, MAX_OUTLIER_WAIT_S)
        self._pause_end_s = max(self._pause_end_s, started_s) + pause_s
        self._mark_timeout_s = -math.inf
        self.is_quick = duration_s <= QUICK_HASH_S

    def contradicts(self, confirmed: DigestHash) -> bool:
        """Return whether this replica has got another hash after the same entry."""
        return any(own.entry_index == confirmed.entry_index and own != confirmed for own in self.unconfirmed)

    def note_confirmed(self, index: int) -> None:
        self.confirmed_index = max(self.confirmed_index, index)
        self.unconfirmed = tuple(own for own in self.unconfirmed if own.entry_index > index)

    def note_restored(self) -> None:
        """Forget a state that was replaced, perhaps by a much larger one."""
        self.unconfirmed = ()
        self.is_quick = False
