"""The workloads for the Raft core and for the path of a request through a node."""

from telegraft.harness.simulation.chat.workloads.raft import cores, old_messages, requests
from telegraft.harness.simulation.chat.workloads.workload import WorkloadKinds

KINDS: WorkloadKinds = {
    "bare-cores": cores.run_campaigns,
    "old-messages": old_messages.repeat_old_messages,
    **requests.KINDS,
}
