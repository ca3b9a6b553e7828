"""Checks that the operator's tool tells a correct database from a changed one."""

from collections.abc import Sequence
from contextlib import closing
from contextvars import Context
from random import Random

from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.checks.recovery import open_copy
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.chat.recovery import verify
from telegraft.impl.raft.messages import Entry

VERIFIED = "database verified"
"""A coverage event that is not required of runs with a user's state machine."""


async def check_verification(
    cluster: ChatCluster, journal: Journal, random: Random, committed: Sequence[Entry]
) -> None:
    """Check the ``verify`` tool, which compares a database with the log, on the leader's database.

    For one seed in three, the usernames are altered first, and the tool must report exactly that. Otherwise it
    must find no problem.
    """
    machine = cluster.machines.get(cluster.leader_id())
    if machine is None or machine.process is None:
        return
    process = machine.process
    is_changed = cluster.seed % 5 in (1, 4)  # 5 is coprime with the cycle, so each theme gets both
    scratch_path = random.choice((None, machine.database_dir / "verified"))

    def compare(_: object) -> list[str]:
        state = process.state_machine
        disk = machine.disk.crash(random)
        # An empty context keeps this recovery's messages out of the node's log.
        with closing(Context().run(open_copy, process, disk)) as opened:
            snapshot_blocks = [opened.machine.getvalue()] if opened.newest else None

        # The change is rolled back, because the node keeps running on this database.
        state.database.conn.execute("SAVEPOINT changed")
        state.database.conn.execute("UPDATE users SET username = username || '?' WHERE ?", (is_changed,))
        problems = verify(state.database.conn, state.origin, snapshot_blocks, committed, scratch_path)
        state.database.conn.rollback()
        return problems

    problems = await process.node.raft.applier.between_batches(compare)
    journal.coverage[VERIFIED] += 1
    names_only_users = len(problems) == 1 and "users" in problems[0]
    if is_changed and not names_only_users:
        detail = f"the verification of a database with changed usernames reports {problems}"
        journal.fail("wrong-verification", detail)
    elif not is_changed and problems:
        journal.fail("wrong-verification", f"the verification of a correct database reports {problems}")
