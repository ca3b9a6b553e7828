"""Starts all members of a cluster on the files that a crash has left, and finds out which of them is broken.

A member may need its peers: some exit if they find no majority, and none serves without one. So a member is blamed
only if it fails again when it is restarted while its peers serve. ``telegraft.harness.crash_images.recovery.rejoining``
has that rule for a member that stays up.

The peers cannot serve without a majority, or without a leader that is never replaced. A member is then blamed only if
it exits again, after they have had all of ``patience_s`` or if none of them runs. With a supervisor, a member must
keep exiting for ``patience_s``.

A member that has lost an acknowledged update does no harm if one that still has it wins the election. So some members
can be started late, which any cluster must survive.

With a ``digest``, the members are compared last. A difference is an error like others, which must outlast the patience.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import trio

from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.digest_calls import End
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.system_check import SystemView
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.log_errors import LINES_SEARCHED
from telegraft.harness.cluster.topology import list_nodes
from telegraft.harness.crash_images.recovery import rejoining
from telegraft.harness.crash_images.recovery.recovery_clients import RecoveryClients
from telegraft.harness.crash_images.recovery.start_nodes import (
    AGREE,
    HEALTH_POLL_S,
    Recovery,
    Symptom,
    not_healthy,
    signature,
)
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System

FIRST_STALL_S = 5.0
FIRST_STALL_SHARE = 0.25
"""A patient attempt examines the cluster after the shorter of these two stalls, then after twice that, and so on."""

RESTART_PAUSE_S = 0.25

BRIEF_DIFFERENCE_S = 2.0
"""How long members may differ without progress before their image needs a patient attempt."""

KEYS_READ = 48
"""Each member reads this many of the keys that were used last, and a sample of as many others."""


@dataclass
class _Attempt:
    """What has happened since the cluster was started."""

    slow_s: float
    is_patient: bool
    exits: dict[int, Symptom] = field(default_factory=dict)  # the first of each member that was started again
    first_exit_s: float = math.inf
    exited_beside_service: set[int] = field(default_factory=set)  # they were started again while their peers served
    examined: set[int] = field(default_factory=set)


class ClusterRecovery(Recovery):
    """Stands in for all nodes of a run."""

    def __init__(
        self,
        run: SystemView,
        system: System,
        check: CheckCommand | None,
        clients: RecoveryClients | None,
        digest: DigestCommand | None = None,
    ) -> None:
        super().__init__(run, system, run.cluster.sites, check, clients)
        self._digest = digest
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
        while symptom := (
            await super().attempt(keys, slow_s=stall_s, errors_s=max(errors_s, stall_s))
            or await self._compare(slow_s, errors_s)
        ):
            if self.has_exited:
                symptom = await self._examine_exits(attempt)
            elif symptom.verb == AGREE:
                return symptom
            elif not symptom.is_certain and attempt.is_patient and stalled_s + stall_s < slow_s:
                symptom = await self._examine_stall(attempt)
                stalled_s += stall_s
                stall_s = min(2 * stall_s, slow_s - stalled_s)
            elif not symptom.node:  # it names only the last of the stalls
                symptom = not_healthy(slow_s)
            if symptom:
                return symptom
        return None

    async def _compare(self, slow_s: float, errors_s: float) -> Symptom | None:
        if self._digest is None:
            return None
        quiet_s = max(errors_s, min(BRIEF_DIFFERENCE_S, slow_s))
        comparison = await self._digest.compare(self.nodes, quiet_s=quiet_s, patience_s=max(slow_s, errors_s))
        if comparison.end is End.EQUAL:
            return None

        for symptom in self._exits().values():  # the files of a member that is down may still give a digest
            return symptom
        if comparison.doubt:
            return Symptom(AGREE, comparison.doubt, is_certain=False)
        sample = comparison.sample
        symptom = Symptom(AGREE, sample.difference, node=sample.outlier or 0, digests=sample.outputs)
        return symptom._replace(sample=sample) if errors_s >= self._system.patience_s else symptom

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
        """Return the symptom of what is broken, or None to start those members again that have exited."""
        attempt.first_exit_s = min(attempt.first_exit_s, trio.current_time())
        again = [attempt.exits[number] for number in self._exits() if number in attempt.exits]
        if not again:
            return await self._prepare_restart(attempt)

        is_known = self._are_known(again)
        if self.is_supervised and not is_known:  # its peers must stay up, since it may wait for a timer of theirs
            if trio.current_time() < attempt.first_exit_s + attempt.slow_s * self._run.time_scale:
                await trio.sleep(RESTART_PAUSE_S)
                return None
            if not attempt.is_patient:
                return again[0]._replace(is_certain=False)

        if is_known or again[0].node in attempt.exited_beside_service:
            return self._blame(again[:1])
        return self._blame(list(attempt.exits.values()))

    async def _prepare_restart(self, attempt: _Attempt) -> Symptom | None:
        """Wait until the other members serve, or have exited too."""
        do_peers_serve = False
        with self.node.move_on_after(attempt.slow_s) as waiting:
            while not self._are_known((exits := self._exits()).values()) and len(exits) < len(self.nodes):
                if do_peers_serve := await self._do_all_serve(self.nodes.keys() - exits.keys()):
                    break
                await trio.sleep(HEALTH_POLL_S)
        exits = self._exits()
        if waiting.cancelled_caught and not attempt.is_patient:
            return next(iter(exits.values()))._replace(is_certain=False)

        for number, symptom in exits.items():
            attempt.exits.setdefault(number, symptom)
            self._first_logs.setdefault(number, self.nodes[number].log_tail(LINES_SEARCHED))
        if do_peers_serve:
            attempt.exited_beside_service.update(exits)
        return None

    def _are_known(self, exits: Iterable[Symptom]) -> bool:
        return all(signature(symptom) in self._recurred for symptom in exits)

    def _blame(self, exits: Sequence[Symptom]) -> Symptom:
        """If their errors differ, some may have exited only for lack of another, so no single member is named."""
        alike: defaultdict[str, list[Symptom]] = defaultdict(list)
        for symptom in exits:
            alike[signature(symptom)].append(symptom)
        if len(alike) == 1:
            self._recurred.update(alike)
            return exits[0]._replace(has_recurred=True)

        errors = []
        for same in sorted(alike.values(), key=len):
            errors.append(f"{list_nodes([symptom.node for symptom in same], {})}: {same[0].error}")
        return Symptom("restart", "; ".join(errors), has_recurred=True)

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
            case "rejoined" if not result.before_restart:
                return None
            case "exits" if self.is_supervised:
                return None
            case "exits":
                return Symptom("restart", result.error, node=number, has_recurred=True)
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
