"""Rolls a node back while the only peer that could tell is down, so that the others commit another history.

Nothing can repair that, and most other checks would fail. So this is the last phase of a run, on processes that they do
not observe. The node with the lost entries must raise a lasting alarm and keep them, and the others must go on.
"""

from collections.abc import Callable
from random import Random

import trio

from telegraft.harness.simulation.chat.checks.serving import check_serving
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine
from telegraft.harness.simulation.checks.liveness import Liveness
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.faults.file_damage import DirectoryCopy
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import LOG_DIVERGED
from telegraft.impl.node.integrity.log_guard import MARK_PERIOD_S

CONTAINED = "lost history contained"
COVERAGE = (CONTAINED,)


async def check_lost_history(cluster: ChatCluster, journal: Journal, random: Random) -> None:
    """Make two of three voters lose committed entries, and check that the third raises an alarm and keeps them.

    ``holder`` and ``forgetful`` commit entries while ``absent`` is down. Then the disk of ``forgetful`` is rolled back,
    which leaves the entries only on ``holder``. Does nothing unless the cluster is three voters with a leader.
    """
    leader = cluster.leader()
    if leader is None:
        return
    if len(cluster.machines) != 3 or len(leader.raft.driver.core.configuration.voters) != 3:
        return

    holder, forgetful, absent = random.sample([*cluster.machines.values()], 3)
    liveness = Liveness(cluster, journal)
    cluster.on_start.clear()  # the other checks would report the loss that this one causes

    def run_only(*machines: ChatMachine) -> None:
        for machine in cluster.machines.values():
            machine.kill()
        for machine in machines:
            machine.start()

    async def write_on(machine: ChatMachine) -> None:
        writes = random.choice((1, 3, 12))
        await check_serving(cluster, journal, [machine.node_id] * writes, "liveness")

    async def require(condition: Callable[[], bool], problem: str) -> None:
        if await wait_out(lambda: not condition(), liveness.limit_s):
            journal.fail("silent-divergence", f"node {holder.node_id} has entries that the leader lacks, {problem}")
            await trio.lowlevel.checkpoint()  # the failure has canceled the run

    def is_alarmed() -> bool:
        node = cluster.nodes.get(holder.node_id)
        return node is not None and LOG_DIVERGED in node.raft.alarms and bool(node.raft.log_guard.stored.diverged)

    def is_reported() -> bool:
        node = cluster.leader()
        return node is not None and LOG_DIVERGED.name in node.raft.statistics().members[holder.node_id].alarms

    def log_end() -> tuple[int, int]:
        log = cluster.nodes[holder.node_id].raft.driver.core.log
        return log.last_index, log.last_term

    # Commit entries that only the holder will remember.
    run_only()  # stops all nodes
    copy = DirectoryCopy(forgetful, random)
    run_only(holder, forgetful)
    await write_on(holder)
    await trio.sleep(MARK_PERIOD_S * 1.5)  # let the nodes exchange and store how far their logs reach
    original_log_end = log_end()

    # Let the other two commit different entries in their place.
    journal.note("fault", f"node {forgetful.node_id} is rolled back while node {holder.node_id} is down")
    copy.restore()
    forgetful.note_damage(may_fence=True)
    holder.may_diverge = True
    run_only(forgetful, absent)
    await write_on(absent)
    await write_on(forgetful)  # until it has applied an entry of the new history, it could still follow the old one

    # The holder must notice, and neither give up its entries nor stop the others.
    holder.start()
    await require(is_alarmed, "but raises no alarm")
    run_only(holder, forgetful, absent)
    await require(is_reported, "but after a restart the cluster's health does not show it")
    await require(lambda: log_end() == original_log_end, "and its log has changed")
    await check_serving(cluster, journal, [forgetful.node_id, absent.node_id], "liveness")
    journal.coverage[CONTAINED] += 1
