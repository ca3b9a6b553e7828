"""Draws plans that damage one node after another, amid membership changes, moves and crashes.

The damage hits logs and snapshots, with or without the database, and two of five nodes at once. A rollback may reach
back to before an earlier repair. Some plans run embedded nodes, and repeat their faults on a restored cluster.
"""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.service.loading import BUILT_IN
from telegraft.harness.simulation.themes.common import SLOW_RETRIES

TICKS = {"tick_ms": 100, "heartbeat_ticks": 2, "election_ticks": 5}
EPISODE_S = 1.2

LIMITS = SLOW_RETRIES | {"search_index_period_s": 1000.0, "segment_bytes": 1024}
"""Larger segments would still hold all that a lost snapshot had replaced."""

DAMAGE = ("damaged-log", "damaged-log", "rollback", "rollback", "lost-state", "lost-state", "damaged-snapshot")
ACTIONS = ("join", "replace-node", "replace-disk", "change-role", "change-voters", "transfer", "move")
INTERRUPTIONS = ("kill", "power-loss", "crash-in-write", "isolate", "sever", "pause", "full-disk", "damaged-log")


def _fault(random: Random, kind: str, at_s: float, node: int) -> Fault:
    return Fault(kind, round(at_s, 3), random.choice((0.005, 0.05, 0.3)), node, seed=random.getrandbits(16))


def _episode(random: Random, kind: str, action: str, at_s: float, nodes: int) -> list[Fault]:
    """Return one damage, an operator's action at about the same time, and often a fault within the repair."""
    target, other = random.sample(range(1, nodes + 1), 2)
    damage = _fault(random, kind, at_s, target)
    faults = [_fault(random, action, at_s + random.uniform(-0.2, 0.5), random.choice((0, target, other)))]

    if kind == "rollback" and random.random() < 0.5:  # during or after a repair, to a copy from before it
        damage = replace(damage, duration_s=random.choice((0.2, 0.4, 0.9)))
        faults.append(_fault(random, "damaged-log", at_s + 0.002, target))
    elif random.random() < 0.3:
        damage = replace(damage, trigger="membership-change", node=0, hits_peer=random.random() < 0.5)
    if nodes >= 5:
        faults.append(_fault(random, "damaged-log", at_s + random.choice((0.0, 0.2)), other))

    if random.random() < 0.7:
        fault = _fault(random, random.choice(INTERRUPTIONS), at_s + random.choice((0.001, 0.3, 0.5)), target)
        if random.random() < 0.6:
            fault = replace(fault, trigger="membership-change", node=0, hits_peer=random.random() < 0.4)
        faults.append(fault)
    return [damage, *faults]


def _plan(seed: int, random: Random, episodes: Sequence[tuple[str, str]], voters: int, learners: int = 0) -> Plan:
    faults = []
    for number, (kind, action) in enumerate(episodes):
        faults += _episode(random, kind, action, 0.2 + number * EPISODE_S, voters + learners)
    return Plan(
        seed=seed,
        duration_s=round(0.5 + len(episodes) * EPISODE_S, 3),
        voters=voters,
        learners=learners,
        options=TICKS | {"lease_ms": 200, "snapshot_entries": random.choice((12, 16)), "keep_entries": 0},
        limits=dict(LIMITS),
        rate_per_client=1.2,
        spreads_damage=True,
        faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
    )


def _in_turn(seed: int, random: Random, *, learners: int = 0) -> Plan:
    """Damage a cluster of three voters twice. It has a snapshot by the second time."""
    kinds = (random.choice(("damaged-log", "rollback")), random.choice(DAMAGE))
    return _plan(seed, random, [(kind, random.choice(ACTIONS)) for kind in kinds], 3, learners)


def _two_of_five(seed: int, random: Random) -> Plan:
    return _plan(seed, random, [(random.choice(("damaged-log", "rollback")), random.choice(ACTIONS))], voters=5)


def _replaced_leader(seed: int, random: Random) -> Plan:
    """Damage a log while the leader is exchanged for a new node, which is a learner by then. Later, lose a state."""
    aimed = [_fault(random, kind, 0.2, 0) for kind in ("damaged-log", random.choice(INTERRUPTIONS))]
    faults = [_fault(random, "replace-node", 0.1, 0)]
    for fault in aimed:
        delay_s = random.choice((0.0, 0.001, 0.003))
        faults.append(replace(fault, trigger="membership-change", hits_peer=random.random() < 0.7, delay_s=delay_s))
    faults.append(_fault(random, "lost-state", 2.0, random.randint(0, 4)))
    return replace(_plan(seed, random, [], voters=3), duration_s=2.5, faults=tuple(faults))


def _restored(seed: int, random: Random) -> Plan:
    """Damage embedded nodes, and then those of a cluster that is restored from their backup."""
    episode = (random.choice(("damaged-log", "rollback")), random.choice(("replace-node", "replace-disk", "backup")))
    plan = _plan(seed, random, [episode], voters=3)
    faults = (*plan.faults, _fault(random, "damaged-snapshot", EPISODE_S, random.randint(0, 3)))
    return replace(plan, faults=faults, service=BUILT_IN, restored_voters=3, repeats_faults=True)


def _forgotten_moves(seed: int, random: Random) -> Plan:
    """Roll a node back to before the moves of both of its peers."""
    target, *peers = random.sample((1, 2, 3), 3)
    rollback = replace(_fault(random, "rollback", 0.0, target), duration_s=random.choice((1.0, 2.0)))
    moves = [_fault(random, "move", 0.1, peer) for peer in peers]
    interruption = _fault(random, random.choice(INTERRUPTIONS), random.uniform(0.1, 2.9), random.randint(0, 3))
    return replace(_plan(seed, random, [], voters=3), duration_s=3.0, faults=(rollback, *moves, interruption))


SCENARIOS: tuple[Callable[[int, Random], Plan], ...] = (
    *(_forgotten_moves, _in_turn, _two_of_five, _restored),
    *(_in_turn, partial(_in_turn, learners=1), _replaced_leader, _in_turn),
)


def draw_repair(seed: int, turn: int) -> Plan:
    plan = SCENARIOS[turn % len(SCENARIOS)](seed, substream(seed, "repair"))
    return plan if plan.service else replace(plan, mix={"send": 2, "send_and_read": 1})
