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
    def name(self) -> str:
        return f"node {self.target.node_id}"

    def others(self) -> list[Machine]:
        """Return the machines other than the target, in random order."""
        others = [machine for machine in self.cluster.machines.values() if machine is not self.target]
        return self.random.sample(others, len(others))

    def count(self) -> None:
        """Count the fault or action as having taken effect."""
        kind = self.fault.kind
        if kind in FAULT_KINDS:
            self.journal.faults[kind] += 1
            self.journal.coverage[f"fault: {kind}"] += 1
        else:
            self.journal.coverage[f"operator: {kind}"] += 1
        if self.fault.trigger:
            self.journal.coverage[f"aimed: {self.fault.trigger}"] += 1

    async def sustain(self, begins: str, ends: str = "", has_effect: Callable[[], object] = lambda: True) -> None:
        """Wait for the fault's duration, and count the fault if it ``has_effect``.

        ``begins`` and ``ends`` go into the journal. A stopped node needs no ``ends``, because its restart is recorded.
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
        """Call ``action`` inside one of the target's next few disk operations of these names, and describe that."""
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


async def _cut(it: Injection, near: list[str], far: list[str], text: str, *, out: bool, back: bool) -> None:
    """Cut the routes from the ``near`` hosts to the ``far`` ones if ``out``, and the opposite ones if ``back``."""
    routes: list[Route] = []
    if out:
        routes += product(near, far)
    if back:
        routes += product(far, near)
    if not routes:
        return

    it.cluster.network.cut(routes)
    try:
        await it.sustain(text, f"the cut at {it.name} heals")
    finally:
        it.cluster.network.heal(routes)


async def _isolate(it: Injection) -> None:
    text = f"{it.name} is cut off from the other nodes"
    await _cut(it, [it.target.host], _hosts(it.others()), text, out=True, back=True)


async def _sever(it: Injection) -> None:
    """Isolate a node and reset its connections to the others, so that what they send meanwhile never arrives."""
    for sock in it.cluster.network.connections_of(it.target.host):
        if sock.route[1] in _hosts(it.cluster.machines.values()):
            sock.reset()
    await _isolate(it)


async def _split(it: Injection, *, bridges: int) -> None:
    """Cut the cluster in halves, apart from ``bridges`` nodes that still reach both."""
    others = it.others()
    machines = [it.target, *others[bridges:]]
    near = machines[: len(machines) // 2]
    far = machines[len(machines) // 2 :]

    text = f"the network splits between nodes {_ids(near)} and {_ids(far)}"
    if bridges:
        text += f", and only node {_ids(others[:bridges])} reaches both"
    await _cut(it, _hosts(near), _hosts(far), text, out=True, back=True)


async def _cut_one_way(it: Injection, *, peers: int | None, outward_share: float = 0.5) -> None:
    far = it.others()[:peers]
    out = it.random.random() < outward_share
    text = f"{it.name} cannot {'send to' if out else 'hear'} node {_ids(far)}"
    await _cut(it, [it.target.host], _hosts(far), text, out=out, back=not out)


async def _cut_clients(it: Injection) -> None:
    connected = {sock.route[1] for sock in it.cluster.network.connections_of(it.target.host)}
    far = sorted(connected - {*_hosts(it.cluster.machines.values())})
    out = it.random.random() < 0.6
    text = f"{it.name} cannot {'send to' if out else 'hear'} its clients"
    await _cut(it, [it.target.host], far, text, out=out, back=not out)


async def _reset(it: Injection) -> None:
    share = it.random.choice((0.4, 1.0))
    connections = it.cluster.network.connections_of(it.target.host)
    chosen = [sock for sock in connections if it.random.random() < share]
    if not chosen:
        return

    for sock in chosen:
        sock.reset()
    await it.sustain(f"{len(chosen)} connections of {it.name} are reset")


async def _slow_link(it: Injection) -> None:
    latencies_s = it.cluster.network.extra_latency_s
    host = it.target.host
    if host in latencies_s:
        return

    extra_s = it.random.choice((0.02, 0.1, 0.25))
    latencies_s[host] = extra_s
    try:
        await it.sustain(f"the links of {it.name} take {extra_s:g} s longer", f"the links of {it.name} are fast again")
    finally:
        del latencies_s[host]
        it.supervisor.allow_delay(it.target, 2 * extra_s)  # slow segments are still in transit


# --- processes -------------------------------------------------------------------------------------------------------


async def _stop(it: Injection, stop: Callable[[Machine], None], text: str) -> None:
    if it.target.process is not None:
        with it.supervisor.holding(it.target):
            stop(it.target)
            await it.sustain(f"{it.name} {text}")


async def _power_loss_everywhere(it: Injection) -> None:
    with ExitStack() as held:
        for machine in it.cluster.machines.values():
            held.enter_context(it.supervisor.holding(machine))
            machine.power_off()
        await it.sustain("all nodes lose power")


async def _crash_in_operation(it: Injection, names: tuple[str, ...] = (*WRITES, *SYNCS, *RARE_OPERATIONS)) -> None:
    """Cut the power inside a disk operation, or only kill the process there, which leaves its unsynced writes."""
    power_loss = (Machine.power_off, "loses power")
    kill = (Machine.kill, "is killed")
    crash, text = it.random.choice((power_loss, power_loss, power_loss, kill))

    # The node is held down only from the crash on: until then, it must be free to restart and use its disk.
    with ExitStack() as held:

        def strike(*_: object) -> None:
            held.enter_context(it.supervisor.holding(it.target))
            crash(it.target)

        operation = await it.at_disk_operation(names, strike)
        await it.sustain(f"{it.name} {text} in its {operation}")


async def _crash_twice(it: Injection) -> None:
    """Crash a node, and again in one of the first disk operations of its recovery. Only that counts as this kind."""
    first_crash = msgspec.structs.replace(it.fault, kind="crash-in-write")
    await _crash_in_operation(replace(it, fault=first_crash))

    it.occasion = " as it recovers"
    await _crash_in_operation(it)


async def _terminate(it: Injection) -> None:
    process = it.target.process
    if process is not None:
        with it.supervisor.holding(it.target):
            it.supervisor.terminate(process)
            await it.sustain(f"{it.name} gets SIGTERM")
        await process.ended.wait()


async def _pause(it: Injection) -> None:
    process = it.target.process
    if process is None or process.is_paused:
        return

    process.pause()
    it.supervisor.allow_delay(it.target, it.fault.duration_s)
    try:
        await it.sustain(f"{it.name} is paused", f"{it.name} resumes")
    finally:
        process.resume()


async def _wrong_clock(it: Injection) -> None:
    """Restart a node with a wrong wall clock, and correct the clock while the node runs."""
    error_ms = it.random.choice(CLOCK_ERRORS_MS)
    it.target.set_clock(error_ms)
    await _stop(it, Machine.kill, f"is killed and its clock set off by {error_ms // 1000:+} s")
    await trio.sleep(it.fault.duration_s)
    it.target.set_clock(0)


async def _clock_step(it: Injection) -> None:
    """Step the wall clock of a running node, or at times of all nodes, and step it back."""
    error_ms = it.random.choice(CLOCK_STEPS_MS)
    machines = it.random.choice(([it.target], [it.target], [it.target, *it.others()]))
    clocks = f"the clock of node {_ids(machines)}"
    for machine in machines:
        machine.set_clock(error_ms)
    try:
        await it.sustain(f"{clocks} is set off by {error_ms // 1000:+} s", f"{clocks} is corrected")
    finally:
        for machine in machines:
            machine.set_clock(0)


# --- disks -----------------------------------------------------------------------------------------------------------


async def _slow_disk(it: Injection) -> None:
    machine = it.target
    if machine.process is None or machine.extra_disk_latency_s:
        return

    extra_s = it.random.choice((0.03, 0.15, 0.4))
    machine.extra_disk_latency_s = extra_s
    it.supervisor.allow_delay(machine, it.fault.duration_s + extra_s)
    try:
        await it.sustain(f"the disk of {it.name} takes up to {extra_s:g} s", f"the disk of {it.name} is fast again")
    finally:
        machine.extra_disk_latency_s = 0.0


async def _hung_disk(it: Injection) -> None:
    """Make the disk hang for the whole duration, even if the fault is canceled."""
    machine = it.target
    now_s = trio.current_time()
    if machine.process is not None and machine.disk_hangs_until_s <= now_s:
        machine.disk_hangs_until_s = now_s + it.fault.duration_s
        it.supervisor.allow_delay(machine, it.fault.duration_s)
        await it.sustain(f"the disk of {it.name} hangs for {it.fault.duration_s:g} s")


async def _full_disk(it: Injection, choices: tuple[str, ...] = ("log", "database", "log and database")) -> None:
    machine = it.target
    disk = it.target.disk
    process = it.target.process
    is_full_already = disk.capacity_bytes is not None or machine.is_database_full
    if process is None or process.server is None or is_full_already:
        return

    def has_effect() -> bool:
        return disk.failures > 0 or process.node.raft.applier.is_blocked_by_full_disk

    files = it.random.choice(choices)
    machine.is_database_full = "database" in files
    if "log" in files:  # without copy-on-write, the log first fills its preallocated segment
        disk.capacity_bytes = disk.used_bytes + it.random.choice((0, 300))
        disk.copies_on_write = it.random.random() < 0.8

    try:
        await it.sustain(f"{it.name} has no space for its {files}", f"{it.name} has space again", has_effect)
    finally:
        # A crash may have replaced ``disk`` meanwhile, so this goes through the machine.
        machine.is_database_full = False
        machine.disk.capacity_bytes = None
        machine.disk.copies_on_write = False


async def _disk_error(it: Injection, names: tuple[str, ...]) -> None:
    """Make one of the target's next disk operations of these names fail, after which its node must exit."""

    def fail(process: NodeProcess, operation: str) -> None:
        disk = it.target.disk
        disk.capacity_bytes = None  # a write to a full disk would report only that
        it.supervisor.expect_disk_error(process, operation)
        if operation == "sync_directory" and it.random.random() < 0.5:
            raise OSError(errno.ENOSPC, "No space left on device")
        if operation in WRITES:
            disk.fail_nth_write(1)
        else:
            disk.fail_nth_sync(1)

    failed_operation = await it.at_disk_operation(names, fail)
    await it.sustain(f"{it.name} fails its {failed_operation}")


async def _lose_database(it: Injection) -> None:
    """Kill the target, and leave its database missing, empty or filled with random bytes."""
    content = it.random.choice((None, b"", it.random.randbytes(4096)))

    def stop(machine: Machine) -> None:
        machine.kill()
        machine.remove_database()
        if content is not None:
            (machine.database_dir / DATABASE).write_bytes(content)

    await _stop(it, stop, f"is killed and its {DATABASE} is {'lost' if content is None else 'damaged'}")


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
