"""Draws the client side of a plan. As with faults, each seed enables only some actions, which then happen often."""

from random import Random
from typing import Any, Final

from telegraft.harness.chat.workloads.api_calls import ADDED_CALLS, DRAWN_CALLS, REVOKED, UNRECORDABLE
from telegraft.harness.chat.workloads.chat import MIX
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.api.openapi import OPERATIONS, template

ACTIONS: Final[tuple[int, ...]] = (50, 24, 16, 16, 12, 12, 8, 8)
"""Choices for the number of recorded actions in a run. Requests are most of what a seed costs."""

KEY_VALUE_ACTIONS: Final = (40, 60, 90)
"""The same for a user's state machine, whose clients are a run's only load. Faults prevent many of the actions."""

VISITS: Final = (4, 6, 6, 8, 14)
"""Choices for the number of times that visitors start calls. Each time costs about three requests."""

TIMEOUTS_S: Final = ((0.05, 0.1), (0.3, 0.7), (0.4, 1.5), (1.0, 2.5), (1.0, 2.5), (5.0, 6.0))
"""Choices for the timeouts of an attempt and of an operation. The last lets the nodes' own timeout expire first."""

CALL_SHARE: Final = 0.4
"""The share of plans with visitors that enable a call. Each is made at least once, so 60 seeds cover every route."""

FIXED_SEEDS: Final = 100
"""The gate relies on the rare events of the seeds below this one, so ``ADDED_CALLS`` must not change their plans."""

LAGGING_SUBSCRIBER: Final = Behavior(
    transport="events", uses_library=True, start="earlier", stall_s=0.1, connection_s=3.0
)
"""Starts behind and reads slowly. With a small ``skip_events``, the library must fill gaps while others write."""


def route_events(*, has_state_machine: bool) -> tuple[str, ...]:
    """Return the name of a coverage event for each HTTP route that a campaign must use.

    These are the operators' routes, plus either the routes of a user's state machine or those of the chat. Routes
    that no fixed seed calls are left out.
    """
    optional = {call.route for call in ADDED_CALLS.values()} - {call.route for call in DRAWN_CALLS.values()}
    events = []
    for operation in OPERATIONS:
        if f"{operation.method} {operation.path}" in optional:
            continue
        is_for_operators = operation.path.startswith("/v1/cluster")
        is_for_state_machine = operation.path.startswith("/v1/state-machine")
        if is_for_operators or is_for_state_machine == has_state_machine:
            events.append(f"route: {operation.method} {template(operation.path)}")
    return tuple(events)


def draw_mix(random: Random) -> dict[str, int]:
    """Choose a random subset of the clients' actions, and return their weights by name. Sends are always included."""
    mix = {}
    for name, weight in MIX.items():
        if random.random() < 0.6:
            mix[name] = weight * random.choice((1, 1, 4))

    mix["send"] = random.choice((10, 36))
    mix["send_batch"] = random.choice((1, 6, 20))
    mix["burst"] = random.choice((1, 6))
    return mix


def _draw_calls(random: Random) -> dict[str, int]:
    """Choose the API calls of the visitors (users outside the recorded history), and return their weights by name."""
    # The history can be checked only up to the first unrecordable call, such as a registration. Enabling those calls
    # together, instead of independently, leaves most runs without any.
    has_unrecordable = random.random() < CALL_SHARE

    weights = {}
    for name, call in DRAWN_CALLS.items():
        if name in UNRECORDABLE:
            if has_unrecordable:
                weights[name] = 1
        elif random.random() < CALL_SHARE:
            ends_session = call.shown_by == REVOKED
            weights[name] = 8 if ends_session else 1
    return weights


def draw_added_calls(seed: int) -> dict[str, int]:
    """Choose which of ``ADDED_CALLS`` the visitors of a seed also make, and return their weights by name."""
    if seed < FIXED_SEEDS:
        return {}
    return {name: 1 for name in ADDED_CALLS if substream(seed, "added call", name).random() < CALL_SHARE}


def draw_clients(random: Random, duration_s: float, *, is_calm: bool = False, is_light: bool = False) -> dict[str, Any]:
    """Return random values for the fields of ``Plan`` that describe the clients.

    ``is_calm`` selects the longest timeouts, for a run in which no request may fail. ``is_light`` reduces the load, for
    a cluster in which each request costs much CPU time.
    """
    if is_light:
        header_weight = 7
        action_counts = ACTIONS[2:]
        visitor_share = 0.1
    else:
        header_weight = 3
        action_counts = ACTIONS
        visitor_share = 0.6

    clients = random.choice((2, 2, 3, 3, 4))
    visits = random.choice(VISITS)
    mix = draw_mix(random)
    calls = _draw_calls(random)
    attempt_timeout_s, operation_timeout_s = TIMEOUTS_S[-1] if is_calm else random.choice(TIMEOUTS_S)
    return {
        "auth": random.choice(["header"] * header_weight + ["sessions", "required", "required"]),
        "clients": clients,
        "rate_per_client": round(random.choice(action_counts) / clients / duration_s, 2),
        "mix": mix,
        "visits": calls if random.random() < visitor_share else {},
        "visit_rate": round(visits / duration_s, 2),
        "probes": 12,
        "audit_rate": random.choice((0.0, 0.03, 0.06)),
        "attempt_timeout_s": attempt_timeout_s,
        "operation_timeout_s": operation_timeout_s,
    }


def draw_key_value_clients(random: Random, duration_s: float) -> dict[str, Any]:
    """Return the fields of ``Plan`` that replace the chat's clients with those of a user's key-value state machine."""
    clients = random.choice((3, 4, 5))  # up to half of them only read, so at least two write
    rate = round(random.choice(KEY_VALUE_ACTIONS) / clients / duration_s, 2)
    unused = {"auth": "header", "mix": {}, "visits": {}, "subscribers": (), "probes": 0, "audit_rate": 0.0}
    return {"clients": clients, "rate_per_client": rate, **unused}
