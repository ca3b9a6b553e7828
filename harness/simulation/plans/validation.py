"""Validates a plan that was read from a file, so that a mistake in it is not reported as a failure of the cluster."""

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

from telegraft.harness.chat.workloads.chat import MIX
from telegraft.harness.chat.workloads.scenarios import SCENARIOS
from telegraft.harness.params.base import MAX_DURATION_S, MAX_NODES
from telegraft.harness.params.defaults import MAX_CLIENTS
from telegraft.harness.simulation.chat.dense_actions import ALL_ACTIONS
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.chat.plugin_clients import program_problem
from telegraft.harness.simulation.chat.workloads import distance
from telegraft.harness.simulation.chat.workloads.catalog import WORKLOADS
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.small_limits import limits_of
from telegraft.harness.simulation.retired import runnable
from telegraft.harness.simulation.themes.embedded import check_service_plan
from telegraft.impl.runtime.config import NodeConfig
from telegraft.model_checks.mutants.node import BUGS

MAX_LATENCY_S = 0.1
"""Above this, a cluster may never elect a leader."""

FIXED_OPTIONS: dict[str, Any] = {
    "cluster": "plan",
    "node_id": 1,
    "data_dir": Path(),
    "http": "127.0.0.1:1",
    "peer": "127.0.0.1:2",
    "peers": {},
    "peer_urls": {},
    "state_machine": None,
    "trace_file": None,
    "chat_process": "none",
}
"""The options that a plan cannot set, with valid values."""


def check_plan(plan: Plan) -> None:
    """Raise ``ValueError`` if the plan has an unknown name or a value out of range."""
    if plan.service:
        check_service_plan(plan)
    else:
        _check_names("fault kind", (fault.kind for fault in plan.faults), (*FAULT_KINDS, *ALL_ACTIONS))
    _check_names("trigger", (fault.trigger for fault in plan.faults if fault.trigger), MOMENTS)
    if plan.bug:
        _check_names("bug", [plan.bug], BUGS)
    limits_of(plan.limits)  # raises for an unknown limit
    _check_names("workload", runnable(plan.workloads), WORKLOADS)
    _check_names("scenario", plan.scenarios, SCENARIOS)
    _check_names("action", plan.mix, MIX)
    _check_names("option", plan.options, [name for name in NodeConfig.model_fields if name not in FIXED_OPTIONS])
    NodeConfig.model_validate(FIXED_OPTIONS | plan.options, context={})  # ignores environment variables, as a run does

    _check_ranges(plan)
    _check_faults(plan)
    distance.check_conditions(plan)

    # This starts a process, so it comes last.
    if plan.state_machine and (problem := program_problem(Path(plan.state_machine))):
        raise ValueError(problem)


def _check_ranges(plan: Plan) -> None:
    """Raise ``ValueError`` if a number in the plan is out of range."""
    fault_times_s = [time_s for fault in plan.faults for time_s in (fault.at_s, fault.duration_s, fault.delay_s)]
    links = [link for link in (plan.peer_link, plan.client_link) if link is not None]
    ranges: tuple[tuple[str, Iterable[float], float, float], ...] = (
        ("seed and timing_seed", (plan.seed, plan.timing_seed), 0, 2**32),
        ("voters, alone and with the learners,", (plan.voters, plan.voters + plan.learners), 1, MAX_NODES),
        ("restored_voters", (plan.restored_voters,), 0, MAX_NODES),
        ("hash_seed", (plan.hash_seed,), 0, 2**32 - 1),
        ("clients", (plan.clients,), 1, MAX_CLIENTS),
        ("duration_s and the times of faults", (plan.duration_s, *fault_times_s), 0, MAX_DURATION_S),
        ("latency_s and disk_latency_s", (*plan.latency_s, plan.disk_latency_s), 0.00001, MAX_LATENCY_S),
        ("rates and timeouts", (plan.rate_per_client, plan.attempt_timeout_s, plan.operation_timeout_s), 0.001, 1000),
        ("the load of a fault", (fault.load for fault in plan.faults), 0, 1000),
        ("the steps of a workload", plan.workloads.values(), 0, 100_000),
        ("tour_rounds", (plan.tour_rounds,), 0, 100),
        ("trace_bytes", plan.trace_bytes, 4096, 2**30),
        ("window_bytes", (plan.window_bytes,), 1024, 2**30),
        ("round_trip_s", (link.round_trip_s for link in links), 0, 2),
        ("queue_s", (link.queue_s for link in links), 0, 2),
        ("mbit_per_s, unless it is 0,", (link.mbit_per_s for link in links if link.mbit_per_s), 0.01, 100_000),
        ("distant_node", (plan.distant_node,), 0, plan.voters + plan.learners),
    )

    for name, values, least, most in ranges:
        for value in values:
            if not least <= value <= most:
                raise ValueError(f"{name} must be from {least:g} to {most:g}, not {value}")


def _check_faults(plan: Plan) -> None:
    """Raise ``ValueError`` if a fault names an unknown node, does not suit the plan's mode, or starts too late."""
    additions = [fault for fault in plan.faults if fault.kind in ("join", "replace-node")]
    nodes = plan.voters + plan.learners + len(additions)
    for fault in plan.faults:
        if not 0 <= fault.node <= nodes:
            raise ValueError(f"the fault {fault.kind} is for node {fault.node}, but the plan has {nodes} nodes")
        if plan.mode == "calm" and fault.kind in FAULT_KINDS:
            raise ValueError(f"the mode calm allows only operator actions, not the fault {fault.kind}")
        if fault.at_s >= plan.duration_s:
            raise ValueError(
                f"the fault {fault.kind} at {fault.at_s:g} s would never happen, because duration_s is "
                f"{plan.duration_s:g}; both count from the end of the setup"
            )


def _check_names(category: str, names: Iterable[str], known: Collection[str]) -> None:
    for name in names:
        if name not in known:
            raise ValueError(f"unknown {category} {name!r}; expected one of {', '.join(known)}")
