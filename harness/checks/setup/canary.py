"""Tests whether a method of an adapter deletes data."""

import itertools
import secrets
from collections.abc import Callable, Mapping
from contextlib import aclosing, suppress
from typing import Any, Literal

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.systems.adapter_calls import SystemCaller, call_adapter
from telegraft.harness.systems.system import Site, System
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.recorded_calls import PROGRESS_TIMEOUT_S, RETRY_PAUSE_S, Completion
from telegraft.harness.workloads.workload import Client, Request
from telegraft.impl.runtime.processes.supervisor import TimeLimit

CANARY_KEYS = 2**31

CANARY_READS = 2
"""A single read that misses the test value may only be stale."""


async def data_survives(
    system: System, method: Callable[..., Any], sites: Mapping[int, Site], move_on_after: TimeLimit
) -> Literal["yes", "no", "unknown"]:
    """Write a test value, call a method of the adapter for all nodes, and return whether the value has survived.

    These operations use their own keys and stay out of the history, so a deleted test value is not a violation.
    """
    workload = CheckedWorkload(system.workload())
    timeout_s = 2 * system.operation_timeout_s  # each operation has to connect
    patience_s = max(PROGRESS_TIMEOUT_S, 3 * timeout_s)
    client = Client(substream(0, "canary"), 0)

    async def attempt(request: Request, node: int) -> Completion:
        # On a new connection: an old one may have a cache, or refer to a table that was replaced.
        async with aclosing(SystemCaller(system, sites, lane=0)) as caller:
            done = await caller.call(request.f, request.recorded, node=node, timeout_s=timeout_s)
        await trio.sleep(RETRY_PAUSE_S)
        return done

    async def reply_to(read: Request, node: int) -> Any:
        while (done := await attempt(read, node)).outcome != "ok":
            pass
        return done.reply

    with move_on_after(patience_s) as writing:
        for node in itertools.cycle(sites):
            key = f"canary-{secrets.randbelow(CANARY_KEYS)}"  # an earlier write may still take effect, or have done so
            if (read := workload.read_request(key)) is None:
                return "unknown"
            empty = await attempt(read, node)
            if empty.outcome == "ok" and (await attempt(workload.update_request(client, key), node)).outcome == "ok":
                break
        assert read is not None
        is_stored = workload.read_removes or await reply_to(read, node) != empty.reply
    if writing.cancelled_caught:
        return "unknown"

    with move_on_after(system.patience_s) as calling, suppress(Exception):  # it may refuse to replace the table
        await call_adapter(method, sites)
    if calling.cancelled_caught:
        return "unknown"

    assert read is not None
    with move_on_after(patience_s):
        for _ in range(CANARY_READS):
            if await reply_to(read, node) != empty.reply:
                return "yes"
        return "no" if is_stored else "unknown"
    return "unknown"
