"""A run without faults says whether the set-up works."""

import pytest

from telegraft.harness.checks.setup.smoke_test import Smoke
from telegraft.harness.checks.tests.support import VALID, check_of, keys_in, record
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.workloads.recorder import Tally


@pytest.mark.parametrize(
    ("writes", "found", "works"),
    [(1, [], True), (0, [], False), (1, [doubts.KeyIgnored()], False), (1, [doubts.StillCatchingUp(waited_s=1)], True)],
)
def test_one_success_of_each_operation_is_enough(tmp_path, writes, found, works):
    check = check_of(Smoke, faults=())
    record(check, tmp_path)
    findings = Findings(VALID, {"read": Tally(ok=1), "write": Tally(ok=writes, fail=1)}, {}, 0, doubts=found)
    keys = keys_in(check.explain(findings))
    assert keys.adapter.works == bool(keys.adapter.go_on) == works


@pytest.mark.parametrize("failure", [{"liveness": "no progress"}, {"crashes": [NodeCrashed(detail="node 1 exited")]}])
def test_set_up_does_not_work_if_a_node_fails(tmp_path, failure):
    check = check_of(Smoke, faults=(), operations=())
    record(check, tmp_path)
    keys = keys_in(check.explain(Findings(VALID, {}, {}, 0, **failure)))
    assert not keys.adapter.works
