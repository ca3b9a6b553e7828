"""Neither the control nor a run without the tracer hides what the workload would show."""

from types import SimpleNamespace

import pytest
import trio

from harness.run.checker_process import check_history
from harness.run.tests.conclusion import idle_run
from harness.run.verdict import sanity_rows, success_row
from harness.systems.checks.shared_files import DataFiles
from harness.systems.checks.tests.support import VALID, MemoryStore, check_of, cluster_of, outcome
from harness.systems.checks.tests.test_control import controlled
from harness.systems.checks.tests.test_initial_data import examined
from harness.systems.system_run import SystemRun


class GetOrCreate(MemoryStore):
    def __init__(self):
        super().__init__("set")
        self.sets = {}

    async def ask(self, connection, f, key, value):
        if f == "read":
            return list(self.sets.get(key, ()))
        if key not in self.sets:
            await trio.sleep(0.2)
            self.sets[key] = []
        return self.sets[key].append(value)


async def test_race_for_the_first_update_of_a_key_stays_invalid(tmp_path, autojump_clock):
    system = GetOrCreate()
    check, _ = await controlled(tmp_path, system, first_updates=True)
    assert not check.context.ends_early

    await check.clients.read_everything()
    assert check_history(check.run.folder.history, 60, "set", "key").verdict == "invalid"


async def test_keys_of_an_earlier_control_are_old_data(tmp_path, autojump_clock):
    system = MemoryStore(delay_s=0.125)
    await controlled(tmp_path, system)
    assert (await examined(system)).old is not None


async def test_operation_that_succeeded_only_in_the_control_is_a_doubt(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore(delay_s=0.125))
    run = idle_run(SystemRun, check.params, tmp_path)
    run.system = check.system
    run.recorder = check.run.recorder
    assert run.recorder.tallies["write"].ok
    assert success_row("write", 0) in [row for row in sanity_rows(run.params, run.findings(VALID)) if not row.ok]

    run.recorder.invoke(0, "write", {})
    run.recorder.complete(0, "fail", {})
    assert run.recorder.never_succeeded == ["write"]


async def test_unknown_outcome_does_not_end_the_evidence(tmp_path, autojump_clock):
    writes = []

    def flaky(apply, f, key, value):
        if f == "read":
            return -1
        writes.append(value)
        raise ConnectionResetError

    check, _ = await controlled(tmp_path, MemoryStore(flaw=flaky, delay_s=0.25))
    assert check.context.ends_early
    assert len(writes) > 2


@pytest.mark.parametrize(
    ("is_traced", "sent", "has_file", "warns"),
    [(False, 19, True, True), (False, 20, True, False), (False, 20, False, True), (True, 0, False, False)],
)
def test_untraced_nodes_that_replicate_nothing_get_a_warning(is_traced, sent, has_file, warns, tmp_path):
    if has_file:
        (tmp_path / "data").touch()
    check = check_of(DataFiles, cluster_of(peer_bytes=lambda nodes: sent))
    check.cluster.sites = {1: SimpleNamespace(directory=tmp_path)}
    check._is_traced = is_traced
    check.run.recorder.ledger.start("partition", "node 1 cut off", (), ())
    check.run.recorder.ledger.updates = 1
    assert outcome(check, VALID) == ("valid files-not-watched" if warns else "valid")
