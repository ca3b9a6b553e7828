"""Lists the workloads that a plan can name."""

from __future__ import annotations

from harness.simulation.workloads import raft
from harness.simulation.workloads.api.catalog import API_WORKLOADS
from harness.simulation.workloads.connections.kinds import CONNECTION_WORKLOADS
from harness.simulation.workloads.operations import kinds as operations
from harness.simulation.workloads.snapshots.contents import compare_contents
from harness.simulation.workloads.snapshots.pace import check_pace_plan, pace_snapshots
from harness.simulation.workloads.snapshots.steps import check_quiet_plan, disturb_snapshots
from harness.simulation.workloads.state import comparisons, ids, lost_responses, machines, maintenance, rules
from harness.simulation.workloads.storage import kinds as storage
from harness.simulation.workloads.workload import WorkloadKinds

WORKLOADS: WorkloadKinds = {
    # Raft and requests
    **raft.KINDS,
    # storage
    **storage.KINDS,
    # connections
    **CONNECTION_WORKLOADS,
    "snapshots": disturb_snapshots,
    "snapshot-pace": pace_snapshots,
    "snapshot-contents": compare_contents,
    # operations
    **operations.KINDS,
    # the chat's state
    "chat-rules": rules.run,
    "ids": ids.run,
    "state-machines": machines.run,
    "comparisons": comparisons.run,
    "lost-responses": lost_responses.run,
    "maintenance": maintenance.run,
    # the API
    **API_WORKLOADS,
}

PLAN_CHECKS = {"snapshots": check_quiet_plan, "snapshot-pace": check_pace_plan}
"""For the workloads that cannot run in every plan: a function that raises ``ValueError`` for an unsuitable one."""
