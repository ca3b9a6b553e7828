"""Defines the faults of processes and their clocks."""

from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import trio

from telegraft.harness.simulation.cluster.machines import DATA_DIR, Machine
from telegraft.harness.simulation.cluster.supervisor import EXIT_S
from telegraft.harness.simulation.faults.injection import (
    RARE_OPERATIONS,
    SYNCS,
    WRITES,
    FaultKinds,
    Injection,
    ids_of,
    stop_target,
)
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive
from telegraft.impl.storage.codec import first_sequence_of

HOUR_MS = 3_600_000
CLOCK_ERRORS_MS = (-24 * HOUR_MS, -5000, 5000, HOUR_MS, 3 * HOUR_MS, 25 * HOUR_MS)
YEAR_MS = 365 * 24 * HOUR_MS
CLOCK_STEPS_MS = (-5 * YEAR_MS, -HOUR_MS, -2000, 60_000, 25 * HOUR_MS, 5 * YEAR_MS)


async def _power_loss_everywhere(injection: Injection) -> None:
    with ExitStack() as held:
        for machine in injection.cluster.machines.values():
            held.enter_context(injection.supervisor.holding(machine))
            machine.power_off()
        await injection.sustain("all nodes lose power")


async def _crash_in_operation(
    injection: Injection, names: tuple[str, ...] = (*WRITES, *SYNCS, *RARE_OPERATIONS)
) -> None:
    """Crash the target inside one of the disk operations listed in ``names``.

    The crash is usually a power loss. Otherwise only the process is killed, so its unsynced writes survive.
    """
    power_loss = (Machine.power_off, "loses power")
    kill = (Machine.kill, "is killed")
    crash, text = injection.random.choice((power_loss, power_loss, power_loss, kill))

    # The node is held down only from the crash on: until then, it must be free to restart and use its disk.
    with ExitStack() as held:

        def strike(*_: object) -> None:
            held.enter_context(injection.supervisor.holding(injection.target))
            crash(injection.target)

        operation = await injection.at_disk_operation(names, strike)
        await injection.sustain(f"{injection.target_name} {text} in its {operation}")


async def _torn_write(injection: Injection) -> None:
    """Cut the power while the target syncs its log, with only the first half of the write on the disk.

    Other power losses mostly keep all or nothing of a small write.
    """
    target = injection.target
    torn: dict[Path, bytes] = {}

    def has_unsynced_end(path: Path) -> bool:
        if first_sequence_of(path.name) is None or path.parent != DATA_DIR:
            return False
        durable = target.disk.files(DATA_DIR, durable=True).get(path.name, b"")
        before = durable.rstrip(b"\0")  # segments are preallocated
        after = target.disk.files(DATA_DIR).get(path.name, b"").rstrip(b"\0")
        torn.clear()
        torn[path] = after[: (len(before) + len(after)) // 2].ljust(len(durable), b"\0")
        return 0 < len(before) < len(after) and after.startswith(before)

    with ExitStack() as held:

        def strike(*_: object) -> None:
            held.enter_context(injection.supervisor.holding(target))
            target.power_off()
            target.disk.put(*torn.popitem())

        await injection.at_disk_operation(("sync",), strike, has_unsynced_end)
        await injection.sustain(f"{injection.target_name} loses power with half of a log write on its disk")


async def _crash_twice(injection: Injection) -> None:
    """Crash the target, and crash it again in one of the first disk operations of its recovery."""
    # The first crash is counted under another kind, because the run may end before the second.
    first_crash = msgspec.structs.replace(injection.fault, kind="crash-in-write")
    await _crash_in_operation(replace(injection, fault=first_crash))

    injection.occasion = " as it recovers"
    await _crash_in_operation(injection)


async def _terminate(injection: Injection) -> None:
    """Send SIGTERM to the target, keep it down for the fault's duration, and wait until its process has exited."""
    process = injection.target.process
    if process is not None:
        with injection.supervisor.holding(injection.target):
            injection.supervisor.terminate(process)
            await injection.sustain(f"{injection.target_name} gets SIGTERM")
        await process.ended.wait()


async def _pause(injection: Injection) -> None:
    """Freeze the target's process for the fault's duration, as SIGSTOP does."""
    process = injection.target.process
    if process is None or process.is_paused:
        return

    process.pause()
    injection.supervisor.allow_delay(injection.target, injection.fault.duration_s)
    try:
        await injection.sustain(f"{injection.target_name} is paused", f"{injection.target_name} resumes")
    finally:
        process.resume()


async def _out_of_memory(injection: Injection) -> None:
    """Raise ``MemoryError`` in the target's next turn with a peer's message, and require that the node exits."""
    process = injection.target.process
    if process is None or not process.has_recovered:
        return
    driver = process.node.raft.driver
    error = MemoryError("injected")
    has_struck = False

    def strike(_core: Core, event: Event, _effects: Effects) -> None:
        nonlocal has_struck
        if has_struck:
            injection.journal.fail("survived-error", f"{injection.target_name} steps its core after a failed turn")
        if has_struck or type(event) is not Receive:
            return

        has_struck = True
        injection.supervisor.exit_explanations.append(lambda _, cause: cause is error)
        injection.supervisor.require_exit(process, EXIT_S, "survived-error", "a failed turn")
        injection.journal.note("fault", f"{injection.target_name} runs out of memory", process.node_id)
        injection.count()
        raise error

    driver.on_step.append(strike)  # not guarded, because its error must reach the node
    try:
        await process.ended.wait()
    finally:
        if not has_struck:
            driver.on_step.remove(strike)


async def _wrong_clock(injection: Injection) -> None:
    """Restart a node with a wrong wall clock, and correct the clock while the node runs."""
    error_ms = injection.random.choice(CLOCK_ERRORS_MS)
    injection.target.set_clock(error_ms)
    await stop_target(injection, Machine.kill, f"is killed and its clock set off by {error_ms // 1000:+} s")
    await trio.sleep(injection.fault.duration_s)
    injection.target.set_clock(0)


async def _clock_step(injection: Injection) -> None:
    """Make the wall clock of the target, or sometimes of all nodes, jump. Correct it when the fault ends."""
    target = injection.target
    error_ms = injection.random.choice(CLOCK_STEPS_MS)
    machines = injection.random.choice(([target], [target], [target, *injection.others()]))
    clocks = f"the clock of node {ids_of(machines)}"
    for machine in machines:
        machine.set_clock(error_ms)
    try:
        await injection.sustain(f"{clocks} is set off by {error_ms // 1000:+} s", f"{clocks} is corrected")
    finally:
        for machine in machines:
            machine.set_clock(0)


KINDS: FaultKinds = {
    "kill": partial(stop_target, stop=Machine.kill, text="is killed"),
    "power-loss": partial(stop_target, stop=Machine.power_off, text="loses power"),
    "power-loss-all": _power_loss_everywhere,
    "crash-in-write": _crash_in_operation,
    "crash-in-rare-operation": partial(_crash_in_operation, names=RARE_OPERATIONS),
    "crash-in-recovery": _crash_twice,
    "torn-write": _torn_write,
    "terminate": _terminate,
    "pause": _pause,
    "out-of-memory": _out_of_memory,
    "wrong-clock": _wrong_clock,
    "clock-step": _clock_step,
}
