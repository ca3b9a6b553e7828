"""Draws the plans about operating a cluster."""

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.dense_actions import MISTAKES
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes import general
from telegraft.harness.simulation.themes.common import SLOW_RETRIES

SLOW_TICKS = {"tick_ms": 50, "heartbeat_ticks": 3, "election_ticks": 7}

PERIODIC_WORK = ("search_index_period_s", "comparison_period_s", "max_erase_s", "commit_period_s", "checkpoint_bytes")
"""The limits whose small values cost CPU time throughout a calm run. Other themes cover that work."""

CALM_RATE = 0.8
CALM_VISIT_RATE = 0.3
"""The actions of a client, and the visits, per second. They go on until the last of the operator's actions."""

CALM_MIX = {"send": 6, "send_and_read": 4, "read_new": 3, "resend": 1, "send_batch": 1}

VARIED_PERIOD = 6
"""One calm plan in this many has visitors, logins and all kinds of client actions, which double its cost."""

ACTIONS = {
    "change-voters": (28, 0.15),
    "request-transfer": (16, 0.04),
    "wrong-change": (8, 0.03),
    "abandoned-action": (4, 0.4),
    "dead-joiner": (1, 0.8),
    "concurrent-changes": (2, 0.15),
}
"""For each action of a ``membership`` plan, how often it is done, and the average time until the next one."""

CERTAIN_MISTAKES = ("another incarnation of a voter", "a voter that was never a learner")
"""A campaign requires their refusals, so they come before any fault. Later ones may never get their turn."""

AIMED_FAULTS = (
    *("sever", "sever", "isolate", "deaf", "one-way", "reset", "pause", "hung-disk"),
    *("full-disk", "kill", "power-loss", "crash-in-write", "terminate"),
)
AIMED_SHARE = 0.3
AIMED_LENGTHS_S = (0.005, 0.005, 0.05, 0.2, 0.2, 0.5, 0.8, 1.3)
"""On both sides of a heartbeat, of an election timeout, and of the time that members have to answer."""


def draw_calm(seed: int, turn: int) -> Plan:
    """Return a plan with only planned operations. Most of its time is waiting, which slow ticks make cheap."""
    plan = general.draw_general(seed, is_calm=True)
    options = plan.options | SLOW_TICKS
    if "lease_ms" in options:
        options["lease_ms"] = 200
    if "keep_entries" in options:
        options |= {"snapshot_entries": 30, "snapshot_bytes": 2**20}  # a new member still needs a snapshot
    limits = {name: value for name, value in plan.limits.items() if name not in PERIODIC_WORK}

    # New machines come last, because each makes all later actions more expensive.
    actions = sorted(plan.faults, key=lambda action: action.kind in ("join", "replace-node"))
    plan = replace(plan, duration_s=8.0, options=options, limits=limits, faults=tuple(actions), probes=0)
    plan = replace(plan, clients=2, rate_per_client=CALM_RATE, visit_rate=CALM_VISIT_RATE, audit_rate=0.0)
    if turn % VARIED_PERIOD == VARIED_PERIOD - 1:
        return plan
    return replace(plan, auth="header", mix=CALM_MIX, visits={})


def _draw_changes(random: Random, nodes: int) -> Iterator[Fault]:
    """Yield all ``ACTIONS`` in random order, some of them with a fault aimed at their critical moment."""
    first_seed = random.getrandbits(16)
    deck = [(kind, number) for kind, (count, _) in ACTIONS.items() for number in range(count)]
    random.shuffle(deck)

    for mistake in CERTAIN_MISTAKES:
        yield Fault("wrong-change", 0.0, seed=MISTAKES.index(mistake))

    at_s = 0.1
    for kind, number in deck:
        yield Fault(kind, round(at_s, 3), 0.05, random.randint(0, nodes), seed=first_seed + number)
        if kind != "wrong-change" and random.random() < AIMED_SHARE:
            fault = Fault(
                random.choice(AIMED_FAULTS),
                round(at_s, 3),
                random.choice(AIMED_LENGTHS_S),
                trigger="transfer" if kind == "request-transfer" else "membership-change",
                hits_peer=random.random() < 0.4,
                delay_s=random.choice((0.0, 0.0, 0.002, 0.005, 0.01)),
                seed=random.getrandbits(16),
            )
            yield fault
            at_s += fault.duration_s * 0.7
        at_s += random.uniform(0.2, 1.8) * ACTIONS[kind][1]


def draw_membership(seed: int, turn: int) -> Plan:
    """Return a plan with a dense series of membership changes and transfers, which overlap and are interrupted."""
    random = substream(seed, "membership")
    voters, learners = ((3, 1), (4, 0), (2, 2))[turn % 3]
    faults = tuple(_draw_changes(random, voters + learners))
    return Plan(
        seed=seed,
        duration_s=round(faults[-1].at_s + 0.5, 3),
        mode="majority" if turn % 2 else "faults",
        voters=voters,
        learners=learners,
        options=SLOW_TICKS | {"lease_ms": 200, "snapshot_entries": random.choice((40, 60)), "keep_entries": 0},
        limits=SLOW_RETRIES | random.choice(({}, {"max_entries_per_append": 1}, {"max_entries_per_append": 3})),
        disk_latency_s=random.choice((0.002, 0.01)),
        rate_per_client=0.8,
        mix={"send": 1, "send_and_read": 1},
        faults=faults,
    )
