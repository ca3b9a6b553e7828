"""Calls the actions that have only ``run`` while crash images are taken, so that their file calls are places.

An action may also change something with the node's usual calls. So the end of each action is a place of its own. The
next update can hide what an action has left undone. During every other round, the clients therefore rest, and images
are taken while the node saves its state, and afterwards.
"""

import math
import time
from collections import Counter
from dataclasses import dataclass
from itertools import cycle

import trio

from telegraft.harness.checks.system_check import SystemView
from telegraft.harness.cluster.tracer.messages import Take
from telegraft.harness.faults.families.action import CallAction
from telegraft.harness.faults.family import FaultMissed, Target, format_nodes
from telegraft.harness.faults.nemesis import RETRIES
from telegraft.harness.verdict.result_keys import CrashFinding
from telegraft.harness.workloads.recorder import Recorder

PAUSE_S = 1.0
"""Before each call."""

MOMENTS_AT_REST = {"a brief rest after": 0.03, "a rest after": 0.3}
"""The wait before each image. Members that save their state on timers differ at the first, and agree at the second."""

MOMENTS_UNDER_LOAD = {"the end of": 0.0}

MAX_REST_S = 2.0
"""A longer rest would look like an outage to the episodes."""


@dataclass
class _Call:
    action: str
    began_ns: int  # on the clock of the takes
    ended_ns: float = math.inf


class ActionCalls:
    def __init__(self, run: SystemView, recorder: Recorder) -> None:
        self._run = run
        self._recorder = recorder
        self._target: Target | None = None
        families = (run.params.families[name] for name in run.params.actions)
        self._actions = [family for family in families if isinstance(family, CallAction)]
        self._calls: list[_Call] = []
        self._turns: Counter[str] = Counter()
        self._has_begun = trio.Event()
        self._is_ending = trio.Event()
        self._has_ended = trio.Event()
        self._scope = trio.CancelScope()

    async def run(self) -> None:
        """Make calls from ``begin`` until ``finish`` or ``cancel``."""
        with self._scope:
            await self._has_begun.wait()
            for action in cycle(self._actions):
                with trio.move_on_after(PAUSE_S):
                    await self._is_ending.wait()
                    break
                await self._take_turn(action)

            for action in self._actions:  # a short workload may have left one out, or a kill may have hit it
                for _ in range(RETRIES):
                    if not self._run.actions.successes[action.name]:
                        await self._take_turn(action)
        self._has_ended.set()

    def begin(self, target: Target) -> None:
        self._target = target
        self._has_begun.set()

    def cancel(self) -> None:
        self._scope.cancel()

    async def finish(self) -> None:
        """Return once no call is running, and none will follow."""
        self._is_ending.set()
        if self._actions:
            await self._has_ended.wait()

    async def _take_turn(self, action: CallAction) -> None:
        run = self._run
        target = self._target
        assert target is not None
        members = [number for number, node in run.cluster.nodes.items() if node.state == "up"]
        if not members:
            return
        turn = self._turns[action.name]
        self._turns[action.name] += 1
        member = members[turn % len(members)]
        is_at_rest = turn % 2 == 0

        async with trio.open_nursery() as nursery:
            if is_at_rest:
                nursery.start_soon(_rest, target)
            if await self._call(action, member, target):
                node = run.cluster.nodes[member]
                for moment, wait_s in (MOMENTS_AT_REST if is_at_rest else MOMENTS_UNDER_LOAD).items():
                    await trio.sleep(wait_s)
                    if node.traced_disk and node.state == "up":
                        name = f"{moment} the action {action.name}"
                        await trio.to_thread.run_sync(node.traced_disk.visit_moment, name)
            nursery.cancel_scope.cancel()

    async def _call(self, action: CallAction, member: int, target: Target) -> bool:
        """Record the call as a fault, and return whether it has succeeded."""
        recorder = self._recorder
        description = f"{action.name} on {format_nodes((member,), target)}"
        value = {"kind": "one", "nodes": [member], "description": description}
        entry = recorder.ledger.start(action.name, description)
        recorder.nemesis(action.name, {"phase": "start", **value})
        call = _Call(action.name, time.monotonic_ns())
        self._calls.append(call)
        try:
            await action.call(member, target)
            entry.took_effect = True
        except FaultMissed as reason:
            value["description"] = f"{description} (missed: {reason})"
        finally:
            call.ended_ns = time.monotonic_ns()
            recorder.nemesis(action.name, {"phase": "end", **value})
            recorder.ledger.healed(entry)
        return entry.took_effect

    def named_in(self, finding: CrashFinding, take: Take) -> CrashFinding:
        """Add the last action that had begun when the finding's image was taken."""
        if earlier := [call for call in self._calls if call.began_ns <= take.at_ns]:
            finding.action = earlier[-1].action
            finding.is_during_action = take.at_ns <= earlier[-1].ended_ns
        return finding


async def _rest(target: Target) -> None:
    with target.resting():
        await trio.sleep(MAX_REST_S)
