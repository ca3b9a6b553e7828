"""Checks that a plug-in reproduces the databases of stopped nodes, before a backup relies on a replay through it."""

import hashlib
import sqlite3
from collections.abc import Iterable
from enum import Enum, auto
from itertools import groupby
from pathlib import Path

from telegraft.impl.chat.commands import CustomDigest
from telegraft.impl.chat.node.snapshot_replay import scratch_state
from telegraft.impl.chat.store.database import Origin, open_read_only
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.node.disk.copies import Copy, StateUnreadable, StoredState


class Agreement(Enum):
    """How a replay compares with the newest readable databases."""

    TRUSTED = auto()  # they are equal, or the plug-in did the same as before
    OTHER_PROGRAM = auto()  # the plug-in is missing, fails or gives other results, so only a database has the state
    UNCLEAR = auto()  # they differ, and the records of the plug-in's effects do not show why


def check_replay(
    copy: Copy, states: Iterable[StoredState], origin: Origin, program: Path | None, scratch: Path
) -> Agreement:
    """Replay ``copy`` and compare it with ``states``, if a plug-in is involved. Raises ``sqlite3.Error``."""
    databases = [
        state
        for state in states
        if state.database and not state.is_set_aside and copy.state.position < state.position <= copy.end
    ]
    if program is None and not any(map(_recorded_effects, databases)):
        return Agreement.TRUSTED
    databases.sort(key=lambda state: state.position, reverse=True)

    for position, group in groupby(databases, key=lambda state: state.position):
        newest = list(group)
        recorded = [_recorded_effects(state) for state in newest]
        replayed_hash = hashlib.sha256()
        try:
            with scratch_state(
                origin, scratch, program, copy.state.read(), copy.entries(), position.log_index
            ) as again:
                if any(map(again.repeats, recorded)):
                    return Agreement.TRUSTED
                again.state.write_to(replayed_hash.update)
        except UnusableEntry:
            return Agreement.OTHER_PROGRAM

        stored_hashes = set(filter(None, map(_hash_of, newest)))
        if replayed_hash.digest() in stored_hashes:
            return Agreement.TRUSTED
        if stored_hashes:
            return Agreement.OTHER_PROGRAM if all(map(again.departs_from, recorded)) else Agreement.UNCLEAR
    return Agreement.TRUSTED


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
