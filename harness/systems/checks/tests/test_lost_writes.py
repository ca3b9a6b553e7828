"""Lost writes are counted if they are the history's first violation."""

from types import SimpleNamespace

import pytest

from harness.systems.checks.late_updates import LateUpdates
from harness.systems.checks.lost_writes import Losses, _episodes
from harness.systems.checks.tests.support import (
    VALID,
    check_of,
    invalid,
    merged,
    record,
)
from harness.systems.tests.table_system import Table


@pytest.mark.parametrize(
    ("history", "is_shown"),
    [(invalid(core=[2]), True), (invalid(core=[1]), False), (invalid("phantom"), False), (VALID, False)],
)
def test_loss_is_shown_unless_another_violation_precedes_it(tmp_path, history, is_shown):
    check = check_of(Losses, system=Table("set"))
    record(
        check, tmp_path, [("add", "a", 1, None), ("add", "a", 2, None), ("read", "a", None, [1]), ("add", "a", 3, None)]
    )
    assert merged(check, history).lost.split(";")[0] == ("1 of 3 acknowledged adds is missing" if is_shown else "")


@pytest.mark.parametrize(("later_s", "node", "episodes"), [(2, 1, 1), (2.01, 1, 2), (1, 2, 2)])
def test_episode_ends_after_two_seconds_or_at_another_node(later_s, node, episodes):
    writes = [SimpleNamespace(index=0, ret=0), SimpleNamespace(index=1, ret=later_s * 1e9)]
    assert len(_episodes(writes, {0: 1, 1: node})) == episodes


@pytest.mark.parametrize("unsettled", ["", "the reads were still gaining"])
def test_writes_that_may_still_arrive_are_not_counted(tmp_path, unsettled):
    check = check_of(Losses, system=Table("eventual-set"))
    check.context.need(LateUpdates).unsettled = unsettled
    record(check, tmp_path, [("add", "a", 1, None), ("read", "a", None, [])])
    assert bool(merged(check, invalid()).lost) != bool(unsettled)
