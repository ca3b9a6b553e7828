"""The kill that follows a run's actions must not cure a member before the run has looked at it."""

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.systems.tests.forked_commands import run_harness

pytestmark = pytest.mark.long

ADAPTER = """
from dataclasses import replace

from telegraft.harness.systems import AdapterFault, NotDone, System


class Sets(System):
    '''The sets are in the adapter. The action gives node 2 a flaw, until that node restarts.'''

    models = ("eventual-set",)
    faults = (AdapterFault("rotate", run="rotate"),)
    fault_s = (0.3, 0.4)
    patience_s = 1
    sets = {}

    def workload(self):
        return replace(super().workload(), settle_s=0.1)

    def commands(self, site):
        return [["sh", "-c", f"rm -f {site.directory}/flawed; exec sleep 600"]]

    def is_healthy(self, sites):
        return True

    def leader(self, sites): ...

    def rotate(self, site):
        (site.sites[2].directory / "flawed").touch()

    def connect(self, site):
        return site

    def close(self, site): ...

    async def ask(self, site, f, key, value):
        flaw = FLAW if (site.directory / "flawed").exists() else "none"
        if flaw == "refuses":
            raise NotDone("status 503")
        if f == "add":
            return self.sets.setdefault(key, []).append(value)
        return [] if flaw == "lags" else list(self.sets.get(key, []))
"""


@sampled("lags")
@pytest.mark.parametrize(("flaw", "anomaly"), [("none", ""), ("lags", "lost-write"), ("refuses", "refusing-member")])
def test_members_are_killed_at_the_end_only_if_all_are_sound(flaw, anomaly, tmp_path):
    (adapter := tmp_path / "sets.py").write_text(ADAPTER.replace("FLAW", repr(flaw)))
    options = ["--system", str(adapter), "--faults=kill,rotate", "--duration=2", "--seed=1", "--out", str(tmp_path)]
    waits = {
        "faults.catching_up.FLAWLESS_S": 0.5,
        "workloads.keyed_workload.AGREEMENT_TIMEOUT_S": 0.5,
        "workloads.keyed_workload.PROGRESS_TIMEOUT_S": 0.5,
    }
    record = run_harness(options, constants=waits)
    assert record["anomaly"] == anomaly
    assert any("the kill after the actions was left out" in note for note in record["fault_notes"]) == bool(anomaly)
