"""Runs the clients of a ``Workload``: during the faults, and afterwards for progress and the final reads.

Most clients fail over, and so leave a node that is cut off. Others are pinned to one node through timeouts and errors:
a reader, which detects stale reads, and several writers, whose operations are pending when a deposed leader rejoins.
At the end every key is read through each node and every queue is drained, which reveals lost writes. Where the
model allows stale reads, a key that lacks a write gets time to catch up, and is then read again as a *final* read.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import cycle, islice, product
from typing import Any

import trio

from telegraft.harness.params.base import Params
from telegraft.harness.params.shape import KeyPool
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.add_backlog import Backlog, Shortfall
from telegraft.harness.workloads.arrivals import READS_OF_ALL
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.job_flow import JobFlow
from telegraft.harness.workloads.operation_effects import OperationEffects
from telegraft.harness.workloads.recorded_calls import (
    FINAL_READ_TIMEOUT_S,
    PINNED_SHARE,
    PROGRESS_TIMEOUT_S,
    RETRY_PAUSE_S,
    Caller,
    RecordedCaller,
    pinned_nodes,
    repeat_at_rate,
)
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import FINAL_READ, Client, Request, Workload
from telegraft.impl.runtime.processes.supervisor import TimeLimit

OPERATIONS_PER_KEY_SET = 40
"""Operations per client before all clients move to new keys."""

HURRIED_WEIGHT = 1 / 8
"""While the clients hurry, an operation counts as only this much, since each key is read again in every crash image."""

PROGRESS_KEY = "progress"

CONTROL_GENERATION = 999_000
"""The keys of the control begin this far above those of the workload."""

FEW_KEYS = 32
"""One client reads up to this many keys at the end. With more, the pinned writers help."""

STEP_TIMEOUTS = 3
"""After the faults, each operation and its retries get this many operation timeouts, even past their phase's limit."""

MAX_FAILED_READS = 2
"""The first read through a node may fail only because its connection predates a restart."""

CLOSING_OPERATIONS = 40
"""The most random operations that stand in for the final reads of a workload that has none."""

AGREEMENT_TIMEOUT_S = 20.0
"""Time for the nodes of an eventually consistent system to agree, after ``Workload.settle_s``."""

AGREEMENT_POLL_S = 1.0

POLL_S = 0.01

BACKLOG_POLL_SHARE = 0.1
"""The pause between reads of a backlog grows to this share of the wait so far, since each read enlarges the history."""

CONFIRMING_READS = 20
"""Consecutive complete reads that end the wait. A node may answer from several replicas, of which only one lags."""


def progress_key(pool: KeyPool) -> str:
    """Return the key that tests for progress. Like those of the pool, it must not have a value from an earlier run."""
    return f"{PROGRESS_KEY}-{pool.first_generation}" if pool.first_generation else PROGRESS_KEY


def control_pool(pool: KeyPool) -> KeyPool:
    return KeyPool(pool.shape, pool.first_generation + CONTROL_GENERATION)


@dataclass
class Lane:
    """A client, with its caller and the result of its last operation."""

    client: Client
    caller: RecordedCaller
    node: int | None = None  # the node of a pinned writer
    is_unknown: bool = False  # whether the outcome of the last operation is unknown
    reply: Any = None  # of the last successful operation
    follow_up: Request | None = None  # what the workload wants after the last successful operation
    error: str = ""  # of the last unsuccessful operation
    is_control: bool = False


@dataclass(frozen=True)
class BacklogWait:
    """How the final reads wait for acknowledged updates that are missing."""

    backlog: Backlog
    patience_s: float
    announce: Callable[[float], None]  # takes ``patience_s``, when the wait begins
    show: Callable[[float, str], None]  # takes the time waited and what is missing, which is "" once the wait is over


class KeyedWorkload:
    """Runs clients that issue the operations of ``workload``. ``caller_of`` creates a ``Caller`` for a client number.

    The clients of ``pinned_nodes`` also have ``pinned_writers`` callers each, which stay on that node.
    """

    def __init__(
        self,
        params: Params,
        recorder: Recorder,
        caller_of: Callable[[int], Caller],
        workload: Workload,
        move_on_after: TimeLimit = trio.move_on_after,
        pinned_writers: int = 0,
        wait: BacklogWait | None = None,
        first_generation: int = 0,
        jobs: JobFlow | None = None,
        time_scale: float = 1.0,
    ) -> None:
        self._jobs = jobs
        self._params = params
        self._workload = CheckedWorkload(workload)
        self.nodes = list(range(1, params.nodes + 1))
        """The nodes through which the final operations go."""
        self.timeout_s = params.operation_timeout_s * time_scale
        self._move_on_after = move_on_after
        self._wait = wait
        self.shortfall: Shortfall | None = None
        """How the wait ended, if the final reads still lacked acknowledged adds."""
        self._recorder = recorder
        self._ledger = recorder.ledger
        self._pool = pool = KeyPool(params.shape, first_generation)
        self._is_hurrying = False
        self._rests = 0  # they may overlap
        self._progress_key = progress_key(pool)
        self._effects = OperationEffects(workload, self._workload.read_request(self._progress_key))
        recorder.effects_of = self._effects

        def lane(owner: int, slot: int = 0) -> Lane:
            number = owner + slot * params.clients
            caller = RecordedCaller(caller_of(owner), recorder, number, stride=1 + pinned_writers)
            client = Client(substream(params.seed, "key-value", number), number, pool=pool)
            return Lane(client, caller, 1 + owner if slot else None)

        self._lanes = [lane(owner) for owner in range(params.clients)]
        self._writers = [lane(node - 1, 1 + slot) for node in pinned_nodes(params) for slot in range(pinned_writers)]
        self._readers = min(params.nodes, params.clients // 2)
        self._keys: set[Any] = set()
        self._operations = 0.0
        self._stopping = self._is_settling = self._has_settled = False

    async def run(self) -> None:
        """Run all clients until ``stop`` is called and their pending operations finish."""
        async with trio.open_nursery() as nursery:
            for lane in (*self._lanes, *self._writers):
                nursery.start_soon(self._work, lane)

    def stop(self) -> None:
        self._stopping = True

    @contextmanager
    def hurrying(self) -> Iterator[None]:
        """Make the clients send updates as fast as the system takes them, and to few keys if the workload allows that.

        Dequeues must keep up with enqueues, so a queue gets the usual mix.
        """
        shape = self._pool.shape
        if not self._workload.read_removes:
            self._pool.shape = shape.model_copy(update={"read_percent": 0, "key_updates": None})
        self._is_hurrying = True
        try:
            yield
        finally:
            self._is_hurrying = False
            self._pool.shape = shape

    @contextmanager
    def resting(self) -> Iterator[None]:
        """Make the clients begin no operation."""
        self._rests += 1
        try:
            yield
        finally:
            self._rests -= 1

    async def run_first_updates(self, updates: int, longest_s: float) -> None:
        """Run all clients until this many updates have succeeded, and let their pending operations finish.

        ``run`` may follow, and continues with the same keys.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.run)
            with self._move_on_after(longest_s):
                while self._ledger.updates < updates:  # noqa: ASYNC110
                    await trio.sleep(POLL_S)
            self.stop()
            while self._recorder.in_flight:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            nursery.cancel_scope.cancel()  # at a low rate, a client may sleep for long
        self._stopping = False

    async def _work(self, lane: Lane) -> None:
        async def act() -> bool:
            if self._rests or (self._jobs and not await self._take_turn(lane, self._jobs)):
                return False
            has_succeeded = await self._act(lane)
            while has_succeeded and self._is_hurrying and not self._stopping and lane.client.number >= self._readers:
                has_succeeded = await self._act(lane)
            return lane.node is not None and lane.is_unknown

        rate = self._params.rate_per_client * (PINNED_SHARE if lane.node else 1)
        await repeat_at_rate(act, rate, self._params.shape, lane.client.rng, lambda: self._stopping)

    async def _take_turn(self, lane: Lane, jobs: JobFlow) -> bool:
        """Look for jobs if that is due, and return whether the client may go on."""
        key = jobs.take_read()
        if key is not None and (read := self._workload.read_request(key)):
            await self.call(lane, read, lane.node)
        return not self._stopping and jobs.take_turn()

    async def _act(self, lane: Lane) -> bool:
        """Execute a client's next random operation and return whether it succeeded."""
        client = lane.client
        client.period = int(self._operations // (OPERATIONS_PER_KEY_SET * len(self._lanes)))
        if client.number < self._readers and (read := self._workload.watch(client)):
            return await self.call(lane, read, 1 + client.number)
        succeeded = await self.call(lane, self._workload.generate(client), lane.node)
        if succeeded and lane.follow_up:
            await self.call(lane, lane.follow_up, lane.node)
        return succeeded

    async def call(self, lane: Lane, request: Request, node: int | None) -> bool:
        """Execute one operation and return whether it succeeded."""
        lane.client.operations += 1
        may_hide_loss = self._ledger.awaits_read(self._effects.overwritten_key(request))
        if may_hide_loss and (read := self._workload.read_request(request.key)):
            await self.call(lane, read, node)

        if not lane.is_control:
            self._operations += HURRIED_WEIGHT if self._is_hurrying else 1
            self._keys.update(self._workload.keys_of(request))
        is_final = self._has_settled and self._params.allows_stale_reads
        f = FINAL_READ if self._has_settled and not is_final and request.f == "read" else request.f
        backlog = self._wait.backlog if self._wait else None
        if backlog:
            backlog.note_call(request)
        called_s = trio.current_time()
        done = await lane.caller.call(f, request.recorded, node=node, timeout_s=self.timeout_s, is_final=is_final)
        if backlog:
            backlog.note_outcome(request, done.outcome)
        if backlog and self._is_settling and node and done.outcome == "ok":
            for key in self._workload.keys_of(request):
                backlog.note_read(key, node, done.value["reply"], trio.current_time())

        lane.is_unknown = done.outcome == "info"
        if done.outcome != "ok":
            lane.error = str(done.value.get("detail", ""))
            return False
        if lane.is_control:  # only now, since a system may accept no keys but those of the workload
            self._keys.update(self._workload.keys_of(request))
        lane.reply = done.value["reply"]
        if self._jobs and f == "add":
            self._jobs.note_add(request, called_s)
        elif self._jobs and not self._stopping:
            self._jobs.note_read(request.key, lane.reply, called_s)
        lane.follow_up = self._workload.observe(lane.client, request, lane.reply)
        return True

    def control_lane(self, node: int) -> Lane:
        """Return a further client, with keys of its own: the workload must still race for the first update of its keys.

        The system may limit its connections, so it borrows those of a client that stays on this node anyway.
        """
        lender = next((lane for lane in self._writers if lane.node == node), self._lanes[0])
        number = 2 * self._params.clients - 1  # of a pinned writer of the last client, which has none
        client = Client(substream(self._params.seed, "control"), number, pool=control_pool(lender.client.pool))
        return Lane(client, lender.caller, is_control=True)

    async def shows_everything(self) -> bool:
        """While the clients rest, read every key through each node. Return whether none fails or keeps lagging.

        None of these reads is final, and a queue is left as it is.
        """
        while self._recorder.in_flight:  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        reads = self._final_reads()
        if not reads or self._workload.read_removes:
            return True
        if not self._wait:
            return await self._wait_for_agreement() if self._workload.settle_s else not await self._read_keys(reads)

        self._wait.backlog.forget_reads()
        self._is_settling = True
        try:
            await self._wait_for_backlog(self._wait, reads)
        finally:
            self._is_settling = False
        return not self._wait.backlog.unsettled(reads, self.nodes)

    # --- after the faults ---

    async def run_one_client(self, actions: int) -> None:
        """Make one writing client execute this many random operations without pauses, or until one is unsuccessful."""
        for _ in range(actions):
            if not await self._act(self._lanes[-1]):
                return

    async def wait_for_progress(self) -> str:
        """Retry until a write and a read succeed through each node. Return "", or an error message on timeout."""
        self._is_settling = self._has_settled = False  # after earlier final reads, these writes need time too
        lane = self._lanes[0]
        read = self._workload.read_request(self._progress_key)
        missing = [(probe, node) for node in self.nodes for probe in ((None, read) if read else (None,))]
        with self._move_on_after(PROGRESS_TIMEOUT_S) as limit:
            self._allow_step(limit)
            while missing:
                probe, node = missing[0]
                request = probe or self._workload.update_request(lane.client, self._progress_key)  # with a new value
                if await self.call(lane, request, node):
                    del missing[0]
                    self._allow_step(limit)
                else:
                    await trio.sleep(RETRY_PAUSE_S)
        if not missing:
            return ""
        after = " after all faults healed" if self._params.faults else ""
        error = f": {lane.error}" if lane.error else ""
        return f"no {request.f} through node {node} succeeded within {PROGRESS_TIMEOUT_S:g} s{after}{error}"

    async def read_everything(self) -> str:
        """Read each key through each node. Return an error message, or "" on success."""
        reads = self._final_reads()
        wait = self._wait
        if not wait and not self._workload.settle_s:
            return await self._read_keys(reads)

        if wait:
            wait.backlog.forget_reads()
        self._is_settling = True
        if wait and not self._workload.settle_s:  # such a system seldom lags, so one round of reads mostly suffices
            problem = await self._read_keys(reads)
            lagging = {key for key, _ in wait.backlog.unsettled(reads, self.nodes)}
            reads = {key: read for key, read in reads.items() if key in lagging}
            if problem or not reads:
                return problem
        else:
            await self._wait_for_agreement()
        began_s = trio.current_time()
        if wait:
            await self._wait_for_backlog(wait, reads)
        ended_s = trio.current_time()

        self._has_settled = True
        problem = await self._read_keys(reads)
        if wait and wait.backlog.missing():
            is_gaining = wait.backlog.is_gaining(began_s - self._workload.settle_s, ended_s)
            is_total = not wait.backlog.has_arrivals
            self.shortfall = Shortfall(ended_s - began_s, is_gaining, is_total, wait.backlog.has_last_add)
        return problem

    async def _read_keys(self, reads: Mapping[Any, Request]) -> str:
        with self._move_on_after(FINAL_READ_TIMEOUT_S):
            for _ in range(0 if reads else CLOSING_OPERATIONS):
                if self._ledger.untested():
                    await self._act(self._lanes[0])

        # Pinned writers need no new connections, which the system may limit. But theirs may be broken, and a dequeue
        # of unknown outcome could excuse a lost element. Those of the first client have just been tested.
        keys_by_node = {node: list(reads) for node in self.nodes}
        done: set[tuple[Any, int]] = set()  # the keys and nodes of the reads that have succeeded
        if len(reads) > FEW_KEYS and not self._workload.read_removes:
            async with trio.open_nursery() as nursery:
                for lane in self._writers:
                    if lane.node in keys_by_node:
                        nursery.start_soon(self._read_while_connected, lane, reads, keys_by_node[lane.node], done)

        unread = [pair for pair in product(reads, self.nodes) if pair not in done]
        await self._read_with_retries(self._lanes[0], reads, unread)
        keys = {key for key, _ in unread}
        error = f": {self._lanes[0].error}" if self._lanes[0].error else ""
        return f"{len(keys)} keys could not be read through every node at the end{error}" if keys else ""

    async def _read_while_connected(
        self, lane: Lane, reads: Mapping[Any, Request], keys: list[Any], done: set[tuple[Any, int]]
    ) -> None:
        """Move ``keys`` to ``done`` by reading them through a pinned writer's node, until reads keep failing."""
        assert lane.node is not None
        failures = 0
        while keys and failures < MAX_FAILED_READS:
            key = keys.pop()
            if await self.call(lane, reads[key], lane.node):
                done.add((key, lane.node))
                failures = 0
            else:
                keys.append(key)
                failures += 1

    async def _read_with_retries(self, lane: Lane, reads: Mapping[Any, Request], unread: list[tuple[Any, int]]) -> None:
        """Read keys through nodes and remove them from ``unread``, until one of them takes too long."""
        with self._move_on_after(FINAL_READ_TIMEOUT_S) as limit:
            self._allow_step(limit)
            while unread:
                key, node = unread[-1]
                if not await self.call(lane, reads[key], node):
                    await trio.sleep(RETRY_PAUSE_S)
                elif not self._workload.read_removes or lane.reply is None:
                    unread.pop()
                    self._allow_step(limit)

    def _allow_step(self, limit: trio.CancelScope) -> None:
        """Leave time for the next step, so that neither many keys nor a slow client exhaust the limit of a phase."""
        limit.deadline = max(limit.deadline, trio.current_time() + STEP_TIMEOUTS * self.timeout_s)

    async def read_remaining_keys(self) -> None:
        """Try to read every key through each node of a cluster that failed to recover, to reveal lost writes.

        Nothing is retried, and a node is skipped after ``MAX_FAILED_READS`` consecutive failures.
        """
        lane = self._lanes[0]
        with self._move_on_after(FINAL_READ_TIMEOUT_S) as limit:
            for node in self.nodes:
                unread = [read for key, read in self._final_reads().items() if key != self._progress_key]
                failures = 0
                while unread and failures < MAX_FAILED_READS:
                    succeeded = await self.call(lane, unread[-1], node)
                    failures = 0 if succeeded else failures + 1
                    if not succeeded or not self._workload.read_removes or lane.reply is None:
                        unread.pop()
                        self._allow_step(limit)

    @property
    def used_keys(self) -> list[Any]:
        return sorted(self._keys, key=str)

    def _final_reads(self) -> dict[Any, Request]:
        """Return the read of each key that was used."""
        return {key: read for key in self.used_keys if (read := self._workload.read_request(key))}

    async def _wait_for_agreement(self) -> bool:
        """Give an eventually consistent system time to converge, and return whether it has."""
        await trio.sleep(self._workload.settle_s)
        with self._move_on_after(AGREEMENT_TIMEOUT_S):
            for read in self._final_reads().values():
                while not await self._nodes_agree(read):  # noqa: ASYNC110 (it polls other processes)
                    await trio.sleep(AGREEMENT_POLL_S)
            return True
        return False

    async def _wait_for_backlog(self, wait: BacklogWait, reads: Mapping[Any, Request]) -> None:
        """Read the keys that lack acknowledged adds until they have them. Nodes with one database agree without."""
        backlog = wait.backlog
        unsettled = partial(backlog.unsettled, reads, self.nodes)

        async def poll() -> None:
            for key, node in unsettled():
                await self.call(self._lanes[0], reads[key], node)
            if backlog.has_lagged and not unsettled():
                for key, node in islice(cycle(product(reads, self.nodes)), CONFIRMING_READS):
                    await self.call(self._lanes[0], reads[key], node)
                    if not backlog.is_settled(key, node):
                        break

        wait.announce(wait.patience_s)
        with trio.move_on_after(wait.patience_s):
            await poll()
            for _ in range(READS_OF_ALL):  # the bound matters if reads fail
                if backlog.has_baseline:
                    break
                await poll()
            backlog.forget_gains()  # they may be from any time since the adds

        began_s = trio.current_time()
        with trio.move_on_after(wait.patience_s):  # not longer on a busy machine: a slow worker is still gaining
            while unsettled():
                waited_s = trio.current_time() - began_s
                wait.show(waited_s, backlog.describe())
                await trio.sleep(max(AGREEMENT_POLL_S, BACKLOG_POLL_SHARE * waited_s))
                await poll()
        wait.show(trio.current_time() - began_s, "")

    async def _nodes_agree(self, read: Request) -> bool:
        lane = self._lanes[0]
        replies = []
        for node in self.nodes:
            if not await self.call(lane, read, node):
                return False
            is_collection = isinstance(lane.reply, list | tuple | set | frozenset)  # in any order
            replies.append(sorted(lane.reply, key=repr) if is_collection else lane.reply)
        return all(reply == replies[0] for reply in replies)
