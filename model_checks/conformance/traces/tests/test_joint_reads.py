"""When joint consensus ends, a leader may serve the reads that the new voters have confirmed, or let them wait."""

import pytest

from telegraft.impl.raft.configuration import final
from telegraft.impl.raft.leader import Leader
from telegraft.model_checks.conformance.traces.tests.recorded_world import recorded
from telegraft.model_checks.conformance.traces.validation import validate

pytestmark = pytest.mark.long


def let_reads_wait(monkeypatch):
    """Behave like the releases up to 0.6.0."""
    configuration_committed = Leader._configuration_committed

    def without_confirming(leader):
        configuration = leader._core.configuration
        if configuration.joint:
            leader._append_configuration(final(configuration))
            leader.maybe_commit()
        else:
            configuration_committed(leader)

    monkeypatch.setattr(Leader, "_configuration_committed", without_confirming)


@pytest.mark.parametrize("serves", [True, False])
def test_trace_is_valid_whether_or_not_the_leader_serves_them(serves, monkeypatch, tmp_path):
    if not serves:
        let_reads_wait(monkeypatch)
    world, _ = recorded("membership", 131, 2)

    result = validate(world.write(tmp_path))

    assert result.verdict == "valid", result.reason
    assert ("ServeReads" in result.actions) == serves
