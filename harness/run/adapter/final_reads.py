"""Waits for a system to recover from the faults, and reads every key through each node.

If it does not recover, clients still read what they can, because a lost write is a violation with or without progress.
"""

import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from telegraft.harness.checks.setup.canary import data_survives
from telegraft.harness.faults.family import Target
from telegraft.harness.message import prefixed, suffixed
from telegraft.harness.run.adapter.damaged_leader import needs_promotion, promote_damaged_node
from telegraft.harness.run.adapter.waits import SystemState, Waits
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import SetUpFailed


class FinalReads:
    """Notes its outcome in the run's ``course``."""

    def __init__(self, run: SystemState, system: System, waits: Waits, clients: KeyedWorkload) -> None:
        self._run = run
        self._system = system
        self._waits = waits
        self._clients = clients

    async def execute(self, target: Target) -> None:
        run = self._run
        run.course = replace(run.course, recovery_index=run.recorder.records)
        await self._recover_and_read()
        if run.course.liveness or not (run.params.has_leader and needs_promotion(target)):
            return
        if await target.wait_until_equal():  # otherwise the restarts might erase a difference
            await self._promote_damaged_node(target)
            await self._recover_and_read()
        else:
            run.course = replace(run.course, promotion="no damaged node was made to lead, since the digests differed")

    async def _recover_and_read(self) -> None:
        run = self._run
        cluster = run.cluster
        clients = self._clients
        succeeded = run.recorder.operations_succeeded
        run.course = replace(run.course, has_read_everything=False, shortfall=None)  # only the last reads count

        has_healed = run.params.faults and (run.schedule.faults or not run.params.crash_states)
        run.progress.enter(f"{'healed; ' if has_healed else ''}waiting for a healthy cluster")
        why = await self._waits.why_unhealthy()
        clients.nodes = sorted(cluster.serving & cluster.sites.keys())
        stall = prefixed("the cluster did not recover", why) if why else await clients.wait_for_progress()
        run.course = replace(run.course, liveness=stall)

        if not run.params.has_load:
            run.progress.enter("reading every key through each node")
        if stall:
            await clients.read_remaining_keys()
            is_up = all(node.state == "up" for node in cluster.nodes.values())
            has_set_up = type(self._system).set_up is not System.set_up
            if is_up and has_set_up and run.recorder.operations_succeeded == succeeded:
                await self._read_after_set_up()
        elif unread := await clients.read_everything():
            run.course = replace(run.course, liveness=unread)
        else:
            run.course = replace(run.course, has_read_everything=True, shortfall=clients.shortfall)

    async def _promote_damaged_node(self, target: Target) -> None:
        run = self._run
        run.progress.enter("restarting the leader until a damaged node leads")
        run.observer.stop_counting()
        election_s = 2 * self._system.fault_s[1]  # allows for a split vote
        note = await promote_damaged_node(target, target.wait_until_healthy, run.machine.move_on_after, election_s)
        run.course = replace(run.course, promotion=note)
        run.progress.note(note)

    async def _read_after_set_up(self) -> None:
        """Call the adapter's ``set_up`` again and read every key, to detect data loss when no operation succeeds.

        A system that lost its data has also lost its table, so all reads fail until ``set_up`` recreates the table. The
        reads are skipped if ``set_up`` itself may delete data.
        """
        run = self._run
        system = self._system
        run.progress.enter("no operation succeeds: running `set_up` again")
        for site in run.cluster.sites.values():
            await trio.to_thread.run_sync(_copy_data, site.directory, abandon_on_cancel=True)
        try:
            await self._waits.set_up()
        except SetUpFailed:
            return

        if await data_survives(system, system.set_up, run.cluster.sites, run.machine.move_on_after) == "yes":
            run.course = replace(run.course, was_set_up_again=True)
            await self._clients.read_remaining_keys()
        else:
            gap = "; cannot check for data loss: `set_up` may delete data, or did not restore service"
            run.course = replace(run.course, liveness=suffixed(run.course.liveness, gap))


def _copy_data(directory: Path) -> None:
    """Copy a node's directory to a sibling with the suffix ``.before-set-up``, for later inspection."""
    with suppress(OSError):  # sockets and files that vanish are left out; the rest is copied
        shutil.copytree(directory, directory.with_suffix(".before-set-up"), symlinks=True)
