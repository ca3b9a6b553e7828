"""Draws the plans that exercise the HTTP API and subscriptions."""

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import deck, substream
from telegraft.harness.simulation.chat.client_mix import LAGGING_SUBSCRIBER
from telegraft.harness.simulation.chat.probes import all_probes
from telegraft.harness.simulation.chat.workloads.api.catalog import ACTIONS
from telegraft.harness.simulation.chat.workloads.api.cutoff import CUTOFF_S
from telegraft.harness.simulation.chat.workloads.api.streams import STEP_S
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.small_limits import draw_limits
from telegraft.harness.simulation.themes.common import BEHIND_PROXY, SLOW_RETRIES, draw_fault
from telegraft.harness.workloads.subscriber_behavior import Behavior

SLOW_TICKS = {"tick_ms": 250, "heartbeat_ticks": 2, "election_ticks": 5}
"""Makes waiting cheap on a single node."""

TOUR_FAULTS = ("reset", "hung-disk", "pause", "kill")
"""They leave outcomes unknown, and cost little."""

PRESENCE_S = 14
CHANGES = 56

SUBSCRIBER_OUTAGES = (
    Fault("sever", 0.0, 5.5, load=8),
    Fault("full-database", 0.0, 0.8, hits_peer=True),
    Fault("full-database", 0.0, 0.4),
    Fault("terminate", 0.0, 0.1, hits_peer=True),
)
"""The faults that follow each other under subscribers."""

SUBSCRIBER_HICCUPS = (*["pause", "hung-disk"] * 6, *["slow-disk", "client-cut", "one-way-link"] * 2)
"""The brief faults that come on top. They separate the steps of applying, reading and dispatching."""


def _one_node(seed: int, workload: str) -> Plan:
    """Return a plan without faults in which one workload takes each of its actions once."""
    workloads = {workload: len(ACTIONS[workload])}
    return Plan(seed=seed, duration_s=0.1, voters=1, clients=1, rate_per_client=2.0, workloads=workloads)


def draw_requests(seed: int, turn: int) -> Plan:
    """Return a plan with valid and invalid requests of every form. Nothing else can make them fail."""
    random = substream(seed, "requests")
    options = {"user_writes_per_s": random.choice((2020, 2040))}
    return replace(
        _one_node(seed, "api-routes"),
        options=SLOW_TICKS | options,
        limits={"encode_batch": random.choice((2, 3)), "max_items_in_place": 100 if turn % 2 else 3},
        mix={"burst": 1},
        rate_per_client=25.0,
        subscribers=(Behavior(transport="events", uses_library=True, connection_s=30.0),),
        probes=len(all_probes()),
    )


def draw_quotas(seed: int, _turn: int) -> Plan:
    """Return a plan whose clients exceed small quotas, and whose requests fail halfway."""
    random = substream(seed, "quotas")
    limits = {
        "read_cost_per_s": random.choice((600, 800)),
        "max_cost_in_flight": random.choice((6, 9)),
        "max_entry_cost": 3,
        "request_timeout_s": random.choice((1.5, 2.0)),
        "address_streams_max": random.randint(2, 3),
        "step_units": 4,
        "session_recheck_s": 1.5,
        "catch_up_rows": 2,
        "token_cache_ttl_s": random.choice((0.3, 1.0)),
    }
    options = SLOW_TICKS | {"user_writes_per_s": random.choice((20, 30, 55))}
    return replace(_one_node(seed, "api-quotas"), options=options, limits=limits)


def draw_tour(seed: int, turn: int) -> Plan:
    """Return a plan behind a proxy, in which accounts change while the client library tours the API under faults."""
    random = substream(seed, "tour")
    faults = [draw_fault(random, kind, random.uniform(0, 0.3), 1) for kind in TOUR_FAULTS]
    limits = SLOW_RETRIES | {"token_cache_size": random.choice((2, 4))}
    if turn % 4 == 2:  # seldom, because small limits make every request dearer
        limits |= draw_limits(random, is_calm=True)
    return replace(
        _one_node(seed, "api-logins"),
        duration_s=0.6,
        auth="required",
        out_of_process=turn % 2 == 0,
        options=SLOW_TICKS | BEHIND_PROXY | {"user_writes_per_s": 0, "tick_ms": 50},
        limits=limits,
        subscribers=(Behavior(lane=turn % 3, visitor=True, connection_s=20.0, transport="socket"),),
        visits={"read": 1},
        visit_rate=0.1,
        tour_rounds=1,
        attempt_timeout_s=0.15,
        faults=tuple(replace(fault, duration_s=min(fault.duration_s, 0.2), trigger="write") for fault in faults),
    )


def draw_subscribers(seed: int, turn: int) -> Plan:
    """Return a plan whose subscribers stay on their nodes through snapshots, rollbacks and changes of membership."""
    random = substream(seed, "subscribers")
    duration_s = PRESENCE_S + CUTOFF_S + CHANGES * STEP_S
    limits = {
        "retry_pause_s": 0.3,
        "queue_events": random.choice((4, 5)),
        "recent_bytes": random.choice((7000, 9000)),
        "read_events": random.choice((2, 3)),
        "skip_events": 6,
        "catch_up_rows": random.choice((3, 4)),
        "catch_up_chats": random.choice((1, 2)),
        "dispatch_batch": random.choice((1, 2)),
        "fan_out_batch": random.choice((1, 2)),
        "wake_batch": random.choice((1, 64)),
        "stream_keep_alive_s": 2.5,
        "step_units": 20,
        "commit_entries": random.choice((5, 2048)),
        "comparison_period_s": 30.0,
    }
    timing = {"tick_ms": 125, "heartbeat_ticks": 3, "election_ticks": 7}
    return Plan(
        seed=seed,
        duration_s=duration_s,
        options=timing | {"snapshot_entries": 25, "keep_entries": 0},
        limits=limits,
        auth="required",
        out_of_process=turn % 8 == 7,
        disk_latency_s=0.01,
        clients=1,
        rate_per_client=5.0,
        mix={"send": 1},
        subscribers=(Behavior(before_login=True), LAGGING_SUBSCRIBER),
        visits={"read": 1} if turn % 8 == 3 else {},  # without visitors, a fault has no burst
        visit_rate=0.01,
        audit_rate=0.01,
        workloads={"presence": PRESENCE_S, "streams": CHANGES},
        faults=tuple(sorted(_draw_subscriber_faults(random, duration_s), key=lambda fault: fault.at_s)),
    )


def _draw_subscriber_faults(random: Random, end_s: float) -> Iterator[Fault]:
    begin_s = PRESENCE_S + CUTOFF_S
    at_s = begin_s
    for outage in random.sample(SUBSCRIBER_OUTAGES, len(SUBSCRIBER_OUTAGES)):
        yield replace(outage, at_s=round(at_s, 3), seed=random.getrandbits(16))
        at_s += outage.duration_s + 0.6

    for _ in range(3):
        yield draw_fault(random, "reset", random.uniform(end_s - 7.0, end_s - 1.0), 3)

    kinds = deck(random, SUBSCRIBER_HICCUPS)
    for _ in range(70):
        fault = draw_fault(random, next(kinds), random.uniform(begin_s, end_s - 0.1), 3)
        yield replace(fault, duration_s=random.choice((0.01, 0.03, 0.1)))
