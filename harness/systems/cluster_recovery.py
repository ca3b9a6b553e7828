"""Starts all members of a cluster on the files that a crash has left, and finds out which of them is broken.

A member may need its peers: some exit if they find no majority, and none serves without one. So a member is blamed
only if it fails again when it is restarted while its peers serve. ``harness.systems.rejoining`` has that rule for a
member that stays up.

The peers cannot serve without a majority, or without a leader that is never replaced. A member is then blamed only if
it exits again, after they have had all of ``patience_s`` or if none of them runs.

A member that has lost an acknowledged update does no harm if one that still has it wins the election. So some members
can be started late, which any cluster must survive.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import trio

from harness.cluster.fault_interface import NodeFailed
from harness.cluster.log_errors import LINES_SEARCHED
from harness.systems import rejoining
from harness.systems.checks.check import Context
from harness.systems.checks.check_command import CheckCommand
from harness.systems.cluster import SystemCluster
from harness.systems.recovery import HEALTH_POLL_S, Recovery, Symptom, not_healthy, signature
from harness.systems.recovery_clients import RecoveryClients
from harness.systems.service.adapter import DescribedService

FIRST_STALL_S = 5.0
FIRST_STALL_SHARE = 0.25
"""A patient attempt examines the cluster after the shorter of these two stalls, then after twice that, and so on."""

KEYS_READ = 48
"""Each member reads this many of the keys that were used last, and a sample of as many others."""


@dataclass
class _Attempt:
    """What has happened since the cluster was started."""

    slow_s: float
    is_patient: bool
    exits: dict[int, Symptom] = field(default_factory=dict)  # the first of each member that was started again
    examined: set[int] = field(default_factory=set)


class ClusterRecovery(Recovery):
    """Stands in for all nodes of a run."""

    def __init__(
        self, context: Context, cluster: SystemCluster, check: CheckCommand | None, clients: RecoveryClients | None
    ) -> None:
        super().__init__(context, cluster, cluster.sites, check, clients)
        self.has_skipped_keys = False
        self.late_members: Collection[int] = ()
        """Those that start only once the others serve, or have had half of the time for a stall."""
        self._first_logs: dict[int, str] = {}  # of the members that have exited, since a start may do further damage
        self._recurred: set[str] = set()  # the signatures of exits

    def logs(self) -> dict[int, str]:
        return super().logs() | self._first_logs

    def _keys_of(self, node: int, keys: Collection[Any]) -> list[Any]:
        """A long outage leaves thousands of keys in some workloads. The loss of old data shows in any few of them."""
        earlier = list(keys)[:-KEYS_READ]
        stride = max(math.ceil(len(earlier) / KEYS_READ), 1)
        self.has_skipped_keys |= stride > 1
        return [*earlier[(node - 1) % stride :: stride], *list(keys)[-KEYS_READ:]]

    async def attempt(self, keys: Collection[Any], *, slow_s: float, errors_s: float) -> Symptom | None:
        """Errors are normal during an election, so they must last as long as a stall."""
        self._first_logs.clear()
        attempt = _Attempt(slow_s, is_patient=slow_s >= self._system.patience_s)
        if self.late_members and all(node.state == "down" for node in self.nodes.values()):
            await self._start_in_two_steps(slow_s / 2)
            if self.has_exited and (symptom := await self._examine_exits(attempt)):
                return symptom

        stall_s = min(slow_s * FIRST_STALL_SHARE, FIRST_STALL_S) if attempt.is_patient else slow_s
        stalled_s = 0.0
        while symptom := await super().attempt(keys, slow_s=stall_s, errors_s=max(errors_s, stall_s)):
            if self.has_exited:
                symptom = await self._examine_exits(attempt)
            elif not symptom.is_certain and attempt.is_patient and stalled_s + stall_s < slow_s:
                symptom = await self._examine_stall(attempt)
                stalled_s += stall_s
                stall_s = min(2 * stall_s, slow_s - stalled_s)
            elif not symptom.node:  # it names only the last of the stalls
                symptom = not_healthy(slow_s)
            if symptom:
                return symptom
        return None

    async def _start_in_two_steps(self, limit_s: float) -> None:
        """Some systems serve only with all members, so the wait for the early ones may be in vain."""
        early = [number for number in self.nodes if number not in self.late_members]
        with suppress(NodeFailed), self.node.move_on_after(limit_s):
            for number in early:
                await self.nodes[number].start()
            while not await self._do_all_serve(early) and not self._exits().keys() & early:  # noqa: ASYNC110
                await trio.sleep(HEALTH_POLL_S)
        for number in self.late_members:
            with suppress(NodeFailed):  # it is started again, which then shows the error
                await self.nodes[number].start()

    async def _start(self) -> None:
        await super()._start()
        if isinstance(self._system, DescribedService):  # or else each program would start once its member serves
            await self._system.start_clients()

    async def _examine_exits(self, attempt: _Attempt) -> Symptom | None:
        """Return the symptom of a broken member, or None to start those again that have exited."""
        for number in self._exits():
            if first := attempt.exits.get(number):
                self._recurred.add(signature(first))
                return first._replace(has_recurred=not self.is_supervised)

        with self.node.move_on_after(attempt.slow_s) as waiting:
            while not await self._may_restart():  # noqa: ASYNC110
                await trio.sleep(HEALTH_POLL_S)
        exits = self._exits()
        if waiting.cancelled_caught and not attempt.is_patient:
            return next(iter(exits.values()))._replace(is_certain=False)

        for number, symptom in exits.items():
            attempt.exits.setdefault(number, symptom)
            self._first_logs.setdefault(number, self.nodes[number].log_tail(LINES_SEARCHED))
        return None

    async def _may_restart(self) -> bool:
        """Return whether waiting for the peers of the members that have exited could change nothing any more."""
        exits = self._exits()
        running = self.nodes.keys() - exits.keys()
        is_known = all(signature(symptom) in self._recurred for symptom in exits.values())
        return is_known or await self._do_all_serve(running)

    async def _examine_stall(self, attempt: _Attempt) -> Symptom | None:
        """Return the symptom of a member that does not rejoin, or None to go on waiting."""
        serving = await self.serving(self.nodes)
        suspects = sorted(self.nodes.keys() - serving - attempt.examined)
        if not suspects or not self._is_majority(serving):
            return None
        number = suspects[0]
        attempt.examined.add(number)
        member = rejoining.Member(
            self.nodes[number],
            self._sites[number].directory,
            serves=partial(self._do_all_serve, [number]),
            peers_serve=partial(self._do_all_serve, serving),
            answer=lambda: self.answers.get(number, ""),
        )
        with self._standing_in():
            result = await rejoining.examine(member, self._system.patience_s, self._cluster.links)
        match result.outcome:
            case "rejoined" if not result.was_restarted:
                return None
            case "exits":
                return Symptom("restart", result.error, node=number, has_recurred=not self.is_supervised)
            case "stuck":
                error = result.error or self.answers.get(number) or f"it {result.sentence}"
                return Symptom("rejoin", error, node=number, has_recurred=True)
            case _:
                return Symptom("rejoin", f"it {result.sentence}", is_certain=False, node=number)

    @contextmanager
    def _standing_in(self) -> Iterator[None]:
        """Shared proxies tell a member's traffic from a client's by the processes of the cluster's nodes."""
        originals = dict(self._cluster.nodes)
        self._cluster.nodes.update(self.nodes)
        try:
            yield
        finally:
            self._cluster.nodes.update(originals)

    async def _do_all_serve(self, members: Collection[int]) -> bool:
        return len(await self.serving(members)) == len(members)

    def _is_majority(self, members: Collection[int]) -> bool:
        return 2 * len(members) > len(self.nodes)
