"""Tests that the checks of operations fail on injected bugs. The seeds of the gate show that they pass without."""

import pytest
from msgspec.structs import replace

from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.themes.operations import LIFECYCLE_STEPS, SLOW_TICKS, draw_lifecycle
from impl.api import metrics
from impl.chat.node import auth_bootstrap
from impl.chat.node.claims import Claims
from impl.chat.node.id_clock import IdClock
from impl.chat.node.version_gate import VersionGate
from impl.cli import restore
from impl.node.alarms import Alarms
from impl.node.member_health import HealthMonitor
from impl.node.member_versions import MemberVersions
from impl.node.node import Node
from impl.node.snapshots import Snapshotter
from impl.node.tracing import Trace
from impl.raft.leader import Leader
from model_checks.mutants import Bug, injected, wrap

pytestmark = pytest.mark.long


def returning(value):
    return lambda *_: value


async def write_once(original, claims, write):
    write()


def ignore_missed_changes(original, versions, reported):
    return reported.node_id not in versions._connected and original(versions, reported)


async def read_backward(original, *arguments, **options):
    return (await original(*arguments, **options))[::-1]


def forget_start(original, statistics, status):
    return original(replace(statistics, recovered_index=1000), status)


def failure_of(replacement, plan):
    with injected(Bug("bug", "bug", (replacement,))):
        failure = run_plan(plan).failure
    assert failure is not None
    return failure


@pytest.mark.parametrize(
    ("workload", "name", "replacement"),
    [
        ("bootstrap", "unexpected-exit", wrap(Claims, "_wait_for_space", write_once)),
        ("required-login", "exposed-cluster", wrap(auth_bootstrap, "_may_require_login", returning(False))),
        ("restores", "specified-reply", wrap(restore, "revoke_restored_secrets", returning(None))),
        ("health", "wrong-health", wrap(HealthMonitor, "report_to_leader", returning(None))),
        ("health", "wrong-metric", wrap(metrics, "_node", forget_start)),
        ("clocks", "wrong-alarm", wrap(Alarms, "clear", returning(None))),
        ("clocks", "wrong-timestamp", wrap(IdClock, "_correction", returning(None))),
        ("upgrades", "unreadable-entry", wrap(VersionGate, "check", returning(None))),
        ("upgrades", "wrong-release", wrap(MemberVersions, "_is_newer", ignore_missed_changes)),
        ("downloads", "wrong-backup", wrap(Snapshotter, "read", read_backward)),
        ("trace-files", "wrong-trace", wrap(Trace, "_end", returning(None))),
    ],
)
def test_workload_fails_on_an_injected_bug(workload, name, replacement):
    plan = replace(draw_lifecycle(1, 0), workloads={workload: LIFECYCLE_STEPS[workload]})
    failure = failure_of(replacement, plan)
    assert failure.property == name, failure


@pytest.mark.parametrize(
    ("name", "replacement"),
    [
        ("needless-refusal", wrap(Leader, "_is_expected", returning(False))),
        ("wrong-status", wrap(Node, "_reason_to_refuse_reads", returning("disk-full"))),
    ],
)
def test_check_of_every_plan_fails_on_an_injected_bug(name, replacement):
    plan = Plan(seed=1, duration_s=0.3, voters=1, clients=1, options=SLOW_TICKS, faults=(Fault("change-voters", 0.1),))
    failure = failure_of(replacement, plan)
    assert failure.property == name, failure
