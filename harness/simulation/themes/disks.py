"""Draws plans in which the disks of whole nodes fail, hang and lose data."""

from random import Random
from typing import Any

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.common import SLOW_RETRIES
from telegraft.impl.node.disk.disk_watchdog import HANG_CHECKS
from telegraft.impl.raft.leader import STALLED_ELECTION_TIMEOUTS

TICKS = {"tick_ms": 50, "heartbeat_ticks": 3, "election_ticks": 6}
ELECTION_S = TICKS["tick_ms"] * TICKS["election_ticks"] / 1000
DISK_CHECK_S = 0.12

ERROR_KINDS = (
    *["disk-error"] * 7,
    *["space-errors"] * 3,
    *["startup-errors"] * 2,
    *("read-error", "thread-errors", "crash-in-rare-operation"),
)
ERROR_PERIOD_S = 0.28


def _plan(seed: int, random: Random, faults: list[Fault], duration_s: float, **options: Any) -> Plan:
    """Return a plan with steady writes, tiny segments, and a log that is mostly on disk."""
    limits = {
        "segment_bytes": random.choice((1024, 2048)),
        "max_log_memory_bytes": random.choice((1, 600)),
        "max_entries_per_append": random.choice((3, 256)),
        "snapshot_block_bytes": 2000,
        "snapshot_chunk_bytes": 3000,
        "snapshot_pause_s": 0.3,
        "transfer_active_s": 0.1,
        "disk_check_s": DISK_CHECK_S,
    }
    return Plan(
        seed=seed,
        duration_s=round(duration_s, 3),
        options=TICKS | options,
        limits=SLOW_RETRIES | limits,
        disk_latency_s=random.choice((0.002, 0.02)),
        rate_per_client=3.0,
        mix={"send": 6, "send_and_read": 1},
        attempt_timeout_s=0.4,
        faults=tuple(replace(fault, at_s=round(fault.at_s, 3)) for fault in faults),
    )


def draw_disk_errors(seed: int, turn: int) -> Plan:
    """Return a plan in which the calls of disks and threads keep failing, while nodes start, catch up and compact."""
    random = substream(seed, "disk errors")
    kinds = random.sample(ERROR_KINDS * 2, 2 * len(ERROR_KINDS))
    kinds.insert(0, "read-error")  # while the leader is undisturbed
    faults = []
    for number, kind in enumerate(kinds):
        at_s = number * ERROR_PERIOD_S
        duration_s = 1.0 if "error" in kind else 0.05
        fault = Fault(kind, at_s, duration_s, hits_peer=random.random() < 0.75, seed=random.getrandbits(16))
        if kind == "read-error":  # a leader reads its disk for a follower that has fallen behind, or for a backup
            faults.append(replace(fault, kind="sever", duration_s=1.2, hits_peer=True))
            faults.append(replace(fault, kind="backup", at_s=at_s + 1.5, duration_s=0.05, hits_peer=False))
            fault = replace(fault, duration_s=2.0, hits_peer=False)
        elif kind in ("disk-error", "space-errors") and random.random() < 0.3:
            fault = replace(fault, trigger=random.choice(("snapshot-install", "snapshot-write")), hits_peer=False)
        faults.append(fault)
    duration_s = len(kinds) * ERROR_PERIOD_S + 0.5
    faults = [fault for fault in faults if fault.at_s < duration_s - 0.1]
    return _plan(seed, random, faults, duration_s, snapshot_entries=6, keep_entries=random.choice((0, 2)))


def draw_disk_outages(seed: int, turn: int) -> Plan:
    """Return a plan with hangs on both sides of each timeout, catch-ups from the leader's disk, and repairs."""
    random = substream(seed, "disk outages")
    step_down_s = STALLED_ELECTION_TIMEOUTS * ELECTION_S
    alarm_s = HANG_CHECKS * DISK_CHECK_S
    long_hang = Fault("hung-disk", 0.0, 3 * alarm_s)
    lag = Fault("sever", 0.0, 0.8, hits_peer=True)
    disturbance = random.choice(("slow-disk", "backup", "transfer"))
    episodes = [
        (step_down_s, [Fault("hung-disk", 0.0, round(step_down_s * random.uniform(0.7, 1.0), 3))]),
        (alarm_s, [Fault("hung-disk", 0.0, round(alarm_s * random.uniform(0.8, 1.0), 3), hits_peer=True)]),
        (1.3, [lag, Fault(disturbance, 0.8, 0.3)]),
        (0.9, [Fault("damaged-log", 0.0, 0.02, hits_peer=True)]),
        (1.0, [Fault("damaged-log", 0.0, 0.02), Fault("crash-in-recovery", 0.01, 0.02, hits_peer=True)]),
        (0.7, [Fault("damaged-snapshot", 0.0, 0.02, hits_peer=True)]),
        (0.7, [Fault("lost-state", 0.0, 0.02, hits_peer=True)]),
        (1.5, [Fault("rollback", 0.0, 0.3, hits_peer=True)]),
    ]
    random.shuffle(episodes)
    # This one comes first, when there certainly is a leader.
    episodes.insert(0, (long_hang.duration_s + 0.5, [long_hang]))

    faults = []
    at_s = 0.1
    for length_s, episode in episodes:
        faults += [replace(fault, at_s=at_s + fault.at_s, seed=random.getrandbits(16)) for fault in episode]
        at_s += length_s
    return replace(_plan(seed, random, faults, at_s, snapshot_entries=20, keep_entries=10), rate_per_client=2.5)
