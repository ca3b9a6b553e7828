"""Unused tiers are a doubt only if they leave the faults nothing to test."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.setup.shared_files import OTHER_RUN, DataFiles
from telegraft.harness.checks.setup.tiers import Tiers
from telegraft.harness.checks.tests.support import (
    VALID,
    beside,
    check_of,
    cluster_of,
    invalid,
    merged,
    outcome,
    record,
    routes,
    share_file,
)
from telegraft.harness.cluster.topology import FRONT
from telegraft.harness.faults.ledger import Unreached
from telegraft.harness.faults.tests.support import plan
from telegraft.harness.verdict.decide import decide
from telegraft.harness.verdict.findings import NotReached


@pytest.mark.parametrize(
    ("pairs", "writers", "params", "expected"),
    [
        ([(1, 4), (5, 4)], (), {}, "valid"),
        ([(5, 4)], (), {}, "unknown tiers-unused"),
        ([(1, 4)], (), {}, "unknown tiers-unused"),
        ([(1, 4)], (), {"targets": ("worker",)}, "unknown tiers-unused"),
        ([], (), {"faults": ()}, "unknown tiers-unused"),
        ([(5, 4)], (1, 5), {}, "valid"),
        ([(5, 4)], (OTHER_RUN, 5), {}, "unknown tiers-unused"),
    ],
)
def test_tier_is_used_if_links_or_files_connect_it_to_the_front(tmp_path, pairs, writers, params, expected):
    check = check_of(Tiers, cluster_of(5, routes=routes(*pairs)), tiers={"db": 1, "worker": 1}, **params)
    share_file(beside(check, DataFiles), *writers)
    record(check, tmp_path, [("read", "a", None, 1)])
    assert outcome(check, VALID) == expected
    assert outcome(check, invalid()) == ("invalid" if expected == "valid" else "invalid tiers-unused")


@pytest.mark.parametrize("untested", [None, 0, 1, 2])
def test_valid_verdict_names_the_tier_whose_kill_has_tested_nothing(tmp_path, untested):
    tiers = {"db": 1, "worker": 1}
    check = check_of(Tiers, cluster_of(5, routes=routes((1, 4), (5, 4))), tiers=tiers, faults=("kill",))
    share_file(beside(check, DataFiles))
    record(check, tmp_path, [("read", "a", None, 1)])
    ledger = check.run.recorder.ledger
    started = {}
    unreached = []
    for index, tier in enumerate((FRONT, *tiers)):
        ledger.acknowledge([("add", "a")], ledger.tick())
        entry = started[plan("kill", "one", index=index, tier=tier)] = ledger.start("kill", tier)
        entry.took_effect = True
        if index == untested:
            unreached.append(NotReached(entry, Unreached("its server kept running")))
        ledger.healed(entry)
    ledger.acknowledge([("read", "a")], ledger.tick())
    outages = SimpleNamespace(undrained=set())
    workers = SimpleNamespace(unreached=dict, hit_too_early=dict)
    check.run.nemesis = SimpleNamespace(started=started, outages=outages, workers=workers)

    _, reason = decide(merged(check, VALID, *unreached), [])
    named = [f"kill of {tier}" in reason for tier in ("the top-level nodes", *tiers)]
    assert named == [index == untested for index in range(3)]
