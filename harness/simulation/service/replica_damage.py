"""Changes the memory of one replica of the built-in service, and checks that the damage neither spreads nor lasts.

A comparison or the next command must expose it, and it must then be rebuilt. The other clients pause, because the
replica answers queries wrongly until then.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.machines import DATA_DIR, NodeProcess
from telegraft.harness.simulation.faults.file_damage import snapshots_of
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.harness.simulation.service.clients import ServiceClients
from telegraft.harness.simulation.service.coverage import REBUILT
from telegraft.harness.simulation.service.history import Call
from telegraft.impl.embedded.mismatches import MISMATCH_ADVICE, STATE_MISMATCH_ADVICE
from telegraft.impl.embedded.records import decode_state
from telegraft.impl.node.alarms import DIVERGED
from telegraft.impl.node.service import NotDone
from telegraft.impl.storage.repair.safety_copies import SET_ASIDE_FILE
from telegraft.impl.storage.snapshot_file import payload

RETRY_S = 0.5


async def check_damaged_replica(clients: ServiceClients, limit_s: float) -> None:
    """Damage a member of a healthy cluster, if the others are a majority."""
    cluster = clients.cluster
    journal = clients.journal
    random = substream(clients.plan.seed, "damaged replica")
    machine = cluster.machine(random.choice(cluster.members))
    process = machine.process
    if len(cluster.members) < 3 or process is None:
        return

    raft = process.node.raft
    name = f"node {machine.node_id}"

    def explains(other: NodeProcess, _message: str, fields: Mapping[str, Any]) -> bool:
        is_alarm = fields.get("alarm") == DIVERGED.name
        return other is process and (is_alarm or fields.get("do") in (MISMATCH_ADVICE, STATE_MISMATCH_ADVICE))

    async def compare_and_back_up(_: object) -> None:
        while machine.observed.is_damaged:
            with suppress(NotDone):
                async with raft.backup(fresh=True, timeout_s=limit_s):
                    pass
            await trio.sleep(RETRY_S)

    journal.note("fault", f"the state in the memory of {name} is damaged", machine.node_id)
    cluster.explanations.append(explains)
    wrong_state = bytes(byte ^ 1 for byte in machine.observed.snapshot())
    machine.observed.damage(wrong_state)
    if random.random() < 0.5:
        await clients.execute(Call(0, "execute", b"after the damage", started_s=trio.current_time()), random)
    with trio.move_on_after(limit_s) as waiting:
        await machine.call(compare_and_back_up)
    if waiting.cancelled_caught:
        journal.fail("unnoticed-damage", f"{name} differs from the others, but is not rebuilt")
    for file in snapshots_of(machine.disk):
        if decode_state(b"".join(payload(machine.disk, file))).user_state == wrong_state:
            journal.fail("damage-spread", f"{name} stores its damaged state in {file.name}")

    if await wait_out(lambda: DIVERGED in raft.alarms, limit_s):
        journal.fail("damage-remains", f"{limit_s:g} s after it was rebuilt, {name} is not in service")
    if not machine.disk.exists(DATA_DIR / SET_ASIDE_FILE):
        journal.fail("wrong-repair", f"{name} is rebuilt without setting its state aside")
    journal.coverage[REBUILT] += 1
