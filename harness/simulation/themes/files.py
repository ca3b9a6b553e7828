"""Draws the plans in which files are uploaded, downloaded and deleted. They borrow the faults of other themes."""

from msgspec.structs import replace

from telegraft.harness.chat.workloads.files import SMALL_QUOTA
from telegraft.harness.simulation.chat.workloads.expiry import LIFETIME_HOURS
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.themes.api import SLOW_TICKS
from telegraft.harness.simulation.themes.busy import draw_busy
from telegraft.harness.simulation.themes.general import draw_mixed
from telegraft.harness.simulation.themes.repair import draw_repair
from telegraft.harness.simulation.themes.state import draw_database

MAX_ACTIONS_PER_S = 15
"""Of all recorded clients together, which leaves the CPU time to the files."""

WINDOW_BYTES = 256 * 1024
MIN_ATTEMPT_TIMEOUT_S = 0.7
MIN_SNAPSHOT_ENTRIES = 30
TINY_SIZES = ("snapshot_bytes", "snapshot_chunk_bytes", "snapshot_block_bytes", "backup_piece_bytes")
"""Other themes choose these for a state of a few kilobytes. With files, copies and retries would take minutes."""


def draw_expiry(seed: int, _turn: int) -> Plan:
    """Return a plan in which a day passes, so that uploads expire."""
    return Plan(
        seed=seed,
        duration_s=0.1,
        voters=1,
        options=SLOW_TICKS,
        limits={"log_time_check_s": 0.5, "step_units": 1},
        clients=1,
        workloads={"upload-expiry": LIFETIME_HOURS + 1},
    )


BASES = (draw_busy, draw_mixed, draw_expiry, draw_busy, draw_database, draw_mixed, draw_repair)


def draw_files(seed: int, turn: int) -> Plan:
    rounds, position = divmod(turn, len(BASES))
    plan = BASES[position](seed, rounds)
    if plan.service:  # embedded nodes have no chat
        plan = draw_busy(seed, rounds)

    options = {name: value for name, value in plan.options.items() if name not in TINY_SIZES}
    options["snapshot_entries"] = max(options.get("snapshot_entries", 0), MIN_SNAPSHOT_ENTRIES)
    return replace(
        plan,
        options=options | SMALL_QUOTA,
        limits={name: value for name, value in plan.limits.items() if name not in TINY_SIZES},
        window_bytes=WINDOW_BYTES,
        attempt_timeout_s=max(plan.attempt_timeout_s, MIN_ATTEMPT_TIMEOUT_S),
        operation_timeout_s=max(plan.operation_timeout_s, 2 * MIN_ATTEMPT_TIMEOUT_S),
        rate_per_client=min(plan.rate_per_client, round(MAX_ACTIONS_PER_S / plan.clients, 2)),
        scenarios=("files", "uploads"),
    )
