"""Reads the log of every node: no exception or unexplained error may appear, and some lines count as coverage."""

from __future__ import annotations

import logging
import math
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import structlog

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.scheduler import CURRENT_PROCESS
from impl.raft import Core
from impl.raft.messages import Configuration

REMOVAL_ERRORS = ("this node was removed", "the cluster uses another data directory", "a peer is refused")
"""The beginnings of the errors that a correct node logs after it, or a peer that it refuses, has lost its place."""

UNEXPECTED_WARNINGS = ("peer stream refused",)
"""The simulated network never corrupts data, so a malformed frame is the sender's bug."""

COVERED_LINES = {
    "torn tail removed": "torn log tail removed",
    "state replaced by a snapshot": "snapshot installed",
    "rebuilt the state": "database rebuilt",
    "disk full": "write waited for disk space",
    "leadership transferred": "leadership handed over at shutdown",
}
"""The coverage event for a line, by its beginning."""

COVERAGE = tuple(COVERED_LINES.values())


class NodeLogs:
    """Receives structlog's output during a run. ``lines`` holds it as text, with virtual times."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self.lines: list[str] = []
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

    def _has_lost_place(self, node_id: int) -> bool:
        """Return whether a node got a new disk, or a configuration that lists it was followed by one that does not."""
        listed = [(index, bool(one.member(node_id))) for index, all_ in self._configurations.items() for one in all_]
        first = min((index for index, is_listed in listed if is_listed), default=math.inf)
        is_dropped = any(index >= first and not is_listed for index, is_listed in listed)
        return is_dropped or len(self._incarnations.get(node_id, ())) > 1

    def _is_explained(self, process: NodeProcess, message: str, peer: int) -> bool:
        if not message.startswith(REMOVAL_ERRORS):
            return False
        if message.startswith("a peer is refused") and self._has_lost_place(peer):
            return True
        # A new node cannot tell an old configuration from its removal until it has the entry that adds it.
        is_new = process.machine.joins and not process.node.raft.driver.core.configuration.member(process.node_id)
        return is_new or self._has_lost_place(process.node_id)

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
        message, has_traceback = fields.pop("event"), fields.pop("exc_info", False)
        details = "".join(f" {name}={value}" for name, value in fields.items())
        self.lines.append(f"{process.clock.now:10.6f} node {process.node_id} {level:7} {message}{details}\n")
        if has_traceback:
            trace = traceback.format_exc()
            self._journal.fail("exception", f"node {process.node_id}: {message}: {trace.splitlines()[-1]}", (), trace)
        elif message.startswith(UNEXPECTED_WARNINGS) or (
            level == "error" and not self._is_explained(process, message, fields.get("peer", 0))
        ):
            self._journal.fail("logged-error", f"node {process.node_id} logs: {message}{details}")
        self._journal.coverage.update(event for start, event in COVERED_LINES.items() if message.startswith(start))
        raise structlog.DropEvent
