"""Continues a kill with a chain of faults, in which each step chooses the victim of the next.

1. The killed node restarts and catches up. Its links are slowed a little, so that this takes long enough to be hit.
2. It is killed again once a peer has sent it enough. The peer that has sent the most is its *source*.
3. The source is killed, paused or cut off, and the node restarts with whatever it has copied.

A node that takes half a copy for a whole one now serves it, or wins an election with it. A peer that is up to date can
hide that, so some chains keep all but a bare majority away during the first two steps. The cluster then depends on what
the node acknowledges.

No step loses unsynced writes. A correct system may be unavailable, and a restarted node may exit for want of its
peers, if it starts once they are back. Each step is a fault of an ordinary family. The schedule stops meanwhile.
"""

import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from dataclasses import replace
from itertools import count
from typing import get_args

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.network.proxy import delayed
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.faults.families.kill import GRACE_S, restart
from telegraft.harness.faults.family import Chain, ChainFault, Fault, FaultMissed, FaultPlan, Target, group_sizes
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.message import Text, as_message, joined, prefixed

STEP = "chain"
"""The name under which a history records the steps."""

POLL_S = 0.005

LINK_DELAY_S = 0.02

CONTACT_S = 10.0
"""How long the restarted node has to receive anything. Without that it has no source, and the chain ends."""

COPY_S = 3.0
"""How long it then has to receive ``Chain.after_bytes``. It may have missed less than that."""

RETURN_S = 10.0
"""How long the other nodes have to become ready without the source."""

ABSENCE_DURATIONS = 1.5
"""How long the source then stays away, in units of the kill's duration: time for a recovery and an election."""

AFTER_BYTES = (2048, 4096, 8192)
"""More than a greeting, which every peer sends."""

AFTER_BYTES_IN_BARE_MAJORITY = (1, 512, 2048)

MAX_SKIP = 3
CALL_WAIT_MS = 1000


def draw_chain(rng: random.Random, families: Collection[str], *, is_aimed: bool) -> Chain:
    """Return a chain that uses only these families. If the run aims kills, half of its chains aim theirs."""
    source = rng.choice([name for name in get_args(ChainFault) if name in families])
    bare_majority = rng.choice((False, True))
    after_bytes = rng.choice(AFTER_BYTES_IN_BARE_MAJORITY if bare_majority else AFTER_BYTES)
    point = CrashPoint(rng.choice(("before", "after")), skip=rng.randint(0, MAX_SKIP), wait_ms=CALL_WAIT_MS)
    return Chain(source, after_bytes, bare_majority, rng.choice((None, point)) if is_aimed else None)


def longest_chain_s(plan: FaultPlan) -> float:
    """Return how long the schedule may stop for the plan's chain."""
    if plan.chain is None:
        return 0.0
    point = plan.chain.crash
    aiming_s = 0.0 if point is None else (point.wait_ms + point.hold_ms) / 1000 + 2 * GRACE_S
    return CONTACT_S + COPY_S + aiming_s + RETURN_S + ABSENCE_DURATIONS * plan.duration_ms / 1000


def received_bytes(links: Links, node: int) -> Counter[int]:
    """Return how much each peer has sent to a node, whichever of the two has opened the connection."""
    received: Counter[int] = Counter()
    for (client, server), link in links.between_nodes():
        if server == node:
            received[client] += link.statistics().forward_bytes
        elif client == node:
            received[server] += link.statistics().backward_bytes
    return received


class ChainRun:
    """Executes the chain of a plan whose ``victim`` is down. Calls ``record(plan, fault, phase)`` for each step."""

    def __init__(
        self, plan: FaultPlan, victim: int, target: Target, record: Callable[[FaultPlan, Fault, str], None]
    ) -> None:
        assert plan.chain is not None
        self._plan = plan
        self._chain = plan.chain
        self._victim = victim
        self._node = target.cluster.nodes[victim]
        self._target = target
        self._peers = [number for number in plan.order if target.cluster.nodes[number].state == "up"]
        self._spare = self._beyond_majority() if plan.chain.bare_majority else ()
        self._record = record
        self._indices = count(-1, -1)  # unlike those of the schedule
        self._active: dict[FaultPlan, Fault] = {}
        self._healed: set[FaultPlan] = set()
        self._excused: list[int] = []
        self._exits: list[Text] = []
        self.problems: list[Text] = []

    async def run(self, time_scale: float) -> Text:
        """Return a note on what happened. Every step is healed, even after a cancellation."""
        # Starts run in the background, because a node may not become ready before its peers are back.
        async with self._restarting_excused(), trio.open_nursery() as starts:
            try:
                note = await self._strike(starts)
                await trio.sleep(ABSENCE_DURATIONS * self._plan.duration_ms / 1000 * time_scale)
            except FaultMissed as reason:
                note = f"its chain ended early: {reason}"
            finally:
                for step in list(self._active):
                    starts.start_soon(self._heal, step)
        return joined(note, *self._exits, separator="; ")

    async def _strike(self, starts: trio.Nursery) -> str:
        victim = self._victim
        label = self._node.label
        if self._spare:
            self._excuse_exits()
            await self._start(self._step(self._chain.source, self._spare), f", so that a majority needs {label}")
        peers = set(self._peers).difference(self._spare)

        links = self._target.cluster.links
        before = received_bytes(links, victim)

        def copied() -> Counter[int]:
            new = received_bytes(links, victim) - before
            return Counter({peer: size for peer, size in new.items() if peer in peers})

        with self._slowed_links():
            starts.start_soon(restart, (victim,), self._target)
            await self._wait_for_copy(copied)
            await self._kill_victim()

        [(source, size)] = copied().most_common(1)
        earlier = list(self._active)
        self._excuse_exits()
        fault = await self._start(self._step(self._chain.source, (source,)), f", after {label} copied from it")
        for step in earlier:
            starts.start_soon(self._heal, step)
        with self._node.move_on_after(RETURN_S):
            while not self._healed.issuperset(earlier):  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        source_label = self._target.cluster.nodes[source].label
        return f"then killed again after {size:,} bytes from {source_label}; then {fault.description}"

    def _beyond_majority(self) -> tuple[int, ...]:
        """Return the peers that a majority with the victim and the leader can do without."""
        leader = self._target.leader()
        needed = group_sizes(len(self._plan.order))["majority"] - 1
        return tuple(sorted(self._peers, key=lambda number: number != leader)[needed:])

    async def _wait_for_copy(self, copied: Callable[[], Counter[int]]) -> None:
        with self._node.move_on_after(CONTACT_S):
            while not copied() or self._node.state == "down":  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        if not copied():
            raise FaultMissed("no peer sent anything to the restarted node")

        with self._node.move_on_after(COPY_S):
            while _lead(copied()) < self._chain.after_bytes:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        if self._node.state == "down":
            raise FaultMissed("the restarted node has exited")

    async def _kill_victim(self) -> None:
        hit = (self._victim,)
        moment = ""
        if self._chain.crash is not None:
            aimed = self._step("kill", hit, self._chain.crash)
            moment = await FAMILIES["kill"].wait_for_moment(aimed, hit, self._target)
        await self._start(self._step("kill", hit), f" while it catches up{', ' if moment else ''}{moment}")

    def _step(self, family: str, hit: tuple[int, ...], point: CrashPoint | None = None) -> FaultPlan:
        """Return the plan of a fault on exactly these nodes."""
        return FaultPlan(
            index=next(self._indices),
            start_ms=self._plan.end_ms,
            duration_ms=self._plan.duration_ms,
            family=family,
            kind="halves" if family == "partition" else "some",
            aim="anyone",
            count=len(hit),
            order=hit,
            reset=self._plan.reset,
            crashes=(point or CrashPoint(keeps_power=True),),
        )

    async def _start(self, step: FaultPlan, circumstances: str) -> Fault:
        fault = FAMILIES[step.family].prepare(step, self._target)
        self._active[step] = replace(fault, description=fault.description + circumstances)
        self._record(step, self._active[step], "start")
        await fault.start()
        return fault

    async def _heal(self, step: FaultPlan) -> None:
        if (fault := self._active.pop(step, None)) is None:
            return
        with self._restoring():
            await fault.heal()
        self._healed.add(step)
        self._record(step, fault, "end")

    def _slowed_links(self) -> AbstractContextManager[None]:
        between = self._target.cluster.links.between_nodes(self._target.ports)
        return delayed((link for pair, link in between if self._victim in pair), LINK_DELAY_S)

    def _excuse_exits(self) -> None:
        """Let the nodes that restart exit from now on, because a peer is about to go away."""
        nodes = self._target.cluster.nodes
        for number in (self._victim, *self._spare) if self._chain.source == "kill" else (self._victim,):
            if not nodes[number].may_exit:
                nodes[number].may_exit = True
                self._excused.append(number)

    @asynccontextmanager
    async def _restarting_excused(self) -> AsyncIterator[None]:
        """Afterward, note which of those nodes have exited, and start them again."""
        try:
            yield
        finally:
            for number in self._excused:
                node = self._target.cluster.nodes[number]
                node.note_crash()
                node.may_exit = False
                if node.crashed:
                    self._exits.append(prefixed("while a peer was away, ", node.crashed))
            with self._restoring():
                await self._target.cluster.start(self._excused)

    @contextmanager
    def _restoring(self) -> Iterator[None]:
        with trio.CancelScope(shield=True):  # the start of a node has a time limit of its own
            try:
                yield
            except NodeFailed as failure:
                self.problems.append(as_message(failure))


def _lead(sizes: Counter[int]) -> int:
    """Return by how much the largest size exceeds the next."""
    first, second, *_ = sorted([*sizes.values(), 0, 0], reverse=True)
    return first - second
