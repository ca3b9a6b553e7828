"""Lists the workloads that a plan can name."""

from __future__ import annotations

from harness.simulation.workloads import distance, raft
from harness.simulation.workloads.api.catalog import API_WORKLOADS
from harness.simulation.workloads.expiry import abandon_uploads
from harness.simulation.workloads.snapshots.contents import compare_contents
from harness.simulation.workloads.workload import WorkloadKinds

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
