"""Draws the plan of a seed.

Each seed enables only a subset of the fault kinds (swarm testing): with all kinds at once, some would mask the others.
Requests, nodes and heartbeats cost CPU time, so most plans are short and small, with few operations and many faults.

Reordering the draws from one generator changes the plan of every seed.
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
from harness.simulation.cluster.operators import MAX_MACHINES, OPERATOR_ACTIONS
from harness.simulation.cluster.plan import BURST_MARGIN_S, Fault, Plan
from harness.simulation.cluster.small_limits import draw_limits

DURATIONS_S = (3.0, 3.0, 3.0, 4.0, 4.0, 4.0, 4.0, 7.0)
VOTERS = (1, 1, 1, 2, 2, 2, *[3] * 8, 4, 4, 5, 5, 7)

STALL_S = 1.2
"""About the longest time for which a leader waits for its disk before it steps down."""

FREQUENT_SNAPSHOTS: dict[str, Any] = {"snapshot_entries": 5, "keep_entries": 0}

SNAPSHOT_OPTIONS: tuple[dict[str, Any], ...] = (
    {},
    FREQUENT_SNAPSHOTS,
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

LONG_FAULTS_S = (0.2, 0.5, 0.5, 0.8, 0.8, 2.0)
SHORT_FAULTS_S = (0.005, 0.005, 0.02, 0.05, 0.05, 0.2, 0.2, 0.8)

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

EPISODE_PERIOD = 3
"""One seed in this many has episodes."""

EPISODES_PER_SEED = 4
"""Each seed with episodes continues the cycle of the previous one."""

CALM_ACTIONS = tuple(kind for kind in OPERATOR_ACTIONS if kind not in ("concurrent-changes", "restart"))
"""The planned actions of a calm run. A rolling restart includes a restart."""

CALM_S = 12.0

TOUR_FAULTS = ("reset", "reset", "hung-disk", "pause", "kill")
"""The faults of a tour. They leave outcomes unknown, and cost little."""

STORM_S = 12.0
STORM_FAULTS = 160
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
    """Return the plan for a seed. Consecutive seeds cycle through the kinds of plan in ``THEMES``."""
    remainder = seed % len(THEMES)
    theme = THEMES[remainder]
    if state_machine:
        # Only mixed and calm plans work without the chat's clients.
        return replace(_draw_general(seed, state_machine, is_calm=theme == "calm"), bug=bug)

    if theme == "tour":
        plan = _draw_tour(seed)
    elif theme == "storm":
        plan = _draw_storm(seed)
    elif theme == "episodes":
        plan = _draw_episodes(seed)
    else:
        plan = _draw_general(seed, is_calm=theme == "calm")
    return replace(plan, bug=bug, **FEATURES.get(remainder, {}))


def _draw_cluster(seed: int, random: Random, *, is_calm: bool) -> Plan:
    """Return a plan that sets only the cluster's shape and the duration. Large and TLS clusters get short runs."""
    if is_calm:
        voters = random.choice((3,))  # removing this draw would shift all later draws
        return Plan(seed=seed, duration_s=CALM_S, voters=voters)
    if random.random() < 1 / 6:
        return Plan(seed=seed, duration_s=2.0, voters=random.choice((2, 3)), tls=True)

    voters = random.choice(VOTERS)
    learners = min(random.choice((0, 0, 0, 0, 0, 0, 1, 1, 2)), MAX_MACHINES - voters)
    duration_s = 3.0 if voters + learners > 3 else random.choice(DURATIONS_S)
    return Plan(seed=seed, duration_s=duration_s, voters=voters, learners=learners)


def _draw_general(seed: int, state_machine: str = "", *, is_calm: bool) -> Plan:
    """Return a plan whose cluster, load and faults are drawn independently of each other.

    If ``is_calm``, the plan has operator actions instead of faults, and no request may fail.
    """
    random = substream(seed, "plan")
    plan = _draw_cluster(seed, random, is_calm=is_calm)
    plan = _with_conditions(plan, random, is_calm=is_calm)
    nodes = plan.voters + plan.learners

    is_light = plan.tls or nodes > 3
    max_subscribers = 1 if is_light or is_calm else random.choice((2, 2, 4))
    clients = draw_clients(substream(seed, "client mix"), plan.duration_s, is_calm=is_calm, is_light=is_light)
    clients["subscribers"] = draw_behaviors(substream(seed, "subscribers"))[:max_subscribers]
    if state_machine:
        clients |= draw_key_value_clients(substream(seed, "key-value clients"), plan.duration_s)
    plan = replace(plan, state_machine=state_machine, **clients)

    if not is_calm:
        return _with_faults(plan, random)
    actions = _draw_calm_actions(substream(seed, "faults"), nodes)
    options = plan.options | {"user_writes_per_s": 0}  # disable the rate limit, which would refuse requests
    return replace(plan, mode="calm", faults=actions, options=options, operation_timeout_s=10.0)


def _with_conditions(plan: Plan, random: Random, *, is_calm: bool) -> Plan:
    """Return a copy of the plan with a random mode, node options, limits, and network and disk behavior."""
    mode = "majority" if random.random() < 0.55 else "faults"
    options = _draw_options(random)

    delivery_limits = substream(plan.seed, "delivery").choice(DELIVERY_LIMITS)
    limits = delivery_limits | draw_limits(substream(plan.seed, "limits"), is_calm=is_calm)
    if random.random() < 0.9:
        limits |= SLOW_RETRIES

    return replace(
        plan,
        mode=mode,
        options=options,
        limits=limits,
        latency_s=random.choice(((0.0002, 0.001), (0.0002, 0.001), (0.0005, 0.005), (0.001, 0.02))),
        window_bytes=random.choice((256 * 1024, 256 * 1024, 4096)),
        split_rate=random.choice((0.0, 0.0, 0.2)),
        disk_latency_s=random.choice((0.001, 0.001, 0.005, 0.02)),
    )


def _with_faults(plan: Plan, random: Random) -> Plan:
    """Return a copy of the plan with random faults, and with settings that make their effects visible."""
    faults = _draw_faults(substream(plan.seed, "faults"), plan.voters + plan.learners, plan.duration_s)
    plan = replace(plan, faults=faults)
    if any(fault.trigger == "snapshot-install" for fault in faults):
        # Without frequent snapshots, no follower would fall far enough behind to need one.
        plan = replace(plan, options=plan.options | FREQUENT_SNAPSHOTS)

    if random.random() < 0.25:
        plan = replace(plan, limits=plan.limits | NO_RETRIES)
    if random.random() < 0.2:
        plan = replace(plan, clock_errors_ms=tuple(random.choices(CLOCK_ERRORS_MS, k=plan.voters)))
    return _with_late_writes(plan, substream(plan.seed, "late writes"))


def _draw_tour(seed: int) -> Plan:
    """Return a plan that tours the whole API: hundreds of calls and validation probes, under a few short faults."""
    random = substream(seed, "tour")
    voters = random.choice((1, 1, 1, 3))
    needs_login = seed % len(THEMES) == THEMES.index("tour")  # true for every second tour
    plan = Plan(
        seed=seed,
        duration_s=1.0,
        voters=voters,
        options=_draw_options(random) | {"user_writes_per_s": 0, "snapshot_entries": 60, "snapshot_bytes": 2**20},
        limits=draw_limits(random, is_calm=True) | SLOW_RETRIES,
        subscribers=(replace(draw_behavior(random), visitor=True),),
        rate_per_client=1.0,
        visits={"delete_chat": 1},
        visit_rate=0.1,
        tour_rounds=16 if voters == 1 else 8,
        probes=240 // voters,
        attempt_timeout_s=0.15,
        faults=tuple(_draw_tour_faults(random, voters)),
    )

    if needs_login:  # probes have no token, so few of them are useful
        return replace(plan, auth="required", options=plan.options | BEHIND_PROXY, probes=40)
    return plan


def _draw_tour_faults(random: Random, voters: int) -> Iterator[Fault]:
    """Yield five short faults, each of which strikes while a node has an uncommitted write."""
    for step in range(1, 6):
        fault = _draw_fault(random, random.choice(TOUR_FAULTS), 0.1 * step, voters)
        yield replace(fault, duration_s=min(fault.duration_s, 0.2), trigger="write")


def _half_for_storm(seed: int, names: list[str]) -> list[str]:
    """Return a random half of the names. The other storm of a consecutive pair gets the other half."""
    storm_number = seed * 2 // len(THEMES)
    pair, half = divmod(storm_number, 2)
    shuffled = substream(pair, "storm kinds").sample(names, len(names))
    return shuffled[half::2]


def _draw_storm(seed: int) -> Plan:
    """Return a plan with little load and a dense series of faults, followed by operator actions.

    Each storm uses half of the kinds of faults and actions, and the other storm of its pair uses the rest.
    """
    random = substream(seed, "storm")
    kinds = _half_for_storm(seed, list(FAULT_KINDS))
    actions = _half_for_storm(seed, list(OPERATOR_ACTIONS))
    voters = random.choice((3, 3, 3, 3, 5))

    faults = []
    for at_s in sorted(random.uniform(0, STORM_S) for _ in range(STORM_FAULTS)):
        fault = _draw_fault(random, random.choice(kinds), at_s, voters)
        if random.random() < 0.4:
            fault = replace(fault, trigger=random.choice(STORM_MOMENTS), node=0, hits_peer=random.random() < 0.3)
        faults.append(fault)

    # Actions seldom succeed amid so many faults, so they come afterwards, with a single fault aimed at each.
    for number, action in enumerate(actions, 1):
        at_s = STORM_S + number * ACTION_S
        moment = "transfer" if action == "transfer" else "membership-change"
        fault = _draw_fault(random, random.choice(kinds), at_s, voters)
        faults.append(replace(fault, trigger=moment, node=0))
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
    """Return the plan, in 30% of cases with a new first phase in which writes commit after they have timed out.

    All voters' disks hang for longer than the nodes' request timeout. The clients get longer timeouts than the nodes,
    so that they receive the nodes' responses.
    """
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
    """Return a plan that begins with episodes: scripted faults, one at a time, each under a burst of calls.

    Random plans seldom test this, because their faults rarely coincide with load, and are so frequent that no
    subscription lasts.
    """
    random = substream(seed, "episodes")
    turn = seed // EPISODE_PERIOD  # counts the seeds with episodes, which cycle through limits and episodes
    duration_s = 1.5

    drawn_limits = draw_limits(random, is_calm=random.random() < 0.5)
    limits = {name: value for name, value in drawn_limits.items() if name not in NOT_IN_EPISODES}
    limits |= EPISODE_LIMITS[turn % len(EPISODE_LIMITS)]
    limits |= SLOW_RETRIES if turn % 2 else NO_RETRIES

    options = _draw_options(random) | FREQUENT_SNAPSHOTS | TIMING_OPTIONS[-1] | {"user_writes_per_s": 0}
    options.pop("lease_ms", None)  # the drawn lease may not fit the timing options that override the drawn ones

    plan = Plan(
        seed=seed,
        duration_s=duration_s,
        options=options,
        limits=limits,
        auth=random.choice(("header", "header", "header", "required")),
        disk_latency_s=0.02,  # slow enough that the writes of a burst overlap
        subscribers=tuple(_draw_pinned_subscribers(random)),
        rate_per_client=0.7,
        visits={"read": 1, "send": 1},
        visit_rate=0.3,
        audit_rate=0.03,
        operation_timeout_s=1.0,
        faults=_draw_faults(substream(seed, "faults"), 3, duration_s, FAULT_RATES[1:3]),
    )

    for number in range(turn * EPISODES_PER_SEED, (turn + 1) * EPISODES_PER_SEED):
        length_s, faults = EPISODES[number % len(EPISODES)]
        plan = _preceded_by(plan, _vary_episode(random, faults), length_s)
    return plan


def _vary_episode(random: Random, faults: Iterable[Fault]) -> list[Fault]:
    """Return copies of an episode's faults with a random delay, shifted so that a burst of calls can start first.

    The copies share one seed, so that they all choose the same peer as their target.
    """
    seed = random.getrandbits(16)
    delay_s = random.choice((0.004, 0.008, 0.012))
    return [
        replace(fault, at_s=fault.at_s + BURST_MARGIN_S, delay_s=fault.delay_s or delay_s, seed=seed)
        for fault in faults
    ]


def _draw_pinned_subscribers(random: Random) -> Iterator[Behavior]:
    """Yield a subscriber for each of three nodes: one is slow, one follows a single chat, one uses the library."""
    kinds: tuple[dict[str, Any], ...] = (
        {"lane": 2, "transport": "socket", "stall_s": 0.5, "start": "last", "one_chat": False},
        # The user of lane 0 never leaves the chat in which the bursts of calls take place.
        {"lane": 0, "transport": "events", "stall_s": 0.0, "start": "earlier", "one_chat": True},
        {"lane": 1, "transport": random.choice(TRANSPORTS), "stall_s": 0.0, "uses_library": True},
    )
    for node, kind in enumerate(random.sample(kinds, len(kinds)), 1):
        subscriber = replace(draw_behavior(random), node=node, visitor=True, connection_s=30.0, uses_library=False)
        yield replace(subscriber, **kind)


def _preceded_by(plan: Plan, faults: Iterable[Fault], duration_s: float) -> Plan:
    """Return the plan with a new first phase of this duration, which has only these faults."""
    later = (replace(fault, at_s=round(fault.at_s + duration_s, 3)) for fault in plan.faults)
    return replace(plan, duration_s=round(plan.duration_s + duration_s, 3), faults=(*faults, *later))


def _draw_options(random: Random) -> dict[str, Any]:
    options = random.choice(SNAPSHOT_OPTIONS) | random.choice(TIMING_OPTIONS)
    for name, values in RARE_OPTIONS.items():
        if random.random() < 0.2:
            options[name] = random.choice(values)
    return options


def _draw_subset(random: Random, names: Iterable[str], share: float) -> list[str]:
    return [name for name in names if random.random() < share]


def _draw_faults(
    random: Random, nodes: int, duration_s: float, rates: Sequence[tuple[int, float]] = FAULT_RATES
) -> tuple[Fault, ...]:
    """Return random faults and operator actions, sorted by time, that use a random subset of the kinds.

    About half of them are triggered by a moment in a node's work, such as a vote. Those are often paired with a second
    fault that brings the moment about. ``rates`` has the format of ``FAULT_RATES``.
    """
    kinds = _draw_subset(random, FAULT_KINDS, 0.3) or ["kill"]
    actions = _draw_subset(random, OPERATOR_ACTIONS, 0.55)
    moments = _draw_subset(random, MOMENTS, 0.4) or ["write"]
    rate, action_share = random.choice(rates)

    faults: list[Fault] = []
    for _ in range(int(rate * min(duration_s, 4.0))):
        if actions and random.random() < action_share:
            at_s = random.uniform(0, duration_s * 0.6)  # early, because the plan's end interrupts an action
            kind = random.choice(actions)
            trigger_share = 0.2
        else:
            at_s = random.uniform(0, duration_s * 0.85)
            kind = random.choice(kinds)
            trigger_share = 0.65
        fault = _draw_fault(random, kind, at_s, nodes)

        if random.random() < trigger_share:
            moment = random.choice(moments)
            delay_s = random.choice((0.0, 0.0, 0.001, 0.003, 0.01))
            fault = replace(fault, trigger=moment, node=0, hits_peer=random.random() < 0.3, delay_s=delay_s)
            if moment in CAUSES and random.random() < 0.6:
                faults.append(_draw_fault(random, random.choice(CAUSES[moment]), at_s + 0.001, nodes))
        faults.append(fault)

        # A backup causes the rare disk operations that these faults wait for.
        is_disk_error = kind in ("failed-write", "failed-sync")
        if kind == "crash-in-rare-operation" or (is_disk_error and random.random() < 0.3):
            backup = _draw_fault(random, "backup", at_s + 0.001, nodes)
            faults.append(replace(backup, node=fault.node))
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def _draw_calm_actions(random: Random, nodes: int) -> tuple[Fault, ...]:
    """Return each of ``CALM_ACTIONS`` once, in random order. They need no times, because they run one at a time."""
    actions = (_draw_fault(random, kind, 0.0, nodes) for kind in random.sample(CALM_ACTIONS, len(CALM_ACTIONS)))
    return tuple(replace(action, duration_s=min(action.duration_s, 0.2)) for action in actions)


def _draw_fault(random: Random, kind: str, at_s: float, nodes: int) -> Fault:
    """Return a fault or operator action with a random duration and target. Node 0 stands for the leader."""
    durations_s = LONG_FAULTS_S if kind in SLOW_ACTING else SHORT_FAULTS_S
    node = random.choice((0, random.randint(1, nodes), random.randint(1, nodes)))
    return Fault(kind, round(at_s, 3), random.choice(durations_s), node, seed=random.getrandbits(16))
