"""A run without faults says whether the set-up works."""

import pytest

from telegraft.harness.checks.setup.smoke_test import Smoke
from telegraft.harness.checks.tests.support import (
    VALID,
    check_of,
    record,
)
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.workloads.recorder import Tally


@pytest.mark.parametrize(
    ("writes", "found", "works"),
    [(1, [], True), (0, [], False), (1, [doubts.KeyIgnored()], False), (1, [doubts.StillCatchingUp(waited_s=1)], True)],
)
def test_one_success_of_each_operation_is_enough(tmp_path, writes, found, works):
    check = check_of(Smoke, faults=())
    record(check, tmp_path)
    findings = Findings(VALID, {"read": Tally(ok=1), "write": Tally(ok=writes, fail=1)}, {}, 0)
    findings.doubts += found
    keys = SystemKeys()
    check.describe(findings, keys)
    assert keys.adapter.works == bool(keys.adapter.go_on) == works


@pytest.mark.parametrize("failure", [{"liveness": "no progress"}, {"crashes": [NodeCrashed(detail="node 1 exited")]}])
def test_set_up_does_not_work_if_a_node_fails(tmp_path, failure):
    check = check_of(Smoke, faults=(), operations=())
    record(check, tmp_path)
    keys = SystemKeys()
    check.describe(Findings(VALID, {}, {}, 0, **failure), keys)
    assert not keys.adapter.works
