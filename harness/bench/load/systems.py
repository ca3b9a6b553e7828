"""The clusters that loads run on, and the accounting of their resources during a turn."""

import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

import trio
from msgspec.structs import replace

from telegraft.harness.bench.framework import BenchmarkError, run
from telegraft.harness.bench.load.accounts import (
    ACCOUNTS,
    CALL_TIMEOUT_S,
    CONCURRENCY,
    Sessions,
    Setup,
    run_concurrently,
)
from telegraft.harness.bench.load.cluster import (
    Counters,
    Deployment,
    Endpoints,
    deployed,
    discover,
    fetch_counters,
    version_of,
    wait_for_nodes,
)
from telegraft.harness.bench.load.generator import Workload
from telegraft.harness.bench.load.registry import WORKLOADS
from telegraft.harness.bench.load.results import BASELINE, MAIN_SYSTEM, Load
from telegraft.harness.bench.load.workloads import ChatWorkload, new_run_id
from telegraft.harness.bench.processes import cpu_time_s, peak_rss_mb, total_s, wait_until_idle
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, ServiceCaller
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.impl.client.client import Client

IDLE_S = 0.12
"""How long nodes must be idle around a turn: longer than etcd delays a commit of its database."""

_client = partial(Client, timeout_s=CALL_TIMEOUT_S, attempt_timeout_s=CALL_TIMEOUT_S, follow_leader=False)


class System(NamedTuple):
    """A cluster to benchmark."""

    name: str
    endpoints: Callable[[], Endpoints]  # returns its nodes and their current leader
    workloads: Mapping[str, Workload]  # those that it supports, by name
    nodes: Sequence[SupervisedNode] = ()  # in the order of their ids, if the benchmark has started them
    before_run: Callable[[Load, float], None] = lambda load, seconds: None
    flush: Callable[[], None] = lambda: None  # makes the nodes do the work that they have postponed

    def cpu_times_s(self) -> list[float | None]:
        return [cpu_time_s(node) for node in self.nodes]

    def wake(self) -> float | None:
        """Resume the nodes, and let them do the periodic work that has become due. Return its CPU time, if known."""
        if not self.nodes:
            return None
        before = self.cpu_times_s()
        for node in self.nodes:
            node.resume()
        after = wait_until_idle(self.cpu_times_s, IDLE_S)
        return None if None in after else total_s(after) - total_s(before)


def telegraft_system(
    urls: Sequence[str], loads: Sequence[Load], name: str = MAIN_SYSTEM, nodes: Sequence[SupervisedNode] = ()
) -> System:
    """Discover a Telegraft cluster, and create the users and chats that the loads need. Raises ``BenchmarkError``."""

    def find(urls: Sequence[str]) -> Endpoints:
        if nodes:
            return wait_for_nodes(nodes, lambda: trio.run(discover, urls))
        return trio.run(discover, urls)

    endpoints = find(urls)
    chat = _ChatData(endpoints)
    trio.run(chat.prepare, loads)
    return System(
        name,
        partial(find, list(endpoints.urls.values())),
        chat.workloads,
        nodes,
        before_run=lambda load, seconds: trio.run(chat.before_run, load, seconds),
        flush=partial(trio.run, chat.flush),
    )


@contextmanager
def temporary_system(name: str, deployment: Deployment, loads: Sequence[Load]) -> Iterator[System]:
    """Run a new Telegraft cluster, prepared for the loads, until the block ends. Raises ``BenchmarkError``."""
    with deployed(deployment) as cluster:
        yield telegraft_system(list(cluster.client_urls().values()), loads, name, list(cluster.nodes.values()))


def baseline_system(program: Path, deployment: Deployment, loads: Sequence[Load]) -> AbstractContextManager[System]:
    """Do the same with the ``telegraft`` command of another installation."""
    deployment = deployment._replace(program=[str(program.absolute())])
    return temporary_system(baseline_name(program), deployment, loads)


def baseline_name(program: Path) -> str:
    """Name an installation by its version, and by its Python if that is another build. Raises ``BenchmarkError``."""
    name = f"{BASELINE} {version_of(program)}"
    interpreter = program.resolve().with_name("python3")
    if not interpreter.exists():
        return name
    build = run(str(interpreter), [str(interpreter), "-c", "import sys; print(sys.version)"]).stdout.split()
    return name if build == sys.version.split() else f"{name} on Python {build[0]}"


class _ChatData:
    """The users and chats of all workloads on one Telegraft cluster."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._urls = deque(endpoints.urls.values())
        self._sessions = Sessions()
        self.workloads: dict[str, ChatWorkload] = {}

    async def prepare(self, loads: Sequence[Load]) -> None:
        if self._endpoints.needs_sessions:
            async with self._setup() as setup:
                await setup.shared_accounts(ACCOUNTS)
            self._sessions.are_required = True

        async with self._setup() as setup:
            self._searcher = await setup.user()
        for name in dict.fromkeys(load.workload for load in loads):
            workload = self.workloads[name] = WORKLOADS[name](self._endpoints, new_run_id())
            async with self._setup() as setup:
                await workload.prepare(setup, max(load.clients for load in loads if load.workload == name))

    async def before_run(self, load: Load, seconds: float) -> None:
        async with self._setup() as setup:
            await self.workloads[load.workload].before_run(setup, load.clients, seconds)

    async def flush(self) -> None:
        """Search at every node, which must first apply, commit and index all messages."""
        token = self._sessions.tokens.get(self._searcher, "")

        async def search(url: str) -> None:
            async with _client([url]) as client:
                try:
                    await client.in_session(token, self._searcher).search("absent")
                except CLIENT_ERRORS as error:
                    raise BenchmarkError(f"{url} has not indexed the messages of the load: {error}") from error

        await run_concurrently([partial(search, url) for url in self._endpoints.urls.values()])

    @asynccontextmanager
    async def _setup(self) -> AsyncIterator[Setup]:
        self._urls.rotate()  # each node limits logins by itself
        async with _client(list(self._urls)) as client:
            yield Setup([ServiceCaller(client, {})] * CONCURRENCY, new_run_id(), client, self._sessions)


class Usage(NamedTuple):
    """What a system used in one turn."""

    elapsed_s: float
    leftover_s: list[float]  # each node's CPU time after the last response; empty if unknown
    nodes: list[tuple[int, bool, Counters, Counters]]  # the id, whether it leads, and its counters before and after


class Meter:
    """Measures a system's resources in one turn. Of a cluster that runs elsewhere, it knows only the metrics."""

    def __init__(self, system: System, endpoints: Endpoints) -> None:
        """Wait until the system is idle. Raises ``BenchmarkError``."""
        self._system = system
        self._endpoints = endpoints
        self._first_flush_s = self._flush()
        self._wait_until_idle()
        self._before = self._fetch_counters()
        self.start()

    def start(self) -> None:
        """Count time from now on."""
        self._began_cpu_s = self._system.cpu_times_s()
        self._began_s = perf_counter()

    def stop(self) -> Usage:
        """Wait until the system is idle again, and return what it has used. Raises ``BenchmarkError``."""
        elapsed_s = perf_counter() - self._began_s
        ended_cpu_s = self._system.cpu_times_s()
        self._flush()
        idle_cpu_s = self._wait_until_idle()
        last_flush_s = self._flush()
        before = self._before
        after = self._fetch_counters()

        leftover_s = []
        for number, spent_s in enumerate(_increases(ended_cpu_s, idle_cpu_s)):
            # What a flush costs an idle node is not the load's work. Other work may have inflated one of the samples.
            overhead_s = min(self._first_flush_s[number], last_flush_s[number], spent_s)
            leftover_s.append(spent_s - overhead_s)
            cpu_s = total_s([ended_cpu_s[number], leftover_s[number]])
            before[number] = replace(before[number], cpu_s=self._began_cpu_s[number])
            after[number] = replace(after[number], cpu_s=cpu_s, peak_rss_mb=peak_rss_mb(self._system.nodes[number]))

        ids = self._endpoints.ids
        leads = [number == self._endpoints.leader for number in range(len(ids))]
        return Usage(elapsed_s, leftover_s, list(zip(ids, leads, before, after, strict=True)))

    def _flush(self) -> list[float]:
        """Have the nodes do the work that they have postponed, and return the CPU time that each used meanwhile."""
        if not self._system.nodes:
            return []
        before = self._system.cpu_times_s()
        self._system.flush()
        return _increases(before, self._system.cpu_times_s()) or [0.0] * len(before)

    def _wait_until_idle(self) -> Sequence[float | None]:
        return wait_until_idle(self._system.cpu_times_s, IDLE_S) if self._system.nodes else []

    def _fetch_counters(self) -> list[Counters]:
        use_tls = self._endpoints.tls is not None
        return [fetch_counters(address, use_tls=use_tls) for address in self._endpoints.addresses]


def _increases(before: Sequence[float | None], after: Sequence[float | None]) -> list[float]:
    """Return the increase of each node's CPU time, or nothing if one is unknown."""
    known = [last - first for first, last in zip(before, after, strict=True) if first is not None and last is not None]
    return known if len(known) == len(before) else []
