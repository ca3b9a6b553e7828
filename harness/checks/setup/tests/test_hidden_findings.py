"""Neither the control nor a run without the tracer hides what the workload would show."""

import pytest
import trio

from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.setup.tests.test_control import controlled, run_after
from telegraft.harness.checks.setup.tests.test_initial_data import examined
from telegraft.harness.checks.tests.support import VALID, MemoryStore, check_of, cluster_of, invalid, outcome
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.verdict.decide import sanity_rows
from telegraft.harness.verdict.findings import success_row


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
    assert not check.run.course.has_ended_early

    await check.clients.read_everything()
    assert check_history(check.run.folder.history, 60, "set", "key").verdict == "invalid"


async def test_keys_of_an_earlier_control_are_old_data(tmp_path, autojump_clock):
    system = MemoryStore(delay_s=0.125)
    await controlled(tmp_path, system)
    assert (await examined(system)).old is not None


async def test_operation_that_succeeded_only_in_the_control_is_a_doubt(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore(delay_s=0.125))
    run = run_after(check, tmp_path)
    recorder = check.run.recorder
    assert recorder.tallies["write"].ok
    assert success_row("write", 0) in [row for row in sanity_rows(check.params, run.findings(VALID)) if not row.ok]

    recorder.invoke(0, "write", {})
    recorder.complete(0, "fail", {})
    assert recorder.never_succeeded == ["write"]


async def test_unknown_outcome_does_not_end_the_evidence(tmp_path, autojump_clock):
    writes = []

    def flaky(apply, f, key, value):
        if f == "read":
            return -1
        writes.append(value)
        raise ConnectionResetError

    check, _ = await controlled(tmp_path, MemoryStore(flaw=flaky, delay_s=0.25))
    assert check.run.course.has_ended_early
    assert len(writes) > 2


@pytest.mark.parametrize(
    ("is_traced", "sent", "adapter", "is_suspect"),
    [(False, 19, "my.py", True), (False, 20, "my.py", False), (True, 0, "my.py", False), (False, 0, "etcd", False)],
)
def test_untraced_nodes_of_a_user_must_replicate(is_traced, sent, adapter, is_suspect):
    check = check_of(DataFiles, cluster_of(peer_bytes=lambda nodes: sent), adapter=adapter)
    check._is_traced = is_traced
    check.run.recorder.ledger.start("partition", "node 1 cut off", (), ())
    check.run.recorder.ledger.updates = 1
    assert outcome(check, VALID) == ("unknown files-unwatched" if is_suspect else "valid")


@pytest.mark.parametrize(
    ("model", "first_generation", "violation", "expected"),
    [
        ("register", 0, invalid("phantom"), "unknown old-data-possible"),
        ("register", 0, invalid("phantom", follows_fault=True), "invalid"),
        ("register", 0, invalid("lost-write"), "invalid"),
        ("register", 0, VALID, "valid"),
        ("register", 1, invalid("phantom"), "invalid"),
        ("bank-total", 0, invalid("wrong-total"), "invalid"),
    ],
)
def test_files_of_an_earlier_run_excuse_only_what_they_can_explain(model, first_generation, violation, expected):
    check = check_of(DataFiles, cluster_of(), model=model)
    check.had_outside_files = True
    set_course(check.run, first_generation=first_generation)
    assert outcome(check, violation) == expected


@pytest.mark.parametrize(("writers", "expected"), [((1, 2), "unknown files-unwatched"), ((1,), "valid")])
def test_a_file_with_several_writers_must_have_been_watched(writers, expected):
    check = check_of(DataFiles, cluster_of())
    check._problem = "too many open files"
    for writer in writers:
        check._add_writer("/data", writer)
    check.run.recorder.ledger.start("partition", "node 1 cut off", (), ())
    assert outcome(check, VALID) == expected
