"""Workloads for links that stay slow. Each needs a plan of its own, without faults (see ``checks.distance``)."""

from functools import partial

from telegraft.harness.chat.workloads.files import LARGEST
from telegraft.harness.simulation.chat.workloads.distance.black_holes import stall_leaders
from telegraft.harness.simulation.chat.workloads.distance.catch_up import catch_up
from telegraft.harness.simulation.chat.workloads.distance.files import transfer_files
from telegraft.harness.simulation.chat.workloads.distance.requests import make_requests, move_out_of_reach
from telegraft.harness.simulation.chat.workloads.distance.user import STEP_BYTES, run_as_user
from telegraft.harness.simulation.chat.workloads.workload import WorkloadKinds
from telegraft.harness.simulation.cluster.plan import Plan

KINDS: WorkloadKinds = {
    "distant-requests": partial(run_as_user, make_requests),
    "distant-readiness": partial(run_as_user, move_out_of_reach),
    "distant-files": partial(run_as_user, transfer_files),
    "distant-catch-up": partial(run_as_user, catch_up),
    "distant-black-hole": partial(run_as_user, stall_leaders, keeps_leader=False),
}

MAX_STEPS = LARGEST // STEP_BYTES


def check_conditions(plan: Plan) -> None:
    """Raise ``ValueError`` if a plan has one of these workloads, and a correct cluster could not keep its promises."""
    for name in sorted(KINDS.keys() & plan.workloads.keys()):
        is_disturbed = plan.faults or plan.mode == "majority" or len(plan.workloads) > 1
        if is_disturbed or plan.voters < 3:
            raise ValueError(f"the workload {name} needs at least 3 voters, no faults and no other workload")
        if not 1 <= plan.workloads[name] <= MAX_STEPS:
            raise ValueError(f"the workload {name} must have from 1 to {MAX_STEPS} steps")
        if name == "distant-catch-up" and plan.auth == "required":
            raise ValueError(f'the workload {name} takes backups as a plain user, so auth cannot be "required"')
