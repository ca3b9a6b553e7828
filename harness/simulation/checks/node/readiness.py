"""Checks that a node reports a backlog exactly while it cannot serve, and then gives up its leadership."""

from __future__ import annotations

import math

from harness.simulation.checks.node.watch import NodeWatch, Original, intercept
from impl.node.integrity.log_guard import FENCED
from impl.raft import Core
from impl.raft.events import Effects, Event, Receive, Tick, Transfer
from impl.raft.messages import AppendEntries, InstallSnapshot

RESIGN_ELECTION_TIMEOUTS = 3
"""One for an attempt that fails, one for the pause after it, and a margin."""


class ReadinessCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._catch_up = watch.raft.driver.catch_up
        self._term = 0  # of the last leader
        self._needed_index = 0  # an entry that this leader has shown the node to lack
        self._sufficient_index = 0.0  # the furthest end of a log that the node had a reason to catch up with
        self._applied_index = 0
        self._is_ready = False  # it has caught up, and not fallen behind since
        self._ticks_with_successor = 0

        watch.raft.driver.on_step.append(self._on_step)
        watch.on_effect["leadership_changed"].append(self._on_leader_change)
        watch.inspections.append(self._inspect)
        if watch.process.machine.cluster.runs_chat:  # an embedded node shuts down without a signal
            intercept(watch.raft, "hand_over", self._hand_over)

    def _cannot_serve(self) -> bool:
        """A fence does not count: it ends with a promotion, for which the node must be ready."""
        is_stopped = any(kind != FENCED for kind in self._watch.raft.alarms.all_blocking())
        return is_stopped or self._catch_up.applied_index < self._watch.core.log.evicted

    def _on_step(self, core: Core, event: Event, _effects: Effects) -> None:
        self._check_resignation(core, event)

        message = event.message if type(event) is Receive else None
        if type(message) is InstallSnapshot:  # even a late one to a leader holds committed entries
            self._fall_behind(math.inf)  # the next append may move the target again
            self._needed_index = max(self._needed_index, message.base.index)
        elif type(message) is AppendEntries and message.term == core.term:
            last_index = max(message.leader_commit, message.prev_log_index + len(message.entries))
            self._note_leader(last_index)
            if self._missing_writes(message) > self._watch.raft.limits.max_uncommitted_entries:
                self._fall_behind(last_index)
                self._needed_index = message.leader_commit
            elif self._needed_index > self._catch_up.applied_index:
                self._needed_index = min(self._needed_index, message.leader_commit)

    def _missing_writes(self, append: AppendEntries) -> int:
        """Return the committed writes that the node must assume to lack, judging by the entries of an append."""
        count_writes = self._watch.raft.application.count_writes
        writes = [count_writes(entry.payload) for entry in append.entries] or [1]
        missing_entries = append.leader_commit - self._watch.core.log.last_index
        return missing_entries * sum(writes) // len(writes)

    def _fall_behind(self, index: float) -> None:
        self._is_ready = False
        self._sufficient_index = max(self._sufficient_index, index)

    def _on_leader_change(self) -> None:
        if self._watch.core.role == "leader":
            self._note_leader(self._watch.core.log.last_index)

    def _note_leader(self, last_index: int) -> None:
        if self._term != self._watch.core.term:
            # A new leader need not have the last entries of the one before.
            self._needed_index = min(self._needed_index, last_index) if self._term else last_index
            self._term = self._watch.core.term
            self._sufficient_index = max(self._sufficient_index, last_index)

    def _inspect(self) -> None:
        watch = self._watch
        applied = self._catch_up.applied_index
        backlog = self._catch_up.backlog
        if applied < self._applied_index:
            self._fall_behind(math.inf)  # its state was rebuilt
        self._applied_index = applied

        if not backlog:
            self._is_ready = True
            self._sufficient_index = 0
            if not self._term or applied < self._needed_index or self._cannot_serve():
                watch.fail("wrong-readiness", f"reports no backlog at entry {applied}, but is behind or out of service")
            self._needed_index = 0
            return

        watch.compare("entries in its backlog", backlog, max(watch.core.log.last_index - applied, 1))
        has_caught_up = self._is_ready or (self._term and applied >= self._sufficient_index)
        if has_caught_up and not self._cannot_serve():
            watch.fail("wrong-readiness", "reports a backlog, although it had caught up and has not fallen far behind")

    def _check_resignation(self, core: Core, event: Event) -> None:
        raft = self._watch.raft
        if core.role != "leader" or raft.alarms.blocking is None or type(event) is Transfer:
            self._ticks_with_successor = 0
            return

        voters = [progress for peer, progress in core.progress.items() if peer in core.configuration.voters]
        if all(voter.backlog or voter.match < core.commit_index for voter in voters):
            self._ticks_with_successor = 0
        elif type(event) is Tick:
            self._ticks_with_successor += event.count
            if self._ticks_with_successor > RESIGN_ELECTION_TIMEOUTS * core.settings.election_ticks:
                self._watch.fail(
                    "wrong-readiness", "is out of service, but does not hand over to a voter that is ready"
                )

    async def _hand_over(self, original: Original, timeout_s: float) -> None:
        watch = self._watch
        is_rebuilding = watch.raft.applier.applied_index < self._catch_up.applied_index
        is_out_of_service = self._cannot_serve() or FENCED in watch.raft.alarms
        if not (watch.process.signals.has_delivered or is_out_of_service or is_rebuilding):
            watch.fail("needless-step-down", "hands over its leadership, although it can serve and is not stopping")
        await original(timeout_s)
