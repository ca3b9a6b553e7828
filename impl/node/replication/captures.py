"""Stops the timeouts of a node while it captures a large state that lives in memory.

To export or hash such a state takes seconds, in which no entry is applied. That time is *excused*: it does not count
toward the timeouts of requests.

The user's code may even hold the GIL, and so silence the whole node. Most captures are *shared*: the leader has all
members capture after the same entry, so a node can assume that its peers are capturing too. They may be slower, so a
*grace period* after the capture is excused as well. Until it ends, a follower's election timer stands still, and so
does the leader's clock while no quorum has answered its last heartbeat. For Raft, that is a pause of the process, which
is always safe. A lost connection ends it.

A capture that is shorter than the interval between heartbeats changes nothing.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.service import NotDone, OutcomeUnknown, detached
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.raft.quorum import has_quorum
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import current_time

GRACE_RATIO = 2
MAX_GRACE_S = 10.0
"""The grace period is this multiple of the capture's duration, up to this limit, because peers may be slower."""

MAX_EXCUSED_S = 120.0
"""The limit for one capture and for one request, because the user's code may never return."""

PAUSE_RATIO = 20
MAX_PAUSE_S = 120.0
"""Routine snapshots and comparisons wait for this multiple of the last capture's duration, up to this limit."""

DELAYED = frozenset(
    {reasons.NO_LEADER, reasons.NOT_LEADER, reasons.LOST_LEADERSHIP, reasons.READ_TIMEOUT, reasons.OVERLOADED}
)
"""The reasons in ``NotDone`` that a capture can cause."""


class Captures:
    """Runs the slow calls of one node's state machine, and knows which time they excuse."""

    def __init__(
        self, config: NodeConfig, driver: Driver, worker: RunBlocking, send_heartbeats: Callable[[], Awaitable[object]]
    ) -> None:
        """``send_heartbeats`` returns once a quorum has answered, or raises ``NotDone``."""
        self._core = driver.core
        self._worker = worker
        self._send_heartbeats = send_heartbeats
        self._tick_s = config.tick_ms / 1000
        self._heartbeat_s = config.heartbeat_ticks * self._tick_s

        self._last_duration_s = math.inf
        self.pause_end_s = -math.inf
        self._ended = trio.Event()  # set unless a capture is running
        self._ended.set()
        self._started_s = math.inf  # of the running capture
        self._is_shared = False  # of the running capture
        self._lost_peers: set[NodeId] = set()  # since the last shared capture began

        # The excused time is a total, and the last grace period, which does not overlap it.
        self._earlier_s = 0.0
        self._grace_start_s = 0.0
        self._grace_end_s = 0.0

    async def run_shared[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Run a call that every member makes at this point of the log."""
        if self._core.leader is not None and self._core.peers:
            await self._announce_commit()
        self._lost_peers.clear()
        self._is_shared = bool(self._core.peers)
        return await self.run(function, *arguments)

    async def run[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Run a call on the state machine's thread."""
        self._ended = trio.Event()
        self._started_s = current_time()
        try:
            return await self._worker(function, *arguments)
        finally:
            self._finish()

    async def _announce_commit(self) -> None:
        """Let the followers begin their captures before this leader may fall silent. A short one hardly waits."""
        wait_s = min(max(self._last_duration_s, self._tick_s), self._heartbeat_s)
        with trio.move_on_after(wait_s), suppress(NotDone):
            await self._send_heartbeats()

    def _finish(self) -> None:
        now_s = current_time()
        duration_s = now_s - self._started_s
        if duration_s > self._heartbeat_s:
            self._earlier_s = self._excused_s()
            grace_s = min(GRACE_RATIO * duration_s, MAX_GRACE_S) if self._is_shared else 0.0
            self._grace_start_s = now_s
            self._grace_end_s = max(self._grace_end_s, now_s + grace_s)
            self.pause_end_s = max(self.pause_end_s, now_s + min(PAUSE_RATIO * duration_s, MAX_PAUSE_S))
        self._last_duration_s = duration_s
        self._started_s = math.inf
        self._is_shared = False
        self._ended.set()

    # --- the excused time --------------------------------------------------------------------------------------------

    @property
    def is_running(self) -> bool:
        """Whether a capture is running, and has turned out to be long."""
        return self._started_s < math.inf and current_time() - self._started_s > self._heartbeat_s

    @property
    def _is_excused(self) -> bool:
        now_s = current_time()
        return now_s < self._grace_end_s or (self.is_running and now_s < self._started_s + MAX_EXCUSED_S)

    def _excused_s(self) -> float:
        """Return the total up to now."""
        now_s = current_time()
        total_s = self._earlier_s + min(now_s, self._grace_end_s) - self._grace_start_s
        if self.is_running:
            since_s = max(self._started_s, self._grace_end_s)
            total_s += max(min(now_s, self._started_s + MAX_EXCUSED_S) - since_s, 0.0)
        return total_s

    def progress(self) -> float | None:
        """Return a value for ``run_until_stalled`` that keeps changing while time is excused, and is otherwise None."""
        return current_time() if self._is_excused else None

    # --- elections ---------------------------------------------------------------------------------------------------

    def holds_clock(self) -> bool:
        """Return whether the Raft core must get no ticks now, because it waits for peers that may be capturing."""
        is_in_grace = current_time() < self._grace_end_s
        if not is_in_grace and not (self._is_shared and self._is_excused):
            return False
        core = self._core
        if core.leader is None:
            return core.leader_id != NOBODY and core.leader_id not in self._lost_peers

        answered = [peer for peer, progress in core.progress.items() if progress.round_acked >= core.leader.round]
        if has_quorum(core.configuration, [core.node_id, *answered]):
            return False  # the next heartbeat needs ticks
        return has_quorum(core.configuration, [core.node_id, *(core.progress.keys() - self._lost_peers)])

    def on_loss(self, peer: NodeId) -> None:
        self._lost_peers.add(peer)

    # --- requests and pauses -----------------------------------------------------------------------------------------

    async def outlast[T](self, attempt: Callable[[float], Awaitable[T]], timeout_s: float) -> T:
        """Call ``attempt`` with a deadline, and repeat it for as long as captures have taken its time.

        It must be safe to repeat. Raises ``OutcomeUnknown`` if any attempt did and none succeeded, or ``NotDone``.
        """
        deadline = current_time() + timeout_s
        latest_deadline = deadline + MAX_EXCUSED_S
        excused_s = self._excused_s()
        unknown: OutcomeUnknown | None = None
        while True:
            try:
                return await attempt(deadline)
            except NotDone as error:
                failure: NotDone | OutcomeUnknown = detached(error)
                may_be_delayed = error.reason in DELAYED
            except OutcomeUnknown as error:
                unknown = detached(error)
                failure = unknown
                may_be_delayed = True

            if not may_be_delayed or self._excused_s() == excused_s:
                raise detached(unknown or failure)
            with trio.move_on_at(latest_deadline):
                await self._ended.wait()
            await trio.sleep(self._heartbeat_s)

            gained_s = self._excused_s() - excused_s
            excused_s += gained_s
            deadline = min(deadline + gained_s, latest_deadline)
            if deadline <= current_time():
                raise detached(unknown or failure)

    def postpones(self, due_s: float) -> bool:
        """Return whether a routine capture that is due at this time must wait, so that captures stay a small share."""
        now_s = current_time()
        return (self.is_running or now_s < self.pause_end_s) and now_s < due_s + MAX_PAUSE_S
