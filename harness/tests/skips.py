"""A pytest plug-in that fails skipped tests. The root conftest.py loads it with ``FAIL_ON_SKIP=1``.

The GitHub workflows set that variable, because they install everything that their tests need. Unlike an option, it also
reaches the pytest runs that other commands start.
"""

import pytest

VARIABLE = "FAIL_ON_SKIP"

ALLOWED = {
    # It depends on the file system.
    "harness/cluster/tracer/durability/tests/test_power_loss.py::test_writes_to_a_file_with_the_sync_attribute_stay",
}
"""The tests that may be skipped, for reasons that no installation removes."""


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return _fail_if_skipped((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _fail_if_skipped((yield))


def _fail_if_skipped(report):
    if not report.skipped or report.nodeid in ALLOWED:
        return report

    if hasattr(report, "wasxfail"):
        reason = f"Expected to fail: {report.wasxfail}"
        del report.wasxfail  # pytest does not count a failure that has this attribute
    else:
        _, _, reason = report.longrepr

    report.outcome = "failed"
    report.longrepr = f"{reason}\nWith {VARIABLE}=1, only the tests listed in harness/tests/skips.py may be skipped."
    return report
