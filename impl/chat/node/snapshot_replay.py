"""Implements ``Application.replay`` for the chat, with a scratch database next to ``chat.db``.

A second process of the plug-in applies its commands. The program may have changed since it first did, so the digests
of their effects (``telegraft.impl.chat.rules.plugin``) say whether the replay can be trusted over ``chat.db``.
"""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final

from telegraft.impl.chat.commands import CustomDigests, ListCustomDigests
from telegraft.impl.chat.recovery import replayed
from telegraft.impl.chat.store.database import Connect, Origin, StateUnusable
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import SnapshotUnusable
from telegraft.impl.node.state_machine import CannotReplay, NotVerified, ReplayDisputed, Replayed
from telegraft.impl.raft.messages import Entry
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine
lazy from telegraft.impl.plugin.process import PluginProcess

STEP_INSTRUCTIONS: Final = 1_000_000
"""The SQLite instructions per step of a long statement, such as one that creates an index. Each step takes the GIL."""


def recorded_effects(machine: AnyMachine) -> frozenset[object]:
    """Return the digests of the plug-in's recent commands, or none if they are unreadable."""
    try:
        digests = machine.query(ListCustomDigests())
    except sqlite3.Error:
        return frozenset()
    assert isinstance(digests, CustomDigests)
    return frozenset(digests.items)


@contextmanager
def scratch_state(
    origin: Origin,
    database: Path | None,
    program: Path | None,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    index: int,
    *,
    step: Callable[[], None] = lambda: None,
    connect: Connect = sqlite3.connect,
    is_abridged: bool = False,
) -> Iterator[Replayed]:
    """Like ``replayed``, but run the plug-in ``program``, and yield a view of the state with the plug-in's effects."""
    requests = 0

    def on_request() -> None:
        nonlocal requests
        requests += 1
        step()

    with ExitStack() as stack:
        plugin = None
        if program is not None:
            plugin = stack.enter_context(closing(PluginProcess(program)))  # its first command starts it
            plugin.on_request = on_request
        machine = stack.enter_context(
            replayed(origin, blocks, entries, index, database, plugin, connect, is_hollow=is_abridged)
        )

        effects = recorded_effects(machine) if requests else frozenset()
        has_all_effects = len(effects) == requests  # later digests overwrite earlier ones
        with machine.open_snapshot(sample=0 if is_abridged else None) as state:
            yield Replayed(state, effects, has_all_effects)


@contextmanager
def replay(
    origin: Origin,
    database: Path | None,
    program: Path | None,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    index: int,
    step: Callable[[], None],
    *,
    is_abridged: bool = False,
) -> Iterator[Replayed]:
    """Yield a view of the state that a snapshot and the entries up to ``index`` give."""

    def connect(*arguments: Any, **options: Any) -> sqlite3.Connection:
        connection: sqlite3.Connection = sqlite3.connect(*arguments, **options)
        connection.set_progress_handler(step, STEP_INSTRUCTIONS)  # an exception interrupts the statement
        return connection

    def in_steps[T](items: Iterable[T]) -> Iterator[T]:
        for item in items:
            step()
            yield item

    if blocks is not None:
        blocks = in_steps(blocks)
    try:
        with scratch_state(
            origin,
            database,
            program,
            blocks,
            in_steps(entries),
            index,
            step=step,
            connect=connect,
            is_abridged=is_abridged,
        ) as scratch:
            yield scratch
    except UnusableEntry as error:
        if program is None:
            raise CannotReplay("the log has commands of a plug-in that was removed") from error
        raise ReplayDisputed("the plug-in fails in a replay of the log") from error
    except (SnapshotUnusable, sqlite3.IntegrityError) as error:
        raise CannotReplay(str(error)) from error
    except (sqlite3.Error, StateUnusable, OSError, MemoryError) as error:  # these say nothing about ``chat.db``
        raise NotVerified(f"the scratch database failed: {error}") from error
