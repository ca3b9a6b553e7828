"""Notices a replay that gives the same results as before, but another state.

The leader adds a hash of its state to receipts. A node that starts looks up the last hash in its log, and compares it
when its replay gets there. This works even if all nodes have the same changed code, and so agree with each other.

A difference only raises an alarm: equal states may have different snapshots, and no quorum has confirmed the hash.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from impl.embedded.records import Receipt, StateHash, decode_entry
from impl.embedded.replica import MISMATCH_ADVICE, Replica
from impl.node.alarms import DISPUTED, DIVERGED, REPLAY_DIFFERS, SNAPSHOTS_DIFFER
from impl.node.comparison.rounds import PAUSE_RATIO
from impl.node.node import Node
from impl.raft.messages import NORMAL, Entry

MAX_STATE_BYTES = 1024 * 1024
"""A larger state is not hashed, because a command would wait for its snapshot."""

THREAD_SWITCH_S = 0.0005
"""The cost of any hash, besides the time that it takes on the state machine's thread."""

MAX_DEFERRED_PAUSE_S = 1.0
"""A pause must follow each hash. This much of it may be deferred, so that a short burst is hashed completely."""

MAX_PAUSE_S = 30.0
"""The longest pause after a hash, which also seems slow if the process was frozen."""


def last_state_hash(entries: Sequence[Entry]) -> StateHash | None:
    """Return the last hash in recovered entries. Its receipt need not be committed, because its subject is."""
    for entry in reversed(entries):
        if entry.kind == NORMAL and entry.payload:
            with suppress(msgspec.MsgspecError, ValueError):  # reported if the entry is applied
                record = decode_entry(entry.payload)
                if isinstance(record, Receipt) and record.state_hash is not None:
                    return record.state_hash
    return None


class StateHashes:
    """Paces one node's hashes, and reports the result of its replay."""

    def __init__(self, raft: Node[Replica], timer_s: Callable[[], float]) -> None:
        self._raft = raft
        self._replica = raft.machine
        self._timer_s = timer_s
        self._pause_end_s = timer_s()

    def is_due(self) -> bool:
        """Return whether the state has changed since the last logged hash, and may be hashed now."""
        replica = self._replica
        if not replica.has_unhashed_commands or replica.snapshot_bytes > MAX_STATE_BYTES:
            return False
        if self._pause_end_s - self._timer_s() > MAX_DEFERRED_PAUSE_S:
            return False
        return not any(kind in self._raft.alarms for kind in (REPLAY_DIFFERS, SNAPSHOTS_DIFFER, DISPUTED, DIVERGED))

    async def take(self) -> StateHash | None:
        """Return a hash of the current state, or None if the state machine cannot give one."""
        return await self._raft.applier.between_batches(self._timed_hash)

    def _timed_hash(self, replica: Replica) -> StateHash | None:
        started_s = self._timer_s()
        state_hash = replica.hash_state()
        ended_s = self._timer_s()

        cost_s = ended_s - started_s + THREAD_SWITCH_S
        pause_end_s = max(self._pause_end_s, started_s) + PAUSE_RATIO * cost_s
        self._pause_end_s = min(pause_end_s, ended_s + MAX_PAUSE_S)
        return state_hash

    def update_alarm(self) -> None:
        """Keep the alarm active for as long as the previous code could recover the logged state."""
        index = self._replica.differing_index
        newest = self._raft.snapshots.newest
        if not index or (newest is not None and newest.base.index >= index):
            self._raft.alarms.clear(REPLAY_DIFFERS)
        elif REPLAY_DIFFERS not in self._raft.alarms:
            self._raft.alarms.activate(
                REPLAY_DIFFERS,
                f"the replay of the log up to entry {index} gives another state than before, so acknowledged commands "
                f"may have lost their effect. {MISMATCH_ADVICE}",
            )
