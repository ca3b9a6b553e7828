"""Draws and validates the plans of embedded services. Each has every operator action, so one seed can be valid."""

from random import Random

from msgspec.structs import fields, replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.service.loading import BUILT_IN
from telegraft.harness.simulation.service.operators import SERVICE_ACTIONS
from telegraft.harness.simulation.themes.common import SLOW_RETRIES, draw_fault

SERVICE_FAULTS = (
    *("isolate", "sever", "halves", "bridge", "one-way", "deaf", "reset", "slow-link"),
    *("kill", "power-loss", "power-loss-all", "crash-in-write", "terminate", "pause"),
    *("slow-disk", "hung-disk", "full-disk", "damaged-log", "damaged-snapshot"),
    *("wrong-clock", "clock-step"),
)
"""The faults that need neither SQLite nor HTTP."""

SERVICE_MOMENTS = ("write", "forward", "read", "vote", "new-leader", "snapshot-write", "membership-change")

SERVICE_FIELDS = (
    *("seed", "theme", "variant", "timing_seed", "duration_s", "voters", "options", "limits", "faults", "bug"),
    *("latency_s", "window_bytes", "split_rate", "disk_latency_s", "clock_errors_ms"),
    *("clients", "rate_per_client", "attempt_timeout_s", "service", "hash_seed", "restored_voters"),
    *("restored_commands", "repeats_faults", "spreads_damage"),
)

SERVICE_OPTIONS = (
    *("tick_ms", "heartbeat_ticks", "election_ticks", "lease_ms"),
    *("snapshot_entries", "snapshot_bytes", "keep_entries"),
)

DURATION_S = 5.0

DEEP_COMMANDS = 200
"""Some bugs of a service need many commands and no fault. A single node applies them most cheaply."""

SLOWDOWNS = (10, 1, 1, 1)
"""By the seed's remainder. A slow run does the same work in more time, in which the service's own timeouts expire."""


def draw_service_plan(seed: int, service: str) -> Plan:
    """Return the plan of a seed for a user's service."""
    plan = _draw(seed, service, calls_per_s=50, slowdown=SLOWDOWNS[seed % len(SLOWDOWNS)])
    if seed % 3 == 1:
        plan = replace(plan, restored_voters=1, restored_commands=DEEP_COMMANDS)
    return replace(plan, hash_seed=seed % (2**32 - 1) + 1)


def draw_embedded(seed: int, turn: int) -> Plan:
    """Return a plan for the built-in service."""
    return replace(_draw(seed, BUILT_IN, calls_per_s=9, slowdown=1), restored_voters=2)


def _draw(seed: int, service: str, *, calls_per_s: float, slowdown: int) -> Plan:
    random = substream(seed, "service")
    clients = random.choice((2, 3, 5))
    faults = [
        replace(fault, at_s=round(fault.at_s * slowdown, 3), duration_s=round(fault.duration_s * slowdown, 3))
        for fault in _draw_faults(random)
    ]
    return Plan(
        seed=seed,
        service=service,
        duration_s=DURATION_S * slowdown,
        options={
            "tick_ms": 50 * slowdown,
            "heartbeat_ticks": 3,
            "election_ticks": 7,
            "lease_ms": 200,
            "snapshot_entries": random.choice((10, 25, 60)),
            "keep_entries": 0,
        },
        limits=dict(SLOW_RETRIES),
        latency_s=random.choice(((0.0002, 0.001), (0.0005, 0.005))),
        clients=clients,
        rate_per_client=round(calls_per_s / clients / slowdown, 3),
        attempt_timeout_s=random.choice((0.3, 1.0)) * slowdown,
        restored_voters=random.choice((1, 2, 3)),
        faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
    )


def _draw_faults(random: Random) -> list[Fault]:
    faults = []
    for kind in random.sample(SERVICE_FAULTS, random.choice((4, 8, 12))):
        fault = draw_fault(random, kind, random.uniform(0, DURATION_S * 0.9), nodes=3)
        if random.random() < 0.4:
            fault = replace(fault, trigger=random.choice(SERVICE_MOMENTS), node=0, hits_peer=random.random() < 0.3)
        faults.append(fault)

    for kind in (random.choice(("replace-node", "replace-disk")), "upgrade", "backup"):
        faults.append(draw_fault(random, kind, random.uniform(0.1, 0.7) * DURATION_S, nodes=3))
    return [replace(fault, duration_s=min(fault.duration_s, 0.8)) for fault in faults]


def check_service_plan(plan: Plan) -> None:
    """Raise ``ValueError`` if a plan asks of embedded nodes what only the chat has."""
    default = Plan(seed=plan.seed, duration_s=plan.duration_s)
    changed = [field.name for field in fields(Plan) if getattr(plan, field.name) != getattr(default, field.name)]
    for category, names, known in (
        ("field", changed, SERVICE_FIELDS),
        ("option", list(plan.options), SERVICE_OPTIONS),
        ("fault kind", [fault.kind for fault in plan.faults], (*SERVICE_FAULTS, "rollback", *SERVICE_ACTIONS)),
    ):
        for name in names:
            if name not in known:
                raise ValueError(f"a service has no {category} {name!r}; expected one of {', '.join(known)}")
