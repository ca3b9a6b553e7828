"""Detects the moments at which faults are aimed: windows of a few milliseconds that blind timing seldom hits."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

import trio

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.supervisor import Supervisor
from harness.simulation.runtime.network import Socket
from impl.raft import Core
from impl.raft.events import ChunkStored, Effects, Event, Read
from impl.raft.messages import RequestVoteResponse
from impl.storage.snapshots import DRAFT_SUFFIX

MOMENTS = {
    "snapshot-install": "installs a snapshot",
    "snapshot-write": "takes a snapshot",
    "membership-change": "has an uncommitted membership change",
    "transfer": "transfers leadership",
    "backlog": "has a full backlog",
    "transaction": "has an open transaction",
    "vote": "has just voted",
    "new-leader": "leads without a commit",
    "write": "has an uncommitted write",
    "forward": "forwards a request",
    "read": "has a pending read",
}
"""The values of ``Fault.trigger``, each with a phrase that says what the node is doing."""


def _has_full_backlog(process: NodeProcess, core: Core, effects: Effects) -> bool:
    driver = process.node.raft.driver
    return (
        driver.is_full
        or driver.write_queue.wait_s(process.clock.now) > 0
        or any(refused.reason == "overloaded" for refused in effects.refused)
        or any(progress.replicating and not progress.may_send for progress in core.progress.values())
    )


_AFTER_STEP: dict[str, Callable[[NodeProcess, Core, Event, Effects], object]] = {
    "snapshot-install": lambda _, core, event, effects: effects.store or effects.restore or type(event) is ChunkStored,
    "membership-change": lambda _, core, *__: core.configuration_index > core.commit_index,
    "transfer": lambda _, core, *__: core.leader and core.leader.transferring_to,
    "backlog": lambda process, core, _, effects: _has_full_backlog(process, core, effects),
    "transaction": lambda process, *_: process.node.raft.machine.uncommitted,
    "vote": lambda _, core, event, effects: any(
        type(sent) is RequestVoteResponse and sent.granted and not sent.pre_vote for sent in effects.send
    ),
    "new-leader": lambda _, core, *__: core.leader and core.log.term_at(core.commit_index) != core.term,
    "write": lambda _, core, event, effects: effects.accepted,
    "read": lambda _, core, event, effects: type(event) is Read and not effects.reads and not effects.refused,
}
"""The moments that show after a step of a node's core, each with its condition."""


class Moments:
    """Wakes the faults that wait for a moment, one for each occurrence, before any virtual time has passed."""

    def __init__(self, cluster: SimulatedCluster, supervisor: Supervisor) -> None:
        self._waiting: list[tuple[str, trio.MemorySendChannel[NodeProcess]]] = []
        self._forwarded: Counter[NodeProcess] = Counter()
        cluster.on_start.append(lambda process: process.node.raft.driver.on_step.append(partial(self._step, process)))
        cluster.network.on_send.append(self._send)
        supervisor.on_disk_operation.append(self._disk_operation)

    async def wait_for(self, moment: str) -> NodeProcess:
        """Wait for the next occurrence of a moment, and return the process in which it occurs."""
        send, receive = trio.open_memory_channel[NodeProcess](1)
        self._waiting.append((moment, send))
        return await receive.receive()

    def _report(self, process: NodeProcess, occurs: Callable[[str], object]) -> None:
        if not process.has_ended and (waiter := next((one for one in self._waiting if occurs(one[0])), None)):
            self._waiting.remove(waiter)
            waiter[1].send_nowait(process)

    def _step(self, process: NodeProcess, core: Core, event: Event, effects: Effects) -> None:
        if self._waiting:
            self._report(process, lambda name: name in _AFTER_STEP and _AFTER_STEP[name](process, core, event, effects))

    def _disk_operation(self, process: NodeProcess, operation: str, path: Path) -> None:
        if operation == "create" and path.name.startswith("snapshot") and path.suffix == DRAFT_SUFFIX:
            self._report(process, lambda name: name == "snapshot-write")

    def _send(self, sock: Socket, _: bytes) -> None:
        if self._waiting and isinstance(process := sock.process, NodeProcess) and process.server is not None:
            self._report(process, lambda name: name == "forward" and self._has_forwarded(process))

    def _has_forwarded(self, process: NodeProcess) -> bool:
        requests = process.node.raft.requests.statistics()
        before, self._forwarded[process] = self._forwarded[process], requests.forwarded
        return requests.open > 0 and requests.forwarded > before
