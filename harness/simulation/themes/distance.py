"""Draws the plans whose links are slow throughout. The nodes keep their default timeouts and sizes."""

from random import Random

from msgspec.structs import replace

from telegraft.harness.chat.workloads.scenarios import SCENARIOS
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.workloads.distance.requests import UNSUPPORTED_ROUND_TRIPS_S
from telegraft.harness.simulation.chat.workloads.distance.user import STEP_BYTES
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.simulation.themes.operations import CALM_MIX, CALM_RATE

ROUND_TRIPS_S = (0.002, 0.03, 0.08, 0.15, 0.15, 0.2, 0.2)
MBIT_PER_S = (3.0, 5.0, 5.0, 20.0, 100.0)
QUEUES_S = (0.02, 0.05, 0.1)

CLIENT_LINKS = (Link(0.05, 10.0), Link(0.3, 2.0), Link(0.6, 5.0))
NARROW_CLIENT_LINK = Link(0.1, 0.2)

TRANSFER_S = 6.0
"""Bulk data keeps its link busy for this long, which exceeds the timeout of a request."""

MAX_BULK_BYTES = 4 * 1024 * 1024
"""Bounds the CPU time on wide links."""

LARGE_SEGMENTS: dict[str, int | float] = {"segment_bytes": 512 * 1024}
"""With the small segments of other plans, every chunk would begin a new file."""

ACTIONS = ("transfer", "join", "replace-disk", "change-role", "inspect", "backup", "restart")
FAULTS = ("kill", "power-loss", "pause", "isolate", "one-way", "reset")


def _bulk_steps(plan: Plan) -> int:
    bytes_per_s = min(link.bytes_per_s for link in (plan.peer_link, plan.client_link) if link)
    return int(min(TRANSFER_S * bytes_per_s, MAX_BULK_BYTES) / STEP_BYTES) + 1


def _requests(plan: Plan, random: Random) -> Plan:
    if random.random() < 0.3:
        # All scenarios would take minutes, and the recorded client's many logins would outlast the final checks.
        return replace(plan, voters=3, client_link=random.choice(CLIENT_LINKS), workloads={"distant-requests": 3})
    return replace(plan, voters=3, auth="required", workloads={"distant-requests": 1 + len(SCENARIOS)})


def _files(plan: Plan, random: Random) -> Plan:
    if random.random() < 0.4:
        plan = replace(plan, client_link=random.choice((*CLIENT_LINKS, NARROW_CLIENT_LINK)))
    return replace(plan, voters=3, workloads={"distant-files": _bulk_steps(plan)})


def _log(plan: Plan, _: Random) -> Plan:
    return replace(plan, workloads={"distant-catch-up": _bulk_steps(plan)})


def _snapshot(plan: Plan, random: Random) -> Plan:
    return replace(_log(plan, random), options={"keep_entries": 0})


def _readiness(plan: Plan, _: Random) -> Plan:
    return replace(plan, voters=3, workloads={"distant-readiness": len(UNSUPPORTED_ROUND_TRIPS_S)})


def _black_holes(plan: Plan, _: Random) -> Plan:
    return replace(plan, workloads={"distant-black-hole": 3})


def _with_events(plan: Plan, random: Random, kinds: tuple[str, ...]) -> Plan:
    """Add three faults or actions, one after the other."""
    faults = [
        Fault(kind, at_s, random.choice((0.2, 1.5)), random.randint(0, plan.voters), seed=random.getrandbits(16))
        for kind, at_s in zip(random.sample(kinds, 3), (0.5, 3.0, 5.5), strict=True)
    ]
    return replace(plan, duration_s=8.0, clients=2, faults=tuple(faults))


def _operations(plan: Plan, random: Random) -> Plan:
    return replace(_with_events(plan, random, ACTIONS), mode="calm")


def _failures(plan: Plan, random: Random) -> Plan:
    return replace(_with_events(plan, random, FAULTS), mode="majority")


SUBJECTS = (_snapshot, _files, _requests, _log, _operations, _snapshot, _files, _failures, _readiness, _black_holes)


def draw_distance(seed: int, turn: int) -> Plan:
    random = substream(seed, "distance")
    plan = Plan(
        seed=seed,
        duration_s=0.1,
        voters=random.choice((3, 3, 3, 3, 5)),
        peer_link=Link(random.choice(ROUND_TRIPS_S), random.choice(MBIT_PER_S), random.choice(QUEUES_S)),
        distant_node=random.choice((0, 0, 3)),
        limits=LARGE_SEGMENTS,
        tls=random.random() < 0.15,
        clients=1,
        rate_per_client=CALM_RATE,
        mix=CALM_MIX,
        attempt_timeout_s=5.0,
        operation_timeout_s=10.0,
    )
    return SUBJECTS[turn % len(SUBJECTS)](plan, random)
