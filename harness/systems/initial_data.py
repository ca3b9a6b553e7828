"""Finds keys for a built-in workload that have no value yet, since the models assume that a service starts empty.

A service with a fixed data path still has the keys of its last run, so the workload moves to others. If those have a
value too, the service returns one for any key. These reads stay out of the history.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping
from contextlib import aclosing
from typing import Any, NamedTuple

import trio

from harness.run.built_in_workloads import ListAppend, Mix
from harness.run.keyed_workload import progress_key
from harness.run.workload import Workload
from harness.shape import KeyPool, Shape
from harness.systems.adapter_calls import SystemCaller
from harness.systems.system import Site, System
from linearizability.report.formatting import shortened

GENERATIONS_PER_RUN = 1_000_000

RANGES = 2000
"""The ranges of generations that a run chooses from. Their numbers fit 32 bits, for adapters that parse keys."""

NEW_KEY_ATTEMPTS = 2
"""An earlier run may have chosen the same range."""

VALUE_CHARS = 60


class Found(NamedTuple):
    """A value that a key had before the workload."""

    key: str
    value: Any

    @property
    def text(self) -> str:
        return shortened(json.dumps(self.value, default=str), VALUE_CHARS)


class InitialData(NamedTuple):
    first_generation: int = 0  # of the keys that the workload is to use
    old: Found | None = None  # in the usual keys
    default: Found | None = None  # in keys that nobody can have written


async def examine(
    system: System, sites: Mapping[int, Site], shape: Shape, timeout_s: float, *, may_have_data: bool
) -> InitialData:
    """Choose the workload's keys. ``may_have_data`` avoids the usual ones even if the first of them are empty."""
    workload = system.workload()
    if type(workload) not in (Mix, ListAppend) or "initial" in workload.check_options:
        return InitialData()  # the keys and their initial values are the user's

    old = await _first_value(system, workload, sites, KeyPool(shape), timeout_s)
    if old is None and not may_have_data:
        return InitialData()

    for _ in range(NEW_KEY_ATTEMPTS):
        # Not from the seed: the earlier run, or one that is running now, may have the same.
        first_generation = (1 + secrets.randbelow(RANGES)) * GENERATIONS_PER_RUN
        found = await _first_value(system, workload, sites, KeyPool(shape, first_generation), timeout_s)
        if found is None:
            return InitialData(first_generation, old)
    return InitialData(first_generation, default=found)


async def _first_value(
    system: System, workload: Workload, sites: Mapping[int, Site], pool: KeyPool, timeout_s: float
) -> Found | None:
    """Read a pool's first keys through each node. A node whose read fails is skipped, as the run will report that."""
    assert isinstance(workload, Mix | ListAppend)
    keys = [*pool.first_keys(workload.keys), progress_key(pool)]
    found: dict[int, Found] = {}

    async def read_through(node: int) -> None:
        async with aclosing(SystemCaller(system, sites, lane=0, reads=workload.reads)) as caller:
            for key in keys:
                request = workload.read_request(key)
                done = await caller.call(request.f, request.recorded, node=node, timeout_s=timeout_s)
                if done.outcome != "ok":
                    return
                if (value := _content(workload, done.value["reply"])) is not None:
                    found[node] = Found(key, value)
                    return

    async with trio.open_nursery() as nursery:
        for node in sites:
            nursery.start_soon(read_through, node)
    return found[min(found)] if found else None


def _content(workload: Mix | ListAppend, reply: Any) -> Any:
    """Return what a read has found, or None if that is nothing. A malformed reply is left to the checker."""
    match workload, reply:
        case ListAppend(), [[_, _, [_, *_] as elements]]:
            return elements
        case ListAppend(), _:
            return None
        case Mix(increments=True), int() | float():
            return reply or None
        case Mix(accumulates=True, read_removes=False), list() | tuple() | set() | frozenset():
            return list(reply) or None
        case Mix(accumulates=True, read_removes=False), _:
            return None
        case Mix(string_values=True), "":
            return None
    return reply
