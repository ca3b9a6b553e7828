"""Lists the workloads that a plan can name."""

from telegraft.harness.simulation.chat.workloads import distance, raft
from telegraft.harness.simulation.chat.workloads.api.catalog import API_WORKLOADS
from telegraft.harness.simulation.chat.workloads.expiry import abandon_uploads
from telegraft.harness.simulation.chat.workloads.snapshots.contents import compare_contents
from telegraft.harness.simulation.chat.workloads.workload import WorkloadKinds

WORKLOADS: WorkloadKinds = {
    # Raft and requests
    **raft.KINDS,
    # snapshots
    "snapshot-contents": compare_contents,
    # the API
    **API_WORKLOADS,
    "upload-expiry": abandon_uploads,
    # slow links
    **distance.KINDS,
}
