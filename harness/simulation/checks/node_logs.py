"""Reads the log of every node: no exception or unexplained error may appear, and some lines count as coverage."""

import logging
import math
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import PurePath
from typing import Any, NoReturn

import structlog

from telegraft.harness.simulation.cluster.internal_events import UnloggedSteps, note_log_line
from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.faults import call_errors, file_damage, sockets, storage_outages
from telegraft.harness.simulation.faults.damaged_node import explains_alarm
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS
from telegraft.impl.node.alarms import LINK_STALLED
from telegraft.impl.node.membership.own_membership import MEMBERSHIP_LOST_MESSAGES
from telegraft.impl.node.membership.peer_verification import member_at
from telegraft.impl.raft import Core
from telegraft.impl.raft.messages import Configuration
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.storage.incarnation_file import is_same_directory

UNEXPECTED_WARNINGS = (log_events.PEER_STREAM_REFUSED,)
"""Unless a fault has corrupted it, a malformed frame is the sender's bug."""

COVERED_LINES = {
    log_events.TORN_TAIL_REMOVED: "torn log tail removed",
    log_events.SNAPSHOT_INSTALLED: "snapshot installed",
    log_events.DAMAGED_LOG_REPLACED: "damaged log replaced",
    log_events.STATE_REBUILT_FROM_LOG: "database rebuilt",
    log_events.STATE_REBUILT_FROM_PEER: "state rebuilt from a peer",
    log_events.DISK_FULL: "write waited for disk space",
    log_events.LEADERSHIP_TRANSFERRED: "leadership handed over at shutdown",
}
"""The coverage event for a line."""

COVERAGE = tuple(COVERED_LINES.values())


class NodeLogs:
    """Receives structlog's output during a run. ``lines`` holds it as text, with virtual times."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self.lines: list[str] = []
        self.ignores: list[Callable[[NodeProcess, Mapping[str, Any]], bool]] = []
        """Each returns whether a line, given by its fields, is neither recorded nor checked."""
        self.injected_errors: tuple[type[Exception], ...] = ()
        """The exceptions that faults raise in a node, and that it may therefore log."""
        self._cluster = cluster
        self._journal = journal
        self._configurations: dict[int, list[Configuration]] = {}  # all that any log has held, by index
        self._incarnations: dict[int, set[int]] = {}  # by node id
        self._has_had_leader = False
        cluster.explanations += [call_errors.explains, file_damage.explains, sockets.explains, storage_outages.explains]
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: NodeProcess) -> None:
        def note(core: Core, *_: object) -> None:
            known = self._configurations.setdefault(core.configuration_index, [])
            if core.configuration not in known:
                known.append(core.configuration)
            if core.commit_index:
                self._has_had_leader = True

        UnloggedSteps(self._journal, process)
        self._incarnations.setdefault(process.node_id, set()).add(process.machine.incarnation)
        self._journal.observe(process.node.raft.driver.on_step, note)

    def _was_removed(self, node_id: int, incarnation: int) -> bool:
        """Return whether a configuration that lists this directory of a node was followed by one that does not."""
        members = []
        for index, configurations in self._configurations.items():
            members += [member_at(index, configuration, node_id) for configuration in configurations]

        first = min((index for index, listed in members if is_same_directory(listed, incarnation)), default=math.inf)
        return any(index >= first and not is_same_directory(listed, incarnation) for index, listed in members)

    def _is_explained(self, process: NodeProcess, message: str, peer: int) -> bool:
        """Return whether a correct node could log this error message.

        A node may refuse a peer if either of them has had its data directory replaced. It may report the loss of its
        membership if it really was removed.
        """
        if message.startswith(log_events.PEER_REFUSED):
            return any(len(self._incarnations.get(node_id, ())) > 1 for node_id in (peer, process.node_id))
        incarnation = process.machine.incarnation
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
        """Take a line as structlog's only processor, and keep it from being printed."""
        process = CURRENT_PROCESS.get(None)
        if isinstance(process, NodeProcess) and not process.has_ended:
            self._journal.guarded(self._check_line)(process, level, fields)
        raise structlog.DropEvent

    def _check_line(self, process: NodeProcess, level: str, fields: structlog.typing.EventDict) -> None:
        """Record a line of a node's log, and fail the run if it reports an exception or an unexpected error."""
        if any(ignores(process, fields) for ignores in self.ignores):
            return

        message = fields.pop("event")
        has_traceback = fields.pop("exc_info", False)
        scratch = f"{self._cluster.folder}/"  # differs from run to run
        texts = {name: str(value).replace(scratch, "") for name, value in fields.items()}
        if "program" in texts:
            texts["program"] = PurePath(texts["program"]).name  # a plug-in's folder differs between checkouts
        details = "".join(f" {name}={text}" for name, text in texts.items())
        self.lines.append(f"{process.clock.now:10.6f} node {process.node_id} {level:7} {message}{details}\n")
        if level != "info":
            process.warned_s = process.clock.now
        if level != "info" or self._has_had_leader:  # every cluster starts alike
            note_log_line(self._journal, process.node_id, message, texts)

        # Alarms are expected if the simulation has set a wrong clock or damaged the node's state.
        machines = self._cluster.machines.values()
        if fields.get("alarm") == "clock-skew" and any(machine.had_wrong_clock for machine in machines):
            return
        if explains_alarm(process, fields.get("alarm", "")):
            return

        error = sys.exception() if has_traceback else None
        if isinstance(error, self.injected_errors):
            return
        if error is not None:
            cause = next(iter(leaf_exceptions(error)))
            detail = f"node {process.node_id}: {message}: {type(cause).__name__}: {cause}"
            self._journal.fail_with(cause, "exception", detail)
        elif self._is_unexpected(process, level, message, fields):
            self._journal.fail("logged-error", f"node {process.node_id} logs: {message}{details}")
        if message in COVERED_LINES:
            self._journal.coverage[COVERED_LINES[message]] += 1

    def _is_unexpected(
        self, process: NodeProcess, level: str, message: str, fields: structlog.typing.EventDict
    ) -> bool:
        """Return whether a log line is an error or a forbidden warning that no injected fault accounts for."""
        if any(explains(process, message, fields) for explains in self._cluster.explanations):
            return False
        if fields.get("alarm") == LINK_STALLED.name:  # the core's contract checks when a leader may give way
            return not any(event.kind == "fault" for event in self._journal.events)
        if message in UNEXPECTED_WARNINGS:
            return True
        return level == "error" and not self._is_explained(process, message, fields.get("peer", 0))
