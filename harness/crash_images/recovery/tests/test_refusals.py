"""The history shows which members refuse their clients after a fault."""

import pytest

from telegraft.harness.crash_images.recovery.refusals import refusing_members
from telegraft.harness.workloads.recorder import Recorder


@pytest.mark.parametrize(("last_outcome", "refusing"), [("ok", []), ("fail", [2])])
def test_an_observation_of_the_leader_is_no_failed_call(last_outcome, refusing, tmp_path):
    history = tmp_path / "history.jsonl"
    with history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)

        def read(node, outcome):
            recorder.invoke(0, "read", {})
            recorder.complete(0, outcome, {"node": node, "detail": "status 503"})

        read(1, "ok")
        read(2, "ok")
        recorder.nemesis("kill", {"phase": "start"})
        read(2, last_outcome)
        recorder.leader(1, 1)
        recorder.leader_down(1)
    assert list(refusing_members(history, {"read"})) == refusing
