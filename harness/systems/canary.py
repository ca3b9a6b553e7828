"""Tests whether an adapter's ``set_up`` deletes data: write a canary, call ``set_up``, and read the canary.

These operations have keys of their own and stay out of the history, so a deleted canary is no violation.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from contextlib import aclosing, suppress
from typing import Any

import trio

from harness.run.keyed_workload import MIXES
from harness.run.recorded_calls import PROGRESS_TIMEOUT_S, RETRY_PAUSE_S
from harness.systems.clients import SystemCaller
from harness.systems.system import Site, System
from harness.systems.threads import answer_of
from impl.runtime.supervisor import TimeLimit

OPERATION_TIMEOUT_S = 5.0


async def set_up_keeps_data(system: System, sites: Mapping[int, Site], move_on_after: TimeLimit) -> bool:
    """Whether a canary has survived ``set_up``. False also if it could not be written or read in time."""
    mix = MIXES[system.model]
    canary = "1" if mix.texts else 1
    nodes = itertools.cycle(sites)

    async def attempt(f: str, **request: Any) -> tuple[bool, Any]:
        # On a new connection: an old one may have a cache, or refer to a table that was replaced.
        async with aclosing(SystemCaller(system, sites, lane=0)) as caller:
            done = await caller.call(f, request, node=next(nodes), timeout_s=OPERATION_TIMEOUT_S)
        await trio.sleep(RETRY_PAUSE_S)
        return done.outcome == "ok", done.value.get("reply")

    with move_on_after(PROGRESS_TIMEOUT_S) as writing:
        for number in itertools.count():  # a new key each time: a write that timed out may take effect after set_up
            key = f"canary-{number}"
            succeeded, _ = await attempt(mix.update, key=key, value=canary)
            if succeeded:
                break
    if writing.cancelled_caught:
        return False
    with move_on_after(system.patience_s) as setting_up, suppress(Exception):  # it may refuse to replace the table
        await answer_of(system.set_up, sites)
    if setting_up.cancelled_caught:
        return False
    with move_on_after(PROGRESS_TIMEOUT_S):
        while True:
            succeeded, reply = await attempt(mix.read, key=key)
            if succeeded:
                return reply in (canary, [canary], (canary,), {canary})
    return False
