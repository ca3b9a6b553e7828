"""The script of a day: a list of phases, each with its actions and its time limit.

Every phase is carried out with the means that an operator has: the processes, the configuration files, and the
``telegraft`` command. A phase is over when the cluster is whole again: every member up, following one leader, and not
behind. One that is not over within its bound has failed, and with it the day.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeAlias

from harness.chat.day.cluster import FOUNDERS, SPARES
from harness.chat.day.upkeep import Upkeep
from harness.cluster.disk_control import DiskState

Facts: TypeAlias = dict[str, Any]

SLOW_MS = 100
"""Added to each sync of a slow disk: ten times what a bad one takes."""

OPTION = "heartbeat_ticks"
OPTION_VALUE = 5
"""The option that the second rolling restart changes, and its new value."""

MAX_WRITE_GAP_S = 10.0
"""The longest time without a successful write that is allowed, whatever the operator does: several elections on a
machine that does nothing but run three to five nodes and take their snapshots."""


@dataclass(frozen=True)
class Phase:
    """``family`` is its fault family in the report; ``bound_s`` is its time limit at scale 1."""

    name: str
    family: str
    bound_s: float
    carry_out: Callable[[Upkeep], Awaitable[Facts]]


async def quiet(upkeep: Upkeep) -> Facts:
    await upkeep.pause()
    return {}


async def grow(upkeep: Upkeep) -> Facts:
    for node in SPARES:
        await upkeep.add(node)
        await upkeep.pause()
    return {"members": await upkeep.members()}


async def shrink(upkeep: Upkeep) -> Facts:
    first, last = SPARES
    await upkeep.remove(first)
    await upkeep.pause()
    await upkeep.transfer(last)  # so that the removed member is the leader
    await upkeep.remove(last)
    await upkeep.pause()
    return {"members": await upkeep.members()}


async def replace_each(upkeep: Upkeep) -> Facts:
    replaced = {}
    for node in FOUNDERS:
        replaced[str(node)] = await upkeep.replace(node)
        await upkeep.pause()
    return {"replaced": replaced}


async def rolling_restart(upkeep: Upkeep) -> Facts:
    for node in FOUNDERS:
        await upkeep.restart(node)
    await upkeep.pause()
    return {"restarted": len(FOUNDERS)}


async def rolling_change(upkeep: Upkeep) -> Facts:
    for node in FOUNDERS:
        upkeep.set_option(node, OPTION, OPTION_VALUE)
        await upkeep.restart(node)
    await upkeep.pause()
    return {OPTION: OPTION_VALUE}


async def full_disk(upkeep: Upkeep) -> Facts:
    facts: Facts = {}
    for who, node in (("leader", await upkeep.leader()), ("follower", await upkeep.follower())):
        with upkeep.disk(node, DiskState(full=True)):
            await upkeep.meet_full_disk(node)
        await upkeep.whole()
        facts[who] = node
    return facts


async def slow_disk(upkeep: Upkeep) -> Facts:
    facts: Facts = {}
    for who, node in (("leader", await upkeep.leader()), ("follower", await upkeep.follower())):
        with upkeep.disk(node, DiskState(slow_ms=SLOW_MS)):
            await upkeep.pause()
        await upkeep.whole()
        facts[who] = node
    return facts


async def fill(upkeep: Upkeep) -> Facts:
    await upkeep.fill()
    return {"bytes": upkeep.filling.bytes, "messages": upkeep.filling.messages}


async def transfer_snapshot(upkeep: Upkeep) -> Facts:
    """A fresh node needs the whole state, and the log alone no longer has it."""
    return await upkeep.replace(await upkeep.follower())


PHASES: tuple[Phase, ...] = (
    Phase("nothing in particular", "", 60, quiet),
    Phase("grow from 3 to 5 members", "membership", 180, grow),
    Phase("shrink from 5 to 3 members", "membership", 120, shrink),
    Phase("replace each node by a fresh one", "membership", 240, replace_each),
    Phase("restart each node in turn", "restart", 180, rolling_restart),
    Phase("change an option of each node in turn", "restart", 180, rolling_change),
    Phase("a full disk", "disk-full", 120, full_disk),
    Phase("a slow disk", "disk-slow", 120, slow_disk),
    Phase("fill the chats", "", 300, fill),
    Phase("transfer the whole state to a fresh node", "membership", 300, transfer_snapshot),
    Phase("nothing in particular again", "", 60, quiet),
)
