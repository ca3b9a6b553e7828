"""Reads the log of every node: no exception or unexplained error may appear, and some lines count as coverage."""

from __future__ import annotations

import logging
import math
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import structlog

from harness.simulation.checks import timestamps
from harness.simulation.cluster import file_damage, second_bootstrap, storage_outages
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.state_damage import explains_alarm
from harness.simulation.runtime.scheduler import CURRENT_PROCESS
from impl.node.node import MEMBERSHIP_LOST_MESSAGES
from impl.node.peer_verification import member_at
from impl.raft import Core
from impl.raft.messages import Configuration

UNEXPECTED_WARNINGS = ("peer stream refused",)
"""The simulated network never corrupts data, so a malformed frame is the sender's bug."""

COVERED_LINES = {
    "torn tail removed": "torn log tail removed",
    "state replaced by a snapshot": "snapshot installed",
    "damaged log replaced": "damaged log replaced",
    "rebuilt the state": "database rebuilt",
    "state set aside and rebuilt": "state rebuilt from a peer",
    "disk full": "write waited for disk space",
    "leadership transferred": "leadership handed over at shutdown",
}
"""The coverage event for a line, by its beginning."""

COVERAGE = tuple(COVERED_LINES.values())


class NodeLogs:
    """Receives structlog's output during a run. ``lines`` holds it as text, with virtual times."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self.lines: list[str] = []
        self._cluster = cluster
        self._journal = journal
        self._configurations: dict[int, list[Configuration]] = {}  # all that any log has held, by index
        self._incarnations: dict[int, set[int]] = {}  # by node id
        cluster.on_start.append(self._observe)

    def _observe(self, process: NodeProcess) -> None:
        def note(core: Core, *_: object) -> None:
            if core.configuration not in (known := self._configurations.setdefault(core.configuration_index, [])):
                known.append(core.configuration)

        self._incarnations.setdefault(process.node_id, set()).add(process.machine.incarnation)
        process.node.raft.driver.on_step.append(note)

    def _was_removed(self, node_id: int, incarnation: int) -> bool:
        """Return whether a configuration that lists this incarnation of a node was followed by one that does not."""
        members = [member_at(index, one, node_id) for index, all_ in self._configurations.items() for one in all_]
        first = min((index for index, listed in members if listed == incarnation), default=math.inf)
        return any(index >= first and listed != incarnation for index, listed in members)

    def _is_explained(self, process: NodeProcess, message: str, peer: int) -> bool:
        """Return whether a correct node may log an error: that it was removed, or that it refuses a peer when one of
        the two has had another data directory."""
        if message.startswith("a peer is refused"):
            return any(len(self._incarnations.get(node_id, ())) > 1 for node_id in (peer, process.node_id))
        incarnation = process.node.raft.identity.incarnation
        return message in MEMBERSHIP_LOST_MESSAGES.values() and self._was_removed(process.node_id, incarnation)

    @contextmanager
    def capturing(self) -> Iterator[None]:
        before = structlog.get_config()
        structlog.configure(processors=[self._check], wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
        try:
            yield
        finally:
            structlog.configure(**before)

    def _check(self, _: object, level: str, fields: structlog.typing.EventDict) -> NoReturn:
        process = CURRENT_PROCESS.get(None)
        if not isinstance(process, NodeProcess) or process.has_ended:
            raise structlog.DropEvent
        if second_bootstrap.explains(self._journal, process, fields):
            raise structlog.DropEvent
        message, has_traceback = fields.pop("event"), fields.pop("exc_info", False)
        details = "".join(f" {name}={value}" for name, value in fields.items())
        self.lines.append(f"{process.clock.now:10.6f} node {process.node_id} {level:7} {message}{details}\n")
        if timestamps.explains_alarm(self._cluster, fields.get("alarm")):
            raise structlog.DropEvent
        if explains_alarm(process, fields.get("alarm", ""), fields.get("detail", "")):
            raise structlog.DropEvent
        if has_traceback:
            trace = traceback.format_exc()
            self._journal.fail("exception", f"node {process.node_id}: {message}: {trace.splitlines()[-1]}", (), trace)
        elif file_damage.explains(process, message, fields) or storage_outages.explains(process, message, fields):
            pass
        elif message.startswith(UNEXPECTED_WARNINGS) or (
            level == "error" and not self._is_explained(process, message, fields.get("peer", 0))
        ):
            self._journal.fail("logged-error", f"node {process.node_id} logs: {message}{details}")
        self._journal.coverage.update(event for start, event in COVERED_LINES.items() if message.startswith(start))
        raise structlog.DropEvent
