"""Defines the plan of a simulated run: plain data that, with the code, determines every byte of the run.

A seed is only a way to draw a plan (``plans.draw``). Plans are replayed, shrunk and kept as regression tests, so a
field's default must be its simplest value and must never change.
"""

from typing import Any, Literal

import msgspec

from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.workloads.subscriber_behavior import Behavior

BURST_MARGIN_S = 0.15
"""The time by which a burst begins before its fault, and outlasts it."""


class Fault(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One fault or operator action. It has its own generator, so removing it leaves the others' choices unchanged."""

    kind: str
    """A key of ``chat.faults.kinds.FAULT_KINDS`` or ``chat.operators.OPERATOR_ACTIONS``."""
    at_s: float
    """Seconds after the workload has started."""
    duration_s: float = 0.0
    """How long it lasts. With 0 it heals at once; for example, a killed node restarts immediately."""
    node: int = 0
    """The target's id; 0 means the leader at that moment."""
    trigger: str = ""
    """A key of ``moments.MOMENTS`` to wait for, from ``at_s`` on. The target is then the node on which it occurs."""
    hits_peer: bool = False
    """Whether the target is instead that node's leader, its candidate or, on a leader, another node. Faults
    with the same ``seed`` choose the same one."""
    delay_s: float = 0.0
    """The time between the moment, or else ``at_s``, and the fault."""
    seed: int = 0
    load: int = 0
    """The number of calls in a burst of the visitors that begins just before it, and favors its target."""


class Plan(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, kw_only=True):
    """The cluster, clients and faults of one run."""

    seed: int
    """Seeds the clients' choices and the nodes' entropy."""
    theme: str = ""
    """The key of ``plans.draw.ALL_THEMES`` that drew the plan. It has no effect on the run."""
    variant: int = 0
    """The number under which a guided campaign derived the plan from another, or 0. It has no effect on the run."""
    timing_seed: int = 0
    """Varies latencies and the order of tasks, and nothing else. The shrinker tries several."""
    duration_s: float
    mode: Literal["faults", "majority", "calm"] = "faults"
    """faults: everything heals at the end. majority: first only a majority heals, and must serve. calm: there are only
    planned operations, and no request may fail."""

    voters: int = 3
    learners: int = 0
    options: dict[str, Any] = {}
    """Keys of ``NodeConfig``, for all nodes."""
    limits: dict[str, int | float] = {}
    """Internal limits that differ from their defaults."""
    auth: Literal["header", "sessions", "required"] = "header"
    """header: clients name their user in a header. sessions: they log in. required: the nodes accept only tokens."""
    tls: bool = False
    out_of_process: bool = False
    """Whether the chat's state machine runs in a separate process, which is killed now and then during the faults."""
    trace_bytes: tuple[int, ...] = ()
    """The size limits of the first machines' traces. The other machines record none."""

    latency_s: tuple[float, float] = (0.0002, 0.001)
    window_bytes: int = 256 * 1024
    split_rate: float = 0.0
    peer_link: Link | None = None
    """The delay and bandwidth between any two nodes, from their start on."""
    distant_node: int = 0
    """If set, only the links of this node are like ``peer_link``."""
    client_link: Link | None = None
    """The delay and bandwidth between any client and any node."""
    disk_latency_s: float = 0.001
    clock_errors_ms: tuple[int, ...] = ()
    """The errors of the first machines' wall clocks, until the faults end."""

    clients: int = 2
    subscribers: tuple[Behavior, ...] = ()
    rate_per_client: float = 5.0
    mix: dict[str, int] = {}
    """The weights of the recorded clients' actions; empty for ``telegraft.harness.chat.workloads.chat.MIX``."""
    visits: dict[str, int] = {}
    """The weights of the visitors' calls (``harness/chat/workloads/api_calls.py``); empty for no visitors."""
    visit_rate: float = 2.0
    tour_rounds: int = 0
    """The number of rounds of calls of all kinds that the visitors make without pauses, even past the plan's end."""
    scenarios: tuple[str, ...] = ()
    """The keys of ``telegraft.harness.chat.workloads.scenarios.SCENARIOS`` to play during and after the faults."""
    probes: int = 0
    """The number of requests at the end that probe the API's validation."""
    workloads: dict[str, int] = {}
    """The number of steps of each narrow workload, by its key in ``chat.workloads.catalog.WORKLOADS``."""
    audit_rate: float = 0.0
    """The share of a node's applied batches after which its state machine is queried directly."""
    attempt_timeout_s: float = 1.0
    operation_timeout_s: float = 2.5

    faults: tuple[Fault, ...] = ()
    spreads_damage: bool = False
    """Whether logs and snapshots are damaged and rolled back on any node. Otherwise, only on the first that is hit."""
    loses_history: bool = False
    """Whether a cluster of three voters loses committed entries at the very end, which it must report."""

    bug: str = ""
    """The name of an injected bug, as for ``--bug``."""
    state_machine: str = ""
    """The path of a user's state machine, as for ``--state-machine``."""

    service: str = ""
    """The embedded service that the nodes run in place of the chat, as for ``--service``."""
    restored_voters: int = 0
    """The size of the cluster that is restored from the service's backup at the end; 0 for none."""
    restored_commands: int = 0
    """How many commands that cluster should get, if more than a few."""
    repeats_faults: bool = False
    """Whether that cluster gets the plan's faults and actions, too."""
    hash_seed: int = 0
    """The ``PYTHONHASHSEED`` of a process that repeats the service's commands at the end; 0 for none."""
