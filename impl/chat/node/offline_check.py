"""Checks that a plug-in reproduces the databases of stopped nodes, before a backup relies on a replay through it."""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

from impl.chat.commands import CustomDigest
from impl.chat.node.snapshot_replay import scratch_state
from impl.chat.store.database import Origin, open_read_only
from impl.node.integrity.copies import Copy, StateUnreadable, StoredState


def is_disputed(copy: Copy, states: Iterable[StoredState], origin: Origin, program: Path, scratch: Path) -> bool:
    """Return whether the replay of ``copy`` differs from the newest readable databases, and may be at fault.

    Raises like ``impl.chat.recovery.replayed``.
    """
    databases = [
        state
        for state in states
        if state.database and not state.is_set_aside and copy.state.position < state.position <= copy.end
    ]
    databases.sort(key=lambda state: state.position, reverse=True)

    for position, group in groupby(databases, key=lambda state: state.position):
        newest = list(group)
        replayed_hash = hashlib.sha256()
        with scratch_state(origin, scratch, program, copy.state.read(), copy.entries(), position.log_index) as replayed:
            if any(replayed.repeats(_recorded_effects(state)) for state in newest):
                return False
            replayed.state.write_to(replayed_hash.update)

        stored_hashes = set(filter(None, map(_hash_of, newest)))
        if stored_hashes:
            return replayed_hash.digest() not in stored_hashes
    return False


def _recorded_effects(state: StoredState) -> frozenset[object]:
    assert state.database is not None
    try:
        with open_read_only(state.database) as connection:
            rows = connection.execute("SELECT log_index, digest, command FROM custom_digests")
            return frozenset(CustomDigest(*row) for row in rows)
    except sqlite3.Error:
        return frozenset()


def _hash_of(state: StoredState) -> bytes | None:
    """Return the hash of a database's export, or None if the database is damaged."""
    exported = hashlib.sha256()
    try:
        for block in state.read() or ():
            exported.update(block)
    except StateUnreadable:
        return None
    return exported.digest()
