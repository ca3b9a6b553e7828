"""Small hand-written plans catch injected bugs of the node and its log, and pass without them."""

import re

import pytest
from msgspec.structs import replace

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.chat.workloads.expiry import EXPIRED
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import ADDED_SCENARIOS
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.themes.files import draw_expiry
from telegraft.impl.chat.commands import Done, RevokeJoinLink
from telegraft.impl.chat.node import maintenance
from telegraft.impl.chat.rules.dispatch import HANDLERS
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS
from telegraft.model_checks.mutants.storage import NEVER_SYNCED

pytestmark = pytest.mark.long

ISOLATED_LEADERS = Plan(
    seed=0,
    duration_s=3.0,
    clients=4,
    rate_per_client=15.0,
    attempt_timeout_s=0.3,
    faults=(Fault("isolate", 0.2, 1.2), Fault("isolate", 1.6, 1.2)),
)
SLOW_LOG = Plan(seed=0, duration_s=2.0, clients=4, rate_per_client=15.0, disk_latency_s=0.08, attempt_timeout_s=0.1)
HUNG_DISK = Plan(
    seed=0,
    duration_s=1.0,
    voters=1,
    rate_per_client=15.0,
    limits={"request_timeout_s": 0.6},
    faults=(Fault("hung-disk", 0.3, 1.5),),
)
POWER_LOSS = Plan(seed=0, duration_s=1.0, voters=1, rate_per_client=15.0, faults=(Fault("power-loss", 0.8, 0.1),))
FILES = Plan(seed=0, duration_s=0.1, voters=1, clients=1, scenarios=("files",))
UPLOADS = replace(FILES, scenarios=("uploads",))

CAUGHT = (
    (BUGS["stale-read"], ISOLATED_LEADERS, "stale-read|linearizability"),
    (BUGS["early-ack"], ISOLATED_LEADERS, "uncommitted-write|write-response|linearizability"),
    (BUGS["no-dedupe"], SLOW_LOG, "specified-reply|linearizability"),
    (BUGS["definite-failure-of-a-write-in-the-log"], HUNG_DISK, "false-not-done|client-conclusion"),
    (BUGS["missing-chunk"], UPLOADS, "specified-reply|logged-error"),
    (BUGS["file-after-removal"], FILES, "stale-read"),
    (BUGS["kept-bytes"], UPLOADS, "kept-bytes"),
    (NEVER_SYNCED, POWER_LOSS, "unexpected-exit|log-durability|linearizability"),
)
"""Each bug, a plan that exposes it, and the properties that may reveal it."""


@sampled("definite-failure", "log-never-synced", "kept-bytes")
@pytest.mark.parametrize(("bug", "plan", "properties"), CAUGHT, ids=[bug.name for bug, *_ in CAUGHT])
def test_plan_fails_with_the_injected_bug_and_passes_without_it(bug, plan, properties):
    def failing(seed):
        failure = run_plan(replace(plan, seed=seed)).failure
        return replace(plan, seed=seed) if failure and re.fullmatch(properties, failure.property) else None

    with injected(bug):
        found = first_found(seeds_from(0), failing)
    assert run_plan(found).failure is None


def test_abandoned_uploads_are_reported_only_if_they_never_expire(monkeypatch):
    outcome = run_plan(draw_expiry(0, 0))
    assert outcome.failure is None
    assert outcome.coverage[EXPIRED]

    monkeypatch.setattr(maintenance, "UPLOAD_LIFETIME_MS", 2 * maintenance.UPLOAD_LIFETIME_MS)
    assert run_plan(draw_expiry(0, 0)).failure.property == "kept-upload"


def test_links_and_notifications_pass_under_faults_unless_a_revoked_link_stays(monkeypatch):
    faults = (Fault("hung-disk", 0.05, 0.3), Fault("power-loss", 0.5, 0.1))
    plan = replace(
        FILES, duration_s=1.0, auth="required", attempt_timeout_s=0.1, scenarios=ADDED_SCENARIOS, faults=faults
    )
    outcome = run_plan(plan)
    assert outcome.failure is None
    assert outcome.coverage["route: PUT /v1/push/subscription"]

    monkeypatch.setitem(HANDLERS, RevokeJoinLink, lambda *_: Done())
    assert "RevokeJoinLink" in run_plan(plan).failure.detail
