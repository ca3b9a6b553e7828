"""Draws the plans for connections and snapshot transfers."""

from __future__ import annotations

from msgspec.structs import replace

from harness.randomness import substream
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.themes.common import SLOW_RETRIES, TIMING_OPTIONS
from harness.simulation.workloads.snapshots.steps import STEPS, quiet_plan

TRANSFER_FAULTS = ("power-loss", "kill", "crash-in-rare-operation", "reset", "slow-disk", "pause", "transfer")
"""What strikes a node as it receives a snapshot, or its leader."""

TRANSFERS = 3
TRANSFER_S = 1.1
SOCKET_FAULT_S = 0.15


def draw_snapshots(seed: int, turn: int) -> Plan:
    return quiet_plan(seed, len(STEPS), keep_entries=turn % 3)


def draw_transfers(seed: int, turn: int) -> Plan:
    """Return a plan with TLS in which nodes keep falling behind under load, and faults race with their snapshots."""
    random = substream(seed, "transfers")

    # These come first, while all streams are certainly open.
    faults = [
        Fault("corrupt-bytes", 0.0, SOCKET_FAULT_S, hits_peer=True),
        Fault("socket-errors", SOCKET_FAULT_S, SOCKET_FAULT_S, hits_peer=True),
    ]
    start_s = 3 * SOCKET_FAULT_S
    for number, kind in enumerate(random.sample(TRANSFER_FAULTS, TRANSFERS)):
        at_s = round(start_s + number * TRANSFER_S, 3)
        # A leader is cut off with writes pending, and later gets a snapshot that covers their indexes.
        # That comes last, because an interrupted comparison delays all snapshots for seconds.
        if number == TRANSFERS - 1:
            faults.append(Fault("sever", at_s, 0.8, trigger="write"))
        else:
            faults.append(Fault("sever", at_s, 0.6, hits_peer=True))
        delay_s = random.choice((0.0, 0.005, 0.015, 0.03))
        hits_leader = random.random() < 0.25
        faults.append(Fault(kind, at_s, 0.1, trigger="snapshot-install", hits_peer=hits_leader, delay_s=delay_s))

    end_s = start_s + TRANSFERS * TRANSFER_S
    for kind in ("socket-errors", "corrupt-bytes"):
        faults.append(Fault(kind, round(random.uniform(end_s / 2, end_s), 3), SOCKET_FAULT_S))
    faults.append(Fault("change-role", round(random.uniform(start_s + TRANSFER_S, end_s / 2), 3), 0.1, hits_peer=True))

    return Plan(
        seed=seed,
        duration_s=end_s + 0.4,
        tls=True,
        options=TIMING_OPTIONS[-1] | {"snapshot_entries": 3, "keep_entries": 0},
        limits=SLOW_RETRIES | {"snapshot_chunk_bytes": 1500, "snapshot_block_bytes": 700, "transfer_active_s": 0.1},
        disk_latency_s=random.choice((0.001, 0.005)),
        rate_per_client=5.0,
        mix={"send": 6, "send_and_read": 2, "resend": 1},
        attempt_timeout_s=random.choice((0.15, 0.3)),
        workloads={"snapshot-contents": 100},
        faults=tuple(replace(fault, seed=random.getrandbits(16)) for fault in sorted(faults, key=lambda one: one.at_s)),
    )
