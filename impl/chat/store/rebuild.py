"""Replacing a ``chat.db`` that the node cannot use: the state is rebuilt from the newest snapshot and the log.

Theory of operation
-------------------
Everything in ``chat.db`` follows from the log, or from a snapshot and the log after it. So nothing can be lost with the
file, and the node replaces it without asking when

- it is missing, damaged, or of another cluster, incarnation or earlier layout;
- it is *behind* the beginning of the log (a power cut has undone transactions that were not synced, and the log had
  been shortened up to a snapshot; or the log begins at a received snapshot that was not installed before the node
  stopped);
- it is *ahead* of the log, or at an index at which the log has another term: it belongs to another log. (A state is
  never ahead of its own log, unless that log has lost its end: callers check this first with ``applied_in``.)

A database of another program or of a newer release, or one that the node has no right to read, is left alone:
``StateUnusable`` tells the operator what to do.

The replaced file is not removed but set aside, so that its damage can be examined. Only the last one is kept.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import (
    COMPANIONS,
    IN_MEMORY,
    Origin,
    StateDamaged,
    StateUnusable,
    is_about_content,
    lock_database,
    reading_unchanged,
    refusal,
)
from impl.chat.store.snapshot_import import (
    PreparedState,
    place_database,
    prepare_state,
    remove_database,
    remove_leftovers,
)
from impl.storage.disk import Disk, RealDisk

SET_ASIDE_SUFFIX: Final = ".set-aside"
"""``chat.db.set-aside`` is the file that was replaced last."""

M = TypeVar("M", bound=ChatStateMachine)


class LogExtent(NamedTuple):
    """The entries in the node's log: ``base_index + 1`` to ``last_index``.

    ``term_at`` gives the term at an index from ``base_index`` to ``last_index``.
    """

    base_index: int
    last_index: int
    term_at: Callable[[int], int]


def applied_in(path: str | Path, origin: Origin) -> int:
    """The applied index of the state at ``path``; 0 if there is no state of this origin.

    Raises ``StateUnusable`` if the file cannot be read now, because another program has locked it for example.
    """
    if str(path) == IN_MEMORY or not Path(path).exists():
        return 0
    try:
        with reading_unchanged(Path(path)) as reader:
            whose = reader.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone()
            progress = reader.execute("SELECT applied_index FROM progress").fetchone()
    except sqlite3.Error as error:
        if is_about_content(error):
            return 0
        raise refusal(path, error) from error
    return int(progress[0]) if whose == origin and progress is not None else 0


def rebuild(
    path: str | Path, origin: Origin, blocks: Iterable[bytes] | None, log: LogExtent, disk: Disk | None = None
) -> None:
    """Replace the file at ``path``, whatever it holds, by the state in a snapshot (None: the state before entry 1).

    After a crash at any point ``open_or_rebuild`` finds a reason again, or the new state is in place. The old file is
    set aside. Raises ``SnapshotUnusable``, ``StateUnusable``, ``OSError``, ``sqlite3.Error``; the old file is in place
    then, unless the disk failed half-way.
    """
    disk, file = disk or RealDisk(), Path(path)
    lock = lock_database(disk, file)
    try:
        prepared = prepare_state(file, blocks, origin, disk)
        reason = _mismatch(file, log, prepared.progress.applied_index, prepared.progress.applied_term)
        if reason is not None:
            prepared.discard(disk)
            raise StateUnusable(
                f"{file} cannot be made anew: the newest snapshot ends at entry {prepared.applied_index}, and the log "
                f"holds entries {log.base_index + 1} to {log.last_index}. Replace this node by a new one, which gets "
                "its state from the others"
            )
        _set_aside(disk, file)
        assert prepared.path is not None
        place_database(disk, prepared.path, file)
    finally:
        lock.release()


def open_or_rebuild(
    machine_class: type[M],
    path: str | Path,
    origin: Origin,
    log: LogExtent,
    newest: Callable[[], Iterable[bytes] | None],
    disk: Disk | None = None,
) -> tuple[M, str | None]:
    """Open the database at ``path``, and rebuild it if the node cannot continue from it. Unfinished databases beside it
    are removed.

    ``newest`` gives the newest local snapshot, None if there is none; it is called only when needed. Returns the
    machine, and the reason for a rebuild (None without one): worth a warning in the node's log. Raises as ``rebuild``
    and ``ChatStateMachine.open`` do.
    """
    if str(path) != IN_MEMORY:
        remove_leftovers(disk or RealDisk(), Path(path))
    try:
        machine = machine_class.open(path, origin, disk)
        reason = _mismatch(path, log, machine.applied_index, machine.applied_term)
        if reason is None:
            return machine, None
        if str(path) == IN_MEMORY:
            machine.install(_in_memory(newest(), origin))
            return machine, reason
        machine.close()
    except StateDamaged as error:
        reason = str(error)
    rebuild(path, origin, newest(), log, disk)
    return machine_class.open(path, origin, disk), reason


def _in_memory(blocks: Iterable[bytes] | None, origin: Origin) -> PreparedState:
    return prepare_state(IN_MEMORY, blocks, origin)


def _mismatch(path: str | Path, log: LogExtent, applied_index: int, applied_term: int) -> str | None:
    """The reason why a state does not belong to the log, or None."""
    if applied_index < log.base_index:
        return (
            f"{path} has entries applied up to {applied_index}, and the log begins only after {log.base_index}: the "
            "state is made anew from the newest snapshot"
        )
    if applied_index > log.last_index:
        return (
            f"{path} has entries applied up to {applied_index}, and the log ends at {log.last_index}: the state is "
            "that of another log"
        )
    if applied_index and log.term_at(applied_index) != applied_term:
        return (
            f"{path} has applied entry {applied_index} of term {applied_term}, and in the log that entry has term "
            f"{log.term_at(applied_index)}: the state is that of another log"
        )
    return None


def _set_aside(disk: Disk, file: Path) -> None:
    """Rename the database and its companions; they replace those that were set aside before."""
    aside = file.with_name(file.name + SET_ASIDE_SUFFIX)
    remove_database(disk, aside)
    for suffix in ("", *COMPANIONS):
        with suppress(FileNotFoundError):
            disk.rename(file.with_name(file.name + suffix), aside.with_name(aside.name + suffix))
