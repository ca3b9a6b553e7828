"""Benchmarks failover: how long a three-node cluster is without a leader after ``kill -9`` of the leader.

Each trial kills the leader, restarts it, and pauses for a random time so that kills do not align with heartbeats. Two
times are measured from the kill:

- By status: until a survivor reports on ``/v1/status`` that it leads a later term.
- By client: until a default client that writes continuously gets a response. Only a write that began or was retried
  after the kill counts. This is the outage that users see; it includes finding the leader and the term's first commit.
"""

import math
import statistics
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random

import httpx2
import trio

from telegraft.harness.bench.framework import BenchmarkError, Figure, Log
from telegraft.harness.chat.cluster import Cluster, prepare_direct
from telegraft.impl.chat.commands import Send
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.client.http.connections import open_http, status_of
from telegraft.impl.runtime.config import NodeConfig

NODES = 3

TRIALS = 50
QUICK_TRIALS = 5

TARGET_TIMEOUTS = 3
"""The worst failover must take fewer election timeouts than this."""

POLL_S = 0.01
"""The polling interval for a node's status: one tick."""

STATUS_TIMEOUT_S = 0.3

WRITE_PAUSE_S = 0.01

TIMEOUT_S = 30.0
"""How long to wait for a new leader or a healthy cluster: far more than the target."""

LAG_ENTRIES = 100
"""How far a follower of a healthy cluster may lag, given that the writer never stops."""

PAUSE_S = (0.3, 0.6)
"""Range of the pause between trials: longer than an election timeout, so that the new term is stable."""


def election_timeout_ms() -> int:
    """Return the longest election timeout of the default configuration."""
    defaults = {name: field.default for name, field in NodeConfig.model_fields.items()}
    return (2 * int(defaults["election_ticks"]) - 1) * int(defaults["tick_ms"])


async def measure_failovers(directory: Path, trials: int, log: Log) -> list[tuple[float, float]]:
    """Start a cluster and kill its leader ``trials`` times. Raises ``BenchmarkError`` or ``NodeFailed``.

    Return the outage of each trial in milliseconds, by status and by client."""
    cluster = prepare_direct(directory, nodes=NODES, name="bench")
    rng = Random(1)
    outages = []

    try:
        await cluster.start()
        async with (
            Client(cluster.client_urls()) as client,
            open_http(STATUS_TIMEOUT_S) as http,
            trio.open_nursery() as nursery,
        ):
            watch = LeaderWatch(cluster, http)
            user_id = (await client.create_user("bench")).user_id
            chat_id = (await client.as_user(user_id).create_chat("bench")).chat_id
            writer = _Writer()
            nursery.start_soon(writer.run, client, user_id, chat_id)

            for trial in range(1, trials + 1):
                leader, term = await watch.wait_until_healthy()
                await trio.sleep(rng.uniform(*PAUSE_S))
                killed_at = trio.current_time()
                await cluster.nodes[leader].kill()
                writer.leader_killed(killed_at)

                with trio.move_on_after(TIMEOUT_S) as scope:
                    leader_at = await watch.leader_after(term)
                    replied_at = await writer.replied_at.receive()
                if scope.cancelled_caught:
                    raise BenchmarkError(f"no new leader within {TIMEOUT_S:g} s after kill -9 of node {leader}")

                by_status_ms = (leader_at - killed_at) * 1000
                by_client_ms = (replied_at - killed_at) * 1000
                outages.append((by_status_ms, by_client_ms))
                log(f"trial {trial}: new leader after {by_status_ms:.0f} ms, first write after {by_client_ms:.0f} ms")
                await cluster.start([leader])
            nursery.cancel_scope.cancel()
    finally:
        await cluster.stop()
        cluster.kill_now()
    return outages


@dataclass(frozen=True)
class LeaderWatch:
    """Polls the nodes' status to find out which one is the leader."""

    cluster: Cluster
    http: httpx2.AsyncClient
    timeout_s: float = TIMEOUT_S

    async def wait_until_healthy(self, without: Collection[int] = ()) -> tuple[int, int]:
        """Wait until all nodes except ``without`` have caught up with one leader. Return its id and term."""
        urls = [self.cluster.direct_url(node) for node in self.cluster.node_ids if node not in without]
        with trio.move_on_after(self.timeout_s):
            while True:
                statuses = [await status_of(self.http, url) for url in urls]
                responding = [status for status in statuses if status is not None]
                leaders = [status for status in responding if status.role == "leader"]
                if len(responding) == len(statuses) and len(leaders) == 1:
                    (leader,) = leaders
                    if all(status.term == leader.term for status in responding) and all(
                        status.applied_index >= leader.commit_index - LAG_ENTRIES for status in responding
                    ):
                        return leader.node_id, leader.term
                await trio.sleep(POLL_S)
        raise BenchmarkError(f"the cluster did not recover within {self.timeout_s:g} s")

    async def leader_after(self, term: int) -> float:
        """Return the trio time at which a node is first seen to lead a term after ``term``."""
        seen_at: list[float] = []

        async def poll(node: int) -> None:
            while not seen_at:
                status = await status_of(self.http, self.cluster.direct_url(node))
                if status is not None and status.role == "leader" and status.term > term:
                    seen_at.append(trio.current_time())
                await trio.sleep(POLL_S)

        async with trio.open_nursery() as nursery:
            for node, process in self.cluster.nodes.items():
                if process.state == "up":
                    nursery.start_soon(poll, node)
        return seen_at[0]


class _Writer:
    """A client that sends messages continuously and reports its first response after the leader is killed."""

    def __init__(self) -> None:
        self._killed_at = math.inf
        self._put, self.replied_at = trio.open_memory_channel[float](1)

    def leader_killed(self, instant: float) -> None:
        """Note when the leader was killed. The channel ``replied_at`` then gets the trio time of the next response."""
        self._killed_at = instant

    async def run(self, client: Client, user_id: int, chat_id: int) -> None:
        for number in count(1):
            began = trio.current_time()
            command = Send(user_id, chat_id, f"t{number}", f"message {number}")
            try:
                answer = await client.call(command)
            except NotDone, OutcomeUnknown:
                continue
            now = trio.current_time()
            if now > self._killed_at and (began > self._killed_at or answer.attempts > 1):
                self._killed_at = math.inf
                self._put.send_nowait(now)
            await trio.sleep(WRITE_PAUSE_S)


def figures(directory: Path, trials: int, *, log: Log) -> Iterator[Figure]:
    """Measure the median and worst failover times. Raises ``BenchmarkError`` or ``NodeFailed``."""
    timeout_ms = election_timeout_ms()
    by_status_ms, by_client_ms = zip(*trio.run(measure_failovers, directory, trials, log), strict=True)
    for where, values, how in (
        ("on /v1/status", by_status_ms, "until a survivor reports that it leads"),
        ("for a client", by_client_ms, "until a write succeeds again"),
    ):
        yield Figure(f"failover {where}, median", statistics.median(values), "ms", detail=f"{how}; {trials} trials")
        detail = f"target: {TARGET_TIMEOUTS} election timeouts of {timeout_ms} ms"
        yield Figure(f"failover {where}, worst", max(values), "ms", "below", TARGET_TIMEOUTS * timeout_ms, detail)
