"""Waits until the members of a cluster have caught up, so that one of them may lose its data, or all restart.

They count as caught up once the cluster is healthy, each has served a client, and the clients have rested for a moment.
A member that forwards requests serves without the data, so their digests must then be equal too, if they have any.
Without one, ``ActionLog.without_copy`` confines the loss of files to a minority.
"""

from collections import Counter
from typing import Protocol

import trio

from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.episodes import becomes_healthy
from telegraft.harness.faults.family import Target

DRAIN_S = 1.0
"""How long the clients rest, so that their last updates reach every member."""

FLAWLESS_S = 5.0
"""A member may have no client. It is not waited for once no operation has failed for this long."""


class Operations(Protocol):
    replies_by_node: Counter[int]
    pinned_calls: Counter[int]
    pinned_replies: Counter[int]

    @property
    def operations_succeeded(self) -> int: ...

    @property
    def operations_completed(self) -> int: ...


async def drain(target: Target) -> None:
    """The clients must be resting."""
    await wait_until(lambda: False, target, DRAIN_S)


async def have_caught_up(members: tuple[int, ...], target: Target, operations: Operations) -> bool:
    """Wait until these members have caught up. Return False if they do not."""
    if not await _have_served(members, target, operations):
        return False
    with target.resting():
        await drain(target)
        return await target.wait_until_equal()


async def is_consistent(members: tuple[int, ...], target: Target, operations: Operations) -> bool:
    """Wait until these members have caught up and show all data. Return False if they do not."""
    if not await have_caught_up(members, target, operations):
        return False
    with target.resting():
        return await target.shows_everything()


async def _have_served(members: tuple[int, ...], target: Target, operations: Operations) -> bool:
    """Wait until the cluster is healthy and each of these members has served a client. Return False if it does not."""
    if not await becomes_healthy(target):
        return False

    nodes = target.cluster.nodes
    before = operations.replies_by_node.copy()
    failures = -1
    failed_s = 0.0

    def are_serving() -> bool:
        nonlocal failures, failed_s
        if (latest := operations.operations_completed - operations.operations_succeeded) != failures:
            failures = latest
            failed_s = trio.current_time()
        expected = [number for number in members if not nodes[number].may_exit]  # damage may keep the others down
        if any(nodes[number].state != "up" for number in expected):
            return False
        have_replied = all(operations.replies_by_node[number] > before[number] for number in expected)
        return have_replied or trio.current_time() - failed_s >= FLAWLESS_S

    def has_member_crashed() -> bool:
        return any(nodes[number].crashed and not nodes[number].may_exit for number in members)

    await wait_until(lambda: are_serving() or has_member_crashed(), target, target.patience_s + FLAWLESS_S)
    return are_serving()
