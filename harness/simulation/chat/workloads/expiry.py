"""The workload ``upload-expiry``: abandons uploads, and checks that an idle cluster reclaims them after a day.

Each step is an hour during which all nodes are down. Waiting would cost too much, and nodes ignore a clock's jump.
"""

import math
from functools import partial

from telegraft.harness.chat.workloads.files import SMALL, content_of
from telegraft.harness.simulation.chat.workloads.api.caller import Draft, calling
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.spec.chat.files import UPLOAD_LIFETIME_MS

HOUR_MS = 3_600_000
LIFETIME_HOURS = UPLOAD_LIFETIME_MS // HOUR_MS

RESTART_S = 5.0
"""The time in which a cluster without faults has a leader again."""

EXPIRED = "abandoned upload expired"


async def abandon_uploads(workload: Workload) -> None:
    cluster = workload.cluster
    timeout_s = RESTART_S + cluster.limits.log_time_check_s
    if "log_time_check_s" not in workload.plan.limits:
        return  # the nodes look at the time too seldom for a plan

    def is_waiting(chat_id: int, until_ms: float) -> bool:
        state = workload.log.states[-1]
        return state.chat.time_ms < until_ms and any(file.chat_id == chat_id for file in state.files)

    async with calling(workload, "expiry") as caller:
        user = await caller.new_user()
        chat_id = await caller.new_chat(user)
        for name in ("a", "b"):
            await caller.succeed(Draft(user, "PUT", f"/v1/chats/{chat_id}/uploads/{name}", content_of(name, SMALL)))

        workload.journal.note("fault", f"all nodes are killed for an hour, {workload.steps} times", *cluster.machines)
        for _ in range(workload.steps):
            next_hour_ms = workload.log.states[-1].chat.time_ms + HOUR_MS
            for machine in cluster.machines.values():
                with workload.supervisor.holding(machine):
                    machine.kill()
                    machine.set_clock(machine.clock_offset_ms + HOUR_MS)
            await wait_out(partial(is_waiting, chat_id, next_hour_ms), timeout_s)

        if workload.steps > LIFETIME_HOURS and caller.is_undisturbed:
            is_kept = await wait_out(partial(is_waiting, chat_id, math.inf), timeout_s)
            caller.require(not is_kept, "kept-upload", f"an unsent upload still exists after {workload.steps} hours")
            workload.journal.coverage[EXPIRED] += 1
