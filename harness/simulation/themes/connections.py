"""Draws the plans in which nodes keep falling behind under load, and faults race with their snapshots."""

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.common import SLOW_RETRIES, TIMING_OPTIONS

EPISODE_S = 0.8
SOCKET_FAULT_S = 0.15

LEFT_BEHIND = Fault("left-behind", 0.0, 1.0, hits_peer=True)

Episode = Sequence[Fault]
"""Faults with times from a common start. They get one seed, so those that hit a follower hit the same one."""


def _during_transfer(kind: str, duration_s: float = 0.1, delay_s: float = 0.0, *, hits_leader: bool = False) -> Fault:
    return Fault(kind, 0.0, duration_s, trigger="snapshot-install", hits_peer=hits_leader, delay_s=delay_s)


def _on_follower(kind: str, at_s: float, duration_s: float) -> Fault:
    return Fault(kind, at_s, duration_s, hits_peer=True)


SPOILED_SOURCE = _during_transfer("spoiled-snapshot", hits_leader=True)

AROUND_SNAPSHOTS: tuple[Episode, ...] = (
    [Fault("isolate", 0.0, 0.15, trigger="snapshot-write", hits_peer=True)],
    [Fault("backup", 0.0, 0.6, trigger="snapshot-write")],
    [Fault("spoiled-snapshot", 0.0), Fault("backup", 0.0, 0.2), Fault("spoiled-snapshot", 0.1)],
)

BACKUP_ALONE = (_on_follower("sever", 0.0, 1.2), _on_follower("backup", 0.3, 0.1))

INTERRUPTIONS = ("power-loss", "kill", "crash-in-rare-operation", "reset", "slow-disk", "pause", "transfer")
"""What strikes a node as it receives a snapshot, or its leader."""


def _busy_plan(seed: int, random: Random, episodes: Sequence[Episode], keep_entries: int) -> Plan:
    """Return a plan with these episodes one after another, and snapshots that are frequent and take many chunks."""
    faults = []
    for number, episode in enumerate(episodes):
        fault_seed = random.getrandbits(16)
        faults += [replace(fault, at_s=round(number * EPISODE_S + fault.at_s, 3), seed=fault_seed) for fault in episode]

    limits = {
        "snapshot_chunk_bytes": 1000,
        "snapshot_block_bytes": 700,
        "snapshot_pause_s": 0.3,
        "transfer_active_s": random.choice((0.1, 0.3)),
        "transfer_stalled_s": 0.4,
    }
    if random.random() < 0.5:
        limits["max_log_memory_bytes"] = 600  # an old snapshot is then renewed for a transfer

    return Plan(
        seed=seed,
        duration_s=len(episodes) * EPISODE_S + 0.4,
        options=TIMING_OPTIONS[-1] | {"snapshot_entries": 10, "keep_entries": keep_entries},
        limits=SLOW_RETRIES | limits,
        clients=4,
        rate_per_client=7.0,
        mix={"send": 6, "send_and_read": 2, "resend": 1},
        attempt_timeout_s=random.choice((0.15, 0.3)),
        workloads={"snapshot-contents": 100},
        faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
    )


def draw_snapshots(seed: int, turn: int) -> Plan:
    """Return a plan that damages snapshots, and disturbs the nodes as they take them and serve them as backups."""
    random = substream(seed, "snapshots")
    during_backup = _on_follower(random.choice(("no-snapshot-space", "failed-write", "client-cut", "kill")), 0.31, 0.4)
    episodes = [
        [LEFT_BEHIND, _during_transfer("damaged-transfer", delay_s=0.004)],
        [LEFT_BEHIND, SPOILED_SOURCE],
        [Fault("no-snapshot-space", 0.2, 0.4, trigger="snapshot-write")],
        [LEFT_BEHIND, SPOILED_SOURCE, _during_transfer("severed-bystander", 0.5)],
        random.choice(AROUND_SNAPSHOTS),
        random.choice((BACKUP_ALONE, [*BACKUP_ALONE, during_backup])),
    ]
    return _busy_plan(seed, random, episodes, keep_entries=turn % 3)


def draw_transfers(seed: int, turn: int) -> Plan:
    """Return a plan with TLS in which transfers are interrupted, slowed and stalled."""
    random = substream(seed, "transfers")
    first, second = (
        _during_transfer(kind, delay_s=random.choice((0.0, 0.005, 0.015)), hits_leader=random.random() < 0.25)
        for kind in random.sample(INTERRUPTIONS, 2)
    )
    hindrance = _during_transfer("slow-link" if turn % 2 else "no-snapshot-space", 0.6)
    socket_faults = [
        _on_follower("corrupt-bytes", 0.0, SOCKET_FAULT_S),
        _on_follower("socket-errors", SOCKET_FAULT_S, SOCKET_FAULT_S),
    ]
    on_leader = [Fault(fault.kind, random.uniform(0, EPISODE_S), SOCKET_FAULT_S) for fault in socket_faults]

    episodes = [
        socket_faults,  # while all streams are certainly open
        [LEFT_BEHIND, _during_transfer("kill", 0.0, delay_s=0.006)],
        [LEFT_BEHIND, hindrance, _on_follower("change-role", random.uniform(0, EPISODE_S), 0.1)],
        [LEFT_BEHIND, first],
        # A leader is cut off with writes pending, and later gets a snapshot that covers their indexes.
        # That comes late, because an interrupted comparison delays all snapshots for seconds.
        [Fault("sever", 0.0, 0.9, trigger="write"), second],
        on_leader,
    ]
    return replace(_busy_plan(seed, random, episodes, keep_entries=0), tls=True)
