"""Loses a leader between its commit of forwarded writes and its reply, and changes what their retry will meet.

The follower must not report a committed write as rejected, nor repeat one so that it undoes a later write.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from harness.simulation.workloads.operations.operated_cluster import RECOVERY_S, Account, OperatedCluster, dealt
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.store.logical_state import NEVER_AN_ID
from impl.node.service import NotDone


async def _forward(cluster: OperatedCluster, writes: Sequence[commands.Write], later: commands.Write) -> None:
    """Commit ``writes`` through a follower that hears nothing of it until ``later`` is committed too."""
    leader, follower, _ = await cluster.settled()
    await follower.execute(commands.UseSession(NEVER_AN_ID), RECOVERY_S)  # it cannot connect once the link is cut
    history = cluster.history
    count = len(history.commands)

    async def request() -> None:
        if len(writes) == 1:
            outcomes = await follower.execute(writes[0], RECOVERY_S)
        else:
            outcomes = await follower.call(lambda node: node.execute_many(writes, timeout_s=RECOVERY_S))
        for outcome in outcomes if isinstance(outcomes, Sequence) else [outcomes]:
            if isinstance(outcome, commands.Rejected | NotDone):
                cluster.journal.fail("wrong-outcome", f"{follower} reports a committed write as {outcome!r}")

    route = (leader.host, follower.host)
    cluster.journal.note("fault", f"{follower} hears nothing from {leader}", follower.node_id)
    cluster.network.cut([route])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(request)
        subject = "whether a forwarded write is committed"
        await cluster.expect_soon("liveness", subject, lambda: len(history.commands) > count, True)
        await cluster.commit(later)
        before = history.state
        with leader.isolated():
            subject = f"whether {leader} has a successor"
            await cluster.expect_soon("liveness", subject, lambda: cluster.leader_id() not in (0, leader.node_id), True)
            await cluster.expect_soon("liveness", "the number of open requests", lambda: len(nursery.child_tasks), 0)
    cluster.network.heal([route])

    cluster.expect("wrong-outcome", "the passwords after a retry", history.state.passwords, before.passwords)


def _logout(account: Account) -> commands.Write:
    return account.signed(commands.EndSession(account.user_id, account.session_id))


async def run_lost_replies(workload: Workload) -> None:
    """Each step is one kind of write; three steps have all."""
    with OperatedCluster(workload, (81, 82, 83)) as cluster:
        cluster.start()
        for kind in dealt(workload, ("message", "batch", "no transaction id")):
            account = await cluster.register()
            if kind == "no transaction id":
                first, second = (commands.ResetPassword(account.user_id, account.user_id, text) for text in "ab")
                await _forward(cluster, [first], second)
            else:
                messages = [cluster.new_message(account) for _ in range(2 if kind == "batch" else 1)]
                await _forward(cluster, messages, _logout(account))
