"""Bugs injected into the write-ahead log, snapshots and the on-disk state machine.

``model_checks/mutants/tests/test_storage.py`` finds each by crashing at every operation or corrupting files.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage import wal
from telegraft.impl.storage.errors import LogDamaged, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.record_validation import LogEnd
from telegraft.impl.storage.recovery import Recovery
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.wal import Wal
from telegraft.model_checks.mutants import Bug, Original, wrap


def _retrying_sync(original: Original, self: Wal) -> None:
    try:
        original(self)
    except StorageFailed:
        self._failure = None
        original(self)


def _in_two_frames(
    original: Original, self: Wal, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None = None
) -> None:
    original(self, hard_state, [], base)
    original(self, None, entries)


def _without_hard_state(
    original: Original, identity: Identity, sequence: int, crc: int, end: LogEnd, size_bytes: int
) -> Any:
    forgetful = LogEnd(None, end.base, end.last_index, end.last_term)
    return original(identity, sequence, crc, forgetful, size_bytes)


def _ignoring_corruption(original: Original, self: Recovery, *arguments: Any) -> None:
    with suppress(LogDamaged):
        original(self, *arguments)


def _index_saved_after(original: Original, self: ChatStateMachine, entries: Sequence[Entry]) -> Any:
    save = self._save
    self._save = lambda progress: None  # type: ignore[method-assign]
    try:
        replies = original(self, entries)
    finally:
        self._save = save  # type: ignore[method-assign]
    with self.database.atomic():
        save(self.progress)
    return replies


NEVER_SYNCED = Bug(
    "log-never-synced",
    "Acknowledged writes are only in the page cache.",
    (wrap(Wal, "sync", lambda *_: None),),
    source="PySyncObj#84",
)
SYNC_RETRIED = Bug(
    "failed-sync-tried-again",
    "A sync that succeeds after one that failed is trusted, although the system has dropped the pages.",
    (wrap(Wal, "sync", _retrying_sync),),
    source="PostgreSQL's fsyncgate, 2018",
)
IN_TWO_FRAMES = Bug(
    "term-apart-from-entries",
    "A crash separates the term and vote from the entries that were written with them.",
    (wrap(Wal, "append", _in_two_frames),),
    source="hashicorp/raft#661",
)
VOTE_LOST_WITH_COMPACTION = Bug(
    "vote-lost-with-compaction",
    "When old segments are removed, the term and vote are lost.",
    (wrap(wal, "segment_header", _without_hard_state),),
    source="redisraft@46a6ad0",
)
CORRUPTION_IGNORED = Bug(
    "damage-taken-for-the-end",
    "A log that is damaged in the middle is read as a shorter one.",
    (wrap(Recovery, "_check_torn", _ignoring_corruption),),
    source="camunda#6098",
)
SNAPSHOT_NOT_CHECKED = Bug(
    "snapshot-not-checked",
    "A damaged snapshot is sent to other nodes.",
    (wrap(SnapshotStore, "_verify", lambda *_: None),),
    source="NATS#7556",
)
INDEX_NOT_ATOMIC = Bug(
    "applied-index-apart",
    "The applied index is committed after the effects: after a crash in between, entries are applied twice.",
    (wrap(ChatStateMachine, "apply", _index_saved_after),),
    source="etcd#13766",
)
