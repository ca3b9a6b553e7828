"""Detects the moments at which faults are aimed: windows of a few milliseconds that blind timing seldom hits."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

import trio

from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import ChunkStored, Effects, Event, Read
from telegraft.impl.raft.messages import Message, RequestVoteResponse
from telegraft.impl.storage.snapshots import DRAFT_SUFFIX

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
    """Return whether a node is applying backpressure, to its own writes or to its replication to a follower."""
    driver = process.node.raft.driver
    if driver.is_full or driver.write_queue.wait_s(process.clock.now) > 0:
        return True
    if any(refused.reason == "overloaded" for refused in effects.refused):
        return True
    return any(progress.replicating and not progress.may_send for progress in core.progress.values())


def _is_vote(message: Message) -> bool:
    return type(message) is RequestVoteResponse and message.granted and not message.pre_vote


def _step_matches(moment: str, event: Event, effects: Effects) -> bool:
    """Return whether the event and effects of a Raft step match ``moment``, which is a key of ``MOMENTS``."""
    match moment:
        case "snapshot-install":
            return bool(effects.store or effects.restore) or type(event) is ChunkStored
        case "vote":
            return any(map(_is_vote, effects.send))
        case "write":
            return bool(effects.accepted)
        case "read":
            return type(event) is Read and not effects.reads and not effects.refused
    return False


def _state_matches(moment: str, process: NodeProcess, core: Core, effects: Effects) -> bool:
    """Return whether a node's state after a Raft step matches ``moment``, which is a key of ``MOMENTS``."""
    match moment:
        case "membership-change":
            return core.configuration_index > core.commit_index
        case "transfer":
            return core.leader is not None and bool(core.leader.transferring_to)
        case "backlog":
            return _has_full_backlog(process, core, effects)
        case "transaction":
            return bool(process.node.raft.machine.uncommitted)
        case "new-leader":
            return core.leader is not None and core.log.term_at(core.commit_index) != core.term
    return False


class Moments:
    """Wakes the faults that wait for a moment, one for each occurrence, before any virtual time has passed."""

    def __init__(self, cluster: SimulatedCluster, supervisor: Supervisor, journal: Journal) -> None:
        self._waiting: list[tuple[str, trio.MemorySendChannel[NodeProcess]]] = []
        self._forwarded: Counter[NodeProcess] = Counter()

        def observe(process: NodeProcess) -> None:
            journal.observe(process.node.raft.driver.on_step, partial(self._on_step, process))

        journal.observe(cluster.on_start, observe)
        journal.observe(cluster.network.on_send, self._on_send)
        journal.observe(supervisor.on_disk_operation, self._on_disk_operation)

    async def wait_for(self, moment: str) -> NodeProcess:
        """Wait for the next occurrence of a moment, and return the process in which it occurs."""
        send, receive = trio.open_memory_channel[NodeProcess](1)
        self._waiting.append((moment, send))
        return await receive.receive()

    def _wake_first(self, process: NodeProcess, occurs: Callable[[str], object]) -> None:
        """Wake the longest-waiting fault for which ``occurs(moment)`` is true, and pass ``process`` to it."""
        if process.has_ended:
            return
        for moment, channel in self._waiting:
            if occurs(moment):
                self._waiting.remove((moment, channel))
                channel.send_nowait(process)
                return

    def _on_step(self, process: NodeProcess, core: Core, event: Event, effects: Effects) -> None:
        if not self._waiting:
            return

        def occurs(moment: str) -> bool:
            return _step_matches(moment, event, effects) or _state_matches(moment, process, core, effects)

        self._wake_first(process, occurs)

    def _on_disk_operation(self, process: NodeProcess, operation: str, path: Path) -> None:
        if operation == "create" and path.name.startswith("snapshot") and path.suffix == DRAFT_SUFFIX:
            self._wake_first(process, lambda name: name == "snapshot-write")

    def _on_send(self, sock: Socket, _: bytes) -> None:
        process = sock.process
        if self._waiting and isinstance(process, NodeProcess) and process.has_recovered:
            self._wake_first(process, lambda name: name == "forward" and self._has_forwarded(process))

    def _has_forwarded(self, process: NodeProcess) -> bool:
        """Return whether a node has open requests, and has forwarded a request since the previous call."""
        requests = process.node.raft.requests.statistics()
        before = self._forwarded[process]
        self._forwarded[process] = requests.forwarded
        return requests.open > 0 and requests.forwarded > before
