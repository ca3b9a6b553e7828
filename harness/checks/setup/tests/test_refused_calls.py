"""An exit after a refused system call explains lost data, but only where no fault kills nodes."""

import pytest

from telegraft.harness.checks.setup.refused_calls import RefusedCalls
from telegraft.harness.checks.tests.support import VALID, check_of, cluster_of, invalid, merged, outcome

REFUSAL = "the harness had refused io_setup (kernel AIO)"


def refused(*, has_exited, faults=("disk-slow",)):
    cluster = cluster_of(1)
    cluster.nodes[1].refusal = lambda: REFUSAL
    cluster.nodes[1].refusal_before_exit = REFUSAL if has_exited else ""
    return check_of(RefusedCalls, cluster, faults=faults)


@pytest.mark.parametrize(
    ("has_exited", "fault", "history", "expected"),
    [
        (True, "disk-slow", invalid(), "unknown fault-unsupported"),
        (True, "disk-slow", invalid("duplicate-element"), "invalid"),
        (True, "power-loss", invalid(), "invalid"),
        (False, "disk-slow", invalid(), "invalid"),
    ],
)
def test_only_a_loss_after_an_exit_is_excused(has_exited, fault, history, expected):
    assert outcome(refused(has_exited=has_exited, faults=(fault,)), history) == expected


@pytest.mark.parametrize("has_served", [False, True])
def test_a_node_that_runs_but_never_serves_gets_a_note(has_served):
    check = refused(has_exited=False)
    if has_served:
        check.run.recorder.invoke(0, "read", {})
        check.run.recorder.complete(0, "ok", {"node": 1})
    assert [REFUSAL in note for note in merged(check, VALID).fault_notes] == ([] if has_served else [True])


@pytest.mark.parametrize(("has_served", "expected"), [(False, "unknown fault-unsupported"), (True, "valid")])
def test_a_node_that_dies_of_a_refusal_before_any_operation_does_not_support_the_fault(has_served, expected):
    check = refused(has_exited=True, faults=("power-loss",))
    if has_served:
        check.run.recorder.invoke(0, "read", {})
        check.run.recorder.complete(0, "ok", {"node": 1})
    assert outcome(check, VALID) == expected
