"""A shared file excuses an impossible step only if no fault is known to precede it."""

import pytest

from telegraft.harness.checks.commands.steps import StepCheck, Steps
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.tests.support import VALID, check_of, cluster_of, outcome, service, share_file
from telegraft.harness.systems.service.tests.test_protocol import checked, finished


@pytest.mark.parametrize(
    ("actions", "verdict"),
    [(["Reply"], "unknown"), (["Write", "Reply"], "unknown"), (["Write", "Sync", "Sync"], "invalid")],
    ids=["before the fault", "around its start", "after it"],
)
def test_step_that_follows_a_fault_is_not_excused(tmp_path, actions, verdict):
    result = checked(tmp_path, actions)
    assert result.follows_fault == (verdict == "invalid")

    files = check_of(DataFiles, cluster_of(peer_bytes=lambda nodes: 0))
    share_file(files, 1, 2)
    files.run.recorder.ledger.start("partition", "a fault")
    assert outcome(finished(result), VALID, *files.judge(VALID)).split()[0] == verdict


def test_undecided_steps_are_a_doubt_only_with_a_protocol(tmp_path):
    assert outcome(check_of(Steps, system=service(tmp_path)), VALID) == "valid"
    assert outcome(finished(StepCheck("unknown", "why")), VALID) == "unknown steps-undecided"
