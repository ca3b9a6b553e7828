"""Draws general plans, whose cluster, load and faults are independent of each other.

Each enables only a subset of the fault kinds (swarm testing): with all kinds at once, some would mask the others.
"""

from random import Random

from msgspec.structs import replace

from telegraft.harness.chat.workloads.revoked_subscribers import draw_behaviors
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.client_mix import draw_clients
from telegraft.harness.simulation.chat.operators import OPERATOR_ACTIONS
from telegraft.harness.simulation.cluster.machines import MAX_MACHINES
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.small_limits import draw_limits
from telegraft.harness.simulation.faults.processes import CLOCK_ERRORS_MS
from telegraft.harness.simulation.themes.common import (
    FREQUENT_SNAPSHOTS,
    NO_RETRIES,
    SLOW_ACTING,
    SLOW_RETRIES,
    around_timeouts,
    draw_fault,
    draw_faults,
    draw_options,
    preceded_by,
)
from telegraft.harness.simulation.themes.timeouts import lengths_around, timeouts_of, until_faults_end

DURATIONS_S = (2.5, 3.0, 3.0, 4.0)
VOTERS = (1, 1, 1, 2, 2, 2, *[3] * 8, 4, 4, 5, 5, 7)

STALL_S = 1.2
"""About the longest time for which a leader waits for its disk before it steps down."""


DELIVERY_LIMITS: tuple[dict[str, float], ...] = (
    {},
    {"recent_bytes": 1500},
    {"recent_bytes": 4000},
    {"queue_events": 1},
)
"""Choices for the limit at which subscribers fall behind."""


CALM_ACTIONS = tuple(kind for kind in OPERATOR_ACTIONS if kind not in ("concurrent-changes", "restart"))
"""The planned actions of a calm run. A rolling restart includes a restart."""

CALM_S = 12.0

SHORT_TIMEOUT_S = 1.0
"""Any fault may outlast the timeouts up to this one. Only one per plan is longer, or the cluster would never serve."""

LASTING_KINDS = (*SLOW_ACTING, "hung-disk", "client-cut", "pause", "kill", "power-loss")

MAX_HEARTBEATS = 420
"""Limits the cost of a long fault, summed over all nodes. Only small clusters with slow ticks get the longest."""

MAX_LOAD_GROWTH = 1.25
"""The factor by which a long fault may increase the number of a plan's requests."""

MAX_CALLS = 8
"""The most kinds of calls that a plan's visitors make. Each is made at least once."""


def draw_mixed(seed: int, turn: int) -> Plan:
    plan = draw_general(seed, is_calm=False)
    return replace(plan, trace_bytes=(300_000, 30_000), probes=4, loses_history=turn % 4 == 3)


def _draw_cluster(seed: int, random: Random, *, is_calm: bool) -> Plan:
    """Return a plan that sets only the cluster's shape and the duration. Large and TLS clusters get short runs."""
    if is_calm:
        return Plan(seed=seed, duration_s=CALM_S)
    if random.random() < 1 / 6:
        return Plan(seed=seed, duration_s=2.0, voters=random.choice((2, 3)), tls=True)

    voters = random.choice(VOTERS)
    learners = min(random.choice((0, 0, 0, 0, 0, 0, 1, 1, 2)), MAX_MACHINES - voters)
    duration_s = 2.0 if voters + learners > 3 else random.choice(DURATIONS_S)
    return Plan(seed=seed, duration_s=duration_s, voters=voters, learners=learners)


def draw_general(seed: int, *, is_calm: bool) -> Plan:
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
    if nodes > 3:
        clients["rate_per_client"] = round(clients["rate_per_client"] * 3 / nodes, 2)  # each node applies each write
    calls = list(clients["visits"].items())
    clients["visits"] = dict(substream(seed, "calls").sample(calls, min(len(calls), MAX_CALLS)))
    plan = replace(plan, **clients)

    if not is_calm:
        return _with_faults(plan, random)
    actions = _draw_calm_actions(substream(seed, "faults"), nodes)
    options = plan.options | {"user_writes_per_s": 0}  # disable the rate limit, which would refuse requests
    return replace(plan, mode="calm", faults=actions, options=options, operation_timeout_s=10.0)


def _with_conditions(plan: Plan, random: Random, *, is_calm: bool) -> Plan:
    """Return a copy of the plan with a random mode, node options, limits, and network and disk behavior."""
    mode = "majority" if random.random() < 0.55 else "faults"
    options = draw_options(random, plan.voters + plan.learners)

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
    faults = draw_faults(substream(plan.seed, "faults"), plan.voters + plan.learners, plan.duration_s)
    plan = replace(plan, faults=faults)
    if any(fault.trigger == "snapshot-install" for fault in faults):
        # Without frequent snapshots, no follower would fall far enough behind to need one.
        plan = replace(plan, options=plan.options | FREQUENT_SNAPSHOTS)

    if random.random() < 0.25:
        plan = replace(plan, limits=plan.limits | NO_RETRIES)
    if random.random() < 0.2:
        plan = replace(plan, clock_errors_ms=tuple(random.choices(CLOCK_ERRORS_MS, k=plan.voters)))

    plan = around_timeouts(plan, substream(plan.seed, "fault lengths"), SHORT_TIMEOUT_S)
    if plan.voters + plan.learners > 3:
        return plan  # waiting costs too much in a large cluster

    plan = _with_long_fault(plan, substream(plan.seed, "long fault"))
    return _with_late_writes(plan, substream(plan.seed, "late writes"))


def _with_long_fault(plan: Plan, random: Random) -> Plan:
    """Return the plan with a last fault that ends just before or after one of the longer timeouts."""
    timeouts = timeouts_of(plan)
    longest_s = MAX_HEARTBEATS * timeouts["heartbeat"] / (plan.voters + plan.learners)
    timeouts_s = (time_s for time_s in timeouts.values() if SHORT_TIMEOUT_S < time_s <= longest_s)
    at_s = plan.duration_s * random.uniform(0.7, 1.0)
    fault = draw_fault(random, random.choice(LASTING_KINDS), at_s, plan.voters + plan.learners)
    fault = replace(fault, duration_s=next(lengths_around(random, timeouts_s)))
    longer = until_faults_end(replace(plan, faults=(*plan.faults, fault)))

    share = min(MAX_LOAD_GROWTH * plan.duration_s / longer.duration_s, 1.0)
    return replace(
        longer, rate_per_client=round(plan.rate_per_client * share, 3), visit_rate=round(plan.visit_rate * share, 3)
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
        preceded_by(plan, stalls, STALL_S),
        limits=plan.limits | {"request_timeout_s": 0.4},
        attempt_timeout_s=max(plan.attempt_timeout_s, 1.0),
        operation_timeout_s=max(plan.operation_timeout_s, 1.5),
    )


def _draw_calm_actions(random: Random, nodes: int) -> tuple[Fault, ...]:
    """Return each of ``CALM_ACTIONS`` once, in random order. They need no times, because they run one at a time."""
    actions = (draw_fault(random, kind, 0.0, nodes) for kind in random.sample(CALM_ACTIONS, len(CALM_ACTIONS)))
    return tuple(replace(action, duration_s=min(action.duration_s, 0.2)) for action in actions)
