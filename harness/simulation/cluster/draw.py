"""Draws the plan of a seed.

Each seed enables only a subset of the fault kinds (swarm testing): with all kinds at once, some would mask the others.
Requests, nodes and heartbeats cost CPU time, so most plans are short and small, with few operations and many faults.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from harness.chat.workloads.revoked_subscribers import draw_behavior, draw_behaviors
from harness.chat.workloads.subscribers import TRANSPORTS, Behavior
from harness.randomness import substream
from harness.simulation.cluster.client_mix import draw_clients, draw_key_value_clients
from harness.simulation.cluster.faults import CLOCK_ERRORS_MS, FAULT_KINDS
from harness.simulation.cluster.moments import MOMENTS
from harness.simulation.cluster.operators import OPERATOR_ACTIONS
from harness.simulation.cluster.plan import BURST_MARGIN_S, Fault, Plan
from harness.simulation.cluster.small_limits import draw_limits

DURATIONS_S = (3.0, 3.0, 3.0, 4.0, 4.0, 4.0, 4.0, 7.0)
VOTERS = (1, 1, 1, 2, 2, 2, *[3] * 8, 4, 4, 5, 5, 7)

STALL_S = 1.2
"""About the longest time for which a leader waits for its disk before it steps down."""

SNAPSHOT_OPTIONS: tuple[dict[str, Any], ...] = (
    {},
    {"snapshot_entries": 5, "keep_entries": 0},
    {"snapshot_entries": 9, "keep_entries": 0},
    {"snapshot_entries": 20, "keep_entries": 3},
    {"snapshot_bytes": 2000, "keep_entries": 5},
)

TIMING_OPTIONS: tuple[dict[str, Any], ...] = (
    {},
    {"heartbeat_ticks": 10, "lease_ms": 270},
    *[{"tick_ms": 50, "heartbeat_ticks": 3, "election_ticks": 7, "lease_ms": 200}] * 4,
    *[{"tick_ms": 40, "heartbeat_ticks": 3, "election_ticks": 6}] * 4,
)

SLOW_RETRIES = {"retry_pause_s": 0.12}
"""At the default pace, the retries of requests that wait for a leader are a sixth of a run's cost."""

NO_RETRIES = {"retry_pause_s": 0.6, "request_timeout_s": 0.6}
"""A node's own retry would hide from the checks that it has misjudged the first attempt."""

DELIVERY_LIMITS: tuple[dict[str, float], ...] = (
    {},
    {"recent_bytes": 1500},
    {"recent_bytes": 4000},
    {"queue_events": 1},
)
"""Choices for the limit at which subscribers fall behind."""

RARE_OPTIONS: dict[str, tuple[Any, ...]] = {
    "priority": (1,),
    "check_invariants": (True,),
    "user_writes_per_s": (0, 3),
    "erase_hours": (0, 1),
}

FAULT_RATES = ((9, 0.0), (7, 0.1), (6, 0.25), (3, 0.7))
"""Choices for the faults per second and the share of operator actions, which seldom succeed amid many faults."""

CAUSES = {
    "snapshot-install": ("sever", "join", "replace-disk"),
    "membership-change": ("change-role", "replace-disk", "replace-node", "concurrent-changes"),
    "transfer": ("transfer",),
    "backlog": ("slow-disk", "slow-link"),
    "vote": ("transfer",),
    "new-leader": ("transfer",),
}
"""The faults and actions that tend to bring a moment about."""

SLOW_ACTING = (
    *("isolate", "sever", "halves", "bridge", "one-way", "one-way-link", "deaf"),
    *("slow-disk", "hung-disk", "full-disk", "full-database"),
)
"""The faults that matter only if they outlast a timeout."""

AT_WRITE: dict[str, Any] = {"at_s": 0.0, "trigger": "write", "load": 12}
ON_FOLLOWER: dict[str, Any] = {"hits_peer": True, "load": 12}

RESTARTS = (
    Fault("kill", 0.0, 0.005, hits_peer=True),
    *(Fault("hung-disk", 0.2, 0.5, node) for node in (1, 2, 3)),
    Fault("kill", 0.25, 0.005, hits_peer=True, delay_s=0.02, load=8),
    Fault("slow-disk", 0.55, 0.02, hits_peer=True, load=8),
)
"""The faults with which a leader answers a follower's previous process, while the next one has requests of its own."""

EPISODES = (
    (1.0, [Fault("deaf", duration_s=0.6, **AT_WRITE)]),
    (1.1, [Fault("sever", 0.0, 0.6, **ON_FOLLOWER)]),
    (0.4, [Fault("sever", duration_s=0.005, **AT_WRITE)]),
    (0.7, [Fault("full-database", 0.0, 0.4, **ON_FOLLOWER)]),
    (0.7, [Fault("kill", duration_s=0.005, **AT_WRITE)]),
    (1.2, [Fault("sever", duration_s=0.8, **AT_WRITE)]),
    (1.0, [*RESTARTS]),
    (0.9, [Fault("full-disk", 0.0, 0.5, load=12)]),
    (0.9, [Fault("full-disk", 0.0, 0.5, **ON_FOLLOWER)]),
)
"""The duration and faults of each episode."""

EPISODE_LIMITS: tuple[dict[str, float], ...] = (
    {"commit_entries": 5},
    {"max_cached_members": 1},
    {"queue_events": 1, "max_items_in_place": 0, "max_apply_entries": 1, "max_scanned_in_place": 0},
    {"commit_period_s": 0.02, "max_pending_reads": 1},
    {"recent_bytes": 1500},
)
"""The limits that such seeds take in turn: frequent SQLite commits, and subscribers that keep falling behind."""

NOT_IN_EPISODES = ("leaderless_s", "connections_max", "address_connections_max", "queue_events", "recent_bytes")
"""The limits that would keep subscribers from staying, or from having a queue."""

EPISODE_PERIOD, EPISODES_PER_SEED = 3, 4
"""Each seed with episodes continues the cycle of the previous one."""

CALM_ACTIONS = tuple(kind for kind in OPERATOR_ACTIONS if kind not in ("concurrent-changes", "restart"))
"""The planned actions of a calm run. A rolling restart includes a restart."""

CALM_S = 12.0

TOUR_FAULTS = ("reset", "reset", "hung-disk", "pause", "kill")
"""The faults of a tour. They leave outcomes unknown, and cost little."""

STORM_S, STORM_FAULTS = 12.0, 160
STORM_MOMENTS = (
    "vote",
    "new-leader",
    "write",
    "forward",
    "backlog",
    "transaction",
    "snapshot-write",
    "snapshot-install",
)

ACTION_S = 0.8
"""A storm ends with operator actions, which seldom succeed amid its faults. Each has this time to itself."""

THEMES = (
    *("mixed", "episodes", "tour", "mixed", "episodes", "storm"),
    *("calm", "episodes", "tour", "mixed", "episodes", "storm"),
)
"""What a seed spends its time on, by its remainder. Taking turns puts every theme into a short campaign."""

FEATURES: dict[int, dict[str, Any]] = {
    3: {"trace_bytes": (300_000, 30_000)},
    8: {"out_of_process": True},  # a tour
    10: {"out_of_process": True},  # episodes
}
"""The fields that enable a rarely used feature, by the remainder of the seed."""

BEHIND_PROXY = {"proxies": ["127.0.3.1"]}
"""The options with which a new cluster requires a login from its start, and has its first administrator claimed."""


def draw_plan(seed: int, *, bug: str = "", state_machine: str = "") -> Plan:
    """Return the plan of a seed."""
    plan = _draw_without_features(seed, bug, state_machine)
    if plan.tour_rounds and plan.auth == "required":
        plan = replace(plan, options=plan.options | BEHIND_PROXY)
    return plan if state_machine else replace(plan, **FEATURES.get(seed % len(THEMES), {}))


def _draw_without_features(seed: int, bug: str, state_machine: str) -> Plan:
    theme = THEMES[seed % len(THEMES)]
    if not state_machine and (
        draw := {"tour": _draw_tour, "storm": _draw_storm, "episodes": _draw_episodes}.get(theme)
    ):
        return replace(draw(seed), bug=bug)
    random = substream(seed, "plan")
    is_calm, tls = theme == "calm", theme != "calm" and random.random() < 1 / 6
    voters = random.choice((3,) if is_calm else (2, 3) if tls else VOTERS)
    learners = 0 if tls or is_calm else min(random.choice((0, 0, 0, 0, 0, 0, 1, 1, 2)), 7 - voters)
    is_light = tls or voters + learners > 3
    duration_s = CALM_S if is_calm else 2.0 if tls else 3.0 if is_light else random.choice(DURATIONS_S)
    draw_faults = _draw_calm_actions if is_calm else _draw_faults
    limits = draw_limits(substream(seed, "limits"), is_calm=is_calm)
    limits = substream(seed, "delivery").choice(DELIVERY_LIMITS) | limits
    plan = Plan(
        seed=seed,
        duration_s=duration_s,
        mode="majority" if random.random() < 0.55 else "faults",
        voters=voters,
        learners=learners,
        options=_draw_options(random),
        limits=limits | SLOW_RETRIES if random.random() < 0.9 else limits,
        latency_s=random.choice(((0.0002, 0.001), (0.0002, 0.001), (0.0005, 0.005), (0.001, 0.02))),
        window_bytes=random.choice((256 * 1024, 256 * 1024, 4096)),
        split_rate=random.choice((0.0, 0.0, 0.2)),
        disk_latency_s=random.choice((0.001, 0.001, 0.005, 0.02)),
        subscribers=draw_behaviors(substream(seed, "subscribers"))[
            : 1 if is_light or is_calm else random.choice((2, 2, 4))
        ],
        faults=draw_faults(substream(seed, "faults"), voters + learners, duration_s),
        tls=tls,
        bug=bug,
        state_machine=state_machine,
        **draw_clients(substream(seed, "client mix"), duration_s, is_calm=is_calm, is_light=is_light),
    )
    if any(fault.trigger == "snapshot-install" for fault in plan.faults):
        plan = replace(plan, options=plan.options | SNAPSHOT_OPTIONS[1])  # or no node would fall far enough behind
    if state_machine:
        plan = replace(plan, **draw_key_value_clients(substream(seed, "key-value clients"), duration_s))
    if not is_calm and random.random() < 0.25:
        plan = replace(plan, limits=plan.limits | NO_RETRIES)
    if not is_calm and random.random() < 0.2:
        plan = replace(plan, clock_errors_ms=tuple(random.choices(CLOCK_ERRORS_MS, k=voters)))
    if not is_calm:
        return _with_late_writes(plan, substream(seed, "late writes"))
    options = plan.options | {"user_writes_per_s": 0}
    return replace(plan, mode="calm", options=options, operation_timeout_s=10.0)


def _draw_tour(seed: int) -> Plan:
    """Return a plan with a small cluster, a few short faults, hundreds of visitors' calls and many probes."""
    random = substream(seed, "tour")
    voters, needs_login = random.choice((1, 1, 1, 3)), seed % len(THEMES) == THEMES.index("tour")
    faults = (_draw_fault(random, random.choice(TOUR_FAULTS), 0.1 * step, voters) for step in range(1, 6))
    return Plan(
        seed=seed,
        duration_s=1.0,
        voters=voters,
        options=_draw_options(random) | {"user_writes_per_s": 0, "snapshot_entries": 60, "snapshot_bytes": 2**20},
        limits=draw_limits(random, is_calm=True) | SLOW_RETRIES,
        auth="required" if needs_login else "header",
        subscribers=(replace(draw_behavior(random), visitor=True),),
        rate_per_client=1.0,
        visits={"delete_chat": 1},
        visit_rate=0.1,
        tour_rounds=16 if voters == 1 else 8,
        probes=40 if needs_login else 240 // voters,  # they have no token
        attempt_timeout_s=0.15,
        faults=tuple(replace(fault, duration_s=min(fault.duration_s, 0.2), trigger="write") for fault in faults),
    )


def _draw_storm(seed: int) -> Plan:
    """Return a plan with little load, a long run of faults, and then operator actions with a fault aimed at each.
    Two consecutive storms have all kinds of faults and actions between them."""
    random, (pair, half) = substream(seed, "storm"), divmod(seed * 2 // len(THEMES), 2)
    kinds, actions = (
        substream(pair, "storm kinds").sample(list(table), len(table))[half::2]
        for table in (FAULT_KINDS, OPERATOR_ACTIONS)
    )
    voters, faults = random.choice((3, 3, 3, 3, 5)), list[Fault]()
    for at_s in sorted(random.uniform(0, STORM_S) for _ in range(STORM_FAULTS)):
        fault = _draw_fault(random, random.choice(kinds), at_s, voters)
        if random.random() < 0.4:
            fault = replace(fault, trigger=random.choice(STORM_MOMENTS), node=0, hits_peer=random.random() < 0.3)
        faults.append(fault)
    for number, action in enumerate(actions, 1):
        at_s, moment = STORM_S + number * ACTION_S, "transfer" if action == "transfer" else "membership-change"
        faults.append(replace(_draw_fault(random, random.choice(kinds), at_s, voters), trigger=moment, node=0))
        faults.append(_draw_fault(random, action, at_s, voters))
    return Plan(
        seed=seed,
        duration_s=round(STORM_S + (len(actions) + 1) * ACTION_S, 3),
        voters=voters,
        options=random.choice(SNAPSHOT_OPTIONS[1:]) | random.choice(TIMING_OPTIONS[2:]),
        limits=draw_limits(random, is_calm=False) | random.choice((SLOW_RETRIES, NO_RETRIES)),
        rate_per_client=2.5,
        mix={"send": 6, "send_batch": 2, "send_and_read": 2, "resend": 1},
        faults=tuple(replace(fault, duration_s=min(fault.duration_s, 0.5)) for fault in faults),
    )


def _with_late_writes(plan: Plan, random: Random) -> Plan:
    """In some plans, first make all disks hang for longer than the request timeout, with clients that wait for it."""
    if random.random() >= 0.3:
        return plan
    stalls = (Fault("hung-disk", 0.0, STALL_S, node + 1) for node in range(plan.voters))
    return replace(
        _preceded_by(plan, stalls, STALL_S),
        limits=plan.limits | {"request_timeout_s": 0.4},
        attempt_timeout_s=max(plan.attempt_timeout_s, 1.0),
        operation_timeout_s=max(plan.operation_timeout_s, 1.5),
    )


def _draw_episodes(seed: int) -> Plan:
    """Return a plan that begins with episodes: single faults under a burst of calls, with a subscriber on each node.
    Faults and load that are drawn independently seldom meet, and amid many faults no subscription lasts."""
    random, turn, duration_s = substream(seed, "episodes"), seed // EPISODE_PERIOD, 1.5
    drawn = draw_limits(random, is_calm=random.random() < 0.5)
    limits = {name: value for name, value in drawn.items() if name not in NOT_IN_EPISODES}
    options = _draw_options(random) | SNAPSHOT_OPTIONS[1] | TIMING_OPTIONS[-1] | {"user_writes_per_s": 0}
    options.pop("lease_ms", None)
    plan = Plan(
        seed=seed,
        duration_s=duration_s,
        options=options,
        limits=limits | EPISODE_LIMITS[turn % len(EPISODE_LIMITS)] | (SLOW_RETRIES if turn % 2 else NO_RETRIES),
        auth=random.choice(("header", "header", "header", "required")),
        disk_latency_s=0.02,  # so that the writes of a volley are in progress together
        subscribers=tuple(_draw_residents(random)),
        rate_per_client=0.7,
        visits={"read": 1, "send": 1},
        visit_rate=0.3,
        audit_rate=0.03,
        operation_timeout_s=1.0,
        faults=_draw_faults(substream(seed, "faults"), 3, duration_s, FAULT_RATES[1:3]),
    )
    for number in range(turn * EPISODES_PER_SEED, (turn + 1) * EPISODES_PER_SEED):
        (length_s, faults), choices = EPISODES[number % len(EPISODES)], random.getrandbits(16)
        delay_s = random.choice((0.004, 0.008, 0.012))
        faults = [
            replace(one, at_s=one.at_s + BURST_MARGIN_S, delay_s=one.delay_s or delay_s, seed=choices) for one in faults
        ]
        plan = _preceded_by(plan, faults, length_s)
    return plan


def _draw_residents(random: Random) -> Iterator[Behavior]:
    """Yield a subscriber for each of three nodes to stay on: a slow one, one of a single chat, and any other."""
    kinds: tuple[dict[str, Any], ...] = (  # the first visitor never leaves the chat of the bursts
        {"lane": 2, "transport": "socket", "stall_s": 0.5, "start": "last", "one_chat": False},
        {"lane": 0, "transport": "events", "stall_s": 0.0, "start": "earlier", "one_chat": True},
        {"lane": 1, "transport": random.choice(TRANSPORTS), "stall_s": 0.0, "uses_library": True},
    )
    for node, kind in enumerate(random.sample(kinds, len(kinds)), 1):
        yield replace(
            draw_behavior(random), node=node, visitor=True, connection_s=30.0, **{"uses_library": False} | kind
        )


def _preceded_by(plan: Plan, faults: Iterable[Fault], duration_s: float) -> Plan:
    """Return the plan with a new first phase of this duration, which has only these faults."""
    later = (replace(fault, at_s=round(fault.at_s + duration_s, 3)) for fault in plan.faults)
    return replace(plan, duration_s=round(plan.duration_s + duration_s, 3), faults=(*faults, *later))


def _draw_options(random: Random) -> dict[str, Any]:
    options = random.choice(SNAPSHOT_OPTIONS) | random.choice(TIMING_OPTIONS)
    return options | {name: random.choice(values) for name, values in RARE_OPTIONS.items() if random.random() < 0.2}


def _draw_faults(
    random: Random, nodes: int, duration_s: float, rates: Sequence[tuple[int, float]] = FAULT_RATES
) -> tuple[Fault, ...]:
    """Return faults of a random subset of the kinds. About half are aimed, mostly with a cause of their moment."""
    kinds = [kind for kind in FAULT_KINDS if random.random() < 0.3] or ["kill"]
    actions = [kind for kind in OPERATOR_ACTIONS if random.random() < 0.55]
    moments = [moment for moment in MOMENTS if random.random() < 0.4] or ["write"]
    faults: list[Fault] = []
    rate, action_share = random.choice(rates)
    for _ in range(int(rate * min(duration_s, 4.0))):
        is_action = bool(actions) and random.random() < action_share
        at_s = random.uniform(0, duration_s * (0.6 if is_action else 0.85))  # the plan's end interrupts an action
        fault = _draw_fault(random, random.choice(actions if is_action else kinds), at_s, nodes)
        if random.random() < (0.2 if is_action else 0.65):
            moment, delay_s = random.choice(moments), random.choice((0.0, 0.0, 0.001, 0.003, 0.01))
            fault = replace(fault, trigger=moment, node=0, hits_peer=random.random() < 0.3, delay_s=delay_s)
            if moment in CAUSES and random.random() < 0.6:
                faults.append(_draw_fault(random, random.choice(CAUSES[moment]), at_s + 0.001, nodes))
        faults.append(fault)
        if fault.kind == "crash-in-rare-operation" or (fault.kind.startswith("failed") and random.random() < 0.3):
            faults.append(replace(_draw_fault(random, "backup", at_s + 0.001, nodes), node=fault.node))
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def _draw_calm_actions(random: Random, nodes: int, _duration_s: float) -> tuple[Fault, ...]:
    """Return every planned action once. Each begins when the cluster has absorbed the previous one."""
    actions = (_draw_fault(random, kind, 0.0, nodes) for kind in random.sample(CALM_ACTIONS, len(CALM_ACTIONS)))
    return tuple(replace(action, duration_s=min(action.duration_s, 0.2)) for action in actions)


def _draw_fault(random: Random, kind: str, at_s: float, nodes: int) -> Fault:
    durations_s = (
        (0.2, 0.5, 0.5, 0.8, 0.8, 2.0) if kind in SLOW_ACTING else (0.005, 0.005, 0.02, 0.05, 0.05, 0.2, 0.2, 0.8)
    )
    node = random.choice((0, random.randint(1, nodes), random.randint(1, nodes)))
    return Fault(kind, round(at_s, 3), random.choice(durations_s), node, seed=random.getrandbits(16))
