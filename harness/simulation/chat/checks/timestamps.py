"""Checks that one wrong clock dates nothing in the future, and that wrong clocks do no harm once they are corrected."""

import trio

from telegraft.harness.chat.replay.specified_log import CommittedWrite
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.machines import MAX_CLOCK_ERROR_MS, START_MS
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.chat.commands import UseSession
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft import Core
from telegraft.spec import chat
from telegraft.spec.chat.account_types import CorrectClock

RECOVERY_S = 10.0
RETRY_S = 0.2

CORRECTED = "clock correction committed"
COVERAGE = (CORRECTED,)


def _count_wrong_clocks(cluster: ChatCluster) -> int:
    return sum(machine.had_wrong_clock for machine in cluster.machines.values())


class Timestamps:
    """Compares the time of each committed write with the true time at which it was proposed."""

    def __init__(self, cluster: ChatCluster, log: CommittedLog, journal: Journal) -> None:
        self._cluster = cluster
        self._log = log
        self._journal = journal
        self._had_sole_voter = False
        journal.observe(log.on_write, self._check_write)
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        self._journal.observe(process.node.raft.driver.on_step, self._note_voters)

    def _note_voters(self, core: Core, *_: object) -> None:
        if len(core.configuration.voters) == 1:
            self._had_sole_voter = True

    def _error_ms(self, write: CommittedWrite) -> int:
        """Return by how much a write is dated after the true time of its proposal."""
        state = self._log.states[write.log_index].chat
        dated_ms = EPOCH_MS + state.stamp_ms - chat.id_ahead_ms(state, write.command.proposed_id)
        return dated_ms - START_MS - int(write.proposed_s * 1000)

    def _check_write(self, write: CommittedWrite) -> None:
        """Check that a committed write is not dated in the future, unless too many clocks were wrong to prevent it.

        Also check that the cluster corrects its time only if some clock was wrong.
        """
        wrong_clocks = _count_wrong_clocks(self._cluster)
        if isinstance(write.command, CorrectClock):
            self._journal.coverage[CORRECTED] += 1
            if not wrong_clocks:
                self._journal.fail("wrong-timestamp", f"{write} is committed, although no clock was wrong")

        # Nodes detect one wrong clock by comparing it with the others, which a sole voter cannot do.
        tolerated = 0 if self._had_sole_voter else 1
        if wrong_clocks > tolerated:
            return
        error_ms = self._error_ms(write)
        if error_ms > MAX_CLOCK_ERROR_MS:
            self._journal.fail("wrong-timestamp", f"{write} is dated {error_ms // 1000} s ahead of the other clocks")

    def correct_clocks(self) -> None:
        for machine in self._cluster.machines.values():
            machine.set_clock(0)

    async def check_recovery(self) -> None:
        """After ``correct_clocks``, check that writes get the true time again, and that the alarms end."""
        if not _count_wrong_clocks(self._cluster) or not self._log.is_specified:
            return
        deadline_s = self._cluster.clock.now + RECOVERY_S
        while problem := await self._remaining_harm():
            if self._cluster.clock.now > deadline_s:
                self._journal.fail("lasting-clock-error", f"{RECOVERY_S:g} s after all clocks were set, {problem}")
                return
            await trio.sleep(RETRY_S)

    async def _remaining_harm(self) -> str:
        """Describe a remaining effect of wrong clocks, such as an alarm or a misdated write, or return "" if none."""
        nodes = self._cluster.nodes
        leader = nodes.get(self._cluster.leader_id())
        if leader is None:
            return "there is no leader"
        for member in leader.raft.driver.core.configuration.members:
            if member.node_id in nodes and "clock-skew" in nodes[member.node_id].raft.alarms.details():
                return f"node {member.node_id} reports clock skew"

        # Commit a write for a session that does not exist, only to see which timestamp it gets.
        try:
            await leader.execute(UseSession(NEVER_AN_ID), timeout_s=RECOVERY_S)
        except NotDone, OutcomeUnknown:
            return "a write fails"

        error_ms = self._error_ms(self._log.writes[-1])
        if abs(error_ms) > MAX_CLOCK_ERROR_MS:
            return f"a write is dated {error_ms // 1000:+} s off"
        return ""
