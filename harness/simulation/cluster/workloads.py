"""Lists the workloads that a plan can name."""

from __future__ import annotations

from harness.simulation.workloads.operations import kinds as operations
from harness.simulation.workloads.state import comparisons, machines, maintenance, rules
from harness.simulation.workloads.storage import kinds as storage
from harness.simulation.workloads.workload import WorkloadKinds

WORKLOADS: WorkloadKinds = {
    # Raft and requests
    # storage
    **storage.KINDS,
    # connections
    # operations
    **operations.KINDS,
    # the chat's state
    "chat-rules": rules.run,
    "state-machines": machines.run,
    "comparisons": comparisons.run,
    "maintenance": maintenance.run,
    # the API
}
