"""Implements ``Application.replay`` for the chat, with a scratch database next to ``chat.db``.

A plug-in may have changed since it applied its commands, so a log with such commands is not replayed.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, TypeVar

from impl.chat.recovery import replayed
from impl.chat.store.database import Origin, StateUnusable
from impl.chat.store.logical_state import UnusableEntry
from impl.chat.store.snapshots import SnapshotUnusable, StateSnapshot
from impl.node.state_machine import CannotReplay, NotVerified
from impl.raft.messages import Entry

STEP_INSTRUCTIONS: Final = 1_000_000
"""The SQLite instructions per step of a long statement, such as one that creates an index. Each step takes the GIL."""

T = TypeVar("T")


@contextmanager
def replay(
    origin: Origin,
    database: Path | None,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    index: int,
    step: Callable[[], None],
) -> Iterator[StateSnapshot]:
    """Yield a view of the state that a snapshot and the entries up to ``index`` give."""

    def connect(*arguments: Any, **options: Any) -> sqlite3.Connection:
        connection: sqlite3.Connection = sqlite3.connect(*arguments, **options)
        connection.set_progress_handler(step, STEP_INSTRUCTIONS)  # an exception interrupts the statement
        return connection

    def in_steps(items: Iterable[T]) -> Iterator[T]:
        for item in items:
            step()
            yield item

    if blocks is not None:
        blocks = in_steps(blocks)
    try:
        with (
            replayed(origin, blocks, in_steps(entries), index, database, connect=connect) as machine,
            machine.open_snapshot() as state,
        ):
            yield state
    except UnusableEntry as error:
        raise CannotReplay("the log has commands of a plug-in") from error
    except (SnapshotUnusable, sqlite3.IntegrityError) as error:
        raise CannotReplay(str(error)) from error
    except (sqlite3.Error, StateUnusable, OSError, MemoryError) as error:  # these say nothing about ``chat.db``
        raise NotVerified(f"the scratch database failed: {error}") from error
