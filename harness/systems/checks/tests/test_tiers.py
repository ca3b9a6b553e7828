"""Unused tiers are a doubt only if they leave the faults nothing to test."""

import pytest

from harness.systems.checks.shared_files import OTHER_RUN, DataFiles
from harness.systems.checks.tests.support import (
    VALID,
    check_of,
    cluster_of,
    invalid,
    outcome,
    record,
    routes,
    share_file,
)
from harness.systems.checks.tiers import Tiers


@pytest.mark.parametrize(
    ("pairs", "writers", "params", "expected"),
    [
        ([(1, 4), (5, 4)], (), {}, "valid"),
        ([(5, 4)], (), {}, "unknown tiers-unused"),
        ([(1, 4)], (), {}, "valid tiers-idle"),
        ([(1, 4)], (), {"targets": ("worker",)}, "unknown tiers-unused"),
        ([], (), {"faults": ()}, "valid tiers-idle"),
        ([(5, 4)], (1, 5), {}, "valid"),
        ([(5, 4)], (OTHER_RUN, 5), {}, "unknown tiers-unused"),
    ],
)
def test_tier_is_used_if_links_or_files_connect_it_to_the_front(tmp_path, pairs, writers, params, expected):
    check = check_of(Tiers, cluster_of(5, routes=routes(*pairs)), tiers={"db": 1, "worker": 1}, **params)
    share_file(check.context.need(DataFiles), *writers)
    record(check, tmp_path, [("read", "a", None, 1)])
    assert outcome(check, VALID) == expected
    assert outcome(check, invalid()) == ("invalid" if expected == "valid" else "invalid tiers-idle")
