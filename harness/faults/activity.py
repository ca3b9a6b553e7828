"""Tells from their traffic when restarted nodes are at work again, since only the front tier has a health check."""

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager

import trio

from telegraft.harness.faults.family import Target

ACTIVITY_S = 10.0
"""The longest wait for a sign of work. A node may have nothing to send, so the faults then go on."""

WORKING_S = 2.0
"""A start whose traffic spans this time has done more than greet another tier."""

POLL_S = 0.02


def time_limit(target: Target, seconds: float) -> AbstractContextManager[trio.CancelScope]:
    """Like ``trio.move_on_after``, but the limit grows with the machine's load."""
    node = next(iter(target.cluster.nodes.values()))
    limit: AbstractContextManager[trio.CancelScope] = node.move_on_after(seconds)
    return limit


async def wait_until(condition: Callable[[], object], target: Target, limit_s: float = ACTIVITY_S) -> None:
    """Wait until the condition holds, or for ``limit_s``, which grows with the machine's load."""
    with time_limit(target, limit_s):
        while not condition():  # noqa: ASYNC110 (it polls other processes)
            await trio.sleep(POLL_S)


def have_resumed(restarted: Collection[int], target: Target) -> Callable[[], bool]:
    """Return a test of whether these nodes, and any that have just exited by themselves, send data after this call."""
    cluster = target.cluster
    before = cluster.links.sent_bytes()

    def is_expected(number: int) -> bool:
        node = cluster.nodes[number]
        has_just_exited = node.restart_policy is not None and not node.restart_policy.is_steady
        has_ever_sent = before[number] > 0
        return (number in restarted or has_just_exited) and has_ever_sent and not node.crashed

    def test() -> bool:
        new = cluster.links.sent_bytes() - before
        return all(new[number] and cluster.nodes[number].state == "up" for number in filter(is_expected, cluster.nodes))

    return test
