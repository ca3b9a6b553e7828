"""Runs a Raft node inside your own trio or asyncio program, to replicate your own state machine.

See ``telegraft manual embedding/library``. The implementation is in ``telegraft.impl.embedded``.
"""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Unpack

import trio

from telegraft.impl.embedded.backup import backup_directory, recover, restore
from telegraft.impl.embedded.config import Options, configure
from telegraft.impl.embedded.lifecycle import run_node
from telegraft.impl.embedded.machine import (
    Context,
    ReplayMismatch,
    ResultError,
    StateMachine,
    StateMachineError,
    StateMachineWithContext,
    check_machine,
)
from telegraft.impl.embedded.node import MAX_REQUEST_ID_BYTES, Node
from telegraft.impl.embedded.values import MAX_VALUE_BYTES
from telegraft.impl.node.backups.offline_backup import Recovered
from telegraft.impl.node.backups.restore import CannotRestore
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import BackupView, ClusterView, MemberView, NotDone, OutcomeUnknown
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.log_config import queue_default_log
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.repair.safety_copies import SET_ASIDE_FILE
from telegraft.state_machine import Refused
lazy from telegraft.impl.embedded.asyncio_bridge import in_asyncio

__all__ = [
    "MAX_REQUEST_ID_BYTES",
    "MAX_VALUE_BYTES",
    "SET_ASIDE_FILE",
    "BackupView",
    "CannotRestore",
    "ClusterView",
    "ConfigError",
    "Context",
    "MemberView",
    "Node",
    "NotDone",
    "Options",
    "OutcomeUnknown",
    "Recovered",
    "Refused",
    "ReplayMismatch",
    "ResultError",
    "StateMachine",
    "StateMachineError",
    "StorageError",
    "backup_directory",
    "open_node",
    "recover",
    "restore",
]


@asynccontextmanager
async def open_node(
    machine: StateMachine | StateMachineWithContext,
    *,
    node_id: int,
    peers: Mapping[int, str],
    data_dir: str | os.PathLike[str],
    bootstrap: bool = False,
    join: bool = False,
    **options: Unpack[Options],
) -> AsyncIterator[Node]:
    """Run one member of a cluster for the duration of an ``async with`` block, under trio or asyncio.

    ``machine`` must be in its initial state; the node recovers it from ``data_dir``. ``peers`` maps the id of every
    initial member, and of this node, to its ``host:port``. If ``data_dir`` holds no node yet, ``bootstrap`` initializes
    it for a new cluster, and ``join`` for a node that waits for ``Node.add_member`` or ``Node.replace_member``.

    Raises ``ConfigError`` or ``StorageError`` if the node cannot start. If it has to stop later, the block is cancelled
    and raises ``StateMachineError`` or ``StorageError``.
    """
    check_machine(machine)
    if bootstrap and join:
        raise ConfigError("Pass either bootstrap=True, for a new cluster, or join=True, for an existing one")
    config = configure(node_id, peers, data_dir, options)
    queue_default_log()

    opening = run_node(machine, config, Environment(), bootstrap=bootstrap, join=join)
    if not trio.lowlevel.in_trio_task():
        opening = in_asyncio(opening)
    async with opening as node:
        yield node
