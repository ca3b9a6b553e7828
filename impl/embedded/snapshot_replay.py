"""Implements ``Application.replay`` for an embedded node, with state machines from the option ``machine_factory``.

No record shows what the user's code did to its state, so a replay that differs never replaces the live state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from telegraft.impl.embedded.config import EmbeddedConfig
from telegraft.impl.embedded.machine import StateMachineError
from telegraft.impl.embedded.replica import CapturedState, Replica
from telegraft.impl.node.state_machine import ReplayDisputed, Replayed
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.storage.disk import Disk


@contextmanager
def replay(
    config: EmbeddedConfig,
    disk: Disk,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    index: int,
    step: Callable[[], None],
) -> Iterator[Replayed]:
    """Yield the state that a snapshot and the entries give, once another state machine has restored it."""

    def state_after(blocks: Iterable[bytes] | None, entries: Iterable[Entry]) -> CapturedState:
        step()
        replica = Replica(_new_machine(config), config, disk, blocks, log_end=Base())
        for entry in entries:
            step()
            replica.apply([entry], commit=False)
        return replica.open_snapshot()

    try:
        state = state_after(blocks, entries)
        restored = state_after([state.data], ())
    except StateMachineError as error:
        raise ReplayDisputed("a new state machine fails to replay the log or to restore a snapshot") from error

    if state.mismatched_node:
        raise ReplayDisputed("a command gives another result in a replay of the log")
    if restored.digest() != state.digest():
        raise ReplayDisputed("restore() does not give the state that snapshot() has saved")
    yield Replayed(state)


def _new_machine(config: EmbeddedConfig) -> object:
    assert config.machine_factory is not None
    try:
        return config.machine_factory()
    except Exception as error:
        raise ReplayDisputed("machine_factory fails") from error
