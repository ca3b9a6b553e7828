"""Runs nodes without HTTP and TCP, beside the plan's cluster. They cost so little that minutes of timers can pass."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, TypeAlias, TypeVar

import trio

from harness.simulation.cluster.environment import SimulatedSignals, SimulatedThreads, SimulatedWorker
from harness.simulation.cluster.machines import DATA_DIR, HTTP_PORT, PEER_PORT, START_MS
from harness.simulation.disk import SimulatedDisk
from harness.simulation.runtime.scheduler import Process, ProcessEnded, wait_out
from harness.simulation.workloads.state.verdict import Steps, Violation, require
from harness.simulation.workloads.workload import Workload
from impl.node.environment import Environment
from impl.node.node import Node
from impl.node.service import OutcomeUnknown
from impl.raft.configuration import initial_configuration
from impl.raft.messages import Base
from impl.runtime.config import NodeConfig
from impl.runtime.limits import Limits
from impl.runtime.output import leaf_exceptions
from impl.storage.identity import Identity
from impl.storage.initialization import format_directory
from impl.transport.framing import WireMessage

CLUSTER_NAME = "bare"
LATENCY_S = 0.001

MAX_DURATION_S = 230.0
"""The time after which a workload begins no further episode, so that the run ends within its own limit."""

Route: TypeAlias = Callable[[WireMessage], Sequence[tuple[float, WireMessage]]]
"""Returns what arrives of a message, each copy with its delay."""

T = TypeVar("T")


def direct(message: WireMessage) -> Sequence[tuple[float, WireMessage]]:
    return [(LATENCY_S, message)]


async def eventually(holds: Callable[[], object], limit_s: float, name: str, promise: str) -> None:
    is_late = await wait_out(lambda: not holds(), limit_s)
    require(not is_late, name, f"it takes more than {limit_s:g} s until {promise}")


def _host_of(node_id: int) -> str:
    return f"127.0.9.{node_id}"


class BareNode(ABC):
    """A machine and the node on it. It is also that node's ``Network``."""

    raft: Node[Any]
    options: dict[str, Any]
    limits: Limits

    def __init__(
        self, workload: Workload, steps: Steps, nursery: trio.Nursery, node_id: int, voters: Sequence[int]
    ) -> None:
        self.node_id = node_id
        self.host = _host_of(node_id)
        self.steps = steps
        self.clock = workload.cluster.clock
        self.random = workload.random
        self.peers: dict[int, BareNode] = {}
        self.route: Route = direct
        self.process: Process | None = None
        self.may_exit = False
        self.exit_error: BaseException | None = None
        self.worked_s = 0.0
        """The time that its computations have taken. Only its timer shows it."""
        self.suspended_ms = 0
        """The time for which the machine was suspended. Its clocks show it, but no timeout has expired."""
        self.clock_error_ms = 0
        self._nursery = nursery
        self._voters = voters
        self._requests: list[trio.CancelScope] = []

        self.disk = SimulatedDisk(self.random.getrandbits(32))
        format_directory(
            self.disk,
            DATA_DIR,
            Identity(CLUSTER_NAME, node_id),
            Base(configuration=initial_configuration(voters)),
            segment_bytes=self.limits.segment_bytes,
            directory_id=f"{self.random.getrandbits(128):032x}",
            has_accounts=True,
        )

    def __str__(self) -> str:
        return f"replica {self.node_id}"

    @abstractmethod
    def open(self, config: NodeConfig, environment: Environment) -> Callable[[], Awaitable[None]]:
        """Recover the data directory, set ``raft``, and return the function that runs the node."""

    def timer_s(self) -> float:
        return self.clock.now + self.worked_s

    def _monotonic_ms(self) -> int:
        return int(self.clock.now * 1000) + self.suspended_ms

    def start(self) -> None:
        process = Process(self.clock, self.host)
        threads = SimulatedThreads(process, lambda: LATENCY_S)
        environment = Environment(
            disk=self.disk,
            timer_s=self.timer_s,
            clock_ms=lambda: START_MS + self._monotonic_ms() + self.clock_error_ms,
            monotonic_ms=self._monotonic_ms,
            entropy=Random(self.random.getrandbits(64)),
            worker=lambda *_: SimulatedWorker(threads),
            thread_pool=lambda _: threads,
            detached_thread=threads,
            signals=SimulatedSignals().receiver,
            limits=self.limits,
        )
        values = {
            "cluster": CLUSTER_NAME,
            "node_id": self.node_id,
            "data_dir": DATA_DIR,
            "http": f"{self.host}:{HTTP_PORT}",
            "peer": f"{self.host}:{PEER_PORT}",
            "peers": {voter: f"{_host_of(voter)}:{PEER_PORT}" for voter in self._voters},
        }
        self.steps.note(f"{self} starts")
        with process.entered():
            run = self.open(NodeConfig.model_validate(values | self.options, context={}), environment)

        self.process = process
        self.exit_error = None
        self._inbox, arrivals = trio.open_memory_channel[Callable[[], Any]](math.inf)
        self._nursery.start_soon(self._run, process, run, arrivals)
        for peer in self.peers.values():
            if peer.process is not None:
                peer._post(LATENCY_S, peer.raft.admit, self.raft.introduce(peer.node_id))
                self._post(LATENCY_S, self.raft.admit, peer.raft.introduce(self.node_id))

    async def _run(
        self,
        process: Process,
        run: Callable[[], Awaitable[None]],
        arrivals: trio.MemoryReceiveChannel[Callable[[], Any]],
    ) -> None:
        try:
            with process.entered(), process.cancel_scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(run)
                    async for handle in arrivals:
                        if (waiting := handle()) is not None:
                            await waiting
        except* Exception as errors:
            if not process.has_ended:
                self.exit_error = next(iter(leaf_exceptions(errors)))
                if not self.may_exit or isinstance(self.exit_error, Violation):
                    self.steps.fail(self.exit_error)
        if not process.has_ended:
            self.kill()

    def kill(self) -> None:
        if self.process is None:
            return
        self.steps.note(f"{self} stops")
        self.process.end()
        self.process = None
        self.disk = self.disk.hand_over()
        for request in self._requests:
            request.cancel()
        for peer in self.peers.values():
            peer.notice_loss(self.node_id)

    async def stop(self) -> None:
        """Have the node close its files and exit."""
        if self.process is not None:
            self.process.cancel_scope.cancel()
            await eventually(lambda: self.process is None, 1.0, "slow-shutdown", f"{self} exits")

    async def request(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run a request in the node's process. Raises ``OutcomeUnknown`` if that is down or ends."""
        if self.process is not None:
            with self.process.entered(), suppress(ProcessEnded), trio.CancelScope() as scope:
                self._requests.append(scope)
                try:
                    return await work()
                finally:
                    self._requests.remove(scope)
        raise OutcomeUnknown(f"{self} has stopped")

    def files_in(self, folder: str) -> list[str]:
        with suppress(FileNotFoundError):
            return self.disk.list_directory(DATA_DIR / folder)
        return []

    # --- the network -------------------------------------------------------------------------------------------------

    def _post(self, delay_s: float, handle: Callable[[T], object], argument: T) -> None:
        self.clock.call_later(delay_s, self._inbox.send_nowait, partial(handle, argument))

    def notice_loss(self, peer: int) -> None:
        """Tell the node that its connection to a peer has broken."""
        self._post(LATENCY_S, self.raft.on_loss, peer)

    def send(self, message: WireMessage) -> bool:
        peer = self.peers[message.target]
        if peer.process is None or self.process is None:
            return False
        for delay_s, copy in self.route(message):
            peer._post(delay_s, peer.raft.deliver, copy)
        return True

    def send_together(self, messages: Sequence[WireMessage]) -> None:
        for message in messages:
            self.send(message)

    def set_peers(self, peers: Mapping[int, object]) -> None:  # noqa: B027
        """Do nothing: the members never change."""
