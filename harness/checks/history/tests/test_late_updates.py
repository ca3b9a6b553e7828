"""Missing updates are excused only if they may still arrive."""

import pytest

from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.tests.support import check_of, cluster_of, invalid, merged, outcome
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.workloads.add_backlog import Shortfall


def waited(waited_s=30, gaining=False, total=False, finished=True, model="eventual-set", **worker):
    """The worker has exchanged no data."""
    check = check_of(LateUpdates, cluster_of(4), Table(model), tiers={"worker": 1})
    vars(check.cluster.nodes[4]).update(worker)
    set_course(check.run, has_read_everything=finished)
    set_course(check.run, shortfall=Shortfall(waited_s, gaining, total))
    return check


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "invalid"),
        ({"gaining": True}, "unknown still-catching-up"),
        ({"total": True}, "unknown"),
        ({"finished": False}, "unknown"),
        ({"finished": False, "model": "set"}, "invalid"),
        ({"crashed": "exit"}, "unknown"),
        ({"crashed": "exit", "may_exit": True}, "invalid"),
    ],
)
def test_only_missing_updates_of_an_unsettled_system_are_excused(changes, expected):
    for anomaly in ("lost-write", "undercount", "impossible-sum"):
        assert outcome(waited(**changes), invalid(anomaly, follows_fault=True)) == expected
    assert outcome(waited(**changes), invalid("phantom")) == "invalid"


@pytest.mark.parametrize(("waited_s", "clause"), [(0.99, ""), (1, " after a wait of 1 s")])
def test_wait_is_named_from_one_second(waited_s, clause):
    check = waited(waited_s)
    merged(check, invalid())
    assert check.after_wait == clause
