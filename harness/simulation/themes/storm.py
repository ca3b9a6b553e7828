"""Draws storms: every general kind of fault once, and then a dense series of them."""

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.faults.kinds import GENERAL_KINDS
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.small_limits import draw_limits
from telegraft.harness.simulation.themes.common import (
    NO_RETRIES,
    SLOW_RETRIES,
    SLOW_TIMING_OPTIONS,
    SNAPSHOT_OPTIONS,
    around_timeouts,
    draw_fault,
    preceded_by,
)

VOTERS = 3
"""The check of a lost history, with which a storm ends, needs this many."""

STORM_S = 1.7
UNAIMED_FAULTS = 9
LONGEST_FAULT_S = 0.5

OPENING = (
    Fault("transfer", 0.0),
    Fault("reset", 0.2, trigger="transaction"),
    Fault("client-cut", 0.15, 0.1, trigger="write"),
    Fault("flipped-database", 0.3, 0.05, hits_peer=True),
    Fault("wrong-row", 0.4, 0.05),
    Fault("inspect", 0.55),  # compares the states before a later fault can remove the wrong row
    Fault("restart", 0.9, 0.05),
)
"""These take effect only while the cluster is healthy."""

OPENING_S = 1.2

STEP_S = 0.15
"""The time between two faults of the round in which each kind occurs once."""

SMALL_CACHES = {
    "max_cached_members": 1,
    "max_cached_sessions": 1,
    "token_cache_size": 1,
    "checkpoint_bytes": 128 * 1024,
}


def draw_storm(seed: int, turn: int) -> Plan:
    """Return a plan with little load and many faults, after which a bare majority must serve."""
    random = substream(seed, "storm")
    # Half as many small limits as a general plan has, because each restart pays for them.
    limits = {name: value for name, value in draw_limits(random, is_calm=False).items() if random.random() < 0.5}
    plan = Plan(
        seed=seed,
        duration_s=STORM_S,
        mode="majority",
        voters=VOTERS,
        options=random.choice(SNAPSHOT_OPTIONS[2:4]) | random.choice(SLOW_TIMING_OPTIONS),
        limits=limits | SMALL_CACHES | (SLOW_RETRIES, NO_RETRIES)[turn % 2],
        auth="sessions",
        rate_per_client=2.0,
        mix={"send": 6, "send_batch": 2, "send_and_read": 2, "resend": 1},
        faults=tuple(_draw_dense_faults(random)),
        loses_history=True,
    )
    plan = around_timeouts(plan, random, LONGEST_FAULT_S)
    each_kind = list(_draw_each_kind(random))
    plan = preceded_by(plan, each_kind, len(each_kind) * STEP_S)
    return preceded_by(plan, (replace(fault, seed=random.getrandbits(16)) for fault in OPENING), OPENING_S)


def _draw_each_kind(random: Random) -> Iterator[Fault]:
    """Yield one fault of each kind. They hit the nodes in turn, so that a target has recovered from its last."""
    opening_kinds = {fault.kind for fault in OPENING}
    kinds = [kind for kind in GENERAL_KINDS if kind not in opening_kinds]
    for number, kind in enumerate(random.sample(kinds, len(kinds))):
        fault = draw_fault(random, kind, number * STEP_S, VOTERS)
        if kind in ("full-disk", "full-database"):
            fault = replace(fault, trigger="write")  # a node that writes nothing would not notice
        yield replace(fault, node=number % VOTERS + 1, duration_s=min(fault.duration_s, 0.9 * STEP_S))


def _draw_dense_faults(random: Random) -> Iterator[Fault]:
    """Yield faults of a third of the kinds, which overlap freely. One is aimed at each moment."""
    kinds = random.sample([*GENERAL_KINDS], len(GENERAL_KINDS) // 3)
    triggers = [*MOMENTS, *[""] * UNAIMED_FAULTS]
    random.shuffle(triggers)
    times_s = sorted(random.uniform(0, STORM_S) for _ in triggers)
    for at_s, trigger in zip(times_s, triggers, strict=True):
        fault = draw_fault(random, random.choice(kinds), at_s, VOTERS)
        if trigger:
            fault = replace(fault, trigger=trigger, node=0, hits_peer=random.random() < 0.3)
        yield replace(fault, duration_s=min(fault.duration_s, LONGEST_FAULT_S))
