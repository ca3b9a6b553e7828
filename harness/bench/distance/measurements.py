"""Starts a cluster at a distance, and measures it. A measurement that fails has a reason instead of a value.

No measured request is retried. A returning node must have all acknowledged writes in the end, and must have caught up
in the way that its workload names: from the log, or from a snapshot. The latter takes a separate cluster that keeps
only a short log. etcd's snapshot includes the free pages of its database, so compare the ratios, not the seconds.
"""

import math
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple, TypeAlias

import msgspec
import trio
from msgspec.structs import replace

from telegraft.harness.bench.distance.network import Network, running_network
from telegraft.harness.bench.distance.subject import FILL_CLIENTS, MIB, TIMEOUT_S, Subject
from telegraft.harness.bench.framework import BenchmarkError, Refused, TimedOut, timed
from telegraft.harness.bench.load.cluster import wait_for_nodes
from telegraft.harness.bench.load.generator import Generator, Stats, Workload
from telegraft.harness.bench.load.system_comparison import NODES
from telegraft.harness.bench.load.workloads import TEXT
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.cluster.network.wire import Distance
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.systems.system import Site

WORKLOADS = ("lone", "send", "files", "log", "snapshot")

CLIENTS = 256

LONE_REQUESTS = 11
LONE_PAUSE_S = 0.053
"""Lone requests begin three round trips and this much apart, which is no multiple of a system's tick."""

FIRST_DATA_BYTES = 20_000
"""A returning node's time counts from when this much was sent to it, which excludes its start and the reconnection."""

POLL_S = 0.01

POLL_SHARE = 0.01
"""The pause between two polls of a returning node, relative to its time so far. Each poll costs it CPU time."""

MIN_PROGRESS_POLL_S = 0.04

SNAPSHOT_FILES = 3

_FAILURES: Mapping[str, type[BenchmarkError]] = {
    **dict.fromkeys(("timeout", "no answer", "unknown"), TimedOut),
    **dict.fromkeys(("no connection", "broken connection", "no HTTP"), BenchmarkError),
}
"""By the generator's kind of error. All other kinds are refusals."""

NewSubject: TypeAlias = Callable[[Mapping[int, Site], bool], Subject]
"""Takes the sites, and whether the nodes should keep only a short log."""


class Plan(NamedTuple):
    """What to measure on each cluster."""

    workloads: Collection[str]
    clients: Sequence[int]
    seconds: float
    warm_up_s: float
    directory: Path | None
    messages: int = 20_000
    file_bytes: int = 5 * MIB
    snapshot_bytes: int = 12 * MIB


class Sample(msgspec.Struct, frozen=True):
    """One value of a figure, or else its ``failure``: "refused", "timeout" or "failed"."""

    figure: str
    value: float | None
    failure: str = ""
    detail: str = ""
    is_count: bool = False  # whether the values of several rounds add up


def measure(new_subject: NewSubject, distance: Distance, plan: Plan) -> Iterator[Sample]:
    """Yield one sample of each figure. Raises ``BenchmarkError`` if a cluster cannot be set up."""
    if set(plan.workloads) - {"snapshot"}:
        with _running(new_subject, distance, plan, has_short_log=False) as trial:
            steps = {"lone": trial.lone, "send": trial.send, "files": trial.files, "log": trial.log}
            yield from trial.run({name: step for name, step in steps.items() if name in plan.workloads}, "elections")
    if "snapshot" in plan.workloads:
        with _running(new_subject, distance, plan, has_short_log=True) as trial:
            yield from trial.run({"snapshot": trial.snapshot}, "snapshot: elections")


@contextmanager
def _running(new_subject: NewSubject, distance: Distance, plan: Plan, *, has_short_log: bool) -> Iterator[Trial]:
    with tempfile.TemporaryDirectory(prefix="telegraft-peers-", dir=plan.directory) as folder:
        sites: dict[int, Site] = {}
        for number in range(1, NODES + 1):
            client, peer, metrics, proxy = free_ports(4)
            bind = {"client": client, "peer": peer, "metrics": metrics}
            sites[number] = Site(number, Path(folder, str(number)), bind, bind | {"peer": proxy}, sites)

        subject = new_subject(sites, has_short_log)
        cluster = SupervisedCluster({node.node_id: node for node in subject.nodes})
        with running_network(sites, distance) as network:
            for node in subject.nodes:
                network.attach(node)
            try:
                trio.run(cluster.start)
                subject.prepare(wait_for_nodes(subject.nodes, subject.endpoints))
                yield Trial(subject, network, plan)
            except NodeFailed as error:
                raise BenchmarkError(str(error)) from error
            finally:
                cluster.kill_now()


def _samples(figures: Sequence[str], measure: Callable[[], Sequence[float]]) -> list[Sample]:
    """Call ``measure``, which returns a value for each figure. Those that are not finite do not apply to the link."""
    try:
        return [Sample(name, value) for name, value in zip(figures, measure(), strict=True) if math.isfinite(value)]
    except BenchmarkError as error:
        return [Sample(name, None, error.outcome, str(error) if name == figures[0] else "") for name in figures]


def _ratio(value: float, unit: float) -> float:
    return value / unit if unit else math.inf


class Trial:
    """The measurements on one running cluster."""

    def __init__(self, subject: Subject, network: Network, plan: Plan) -> None:
        self._subject = subject
        self._network = network
        self._distance = network.distance
        self._plan = plan
        self._rng = Random(0)
        self._acknowledged = 0  # of the subject's writes

    def run(self, steps: Mapping[str, Callable[[], Iterator[Sample]]], figure: str) -> Iterator[Sample]:
        """Yield the samples of the steps, and then the terms that began meanwhile under the name ``figure``."""
        elections = {}
        term = self._term()
        for name, step in steps.items():
            yield from step()
            elections[name] = self._term() - term
            term += elections[name]
        detail = ", ".join(f"{count} during `{name}`" for name, count in elections.items() if count)
        yield Sample(figure, sum(elections.values()), detail=detail, is_count=True)

    def _term(self) -> int:
        terms = []
        for node in self._subject.addresses:
            with suppress(BenchmarkError):  # a node that is still catching up may not respond
                terms.append(self._subject.term(node))
        if not terms:
            raise BenchmarkError("no node reports its term")
        return max(terms)

    def _roles(self) -> list[int]:
        """Return the ids of the nodes, the leader first."""
        endpoints = wait_for_nodes(self._subject.nodes, self._subject.endpoints)
        return [*endpoints.ids[endpoints.leader :], *endpoints.ids[: endpoints.leader]]

    def _timeout_s(self, size: int) -> float:
        return TIMEOUT_S + 2 * size / self._distance.bytes_per_s

    # --- requests ---

    def lone(self) -> Iterator[Sample]:
        for kind, workload in (("write", self._subject.writes), ("read", self._subject.reads)):
            name = f"lone {kind} at a follower"
            yield from _samples([f"{name}: ms", f"{name}: round trips"], partial(self._lone, workload))

    def _lone(self, workload: Workload) -> list[float]:
        _, follower, _ = self._roles()
        interval_s = 3 * self._distance.round_trip_s + LONE_PAUSE_S
        # With a second client, a slow request does not delay the next.
        stats = self._load(workload, follower, 2, LONE_REQUESTS, rate=1 / interval_s)
        median_ms = stats.times.percentile(0.5) / 1000
        if median_ms < self._distance.round_trip_ms:
            raise BenchmarkError(f"a request took {median_ms:.1f} ms, so it cannot have crossed a link")
        return [median_ms, _ratio(median_ms, self._distance.round_trip_ms)]

    def send(self) -> Iterator[Sample]:
        for clients in self._plan.clients:
            name = f"writes of {clients} clients"
            yield from _samples([f"{name}: per second", f"{name}: proxies' CPU %"], partial(self._send, clients))

    def _send(self, clients: int) -> list[float]:
        leader, _, _ = self._roles()
        before_s = self._network.cpu_s()
        seconds, stats = timed(partial(self._load, self._subject.writes, leader, clients))
        return [stats.per_s, 100 * (self._network.cpu_s() - before_s) / seconds]

    def _load(self, workload: Workload, node: int, clients: int, requests: int = 0, rate: float = 0.0) -> Stats:
        """Send this many requests to a node, or else load it for the plan's duration. All must succeed."""
        workload.leader = node - 1
        addresses = [*self._subject.addresses.values()]
        generator = Generator(addresses, workload, clients, rate=rate, max_requests=requests or math.inf)
        if requests:
            stats = generator.run(TIMEOUT_S + (requests / rate if rate else 0))
        else:
            stats = generator.run(self._plan.seconds, warm_up_s=self._plan.warm_up_s)

        if stats.errors:
            counts = ", ".join(f"{kind}: {count}" for kind, count in stats.errors.most_common())
            ((commonest, _),) = stats.errors.most_common(1)
            raise _FAILURES.get(commonest, Refused)(f"{stats.errors.total()} requests failed ({counts})")
        if stats.responses < requests or not stats.times.count:
            raise TimedOut(f"only {stats.times.count:,} requests ended within {stats.seconds:.1f} s")
        if workload is self._subject.writes:
            self._acknowledged += stats.responses
        return stats

    # --- files ---

    def files(self) -> Iterator[Sample]:
        size = f"{self._plan.file_bytes / MIB:g} MiB"
        samples = self._transfer_file(at_once=False)
        yield from (replace(sample, figure=f"{sample.figure} of {size} at a follower: s") for sample in samples)
        if self._subject.splits_files:
            samples = self._transfer_file(at_once=True)
        yield from (replace(sample, figure=f"{sample.figure}, with etcd's parts at once: s") for sample in samples)

    def _transfer_file(self, *, at_once: bool) -> list[Sample]:
        content = self._rng.randbytes(self._plan.file_bytes)
        timeout_s = self._timeout_s(2 * len(content))  # to the leader and back
        parts: list[str] = []

        def upload() -> list[float]:
            leader, follower, _ = self._roles()
            before = self._network.bytes_to(leader)
            seconds, stored = timed(partial(self._subject.upload, follower, content, timeout_s, at_once=at_once))
            parts.extend(stored)
            _require_carried(self._network.bytes_to(leader) - before, len(content))
            return [seconds]

        def download() -> list[float]:
            leader, follower, other = self._roles()
            if not parts:
                with self._network.nearby(leader, follower, other):
                    parts.extend(self._subject.upload(leader, content, timeout_s))
            return [self._download(follower, parts, content, at_once=at_once)]

        return _samples(["upload"], upload) + _samples(["download"], download)

    def _download(self, node: int, parts: Sequence[str], content: bytes, *, at_once: bool = False) -> float:
        """Download and verify a file, and return the seconds that the download took."""
        timeout_s = self._timeout_s(len(content))
        seconds, received = timed(partial(self._subject.download, node, parts, timeout_s, at_once=at_once))
        if received != content:
            raise BenchmarkError(f"the {len(received):,} bytes from node {node} are not the uploaded file")
        return seconds

    # --- a node that returns ---

    def log(self) -> Iterator[Sample]:
        name = f"catching up {self._plan.messages:,} messages from the log"
        yield from _samples([f"{name}: s", f"{name}: MiB sent"], self._log)

    def _log(self) -> list[float]:
        subject = self._subject
        messages = self._plan.messages
        leader, follower, absent = self._roles()
        self._wait_for_index(absent, subject.progress(leader).applied_index, self._timeout_s(self._plan.file_bytes))
        trio.run(subject.nodes[absent - 1].kill)
        with self._network.nearby(leader, follower):
            self._load(subject.writes, leader, FILL_CLIENTS, messages)

        seconds, sent = self._catch_up(absent, leader, messages * len(TEXT))
        if subject.progress(absent).snapshots:
            raise BenchmarkError(f"node {absent} caught up from a snapshot; use a shorter --duration")
        if (stored := subject.count_writes(absent)) < self._acknowledged:
            raise BenchmarkError(f"node {absent} has {stored:,} of {self._acknowledged:,} acknowledged writes")
        return [seconds, sent / MIB]

    def snapshot(self) -> Iterator[Sample]:
        units = ("s", "MiB", "time / what the link needs", "bytes sent / its size")
        yield from _samples([f"snapshot: {unit}" for unit in units], self._snapshot)

    def _snapshot(self) -> list[float]:
        subject = self._subject
        contents = [self._rng.randbytes(self._plan.snapshot_bytes // SNAPSHOT_FILES) for _ in range(SNAPSHOT_FILES)]
        leader, follower, absent = self._roles()
        trio.run(subject.nodes[absent - 1].kill)
        with self._network.nearby(leader, follower):
            files = [subject.upload(leader, content, TIMEOUT_S) for content in contents]
            size = subject.discard_log(leader, follower)

        seconds, sent = self._catch_up(absent, leader, sum(map(len, contents)))
        with self._network.nearby(leader, follower, absent):
            for parts, content in zip(files, contents, strict=True):
                self._download(absent, parts, content)
        if not subject.progress(absent).snapshots:
            raise BenchmarkError(f"node {absent} caught up without a snapshot")
        return [seconds, size / MIB, _ratio(seconds, size / self._distance.bytes_per_s), _ratio(sent, size)]

    def _catch_up(self, node: int, leader: int, missing_bytes: int) -> tuple[float, int]:
        """Start a node. Return the seconds until it has applied what the leader has, and the bytes sent to it."""
        goal = self._subject.progress(leader).applied_index
        before = self._network.bytes_to(node)
        trio.run(self._start_until_data, node, before + FIRST_DATA_BYTES)

        began_s = time.perf_counter()
        try:
            self._wait_for_index(node, goal, self._timeout_s(missing_bytes))
        except TimedOut as error:
            raise TimedOut(f"{error}; {(self._network.bytes_to(node) - before) / MIB:.1f} MiB were sent") from None
        seconds = time.perf_counter() - began_s

        sent = self._network.bytes_to(node) - before
        _require_carried(sent, missing_bytes)
        return seconds, sent

    async def _start_until_data(self, node: int, total_bytes: int) -> None:
        async def start() -> None:
            with suppress(NodeFailed):  # the error below quotes its log
                await self._subject.nodes[node - 1].start()

        # Data may flow before the node reports that it is ready.
        with trio.move_on_after(TIMEOUT_S) as limit:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(start)
                while self._network.bytes_to(node) < total_bytes:  # noqa: ASYNC110 - another process counts them
                    await trio.sleep(POLL_S)
                nursery.cancel_scope.cancel()
        if limit.cancelled_caught:
            tail = self._subject.nodes[node - 1].log_tail()
            raise TimedOut(f"node {node} was sent no data within {TIMEOUT_S:g} s; its log ends:\n{tail}")

    def _wait_for_index(self, node: int, index: int, timeout_s: float) -> None:
        process = self._subject.nodes[node - 1]
        began_s = time.perf_counter()
        while (elapsed_s := time.perf_counter() - began_s) < timeout_s:
            process.note_crash()
            if process.crashed:
                raise BenchmarkError(process.crashed)
            with suppress(BenchmarkError):  # it may not listen yet
                if self._subject.progress(node).applied_index >= index:
                    return
            time.sleep(max(MIN_PROGRESS_POLL_S, elapsed_s * POLL_SHARE))
        raise TimedOut(f"node {node} did not catch up within {timeout_s:.0f} s")


def _require_carried(carried_bytes: int, payload_bytes: int) -> None:
    if carried_bytes < payload_bytes:
        raise BenchmarkError(f"only {carried_bytes:,} of {payload_bytes:,} bytes crossed the proxies")
