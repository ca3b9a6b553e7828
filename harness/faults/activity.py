"""Tells from their traffic when restarted nodes are at work again, since only the front tier has a health check."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

from harness.faults.family import Target

ACTIVITY_S = 10.0
"""The longest wait for a sign of work. A node may have nothing to send, so the faults then go on."""

POLL_S = 0.02


async def wait_until(condition: Callable[[], object], target: Target, limit_s: float = ACTIVITY_S) -> None:
    """Wait until the condition holds, or for ``limit_s``, which grows with the machine's load."""
    with next(iter(target.cluster.nodes.values())).move_on_after(limit_s):
        while not condition():  # noqa: ASYNC110 (it polls other processes)
            await trio.sleep(POLL_S)


def have_resumed(restarted: Iterable[int], target: Target) -> Callable[[], bool]:
    """Return a test of whether these nodes have sent anything since this call. Those that never have are left out."""
    links = target.cluster.links
    before = links.sent_bytes()
    expected = [number for number in restarted if before[number]]

    def test() -> bool:
        new = links.sent_bytes() - before
        return all(new[number] or target.cluster.nodes[number].crashed for number in expected)

    return test
