"""Reads the log of every node: no exception or unexplained error may appear, and some lines count as coverage."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import structlog

from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.scheduler import CURRENT_PROCESS

EXPECTED_ERRORS = (
    "this node was removed",
    "the cluster uses another data directory",
    "this data directory is refused",
    "a peer is refused",
    "the state is corrupt",
)
"""The beginnings of the errors that a fault or an operator can cause on a correct node."""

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

    def __init__(self, journal: Journal) -> None:
        self.lines: list[str] = []
        self._journal = journal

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
        elif message.startswith(UNEXPECTED_WARNINGS) or (level == "error" and not message.startswith(EXPECTED_ERRORS)):
            self._journal.fail("logged-error", f"node {process.node_id} logs: {message}{details}")
        self._journal.coverage.update(event for start, event in COVERED_LINES.items() if message.startswith(start))
        raise structlog.DropEvent
