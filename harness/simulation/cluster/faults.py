"""Defines the faults of networks, processes, disks and clocks.

A fault is a coroutine that breaks something, waits, and heals it, also when it is canceled. If it can have no effect,
for example because its target is already down, it returns without being counted.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from itertools import product
from pathlib import Path
from random import Random

import msgspec
import trio

from harness.simulation.cluster import file_damage
from harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Fault
from harness.simulation.cluster.second_bootstrap import bootstrap_again
from harness.simulation.cluster.state_damage import damage_running_state, damage_stopped_state
from harness.simulation.cluster.storage_outages import move_directory
from harness.simulation.cluster.supervisor import Supervisor
from harness.simulation.runtime.network import Route
from impl.chat.node.data_directory import DATABASE

WRITES = ("write",)
SYNCS = ("sync", "sync_directory")
RARE_OPERATIONS = ("create", "allocate", "rename", "remove", "truncate", "sync_directory")

HOUR_MS = 3_600_000
CLOCK_ERRORS_MS = (-24 * HOUR_MS, -5000, 5000, HOUR_MS, 3 * HOUR_MS, 25 * HOUR_MS)
YEAR_MS = 365 * 24 * HOUR_MS
CLOCK_STEPS_MS = (-5 * YEAR_MS, -HOUR_MS, -2000, 60_000, 25 * HOUR_MS, 5 * YEAR_MS)


@dataclass
class Injection:
    """One fault or operator action in progress."""

    fault: Fault
    cluster: SimulatedCluster
    supervisor: Supervisor
    journal: Journal
    target: Machine
    random: Random
    occasion: str = ""
    """The end of the event's text if the fault is aimed, such as " as node 2 takes a snapshot"."""

    @property
    def target_name(self) -> str:
        return f"node {self.target.node_id}"

    def others(self) -> list[Machine]:
        """Return the machines other than the target, in random order."""
        others = [machine for machine in self.cluster.machines.values() if machine is not self.target]
        return self.random.sample(others, len(others))

    def count(self) -> None:
        """Record in the journal's counters that this fault or operator action has taken effect."""
        kind = self.fault.kind
        if kind in FAULT_KINDS:
            self.journal.faults[kind] += 1
            self.journal.coverage[f"fault: {kind}"] += 1
        else:
            self.journal.coverage[f"operator: {kind}"] += 1
        if self.fault.trigger:
            self.journal.coverage[f"aimed: {self.fault.trigger}"] += 1

    async def sustain(self, begins: str, ends: str = "", has_effect: Callable[[], object] = lambda: True) -> None:
        """Wait for the fault's duration, and then count the fault if ``has_effect()`` is true.

        ``begins`` and ``ends`` are the journal's texts for the start and the end of the fault. A fault that stops a
        node needs no ``ends``, because the supervisor records the restart.
        """
        self.journal.note("fault", begins + self.occasion, self.target.node_id)
        try:
            await trio.sleep(self.fault.duration_s)
        finally:
            if has_effect():
                self.count()
            if ends:
                self.journal.note("heal", ends, self.target.node_id)

    async def at_disk_operation(self, names: Iterable[str], action: Callable[[NodeProcess, str], None]) -> str:
        """Call ``action(process, operation)`` inside one of the target's next few disk operations.

        Only the operations listed in ``names`` count. Wait for that call, and return a description of the operation,
        such as "sync (snapshot)".
        """
        remaining = self.random.choice((1, 1, 2, 3, 5))
        struck = trio.Event()
        description = ""

        def observe(process: NodeProcess, operation: str, path: Path) -> None:
            nonlocal remaining, description
            if process.machine is not self.target or operation not in names:
                return
            remaining -= 1
            if remaining == 0:
                file_kind = path.name.split("-")[0]
                description = f"{operation.replace('sync_directory', 'directory sync')} ({file_kind})"
                struck.set()
                action(process, operation)

        self.supervisor.on_disk_operation.append(observe)
        try:
            await struck.wait()
        finally:
            self.supervisor.on_disk_operation.remove(observe)
        return description


# --- networks --------------------------------------------------------------------------------------------------------


def _hosts(machines: Iterable[Machine]) -> list[str]:
    return [machine.host for machine in machines]


def _ids(machines: Iterable[Machine]) -> str:
    return "+".join(str(node_id) for node_id in sorted(machine.node_id for machine in machines))


async def _cut(
    injection: Injection, near: list[str], far: list[str], text: str, *, outbound: bool, inbound: bool
) -> None:
    """Cut the network between two sets of hosts for the fault's duration, and record ``text`` in the journal.

    ``outbound`` blocks the traffic from ``near`` to ``far``, and ``inbound`` the traffic from ``far`` to ``near``.
    """
    routes: list[Route] = []
    if outbound:
        routes += product(near, far)
    if inbound:
        routes += product(far, near)
    if not routes:
        return

    injection.cluster.network.cut(routes)
    try:
        await injection.sustain(text, f"the cut at {injection.target_name} heals")
    finally:
        injection.cluster.network.heal(routes)


async def _isolate(injection: Injection) -> None:
    text = f"{injection.target_name} is cut off from the other nodes"
    await _cut(injection, [injection.target.host], _hosts(injection.others()), text, outbound=True, inbound=True)


async def _sever(injection: Injection) -> None:
    """Isolate a node and reset its connections to the others, so that what they send meanwhile never arrives."""
    for sock in injection.cluster.network.connections_of(injection.target.host):
        _, remote_host = sock.route
        if remote_host in _hosts(injection.cluster.machines.values()):
            sock.reset()
    await _isolate(injection)


async def _split(injection: Injection, *, bridges: int) -> None:
    """Partition the cluster into two halves. ``bridges`` is the number of nodes that can still reach both."""
    others = injection.others()
    machines = [injection.target, *others[bridges:]]
    near = machines[: len(machines) // 2]
    far = machines[len(machines) // 2 :]

    text = f"the network splits between nodes {_ids(near)} and {_ids(far)}"
    if bridges:
        text += f", and only node {_ids(others[:bridges])} reaches both"
    await _cut(injection, _hosts(near), _hosts(far), text, outbound=True, inbound=True)


async def _cut_one_way(injection: Injection, *, peers: int | None, outward_share: float = 0.5) -> None:
    """Block one direction of the traffic between the target and ``peers`` other nodes (all of them if None)."""
    far = injection.others()[:peers]
    outbound = injection.random.random() < outward_share
    text = f"{injection.target_name} cannot {'send to' if outbound else 'hear'} node {_ids(far)}"
    await _cut(injection, [injection.target.host], _hosts(far), text, outbound=outbound, inbound=not outbound)


async def _cut_clients(injection: Injection) -> None:
    """Block one direction of the traffic between the target and the clients that are connected to it."""
    connected = {sock.route[1] for sock in injection.cluster.network.connections_of(injection.target.host)}
    client_hosts = sorted(connected - {*_hosts(injection.cluster.machines.values())})
    outbound = injection.random.random() < 0.6
    text = f"{injection.target_name} cannot {'send to' if outbound else 'hear'} its clients"
    await _cut(injection, [injection.target.host], client_hosts, text, outbound=outbound, inbound=not outbound)


async def _reset(injection: Injection) -> None:
    """Reset some or all of the target's TCP connections."""
    share = injection.random.choice((0.4, 1.0))
    connections = injection.cluster.network.connections_of(injection.target.host)
    chosen = [sock for sock in connections if injection.random.random() < share]
    if not chosen:
        return

    for sock in chosen:
        sock.reset()
    await injection.sustain(f"{len(chosen)} connections of {injection.target_name} are reset")


async def _slow_link(injection: Injection) -> None:
    """Add latency to all of the target's connections, unless another fault already does."""
    latencies_s = injection.cluster.network.extra_latency_s
    host = injection.target.host
    if host in latencies_s:
        return

    extra_s = injection.random.choice((0.02, 0.1, 0.25))
    latencies_s[host] = extra_s
    try:
        links = f"the links of {injection.target_name}"
        await injection.sustain(f"{links} take {extra_s:g} s longer", f"{links} are fast again")
    finally:
        del latencies_s[host]
        injection.supervisor.allow_delay(injection.target, 2 * extra_s)  # slow segments are still in transit


# --- processes -------------------------------------------------------------------------------------------------------


async def _stop(injection: Injection, stop: Callable[[Machine], None], text: str) -> None:
    """Stop a running target by calling ``stop``, and keep it down for the fault's duration."""
    if injection.target.process is not None:
        with injection.supervisor.holding(injection.target):
            stop(injection.target)
            await injection.sustain(f"{injection.target_name} {text}")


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


async def _wrong_clock(injection: Injection) -> None:
    """Restart a node with a wrong wall clock, and correct the clock while the node runs."""
    error_ms = injection.random.choice(CLOCK_ERRORS_MS)
    injection.target.set_clock(error_ms)
    await _stop(injection, Machine.kill, f"is killed and its clock set off by {error_ms // 1000:+} s")
    await trio.sleep(injection.fault.duration_s)
    injection.target.set_clock(0)


async def _clock_step(injection: Injection) -> None:
    """Make the wall clock of the target, or sometimes of all nodes, jump. Correct it when the fault ends."""
    target = injection.target
    error_ms = injection.random.choice(CLOCK_STEPS_MS)
    machines = injection.random.choice(([target], [target], [target, *injection.others()]))
    clocks = f"the clock of node {_ids(machines)}"
    for machine in machines:
        machine.set_clock(error_ms)
    try:
        await injection.sustain(f"{clocks} is set off by {error_ms // 1000:+} s", f"{clocks} is corrected")
    finally:
        for machine in machines:
            machine.set_clock(0)


# --- disks -----------------------------------------------------------------------------------------------------------


async def _slow_disk(injection: Injection) -> None:
    """Add latency to the disk of a running target, unless another fault already does."""
    machine = injection.target
    if machine.process is None or machine.extra_disk_latency_s:
        return

    extra_s = injection.random.choice((0.03, 0.15, 0.4))
    machine.extra_disk_latency_s = extra_s
    injection.supervisor.allow_delay(machine, injection.fault.duration_s + extra_s)
    try:
        disk_name = f"the disk of {injection.target_name}"
        await injection.sustain(f"{disk_name} takes up to {extra_s:g} s", f"{disk_name} is fast again")
    finally:
        machine.extra_disk_latency_s = 0.0


async def _hung_disk(injection: Injection) -> None:
    """Make the disk hang for the whole duration, even if the fault is canceled."""
    machine = injection.target
    now_s = trio.current_time()
    if machine.process is not None and machine.disk_hangs_until_s <= now_s:
        machine.disk_hangs_until_s = now_s + injection.fault.duration_s
        injection.supervisor.allow_delay(machine, injection.fault.duration_s)
        await injection.sustain(f"the disk of {injection.target_name} hangs for {injection.fault.duration_s:g} s")


async def _full_disk(injection: Injection, choices: tuple[str, ...] = ("log", "database", "log and database")) -> None:
    """Leave the target without disk space for its log, its database or both, as drawn from ``choices``."""
    target_name = injection.target_name
    machine = injection.target
    disk = injection.target.disk
    process = injection.target.process
    is_full_already = disk.capacity_bytes is not None or machine.is_database_full
    if process is None or process.server is None or is_full_already:
        return

    def has_effect() -> bool:
        return disk.failures > 0 or process.node.raft.applier.is_blocked_by_full_disk

    files = injection.random.choice(choices)
    machine.is_database_full = "database" in files
    if "log" in files:
        disk.capacity_bytes = disk.used_bytes + injection.random.choice((0, 300))
        # Without copy-on-write, log writes keep succeeding until the preallocated segment is full.
        disk.copies_on_write = injection.random.random() < 0.8

    try:
        await injection.sustain(
            f"{target_name} has no space for its {files}", f"{target_name} has space again", has_effect
        )
    finally:
        # A crash may have replaced ``disk`` meanwhile, so this goes through the machine.
        machine.is_database_full = False
        machine.disk.capacity_bytes = None
        machine.disk.copies_on_write = False


async def _disk_error(injection: Injection, names: tuple[str, ...]) -> None:
    """Make one of the target's next few disk operations listed in ``names`` fail, and require that the node exits."""

    def fail(process: NodeProcess, operation: str) -> None:
        disk = injection.target.disk
        disk.capacity_bytes = None  # on a full disk, ENOSPC would hide the injected error
        injection.supervisor.expect_disk_error(process, operation)
        if operation == "sync_directory" and injection.random.random() < 0.5:
            raise OSError(errno.ENOSPC, "No space left on device")
        if operation in WRITES:
            disk.fail_nth_write(1)
        else:
            disk.fail_nth_sync(1)

    failed_operation = await injection.at_disk_operation(names, fail)
    await injection.sustain(f"{injection.target_name} fails its {failed_operation}")


async def _lose_database(injection: Injection) -> None:
    """Kill the target, and leave its database missing, empty or filled with random bytes."""
    content = injection.random.choice((None, b"", injection.random.randbytes(4096)))

    def stop(machine: Machine) -> None:
        machine.kill()
        machine.remove_database()
        if content is not None:
            (machine.database_dir / DATABASE).write_bytes(content)

    await _stop(injection, stop, f"is killed and its {DATABASE} is {'lost' if content is None else 'damaged'}")


FAULT_KINDS: dict[str, Callable[[Injection], Awaitable[None]]] = {
    "isolate": _isolate,
    "sever": _sever,
    "halves": partial(_split, bridges=0),
    "bridge": partial(_split, bridges=1),
    "one-way": partial(_cut_one_way, peers=None),
    "one-way-link": partial(_cut_one_way, peers=1),
    "deaf": partial(_cut_one_way, peers=None, outward_share=0.0),
    "client-cut": _cut_clients,
    "reset": _reset,
    "slow-link": _slow_link,
    "kill": partial(_stop, stop=Machine.kill, text="is killed"),
    "power-loss": partial(_stop, stop=Machine.power_off, text="loses power"),
    "power-loss-all": _power_loss_everywhere,
    "crash-in-write": _crash_in_operation,
    "crash-in-rare-operation": partial(_crash_in_operation, names=RARE_OPERATIONS),
    "crash-in-recovery": _crash_twice,
    "terminate": _terminate,
    "pause": _pause,
    "second-bootstrap": bootstrap_again,
    "wrong-clock": _wrong_clock,
    "clock-step": _clock_step,
    "slow-disk": _slow_disk,
    "hung-disk": _hung_disk,
    "moved-directory": move_directory,
    "full-disk": _full_disk,
    "full-database": partial(_full_disk, choices=("database",)),
    "failed-write": partial(_disk_error, names=WRITES),
    "failed-sync": partial(_disk_error, names=SYNCS),
    "lost-database": _lose_database,
    "damaged-log": file_damage.damage_log,
    "damaged-snapshot": file_damage.damage_snapshot,
    "rollback": file_damage.roll_back,
    "flipped-database": damage_stopped_state,
    "wrong-row": damage_running_state,
}
