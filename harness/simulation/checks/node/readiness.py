"""Checks that a node that cannot serve says so, and gives up its leadership."""

from telegraft.harness.simulation.checks.node.watch import Watch
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Tick, Transfer
from telegraft.impl.raft.messages import NOBODY

RESIGN_ELECTION_TIMEOUTS = 4
"""One for an attempt that fails, up to two for the pause after it, and a margin."""


class ReadinessCheck:
    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._raft = watch.process.node.raft
        self._has_known_leader = False
        self._ticks_with_successor = 0
        watch.journal.observe(self._raft.driver.on_step, self._on_step)

    def _on_step(self, core: Core, event: Event, _effects: Effects) -> None:
        if core.leader_id != NOBODY:
            self._has_known_leader = True
        if type(event) is Transfer:
            self._ticks_with_successor = 0
        elif type(event) is Tick:
            self._check_backlog()
            self._check_resignation(core, event.count)

    def _check_backlog(self) -> None:
        # A fence ends with a promotion, for which the node must be ready.
        is_stopped = any(kind != FENCED for kind in self._raft.alarms.all_blocking())
        if (is_stopped or not self._has_known_leader) and not self._raft.driver.catch_up.backlog:
            self._watch.fail("wrong-readiness", "reports no backlog, but is out of service or has never had a leader")

    def _check_resignation(self, core: Core, ticks: int) -> None:
        voters = (progress for peer, progress in core.progress.items() if peer in core.configuration.voters)
        must_resign = core.role == "leader" and self._raft.alarms.blocking is not None
        if not must_resign or all(voter.backlog or voter.match < core.commit_index for voter in voters):
            self._ticks_with_successor = 0
            return

        self._ticks_with_successor += ticks
        if self._ticks_with_successor > RESIGN_ELECTION_TIMEOUTS * core.settings.election_ticks:
            self._watch.fail("wrong-readiness", "is out of service, but does not hand over to a voter that is ready")
