"""Benchmarks the Raft core alone: three cores in one process, without disk, network or clock.

``InMemoryCluster`` is the smallest driver that obeys ``telegraft.impl.raft.events``: one FIFO message queue, and a disk
on which every write is durable at once. The measured time is therefore the core's, plus a few lines of loop. An entry
counts as committed when the leader hands it out to be applied. Ticks are delivered between batches at the real rate, so
heartbeats are part of the cost. Every run uses new cores.
"""

import gc
import statistics
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

from telegraft.harness.bench.framework import BenchmarkError, Figure, Log, medians
from telegraft.impl.node.replication.tracing import Trace
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.events import Effects, Event, Persisted, Propose, Receive, Tick
from telegraft.impl.raft.messages import Entry, HardState, NodeId

NODES = (1, 2, 3)

PAYLOAD = b"x" * 100
"""About the size of the command for a short chat message."""

ELECTION_TICKS = 30
HEARTBEAT_TICKS = 6
TICK_S = 0.01
"""These three match a node's default configuration."""

RUN_BATCHES = 200
"""Batches per run. Tens of milliseconds is long for the clock and short for changes in machine speed, and a short log
stays short."""

RUNS = 15

MAX_ELECTION_TICKS = 1000
"""Far more than the two or so election timeouts that connected cores need."""

QUICK_RUNS = 5

BATCH = 64
BATCHES = (1, 8, 64, 512)
TRACED_BATCHES = (1, 16)
SHORT_LOG = 10**3
LONG_LOG = 10**6

TARGET_ENTRIES_PER_S = 50_000
TARGET_GROWTH = 1.1
"""Maximum cost per entry with the long log, relative to the short one."""


class InMemoryCluster:
    """Drives three cores with instant message delivery and instant durability."""

    def __init__(self, log: Sequence[Entry] = (), core_class: type[Core] = Core) -> None:
        """Elect a leader. All cores start with ``log`` committed and applied: entries of term 1, from index 1."""
        hard_state = HardState(term=1) if log else None
        settings = partial(Settings, voters=NODES, election_ticks=ELECTION_TICKS, heartbeat_ticks=HEARTBEAT_TICKS)
        self._cores = {node: core_class(settings(node), hard_state, log, len(log)) for node in NODES}
        self._in_flight: deque[tuple[Core, Event]] = deque()
        self.leader = self._cores[NODES[0]]
        self.committed = 0  # entries that the leader has handed out to be applied
        self.leader = self._elect()

    def _elect(self) -> Core:
        for _ in range(MAX_ELECTION_TICKS):
            for node, core in self._cores.items():
                self._execute(core, core.step(Tick(entropy=7 * node)))  # different timeouts prevent a split vote
                self._run()
                if core.role == "leader":
                    return core
        raise BenchmarkError(f"three cores elected no leader within {MAX_ELECTION_TICKS} ticks")

    def propose(self, proposals: tuple[tuple[int, bytes], ...]) -> None:
        """Propose one batch at the leader, and deliver messages until no core has anything to send."""
        self._execute(self.leader, self.leader.step(Propose(proposals)))
        self._run()

    def tick(self) -> None:
        """Tick each core once, and deliver the resulting messages."""
        for core in self._cores.values():
            self._execute(core, core.step(Tick(entropy=1)))
        self._run()

    def _run(self) -> None:
        in_flight = self._in_flight
        while in_flight:
            core, event = in_flight.popleft()
            self._execute(core, core.step(event))

    def _execute(self, core: Core, effects: Effects) -> None:
        cores = self._cores
        in_flight = self._in_flight
        while True:
            for message in effects.send:
                in_flight.append((cores[message.target], Receive(message)))
            if effects.apply and core is self.leader:
                self.committed += len(effects.apply)
            if effects.persist is None:
                return
            effects = core.step(Persisted(effects.persist.sequence))


def seconds_per_entry(cluster: InMemoryCluster, batch: int, batches: int = RUN_BATCHES) -> float:
    """Commit ``batches`` of ``batch`` entries and return the seconds per entry. Raises ``BenchmarkError``."""
    proposals = tuple((token, PAYLOAD) for token in range(1, batch + 1))
    before = cluster.committed
    gc.collect()
    began = time.perf_counter()
    next_tick = began + TICK_S
    for _ in range(batches):
        cluster.propose(proposals)
        now = time.perf_counter()
        if now >= next_tick:
            cluster.tick()
            next_tick = now + TICK_S
    seconds = time.perf_counter() - began
    committed = cluster.committed - before
    if committed != batches * batch:
        raise BenchmarkError(f"{committed} of {batches * batch} entries were committed")
    return seconds / committed


def cost_by_batch(sizes: Iterable[int], runs: int) -> dict[int, float]:
    """Return a mapping from each batch size to the median seconds that committing one Raft log entry takes."""
    return medians(sizes, lambda size: seconds_per_entry(InMemoryCluster(), size), runs)


def cost_by_log_length(lengths: Sequence[int], runs: int) -> dict[int, float]:
    """Return a mapping from each initial log length to the median seconds that committing one entry takes."""
    entries = [Entry(index, 1, PAYLOAD) for index in range(1, max(lengths) + 1)]
    logs = {length: entries[:length] for length in lengths}
    return medians(lengths, lambda length: seconds_per_entry(InMemoryCluster(logs[length]), BATCH), runs)


class CountedCore(Core):
    """A Raft core that counts the calls of ``step`` across all its instances."""

    steps = 0

    def step(self, event: Event) -> Effects:
        CountedCore.steps += 1
        return super().step(event)


def traced_core_class(directory: Path) -> type[CountedCore]:
    """Return a core class that traces to ``directory``, flushing after every step, which is the worst case."""
    traces: dict[NodeId, Trace] = {}

    class Traced(CountedCore):
        def step(self, event: Event) -> Effects:
            effects = super().step(event)
            trace = traces.get(self.node_id)
            if trace is None:
                trace = traces[self.node_id] = Trace(directory / f"node-{self.node_id}.jsonl", self.node_id, "bench")
                trace.start(self, "bench", HardState(), self.log.base, ())
            trace.step(self, event, effects)
            trace.flush()
            return effects

    return Traced


def tracing_cost(directory: Path, batch: int, runs: int) -> tuple[float, float, float]:
    """Return the median seconds per step without and with tracing, and the median bytes per trace record."""
    record_bytes: list[float] = []

    def seconds_per_step(is_traced: bool) -> float:
        cluster = InMemoryCluster(core_class=traced_core_class(directory) if is_traced else CountedCore)
        before = CountedCore.steps
        began = time.perf_counter()
        for first in range(0, RUN_BATCHES * batch, batch):
            cluster.propose(tuple((token, PAYLOAD + b"%d" % token) for token in range(first, first + batch)))
        seconds = time.perf_counter() - began
        if files := list(directory.glob("node-*.jsonl")):
            lines = [line for file in files for line in file.read_bytes().splitlines(keepends=True)]
            record_bytes.append(statistics.fmean(map(len, lines)))
        for file in files:
            file.unlink()
        return seconds / (CountedCore.steps - before)

    cost = medians((False, True), seconds_per_step, runs)
    return cost[False], cost[True], statistics.median(record_bytes)


def figures(directory: Path, *, quick: bool, log: Log) -> Iterator[Figure]:
    """Measure throughput, its dependence on batch size and log length, and the cost of tracing into ``directory``."""
    runs = QUICK_RUNS if quick else RUNS
    log("three cores in one process, by batch size")
    cost = cost_by_batch(BATCHES, runs)
    detail = f"three cores without I/O, batches of {BATCH}, median of {runs} runs"
    yield Figure("committed entries", 1 / cost[BATCH], "entries/s", "at least", TARGET_ENTRIES_PER_S, detail)
    for smaller, larger in pairwise(BATCHES):
        name = f"time per entry, batch of {larger} / batch of {smaller}"
        detail = f"{cost[larger] * 1e6:.2f} and {cost[smaller] * 1e6:.2f} microseconds"
        yield Figure(name, cost[larger] / cost[smaller], "", "below", 1.0, detail)
    log("three cores in one process, by log length")
    short, long = cost_by_log_length((SHORT_LOG, LONG_LOG), runs).values()
    name = f"time per entry, log of {LONG_LOG:,} / log of {SHORT_LOG:,}"
    detail = f"{long * 1e6:.2f} and {short * 1e6:.2f} microseconds, batches of {BATCH}"
    yield Figure(name, long / short, "", "at most", TARGET_GROWTH, detail)
    log("three cores in one process, with and without tracing")
    for batch in TRACED_BATCHES:
        plain_s, traced_s, size = tracing_cost(directory, batch, runs)
        detail = f"{plain_s * 1e6:.1f} without, {traced_s * 1e6:.1f} with; {size:.0f} bytes per record"
        yield Figure(f"tracing a step, batches of {batch}", (traced_s - plain_s) * 1e6, "microseconds", detail=detail)
