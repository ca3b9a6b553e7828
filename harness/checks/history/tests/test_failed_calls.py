"""An operation that never succeeded is reported with its most common error."""

import pytest

from telegraft.harness.checks.history.failed_calls import Errors, FailedCalls
from telegraft.harness.checks.tests.support import VALID, check_of, record, service
from telegraft.harness.verdict.remarks import HARNESS_RUN


def test_errors_with_other_statuses_count_apart():
    errors = Errors()
    for detail in ("status 503 on node1", "status 429 on node1", "status 429 on node2"):
        errors.add({"detail": detail})
    failure, times = errors.most_common()
    assert (failure["detail"], times, errors.total) == ("status 429 on node1", 2, 3)


@pytest.mark.parametrize(("timed_out", "advice"), [(True, "operation_timeout_s"), (False, "the nodes' logs")])
def test_errors_that_differ_only_in_numbers_count_together(tmp_path, timed_out, advice):
    check = check_of(FailedCalls, system=service(tmp_path))
    record(check, tmp_path, [("read", "a", None, 1)])
    failures = [("read", "fail", "busy"), ("add", "fail", "busy"), ("add", "fail", "row 1"), ("add", "info", "row 22")]
    for f, ending, detail in failures:
        check.run.recorder.invoke(0, f, {})
        check.run.recorder.complete(0, ending, {"detail": detail, "timed_out": timed_out})
    [doubt] = check.judge(VALID)
    assert (doubt.operation, doubt.calls, doubt.times, doubt.error) == ("add", 3, 2, "row 1")
    assert advice in str(doubt.detail)
    assert "adapter" not in doubt.sentence(HARNESS_RUN)
