"""Tells whether a worker has begun to work since its last start. Until then, a fault on it tests nothing.

A *worker* is any node behind the front, unless its tier only answers others. Many greet their broker long before they
take a job. So a worker has begun only once its traffic spans ``WORKING_S``, and, if the run can see jobs, one of them
was finished. A tier that never calls another may get its jobs from a file, and needs no traffic.

The traffic is not decoded. So heartbeats pass for work if the run sees no jobs, or if another worker finishes them.
"""

import math
import random
from collections.abc import Collection, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import NamedTuple

import trio

from telegraft.harness.faults.activity import WORKING_S, wait_until
from telegraft.harness.faults.family import Target, format_nodes
from telegraft.harness.faults.ledger import Entry, Unreached
from telegraft.harness.faults.tier_links import calling_nodes, worker_nodes

START_S = 20.0
"""The longest wait for a worker. After one in vain, faults do not wait for it again until it has worked."""

CYCLE_S = 2.0
"""The longest random delay after such a wait. It ends just after a job, when a worker may have nothing to lose."""

POLL_S = 0.1


@dataclass
class _Start:
    number: int
    began_s: float
    first_sent_s: float = math.inf
    last_sent_s: float = -math.inf


class _Signs(NamedTuple):
    """What suggests that a node is at work."""

    has_jobs: bool
    has_traffic: bool


class Workers:
    def __init__(self, target: Target) -> None:
        self._target = target
        self._starts: dict[int, _Start] = {}
        self.idle: set[int] = set()
        """The workers that were awaited in vain."""
        self._at_faults: dict[Entry, dict[int, _Signs]] = {}

    async def watch(self) -> None:
        """Follow the nodes' traffic until canceled."""
        links = self._target.cluster.links
        before = links.sent_bytes()
        while self._target.topology.tiers:
            await trio.sleep(POLL_S)
            sent = links.sent_bytes()
            for number in self._target.topology.names:
                start = self._start_of(number)
                is_new = trio.current_time() - start.began_s < POLL_S / 2  # the data may be from the start before
                if sent[number] > before[number] and not is_new:
                    start.last_sent_s = trio.current_time()
                    start.first_sent_s = min(start.first_sent_s, start.last_sent_s)
            before = sent

    def _start_of(self, number: int) -> _Start:
        node = self._target.cluster.nodes[number]
        if number not in self._starts or self._starts[number].number != node.starts or node.state == "down":
            self._starts[number] = _Start(node.starts, trio.current_time())
        return self._starts[number]

    def _signs(self, nodes: Iterable[int]) -> dict[int, _Signs]:
        jobs = self._target.jobs
        signs = {}
        for number in nodes:
            start = self._start_of(number)
            has_jobs = jobs is None or jobs.worked_s > start.began_s
            signs[number] = _Signs(has_jobs, has_traffic=start.last_sent_s - start.first_sent_s >= WORKING_S)
        return signs

    def _not_begun(self, signs: Mapping[int, _Signs]) -> set[int]:
        links = self._target.cluster.links
        workers = worker_nodes(links, self._target.topology) & signs.keys()
        callers = calling_nodes(links, self._target.topology)
        without_jobs = {number for number in workers if not signs[number].has_jobs}
        return without_jobs | {number for number in workers & callers if not signs[number].has_traffic}

    async def wait_for(self, nodes: Collection[int], rng: random.Random) -> None:
        """Wait until the workers among these nodes have begun."""
        target = self._target
        self.idle = self._not_begun(self._signs(self.idle))

        def awaited() -> set[int]:
            running = (number for number in nodes if not target.cluster.nodes[number].crashed)
            return self._not_begun(self._signs(running)) - self.idle

        if not awaited():
            return
        with target.jobs.watching() if target.jobs else nullcontext():
            await wait_until(lambda: not awaited(), target, START_S)
        self.idle |= awaited()
        await trio.sleep(rng.uniform(0, CYCLE_S))

    def note_fault(self, entry: Entry, nodes: Collection[int]) -> None:
        """Take note of a fault that now acts on these nodes. If that is noted twice, work at either time counts."""
        if self._target.topology.tiers:
            earlier = self._at_faults.get(entry, {})
            self._at_faults[entry] = self._signs(nodes) | {n: signs for n, signs in earlier.items() if all(signs)}

    def hit_too_early(self) -> dict[Entry, set[int]]:
        """Return the workers that each fault hit before they had begun.

        Ask at the end of the run, because a worker that starts slowly may not have called anyone before.
        """
        early = {entry: self._not_begun(signs) for entry, signs in self._at_faults.items()}
        return {entry: nodes for entry, nodes in early.items() if nodes}

    def unreached(self) -> dict[Entry, Unreached]:
        """Return those of these faults that hit no other node."""
        causes = {}
        for entry, nodes in self.hit_too_early().items():
            if nodes == self._at_faults[entry].keys():
                workers = format_nodes(tuple(sorted(nodes)), self._target)
                causes[entry] = Unreached(f"{workers} had not begun to work", is_harmless=True)  # it may have no job
        return causes
