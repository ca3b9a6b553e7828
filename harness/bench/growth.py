"""``telegraft bench growth``: fills a temporary cluster, and measures at each size what must not grow with the history.

CPU time is counted from the start of each fill until the nodes are idle again, and summed over all fills so far. It
thus includes snapshots and indexing for search, however rare or late, but not the measurements between the fills.
"""

import math
import os
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from itertools import accumulate, count, product
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgspec
import trio

from telegraft.harness.bench.framework import BenchmarkError, Figure, interleave, timed
from telegraft.harness.bench.load.cluster import (
    FOR_ANY_RELEASE,
    THIS_RELEASE,
    discover,
    fetch,
    run_telegraft,
    running,
    version_of,
)
from telegraft.harness.bench.load.generator import Address
from telegraft.harness.bench.processes import cpu_time_s, disk_bytes, peak_rss_mb, suspended, total_s, wait_until_idle
from telegraft.harness.chat.cluster import Cluster, Node, prepare_direct, prepare_node, url
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.cluster.node import HOST
from telegraft.impl.runtime.config import load_config

FIRST_SIZE, TARGET_SIZE = 100_000, 1_000_000
"""The number of messages that CPU time is compared with, and the one at which another release is compared."""

USERS = 2000
CHATS = 500
CHATS_PER_USER = 5
WORDS = 30_000
TEXTS = 20_000
MENTION_SHARE = 0.03

BATCH = 200
CONNECTIONS = 3
"""Batches in flight: enough to keep a node busy."""

DELETED_TEXTS = 100
PAUSE_S = 0.05

TIMEOUT_S = 900.0
"""How long a request is retried."""

IDLE_S = 0.5
"""How long the nodes must be idle before their background work counts as done."""

LOAD_STEP_S = 0.25
MAX_BASELINE_S = 15.0
"""How long throughput is measured before a comparison of states, and again after it."""

_unused_ids = count(10)


class Plan(NamedTuple):
    """The options of a run. New nodes and restores are measured up to ``copy_limit`` messages."""

    messages: int
    minutes: float
    nodes: int
    copy_limit: int
    baseline: Path | None
    rounds: int
    quick: bool

    @property
    def sizes(self) -> list[int]:
        """The numbers of messages at which to measure: powers of ten, and the last."""
        first = BATCH * 5 if self.quick else FIRST_SIZE
        return [*(size for power in range(9) if (size := first * 10**power) < self.messages), self.messages]


def call(address: Address, method: str, path: str, user: str = "", body: object = None) -> tuple[Any, int]:
    """Send a request until it succeeds. Return the decoded response, and the number of 503s before it. Unlike
    ``Client``, it takes little CPU time from the nodes, and its retries add no random delay to a measurement."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": os.urandom(8).hex()}
    headers |= {"Telegraft-User": user} if user else {}
    deadline_s = time.monotonic() + TIMEOUT_S
    refusals = 0
    while True:
        with closing(HTTPConnection(*address, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, None if body is None else msgspec.json.encode(body), headers)
            response = connection.getresponse()
            status = response.status
            answer = msgspec.json.decode(response.read())
        status = max([status, *(outcome["status"] for outcome in answer.get("outcomes", ()))])
        if status < 300:
            return answer, refusals
        if status not in (429, 503, 504) or time.monotonic() > deadline_s:
            raise BenchmarkError(f"{method} {path} returned {status}: {str(answer)[:300]}")
        refusals += status == 503
        time.sleep(PAUSE_S)


class Population:
    """Users, their chats and the texts that they send. All users are in the first chat, which gets a fifth of the
    messages, and the first user is in all chats."""

    def __init__(self, address: Address, scale: float) -> None:
        """Create this fraction of ``USERS`` and ``CHATS`` through the node at ``address``."""
        self._call = partial(call, address)
        self._random = random = Random(1)
        self.users = [self.new_user(f"user{number}") for number in range(int(USERS * scale))]
        create = partial(self._call, "POST", "/v1/chats", self.users[0])
        self.chats = [create({"name": f"chat {number}"})[0]["chat_id"] for number in range(int(CHATS * scale))]
        self._chats_of = {user: random.sample(self.chats[1:], CHATS_PER_USER) for user in self.users}
        members = [(user, chat) for user in self.users for chat in (self.chats[0], *self._chats_of[user])]
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda member: self.join(*member), members))
        syllables = [*map("".join, product("bdfghklmnprstvz", "aeiou"))]
        self.words = ["".join(random.choices(syllables, k=len(str(rank)) // 2 + 1)) for rank in range(WORDS)]
        self._weights = [*accumulate(1 / rank for rank in range(1, WORDS + 1))]  # Zipf's law
        self._texts = [self._text() for _ in range(int(TEXTS * scale))]
        self._txn_ids = count()
        self.sent = 0

    def _text(self) -> str:
        random = self._random
        mention = f"@user{random.randrange(len(self.users))} " if random.random() < MENTION_SHARE else ""
        words = random.choices(self.words, cum_weights=self._weights, k=67)  # of at least 3 characters with the space
        return (mention + " ".join(words))[: random.randint(20, 200)]

    def new_user(self, name: str) -> str:
        return str(self._call("POST", "/v1/users", "", {"username": name})[0]["user_id"])

    def join(self, user: str, chat: str) -> None:
        self._call("PUT", f"/v1/chats/{chat}/members/me", user)

    def send(self, user: str, chats: Sequence[str]) -> None:
        """Send a batch with one message for each item of ``chats``."""
        items = zip(chats, self._random.choices(self._texts, k=len(chats)), self._txn_ids, strict=False)
        messages = [{"chat_id": chat, "txn_id": f"growth-{number:011}", "text": text} for chat, text, number in items]
        self._call("POST", "/v1/messages", user, {"messages": messages})

    def fill(self, size: int, deadline_s: float) -> None:
        """Send batches until ``size`` messages are sent in all, or, after the first ones, until the deadline."""
        starts = iter(range(self.sent, size, BATCH))

        def work(_: int) -> int:
            sent = 0
            for start in starts:
                user = self._random.choice(self.users)
                number = min(BATCH, size - start)
                own = self._random.choices(self._chats_of[user], k=number - number // 5)
                self.send(user, self.chats[:1] * (number // 5) + own)
                sent += number
                if time.monotonic() > deadline_s:
                    break
            return sent

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            try:
                self.sent += sum(pool.map(work, range(CONNECTIONS)))
            finally:
                deadline_s = 0  # ends the other threads after an error or an interrupt


def measure(plan: Plan, folder: Path, report: Callable[[int, list[Figure]], None]) -> None:
    """Run the benchmark in ``folder``, and pass each size and its figures to ``report``. Raises ``BenchmarkError``,
    ``HTTPException`` and ``OSError``."""
    if plan.baseline:
        version_of(plan.baseline)

    deadline_s = time.monotonic() + plan.minutes * 60
    cluster = prepare_direct(folder, nodes=plan.nodes, name="growth", options={"user_writes_per_s": 0})
    with running(cluster) as nodes:
        leader = nodes[trio.run(discover, [*cluster.client_urls().values()]).leader]
        population = Population(leader.http, 0.02 if plan.quick else 1)
        reader = population.users[0]
        chat = population.chats[0]
        cpu_s = first_us = 0.0

        for size in plan.sizes:
            leaver = population.new_user(f"leaver{size}")
            population.join(leaver, chat)
            population.send(leaver, [chat] * DELETED_TEXTS)

            # The CPU time includes the background work for these messages, such as indexing them.
            cpu_s -= _cpu_s_once_idle(nodes)
            population.fill(size, deadline_s)
            search = partial(call, leader.http, "GET", f"/v1/search?text={population.words[500]}&limit=20", reader)
            search_s, (_, refusals) = timed(search)
            cpu_s += _cpu_s_once_idle(nodes)

            sent = population.sent
            disk = disk_bytes(leader.data_dir)
            cpu_us = cpu_s / sent * 1e6
            ratio = cpu_us / first_us if first_us else math.nan
            first_us = first_us or cpu_us
            figures = [
                Figure("CPU time per message", cpu_us, "µs"),
                Figure("CPU time per message / that at the first size", ratio, "", target=1.2),
                Figure("disk per message", disk / sent, "bytes", detail=f"{disk / 1e6:,.0f} MB with the fixed files"),
                Figure("first search", search_s, "s"),
                Figure("503s before the first search", refusals, "", target=0),
            ]

            read = partial(call, method="GET", path=f"/v1/chats/{chat}/messages?limit=1", user=reader)
            figures += _copy_figures(plan, size, nodes, leader, folder, read)
            delete_s, _ = timed(partial(call, leader.http, "DELETE", "/v1/users/me/messages", leaver))
            figures.append(Figure(f"deleting a user's {DELETED_TEXTS} texts", delete_s * 1000, "ms", target=100))
            figures.append(Figure("peak RSS", max(map(_peak_rss_mb, nodes)), "MB", "below", 300))

            is_last = size == plan.messages or time.monotonic() > deadline_s
            if is_last:  # it adds messages
                figures += _comparison_figures(population, leader, MAX_BASELINE_S * min(sent / TARGET_SIZE, 1))
            report(sent, [figure for figure in figures if not math.isnan(figure.value)])
            if is_last:
                return


def _comparison_figures(population: Population, leader: Node, baseline_s: float) -> list[Figure]:
    """Measure what one full comparison of states costs a saturated cluster, and spread that over its period."""

    def rate_until(is_over: Callable[[], bool]) -> float:
        start_s = time.monotonic()
        before = population.sent
        while population.sent == before or not is_over():
            population.fill(sys.maxsize, time.monotonic() + min(LOAD_STEP_S, baseline_s))
        return (population.sent - before) / (time.monotonic() - start_s)

    def undisturbed_rate() -> float:
        end_s = time.monotonic() + baseline_s
        return rate_until(lambda: time.monotonic() > end_s)

    rate_before = undisturbed_rate()
    with ThreadPoolExecutor(1) as pool:
        comparison = pool.submit(timed, partial(call, leader.http, "POST", "/v1/cluster/comparisons"))
        rate_during = rate_until(comparison.done)
    duration_s, (compared, _) = comparison.result()
    if not set(compared["members"].values()) <= {"confirmed", "alone"}:
        raise BenchmarkError(f"the comparison of states under load did not succeed: {compared}")
    rate = max(rate_before, undisturbed_rate())  # a snapshot may have slowed one of them

    metrics = fetch(leader.http, "GET", "/metrics").decode()
    pause_s = float(re.findall(r"^telegraft_server_state_comparison_interval_seconds\S* (\S+)", metrics, re.M)[0])
    lost_percent = 100 * (1 - rate_during / rate)
    rates = f"{rate_during:,.0f} instead of {rate:,.0f} messages/s"
    return [
        Figure("comparison of states under load", duration_s, "s", detail=f"then a pause of {pause_s:,.0f} s"),
        Figure("throughput lost during it", lost_percent, "%", detail=rates),
        Figure("throughput lost to comparisons", lost_percent * duration_s / (duration_s + pause_s), "%", target=5),
    ]


def _copy_figures(
    plan: Plan, size: int, nodes: Sequence[Node], leader: Node, folder: Path, read: Callable[[Address], object]
) -> list[Figure]:
    """Measure a new node, a backup and a restore. The node comes first, so that the backup's snapshot is no help."""
    figures = []
    if size <= plan.copy_limit:
        seconds, rss_mb = _add_node(THIS_RELEASE, leader, folder, read)
        figures += [Figure("new node", seconds, "s"), Figure("peak RSS of the new node", rss_mb, "MB", "below", 300)]
    backup = folder / "backup"
    seconds = run_telegraft(THIS_RELEASE, "backup", backup, "--cluster", url(leader.http, None))
    figures.append(Figure("backup", seconds, "s", detail=f"a file of {backup.stat().st_size / 1e6:,.1f} MB"))
    if size <= plan.copy_limit:
        with _restored(THIS_RELEASE, backup, read) as (_, seconds):
            figures.append(Figure("restore and first start", seconds, "s"))
    if plan.baseline is not None and size == min(TARGET_SIZE, plan.messages):

        def both(program: tuple[str, ...]) -> tuple[float, float]:
            with _restored(program, backup, read) as (node, restore_s):
                return restore_s, _add_node(program, node, folder, read)[0]

        with suspended(nodes):
            samples = interleave((THIS_RELEASE, (str(plan.baseline.absolute()),)), both, plan.rounds)
        for position, name in enumerate(("restore and first start", "new node of a restored cluster")):
            ours, theirs = (statistics.median(one[position] for one in taken) for taken in samples.values())
            detail = f"{theirs:.1f} s / {ours:.1f} s"
            figures.append(Figure(f"{name}, baseline / this release", theirs / ours, "", "at least", 2, detail))
    backup.unlink()
    return figures


def _add_node(
    program: Sequence[str], leader: Node, folder: Path, read: Callable[[Address], object]
) -> tuple[float, float]:
    """Add a learner and remove it again. Return the seconds until its first linearizable read, and its peak RSS."""
    http, peer = ((HOST, port) for port in free_ports(2))
    node_id = next(_unused_ids)
    cluster = ("--cluster", url(leader.http, None))
    with tempfile.TemporaryDirectory(dir=folder) as home:
        config = {"cluster": load_config(leader.config_path).cluster, **FOR_ANY_RELEASE}
        node = prepare_node(Path(home), node_id, http, peer, config)
        run_telegraft(program, "init", "--join", "--config", node.config_path)
        with running(Cluster({node_id: node}), program):
            seconds = run_telegraft(program, "member", "add", url(http, None), "--learner", *cluster)
            seconds += timed(partial(read, http))[0]
            rss_mb = _peak_rss_mb(node)
            run_telegraft(program, "member", "remove", node_id, *cluster)
    return seconds, rss_mb


@contextmanager
def _restored(program: Sequence[str], backup: Path, read: Callable[[Address], object]) -> Iterator[tuple[Node, float]]:
    """Restore a backup as a cluster of one node. Yield the running node, and the seconds until its first read."""
    with tempfile.TemporaryDirectory(dir=backup.parent) as home:
        cluster = prepare_direct(Path(home), nodes=1, name="restored", options=FOR_ANY_RELEASE)
        start_s = time.perf_counter()
        run_telegraft(program, "restore", backup, "--config", cluster.nodes[1].config_path)
        with running(cluster, program) as (node,):
            read(node.http)
            yield node, time.perf_counter() - start_s


def _cpu_s_once_idle(nodes: Sequence[Node]) -> float:
    """Wait until the nodes have finished their background work, and return the CPU time that they have used, or NaN if
    the system does not report it."""
    return total_s(wait_until_idle(lambda: [*map(cpu_time_s, nodes)], IDLE_S))


def _peak_rss_mb(node: Node) -> float:
    return peak_rss_mb(node) or math.nan
