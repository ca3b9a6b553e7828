"""Runs an *action*: an administrator's command, which an ``AdapterFault`` names in ``run`` or ``while_down``.

An action addresses one top-level node, its *member*. With only ``run``, it is a *call*, and other faults may hit it.
With ``while_down``, the steps are ``run`` if there is one, a graceful stop, ``while_down`` and a start.

Two calls of one action never overlap, and a call is ended soon after its member was killed.
"""

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import trio

from telegraft.harness.faults.action_log import BrokenCall, Removal
from telegraft.harness.faults.activity import POLL_S
from telegraft.harness.faults.catching_up import drain
from telegraft.harness.faults.families.adapter_fault import AdapterFamily, AdapterFault, killed_afterwards
from telegraft.harness.faults.families.rolling_restart import GRACE_S
from telegraft.harness.faults.family import (
    Family,
    FaultMissed,
    FaultPlan,
    NodeFamily,
    Target,
    Track,
    format_nodes,
    lacking_data,
    victims,
    within_minority,
)

CALLS = Track("actions", window_s=4.0, fault_s=(0.1, 0.1))
"""Calls run beside all other faults, and last as long as their commands."""

ALONE = "alone"
IN_TURN = "in-turn"
AT_ONCE = "at-once"
"""The values of ``FaultPlan.kind`` with ``while_down``. The second runs alone too, and chooses a member that has had
the action least often, and the leader last. The third waits for nothing, so a peer may lag."""

UNDISTURBED = "undisturbed"
"""The ``FaultPlan.kind`` of a call during which no other fault starts."""

REPEATED = "repeated"
"""The ``FaultPlan.kind`` of calls that go on until the faults end."""

AND_AGAIN = ", and then again and again"
"""Follows the description of the first such call."""

AFTER_KILL_S = 5.0
"""How long a call may outlast its member. After a power loss, nothing tells it that its connection is gone."""


def family_of(declared: AdapterFault) -> Family:
    if declared.while_down:
        return DownAction(declared)
    return CallAction(declared) if declared.run else AdapterFamily(declared)


def is_alone(plan: FaultPlan, family: Family) -> bool:
    """Return whether the members must catch up before and after this fault, and no other may be active meanwhile."""
    return isinstance(family, DownAction) and plan.kind != AT_ONCE


class Action(NodeFamily):
    kinds = ("one",)
    is_action = True

    def __init__(self, declared: AdapterFault) -> None:
        self._declared = declared
        self.name = declared.name

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"{self.name} on {format_nodes(hit, target)}"

    async def _call(self, method: str, member: int, target: Target) -> None:
        try:
            if await target.call_adapter(method, member, False) is False:
                raise FaultMissed(f"`{method}` of the adapter returned False")
        except FaultMissed as error:
            target.actions.failures[self.name] = str(error)
            raise


class CallAction(Action):
    track = CALLS
    variants = ("one", UNDISTURBED, REPEATED)

    def longest_start_s(self, plan: FaultPlan) -> float:
        return CALLS.window_s if plan.kind == UNDISTURBED else 0.0  # the nemesis allows for an action's patience

    def choose(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        """If the planned member is not up, another takes its place."""
        planned = super().choose(plan, target)
        running = (number for number in (*planned, *plan.order) if target.cluster.nodes[number].state == "up")
        return (next(running, planned[0]),)

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await self.call(hit[0], target)

    async def call(self, member: int, target: Target) -> None:
        """Raises ``FaultMissed``."""
        log = target.actions
        node = target.cluster.nodes[member]
        if self.name in log.running:
            raise FaultMissed("its previous call was still running")
        if node.state == "down":
            raise FaultMissed("no member was up")

        failure: FaultMissed | None = FaultMissed(f"it had not ended {AFTER_KILL_S:g} s after its member went down")
        began_s = log.now_s()
        log.running.add(self.name)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_after_kill, node, node.starts, nursery.cancel_scope)
                try:
                    await self._call(self._declared.run, member, target)
                    failure = None
                except FaultMissed as error:  # the nursery would wrap it in a group
                    failure = error
                nursery.cancel_scope.cancel()
        finally:
            log.running.remove(self.name)
            if failure:
                log.broken_calls.append(BrokenCall(self.name, member, began_s, log.now_s()))
        if failure:
            raise failure
        log.successes[self.name] += 1

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Do nothing."""


async def _cancel_after_kill(node: Any, starts: int, call: trio.CancelScope) -> None:
    while node.state != "down" and node.starts == starts:  # noqa: ASYNC110
        await trio.sleep(POLL_S)
    await trio.sleep(AFTER_KILL_S)
    call.cancel()


class DownAction(Action):
    kills = True
    exclusive = True
    variants = (ALONE, IN_TURN, AT_ONCE)

    def choose(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        """Prefer a member with damaged files, and keep those that may lack data a minority.

        Only an action that has succeeded, and has never removed a file, goes to any member.
        """
        damaged = tuple(number for number in plan.order if target.cluster.nodes[number].may_exit)
        planned = damaged[:1] or (self._next_in_turn(plan, target) if plan.kind == IN_TURN else victims(plan, target))
        log = target.actions
        if log.successes[self.name] and all(removal.action != self.name for removal in log.removals):
            return planned
        # Fewer than three members have no minority, but one of two can still keep its files.
        return within_minority(planned, plan, target) or (*lacking_data(plan, target), *planned)[:1]

    def _next_in_turn(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        leader = target.leader()
        if plan.aim == "leader":
            return victims(plan, target)
        members = [number for number in plan.order if plan.aim != "follower" or number != leader] or plan.order
        return (min(members, key=lambda number: (target.actions.stops[self.name, number], number == leader)),)

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str | None:
        [member] = hit
        target.actions.stops[self.name, member] += 1
        # The end of the faults must not leave a member half replaced. Each step has a time limit of its own.
        with trio.CancelScope(shield=True):
            removed = await self._execute(plan, member, target)
        return f"files removed: {removed:,}" if removed else None

    async def _execute(self, plan: FaultPlan, member: int, target: Target) -> int:
        """Return the number of files that the action has removed."""
        log = target.actions
        node = target.cluster.nodes[member]
        was_unsettled = member in log.unsettled
        log.unsettled.add(member)  # a command that breaks off may leave it in any state
        await self._take_down(plan, member, target)

        before = _file_states(node.data_files())
        began_s = log.now_s()
        try:
            await self._call(self._declared.while_down, member, target)
        finally:
            if removed := _count_removed(before):
                others = set(lacking_data(plan, target)) - {member}
                log.removals.append(Removal(self.name, member, began_s, len(others)))
                log.without_copy.add(member)
        if _marks(_file_states(node.data_files())) != _marks(before):
            log.changed_files.add(self.name)
        if not removed and not was_unsettled:
            log.unsettled.remove(member)
        log.successes[self.name] += 1
        return removed

    async def _take_down(self, plan: FaultPlan, member: int, target: Target) -> None:
        node = target.cluster.nodes[member]
        if self._declared.run:
            async with killed_afterwards(node):  # a member that is removed from its cluster exits
                await self._call(self._declared.run, member, target)
                await self._stop(plan, node, target)
        else:
            await self._stop(plan, node, target)
            await node.kill()

    async def _stop(self, plan: FaultPlan, node: Any, target: Target) -> None:
        if plan.kind == AT_ONCE:
            await node.shut_down(GRACE_S)
            return
        with target.resting():  # otherwise a majority might need this member for the latest updates
            await drain(target)
            await node.shut_down(GRACE_S)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await target.cluster.start(hit)


def _file_states(paths: Iterable[Path]) -> dict[Path, os.stat_result]:
    states = {}
    for path in paths:
        with suppress(OSError):
            states[path] = path.lstat()
    return {path: state for path, state in states.items() if stat.S_ISREG(state.st_mode)}


def _marks(states: dict[Path, os.stat_result]) -> dict[Path, tuple[int, int, int]]:
    return {path: (state.st_ino, state.st_size, state.st_ctime_ns) for path, state in states.items()}


def _count_removed(before: dict[Path, os.stat_result]) -> int:
    """A file that is shorter, or is another one of the same name, may lack data too."""
    after = _file_states(before)
    return sum(
        path not in after or after[path].st_ino != old.st_ino or after[path].st_size < old.st_size
        for path, old in before.items()
    )
