"""Draws the plans for the chat's database."""

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.common import FREQUENT_SNAPSHOTS, SLOW_RETRIES, TIMING_OPTIONS

ERRORS = 5
ERROR_S = 0.25


def draw_database(seed: int, turn: int) -> Plan:
    """Return a plan that fails SQLite's calls in the nodes of a cluster."""
    random = substream(seed, "database")
    faults = (
        Fault("database-error", number * ERROR_S, ERROR_S, random.randint(0, 3), seed=random.getrandbits(16))
        for number in range(ERRORS)
    )
    return Plan(
        seed=seed,
        duration_s=ERRORS * ERROR_S,
        options=FREQUENT_SNAPSHOTS | TIMING_OPTIONS[-1],
        limits=SLOW_RETRIES | {"max_buffered_responses": 1, "checkpoint_bytes": 1, "search_index_period_s": 0.4},
        clients=1,
        rate_per_client=8.0,
        faults=tuple(faults),
    )
