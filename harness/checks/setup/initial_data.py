"""Finds keys for a built-in workload that have no value yet, since the models assume that a service starts empty.

A service with a fixed data path still has the keys of its last run, so the workload moves to others. If those have a
value too, the service returns one for any key. These reads stay out of the history.

Refusing such a service instead would hide every real violation until the user has moved the data.
"""

import json
import secrets
from collections.abc import Mapping
from contextlib import aclosing
from functools import partial
from typing import Any, NamedTuple, cast

import trio

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import quoted
from telegraft.harness.checks.setup.read_values import classify
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.params.shape import KeyPool, Shape
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.system import Site, System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Excuse
from telegraft.harness.workloads.built_in_workloads import ListAppend, Mix
from telegraft.harness.workloads.keyed_workload import control_pool, progress_key

GENERATIONS_PER_RUN = 1_000_000

RANGES = 2000
"""The ranges of generations that a run chooses from. Their numbers fit 32 bits, for adapters that parse keys."""

NEW_KEY_ATTEMPTS = 2
"""An earlier run may have chosen the same range."""

USUAL_KEYS = "keys"
"""What a run claims, so that one that starts at the same time uses other keys."""


class Entry(NamedTuple):
    """A key and its value."""

    key: str
    value: Any


class InitialData(NamedTuple):
    first_generation: int = 0  # of the keys that the workload is to use
    old: Entry | None = None  # in the usual keys
    default: Entry | None = None  # in keys that nobody can have written


class KeyReader:
    """Reads the first keys of a system's workload, which is built in."""

    def __init__(self, system: System, sites: Mapping[int, Site], shape: Shape, timeout_s: float) -> None:
        self._system = system
        self._sites = sites
        self._shape = shape
        self._timeout_s = timeout_s

        workload = system.workload()
        self.workload = None if "initial" in workload.check_options else cast("Mix | ListAppend", workload)
        """None if the initial values are the user's."""

    async def first_value(self, first_generation: int, *, with_others: bool = True) -> Entry | None:
        """Read through each node. One whose read fails twice is skipped, as the run will report that."""
        workload = self.workload
        assert workload is not None
        pool = KeyPool(self._shape, first_generation)
        keys = pool.first_keys(workload.keys)
        if with_others:  # an earlier run may have ended with its control
            keys += [progress_key(pool), *control_pool(pool).first_keys(workload.keys)]
        found: dict[int, Entry] = {}

        async def read_through(node: int) -> None:
            async with aclosing(SystemCaller(self._system, self._sites, lane=0, reads=workload.reads)) as caller:
                for key in keys:
                    request = workload.read_request(key)
                    read = partial(caller.call, request.f, request.recorded, node=node, timeout_s=self._timeout_s)
                    done = await read()
                    if done.outcome != "ok":  # a single error must not hide old data
                        done = await read()
                    if done.outcome != "ok":
                        return
                    if (value := _content(workload, done.value["reply"])) is not None:
                        found[node] = Entry(key, value)
                        return

        async with trio.open_nursery() as nursery:
            for node in self._sites:
                nursery.start_soon(read_through, node)
        return found[min(found)] if found else None

    async def has_lost_first_keys(self, first_generation: int) -> bool:
        """After the workload, return whether none of its first keys has a value. A queue is empty anyway."""
        if self.workload is None or self.workload.read_removes:
            return False
        return await self.first_value(first_generation, with_others=False) is None


async def examine(reader: KeyReader, *, may_have_data: bool) -> InitialData:
    """Choose the workload's keys. ``may_have_data`` avoids the usual ones even if the first of them are empty."""
    if reader.workload is None:
        return InitialData()

    old = await reader.first_value(0)
    if old is None and not may_have_data:
        return InitialData()

    for _ in range(NEW_KEY_ATTEMPTS):
        # Not from the seed: the earlier run, or one that is running now, may have the same.
        first_generation = (1 + secrets.randbelow(RANGES)) * GENERATIONS_PER_RUN
        found = await reader.first_value(first_generation)
        if found is None:
            return InitialData(first_generation, old)
    return InitialData(first_generation, default=found)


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


class EmptyKeys(SystemCheck):
    def __init__(self, run: SystemView, system: System, files: DataFiles) -> None:
        super().__init__(run, system)
        self._files = files
        self._is_register = self.params.model_name in ("register", "cas-register")
        self._found = InitialData()

    @property
    def first_generation(self) -> int:
        """That of the keys which the workload is to use."""
        return self._found.first_generation

    @property
    def initial(self) -> str | None:
        """The value of a new register in JSON, if it has one. With that, the checker finds only other violations."""
        default = self._found.default
        return json.dumps(default.value, default=str) if default and self._is_register else None

    def _reader(self) -> KeyReader:
        timeout_s = self.params.operation_timeout_s * self.run.time_scale
        return KeyReader(self.system, self.cluster.sites, self.params.shape, timeout_s)

    async def before_workload(self) -> None:
        may_have_data = self._files.other_runs.claim(USUAL_KEYS) or self._files.had_outside_files
        self._found = await examine(self._reader(), may_have_data=may_have_data)

    async def have_lost_values(self) -> bool:
        return await self._reader().has_lost_first_keys(self.first_generation)

    def judge(self, history: HistoryCheck) -> Found:
        if old := self._found.old:
            yield warnings.OldData(key=old.key, value=quoted(old.value), detail=self._files.advice)
        if default := self._found.default:
            doubt = doubts.NewKeyHasValue(key=default.key, value=quoted(default.value))
            yield doubt
            if history.verdict == "invalid" and (not self._is_register or self._misses_all_writes()):
                yield Excuse(doubt)

    def _misses_all_writes(self) -> bool:
        workload = self.system.workload()
        return isinstance(workload, Mix) and classify(self.run.folder.history, workload).miss_all_writes
