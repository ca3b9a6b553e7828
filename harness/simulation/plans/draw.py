"""Draws the plan of a seed.

Consecutive seeds take the themes in turn, which puts every theme into a short campaign. A *narrow* theme keeps one
subsystem under pressure and repeats its faults many times. The general ones look for what nobody thought of combining.
"""

from collections.abc import Callable

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.client_mix import (
    FIXED_SEEDS,
    LAGGING_SUBSCRIBER,
    draw_added_calls,
    draw_key_value_clients,
)
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.themes import (
    aimed,
    api,
    busy,
    connections,
    disks,
    distance,
    files,
    general,
    operations,
    raft,
    repair,
    storm,
)
from telegraft.harness.simulation.themes.embedded import draw_embedded, draw_service_plan
from telegraft.harness.simulation.themes.state import draw_database

THEMES: dict[str, Callable[[int, int], Plan]] = {
    # Raft and requests
    "busy": busy.draw_busy,
    "mixed": general.draw_mixed,
    "storm": storm.draw_storm,
    "consensus": raft.draw_consensus,
    "reads": raft.draw_reads,
    "forwarding": raft.draw_forwarding,
    # storage
    "disk-errors": disks.draw_disk_errors,
    "disk-outages": disks.draw_disk_outages,
    # connections
    "snapshots": connections.draw_snapshots,
    "transfers": connections.draw_transfers,
    # operations
    "calm": operations.draw_calm,
    "membership": operations.draw_membership,
    # the chat's state
    "database": draw_database,
    # the API
    "requests": api.draw_requests,
    "quotas": api.draw_quotas,
    "subscribers": api.draw_subscribers,
    "tour": api.draw_tour,
    # embedded nodes
    "embedded": draw_embedded,
    # damage amid all of that
    "repair": repair.draw_repair,
    # files, amid the faults of other themes
    "attachments": files.draw_files,
    # links that stay slow
    "distance": distance.draw_distance,
}
"""Each function takes the seed and its *turn*: the number of lower seeds that have the same theme."""

CYCLE = (*THEMES, "mixed", "busy", "busy")
"""The theme of a seed, by its remainder. Two general themes come more than once."""

ALL_THEMES = THEMES | {"aimed": aimed.draw_aimed}

PLUGIN_CYCLE = ("calm", "aimed", "mixed", "mixed", "storm", "mixed")
"""Likewise for a plug-in. The other themes need the chat's clients, or hardly use the state machine."""

ADDED_SCENARIOS = ("notifications", "links")
"""General plans play these beyond the gate's seeds, if they have the administrator that join links need."""

BLACK_HOLE_SHARE = 0.3
"""Beyond the gate's seeds, this share of the one-way cuts drops only large writes."""


def _with_black_holes(plan: Plan) -> Plan:
    random = substream(plan.seed, "black holes")
    faults = []
    for fault in plan.faults:
        is_changed = fault.kind in ("one-way", "one-way-link") and random.random() < BLACK_HOLE_SHARE
        faults.append(replace(fault, kind="black-hole") if is_changed else fault)
    return replace(plan, faults=tuple(faults))


def draw_plan(seed: int, *, bug: str = "", state_machine: str = "", service: str = "", theme: str = "") -> Plan:
    """Return the plan for a seed. With a ``theme``, every seed has that one."""
    if service:
        return replace(draw_service_plan(seed, service), bug=bug)

    cycle = PLUGIN_CYCLE if state_machine else CYCLE
    if theme:
        cycle = (theme,)
    cycles, remainder = divmod(seed, len(cycle))
    theme = cycle[remainder]
    if theme == "busy":  # it has given one of its turns to distance, and its other seeds keep their plans
        cycle = tuple("busy" if name == "distance" else name for name in cycle)
    turn = cycles * cycle.count(theme) + cycle[:remainder].count(theme)
    plan = replace(ALL_THEMES[theme](seed, turn), bug=bug, theme=theme)
    if seed >= FIXED_SEEDS:
        plan = _with_black_holes(plan)
    if plan.visits:
        plan = replace(plan, visits={**plan.visits, **draw_added_calls(seed)})
    if not state_machine:
        if seed >= FIXED_SEEDS and theme in ("busy", "mixed") and plan.auth == "required":
            plan = replace(plan, scenarios=ADDED_SCENARIOS)
        if seed >= FIXED_SEEDS and "skip_events" in plan.limits and LAGGING_SUBSCRIBER not in plan.subscribers:
            plan = replace(plan, subscribers=(*plan.subscribers, LAGGING_SUBSCRIBER))
        return plan

    clients = draw_key_value_clients(substream(seed, "key-value clients"), plan.duration_s)
    return replace(plan, state_machine=state_machine, trace_bytes=(), **clients)
