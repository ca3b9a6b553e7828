"""The phases of the scripted day, with their actions and time limits.

A phase ends when the cluster is healthy again: every member is up, follows one leader and has caught up. A phase that
exceeds its time limit fails the run.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from telegraft.harness.chat.day.operator_tasks import INITIAL_MEMBERS, SPARES, Maintenance
from telegraft.harness.cluster.disk_control import DiskState

Facts: TypeAlias = dict[str, Any]

SLOW_MS = 100
"""Latency added to each sync: ten times that of a bad disk."""

OPTION = "heartbeat_ticks"
OPTION_VALUE = 5
"""The option that the second rolling restart changes, and its new value."""

MAX_WRITE_GAP_S = 10.0
"""The maximum time without a successful write in any phase: enough for several elections on a machine that only runs
three to five nodes and their snapshots."""


@dataclass(frozen=True)
class Phase:
    """One step of the script. ``family`` is its kind of fault, and ``timeout_s`` its time limit before scaling."""

    name: str
    family: str
    timeout_s: float
    execute: Callable[[Maintenance], Awaitable[Facts]]


async def steady_load(maintenance: Maintenance) -> Facts:
    await maintenance.pause()
    return {}


async def grow(maintenance: Maintenance) -> Facts:
    for node in SPARES:
        await maintenance.add(node)
        await maintenance.pause()
    return {"members": await maintenance.members()}


async def shrink(maintenance: Maintenance) -> Facts:
    first, last = SPARES
    await maintenance.remove(first)
    await maintenance.pause()
    await maintenance.operator.transfer(last)  # so that the removed member is the leader
    await maintenance.remove(last)
    await maintenance.pause()
    return {"members": await maintenance.members()}


async def replace_each(maintenance: Maintenance) -> Facts:
    replaced = {}
    for node in INITIAL_MEMBERS:
        replaced[str(node)] = await maintenance.replace(node)
        await maintenance.pause()
    return {"replaced": replaced}


async def rolling_restart(maintenance: Maintenance) -> Facts:
    for node in INITIAL_MEMBERS:
        await maintenance.restart(node)
    await maintenance.pause()
    return {"restarted": len(INITIAL_MEMBERS)}


async def rolling_change(maintenance: Maintenance) -> Facts:
    for node in INITIAL_MEMBERS:
        maintenance.cluster.set_option(node, OPTION, OPTION_VALUE)
        await maintenance.restart(node)
    await maintenance.pause()
    return {OPTION: OPTION_VALUE}


async def disk_fault(state: DiskState, maintenance: Maintenance) -> Facts:
    """Give the leader and then a follower a full or slow disk."""
    nodes = {"leader": await maintenance.leader(), "follower": await maintenance.follower()}
    for node in nodes.values():
        with maintenance.disk(node, state):
            await (maintenance.write_until_disk_full(node) if state.full else maintenance.pause())
        await maintenance.wait_until_healthy()
    return nodes


async def fill(maintenance: Maintenance) -> Facts:
    await maintenance.bulk_writer.fill(maintenance.params.fill_bytes)
    return {"bytes": maintenance.bulk_writer.bytes, "messages": maintenance.bulk_writer.messages}


async def transfer_snapshot(maintenance: Maintenance) -> Facts:
    """Replace a follower. The log has been compacted, so the new node needs a snapshot."""
    return await maintenance.replace(await maintenance.follower())


PHASES: tuple[Phase, ...] = (
    Phase("steady load", "", 60, steady_load),
    Phase("grow from 3 to 5 members", "membership", 180, grow),
    Phase("shrink from 5 to 3 members", "membership", 120, shrink),
    Phase("replace each node with a new one", "membership", 240, replace_each),
    Phase("restart each node in turn", "restart", 180, rolling_restart),
    Phase("change an option of each node in turn", "restart", 180, rolling_change),
    Phase("a full disk", "disk-full", 120, partial(disk_fault, DiskState(full=True))),
    Phase("a slow disk", "disk-slow", 120, partial(disk_fault, DiskState(slow_ms=SLOW_MS))),
    Phase("fill the chats", "", 300, fill),
    Phase("transfer a large snapshot to a new node", "membership", 300, transfer_snapshot),
    Phase("steady load after maintenance", "", 60, steady_load),
)
