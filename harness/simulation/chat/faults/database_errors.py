"""Fails one SQLite call of a running node. The node may retry it, refuse a request or stop, but lose nothing."""

import sqlite3

import trio

from telegraft.harness.simulation.call_sites import InjectedError
from telegraft.harness.simulation.chat.machines import chat_target
from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.cluster.supervisor import EXIT_S
from telegraft.harness.simulation.faults.injection import FaultKinds, Injection

CALLS = ("db.state.read", "db.state.write", "db.state.commit", "db.reader", "db.checkpoint", "db.import", "db.search")


def _stems_from(error: BaseException | None, injected: InjectedError) -> bool:
    if error is None:
        return False
    is_injected = getattr(error, "sqlite_errorcode", None) == getattr(sqlite3, injected.error)
    return is_injected or _stems_from(error.__cause__, injected)


async def _fail_call(injection: Injection) -> None:
    process = chat_target(injection).process
    if process is None or process.server is None or process.companion is not None:
        return

    def note_error(injected: InjectedError) -> None:
        def explains_exit(exited: NodeProcess, error: BaseException) -> bool:
            return exited is injected.process and _stems_from(error, injected)

        injection.journal.note(
            "fault", f"{injection.target_name} gets {injected.error} in {injected.site}", process.node_id
        )
        injection.count()
        if not injected.call.startswith("db.search"):  # the index can be built again, so it never stops a node
            injection.supervisor.exit_explanations.append(explains_exit)
            injection.supervisor.allow_delay(injection.target, EXIT_S)

    calls = tuple(injection.random.sample(CALLS, 3))
    with (
        injection.cluster.call_sites.arming(process.host, calls, injection.random, note_error, repeats=0.2),
        trio.move_on_after(injection.fault.duration_s),
    ):
        await process.ended.wait()


KINDS: FaultKinds = {"database-error": _fail_call}
