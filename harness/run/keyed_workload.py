"""The generic workload for keyed objects: registers, key-value stores, sets and queues.

All clients use the same few keys and move on to new ones together, which keeps each key's history short and keeps
readers on the keys that are being written. Sets and queues keep their keys. Every value is written once, so a read
identifies the write that it saw.

Some clients only read, each through one node. Writers leave a partitioned node, but these stay and detect stale reads.
At the end every key is read through each node and every queue is drained, which reveals lost writes.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import trio

from harness.randomness import substream
from harness.recorder import Recorder, Value
from harness.run.params import RunParams
from harness.run.recorded_calls import (
    FINAL_READ_TIMEOUT_S,
    PAUSE_CAP,
    PROGRESS_TIMEOUT_S,
    RETRY_PAUSE_S,
    Caller,
    RecordedCaller,
)
from impl.runtime.supervisor import TimeLimit

KEYS = 4
"""The number of keys in use at a time."""

OPERATIONS_PER_KEY_SET = 40
"""Operations per client before all clients move to new keys."""

RECENT_VALUES = 4
"""The number of its latest values that a client keeps, for compares that should fail."""

PROGRESS_KEY = "progress"

MAX_FAILED_READS = 2
"""The first read through a node may fail only because its connection predates a restart."""

VALUES_PER_CLIENT = 1_000_000
"""Size of each client's range of unique values, enough for more than an hour."""


@dataclass(frozen=True)
class Mix:
    """The operation types that clients use for one data model, with their frequencies and the form of their values."""

    weights: Mapping[str, int]  # percentages, in this order: read, update, optional cas
    string_values: bool = False  # values are strings, initially empty
    accumulates: bool = False  # an object accumulates values, so clients never change keys
    read_removes: bool = False  # a read removes the value, and returns None if the object is empty
    keys: int = KEYS
    mismatch_share: float = 0.0  # the share of compares that expect a value other than the last one seen
    reads_back: bool = False  # a client reads a key after each of its acknowledged updates and compares

    @property
    def read(self) -> str:
        return next(iter(self.weights))

    @property
    def update(self) -> str:
        return list(self.weights)[1]


MIXES: Mapping[str, Mix] = {
    "register": Mix({"read": 50, "write": 50}),
    "cas-register": Mix({"read": 45, "write": 30, "cas": 25}),
    "kv": Mix({"get": 45, "put": 30, "cas": 25}, string_values=True),
    "set": Mix({"read": 5, "add": 95}, accumulates=True),
    "unordered-queue": Mix({"dequeue": 50, "enqueue": 50}, accumulates=True, read_removes=True),
}


@dataclass
class ClientState:
    """A client's state, including the last value that it saw for each key."""

    rng: random.Random
    caller: RecordedCaller
    number: int
    operations: int = 0
    seen: dict[str, Any] = field(default_factory=dict)
    recent: deque[Any] = field(default_factory=lambda: deque(maxlen=RECENT_VALUES))  # its new values, for any key
    error: str = ""  # the error of the last unsuccessful operation


class KeyedWorkload:
    """Runs clients that issue random operations on keys. ``caller_of`` creates the ``Caller`` for a client number."""

    def __init__(
        self,
        params: RunParams,
        recorder: Recorder,
        caller_of: Callable[[int], Caller],
        mix: Mix,
        move_on_after: TimeLimit = trio.move_on_after,
    ) -> None:
        self._params = params
        self._mix = mix
        self.nodes = list(range(1, params.nodes + 1))
        """The nodes through which the final operations go."""
        self.timeout_s = params.operation_timeout_s
        self._move_on_after = move_on_after
        self._lanes = [
            ClientState(
                substream(params.seed, "key-value", lane), RecordedCaller(caller_of(lane), recorder, lane), lane
            )
            for lane in range(params.clients)
        ]
        # One read-only client per node, except for growing objects, which are too expensive to read constantly.
        self._readers = 0 if mix.accumulates else min(params.nodes, params.clients // 2)
        self._keys: set[str] = set()
        self._operations = 0
        self._stopping = False

    async def run(self) -> None:
        """Run all clients until ``stop`` is called and their pending operations finish."""
        async with trio.open_nursery() as nursery:
            for lane in self._lanes:
                nursery.start_soon(self._work, lane)

    def stop(self) -> None:
        self._stopping = True

    async def _work(self, lane: ClientState) -> None:
        mean_s = 1 / self._params.rate_per_client
        next_at = trio.current_time() + lane.rng.uniform(0, mean_s)
        while True:
            await trio.sleep_until(next_at)
            if self._stopping:
                return
            next_at = trio.current_time() + min(lane.rng.expovariate(1 / mean_s), PAUSE_CAP * mean_s)
            await self._act(lane)

    async def _act(self, lane: ClientState) -> bool:
        """Execute a client's next random operation and return whether it succeeded."""
        period = 0 if self._mix.accumulates else self._operations // (OPERATIONS_PER_KEY_SET * len(self._lanes))
        key = f"{period}-{lane.rng.randrange(self._mix.keys)}"
        if lane.number < self._readers:
            return await self._call(lane, self._mix.read, key, node=1 + lane.number)
        f = lane.rng.choices(list(self._mix.weights), list(self._mix.weights.values()))[0]
        succeeded = await self._call(lane, f, key)
        if succeeded and self._mix.reads_back and f != self._mix.read:
            await self._call(lane, self._mix.read, key)
        return succeeded

    def _expected(self, lane: ClientState, key: str) -> Any:
        """Return the value for a compare to expect: the last one seen or, for a mismatch, a recent or initial one."""
        initial = "" if self._mix.string_values else None
        seen = lane.seen.get(key, initial)
        if self._mix.mismatch_share and lane.rng.random() < self._mix.mismatch_share:
            return lane.rng.choice([value for value in (initial, *lane.recent) if value != seen] or [seen])
        return seen

    async def _call(self, lane: ClientState, f: str, key: str, node: int | None = None) -> bool:
        """Execute one operation and return whether it succeeded."""
        lane.operations += 1
        self._operations += 1
        self._keys.add(key)
        old = self._expected(lane, key) if f == "cas" else None
        if f == "cas" and old is None:  # nothing to compare with yet
            f = self._mix.update
        new: Any = lane.number * VALUES_PER_CLIENT + lane.operations
        if self._mix.string_values:
            new = f"{lane.number}-{lane.operations}"
        request: Value = {"key": key}
        if f != self._mix.read:
            request["value"] = [old, new] if f == "cas" else new
            lane.recent.append(new)
        done = await lane.caller.call(f, request, node=node, timeout_s=self.timeout_s)
        if done.outcome != "ok":
            lane.error = str(done.value.get("detail", ""))
            return False
        if f == self._mix.read:
            lane.seen[key] = done.value["reply"]
        elif f == self._mix.update or done.value["reply"] is True:
            lane.seen[key] = new
        return True

    # --- after the faults ---

    async def run_one_client(self, actions: int) -> None:
        """Make one writing client execute this many random operations without pauses, or until one is unsuccessful."""
        for _ in range(actions):
            if not await self._act(self._lanes[-1]):
                return

    async def wait_for_progress(self) -> str:
        """Retry until a write and a read succeed through each node. Return "", or an error message on timeout."""
        kinds = (self._mix.update, self._mix.read)
        missing = [(f, node) for node in self.nodes for f in kinds]
        with self._move_on_after(PROGRESS_TIMEOUT_S):
            while missing:
                f, node = missing[0]
                if await self._call(self._lanes[0], f, PROGRESS_KEY, node):
                    del missing[0]
                else:
                    await trio.sleep(RETRY_PAUSE_S)
        if not missing:
            return ""
        f, node = missing[0]
        after = " after all faults healed" if self._params.faults else ""
        error = f": {self._lanes[0].error}" if self._lanes[0].error else ""
        return f"no {f} through node {node} succeeded within {PROGRESS_TIMEOUT_S:g} s{after}{error}"

    async def read_everything(self) -> str:
        """Read each key through each node. Return an error message, or "" on success."""
        unread = [(key, node) for key in sorted(self._keys) for node in self.nodes]
        with self._move_on_after(FINAL_READ_TIMEOUT_S):
            while unread:
                key, node = unread[-1]
                if not await self._call(self._lanes[0], self._mix.read, key, node):
                    await trio.sleep(RETRY_PAUSE_S)
                elif not self._mix.read_removes or self._lanes[0].seen[key] is None:
                    unread.pop()
        keys = {key for key, _ in unread}
        return f"{len(keys)} keys could not be read through every node at the end" if keys else ""

    async def read_remaining_keys(self) -> None:
        """Try to read every key through each node of a cluster that failed to recover, to reveal lost writes.

        Nothing is retried, and a node is skipped after ``MAX_FAILED_READS`` consecutive failures.
        """
        lane = self._lanes[0]
        with self._move_on_after(FINAL_READ_TIMEOUT_S):
            for node in self.nodes:
                unread, failures = sorted(self._keys - {PROGRESS_KEY}), 0
                while unread and failures < MAX_FAILED_READS:
                    succeeded = await self._call(lane, self._mix.read, unread[-1], node)
                    failures = 0 if succeeded else failures + 1
                    if not succeeded or not self._mix.read_removes or lane.seen[unread[-1]] is None:
                        unread.pop()
