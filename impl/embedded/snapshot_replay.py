"""Implements ``Application.replay`` for an embedded node, with state machines from the option ``machine_factory``.

No record shows what the user's code did to its state, so a replay that differs never replaces the live state.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from telegraft.impl.embedded.config import EmbeddedConfig
from telegraft.impl.embedded.machine import ReplayMismatch, StateMachineError
from telegraft.impl.embedded.replica import Replica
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

    def state_after(options: EmbeddedConfig, start: Iterable[bytes] | None, later: Iterable[Entry]) -> Replica:
        step()
        replica = Replica(_new_machine(config), options, disk, start, log_end=Base())
        for entry in later:
            step()
            replica.apply([entry], commit=False)
        return replica

    try:
        state = state_after(config, blocks, entries).open_snapshot()
        if state.mismatched_node:
            raise ReplayDisputed("a command gives another result in a replay of the log")
        state_after(config.model_copy(update={"check_results": True}), [state.data], ())
    except ReplayMismatch as error:
        raise ReplayDisputed("restore() does not give the state that snapshot() has saved") from error
    except StateMachineError as error:
        raise ReplayDisputed("a new state machine fails to replay the log or to restore a snapshot") from error
    yield Replayed(state)


def _new_machine(config: EmbeddedConfig) -> object:
    assert config.machine_factory is not None
    try:
        return config.machine_factory()
    except Exception as error:
        raise ReplayDisputed("machine_factory fails") from error
