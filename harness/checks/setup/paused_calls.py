"""Decides from the clients' calls whether a node's pauses stop its service.

A pause stops only the first command. If another one holds the port, that is either a gateway in front of the paused
server, or the server itself. The calls that begin during a pause tell them apart: only a running server can acknowledge
an update before the pause ends.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass

import trio

from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value

STOPPING_SHARE = 0.25
"""Calls in this first part of a pause do not count. On a busy machine, some threads run on briefly after SIGSTOP."""


@dataclass
class _Pause:
    began_s: float
    ended_s: float = math.inf
    served_from_s: float = -math.inf  # the latest start of an update that was acknowledged during the pause
    has_stalled_call: bool = False  # a call began during the pause, and did not succeed during it

    @property
    def was_ignored(self) -> bool:
        lasted_s = self.ended_s - self.began_s if self.ended_s < math.inf else 0.0  # the run may end during a pause
        return self.served_from_s >= self.began_s + STOPPING_SHARE * lasted_s


class PausedCalls:
    """Follows the pauses of a run's nodes, and the calls that begin during them."""

    def __init__(self) -> None:
        self._pauses: defaultdict[int, list[_Pause]] = defaultdict(list)
        self._active: dict[int, _Pause] = {}

    def node_changed(self, node: int, state: str) -> None:
        if ended := self._active.pop(node, None):
            ended.ended_s = trio.current_time()
        if state == "paused":
            self._active[node] = _Pause(trio.current_time())
            self._pauses[node].append(self._active[node])

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        """Return a caller that reports its calls here. A gateway may answer the ``reads`` from a cache."""
        return _WatchedCaller(caller, reads, self._active)

    def silenced_nodes(self) -> list[int]:
        """Return the nodes that have left a call waiting during a pause, and have served an update during none."""
        return [
            node
            for node, pauses in self._pauses.items()
            if any(pause.has_stalled_call for pause in pauses) and not any(pause.was_ignored for pause in pauses)
        ]


@dataclass
class _WatchedCaller:
    caller: Caller
    reads: Collection[str]
    active: dict[int, _Pause]

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        if not self.active:
            return await self.caller.call(f, request, node=node, timeout_s=timeout_s)

        began_s = trio.current_time()
        pauses = dict(self.active)
        completion = await self.caller.call(f, request, node=node, timeout_s=timeout_s)

        pause = pauses.get(completion.value.get("node", 0))
        if pause is None:
            return completion
        if completion.outcome != "ok" or pause.ended_s < math.inf:
            pause.has_stalled_call = True
        elif f not in self.reads:
            pause.served_from_s = max(began_s, pause.served_from_s)
        return completion
