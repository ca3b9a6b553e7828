"""``make nightly``: the time budget, the replay commands, and what it covers."""

from itertools import count, islice
from pathlib import Path

import pytest
import trio

from linearizability.shared_output.ci_report import CheckResult
from linearizability.tests import corpora
from linearizability.verdict import Verdict
from telegraft.dev import nightly
from telegraft.dev.nightly import Group
from telegraft.harness.tests.command_lines import mistake_in
from telegraft.harness.verify import runner
from telegraft.harness.verify.runner import Check
from telegraft.model_checks.profiles import PROFILES

ROOT = Path(__file__).resolve().parents[2]


def commands(seed):
    return {
        group.name: [check.command for job in islice(group.jobs, group.total or 24) for check in job]
        for group in nightly.groups(seed, Path("out"))
    }


def test_the_seed_decides_the_checks_and_their_order():
    first, second = commands(1), commands(2)
    assert first == commands(1)
    assert set(first["fresh seeds"]).isdisjoint(second["fresh seeds"])
    assert first["tests at full size"] != second["tests at full size"]
    assert set(first["tests at full size"]) == set(second["tests at full size"])


@pytest.mark.long
def test_all_shares_models_and_folders_are_covered_by_commands_that_exist():
    found = commands(1)
    assert [len(set(found[name])) for name in ("tests at full size", "mutation testing")] == [48, 6]
    assert {mistake_in(line) for lines in found.values() for line in lines if line.startswith("telegraft")} == {""}


async def test_histories_and_contracts_finish_whatever_the_budget(tmp_path, monkeypatch, autojump_clock):
    async def run_check(check, folder):
        await trio.sleep(600)
        return CheckResult(check.name, Verdict.VALID, 600, check.command)

    monkeypatch.setattr(runner, "run_check", run_check)
    collected = runner.Results("nightly", tmp_path)
    await nightly.run_all(nightly.groups(1, tmp_path), 1, collected)
    histories, contracts = (result.command for result in collected.checks.values())
    assert histories == f"{corpora.FETCH_COMMAND} --test"
    assert contracts == "telegraft model contracts"


@pytest.mark.long
async def test_the_tests_get_their_full_size(tmp_path):
    variable, _, _ = commands(1)["tests at full size"][0].partition(" ")
    program = "from telegraft.dev.sizes import sized; raise SystemExit(sized(1, 0))"
    result = await runner.run_check(Check("size", f"{variable} python -c '{program}'"), tmp_path)
    assert result.verdict is Verdict.VALID


@pytest.mark.parametrize("package", nightly.PROPERTY_TESTS)
def test_each_package_with_fresh_seeds_has_a_test_that_they_select(package):
    sources = (path.read_text("utf-8") for path in (ROOT / package).rglob("test_*.py"))
    assert any("\n@given(" in source or "\n@pytest.mark.hypothesis" in source for source in sources)


def test_each_distinct_size_of_a_profile_runs_once():
    found = commands(1)["large models"]
    for name, profile in PROFILES.items():
        assert sum(name in command.split() for command in found) == len({profile.ci, profile.deep}), name


async def test_groups_share_the_budget_and_the_last_check_is_stopped(tmp_path, monkeypatch, autojump_clock):
    async def run_check(check, folder):
        await trio.sleep(check.timeout_s)
        return CheckResult(check.name, Verdict.VALID, check.timeout_s, check.command)

    def jobs(name, seconds):
        return ([Check(f"{name} {n}", f"run {name} {n}", timeout_s=seconds)] for n in count())

    monkeypatch.setattr(runner, "run_check", run_check)
    groups = [
        Group("short", jobs("short", 1)),
        Group("long", jobs("long", 10)),
        Group("few", islice(jobs("few", 1), 2)),
    ]
    collected = runner.Results("nightly", tmp_path)
    await nightly.run_groups(groups, 45, collected)
    assert trio.current_time() == 45
    assert [group.finished for group in groups] == [21, 2, 2]
    assert len(collected.checks) == 25
    assert collected.notes == ["long 2: stopped at the end of the time budget; to run it: run long 2"]


@pytest.mark.long
def test_the_reports_say_what_the_budget_left_out(script, tmp_path, monkeypatch, capsys):
    slow = Group("tests at full size", iter([[script("share", "import time; time.sleep(60)")]]), 1)
    monkeypatch.setattr(nightly, "IN_EVERY_RUN", ())
    monkeypatch.setattr(nightly, "groups", lambda seed, folder: [slow])
    assert nightly.main(["--seed", "7", "--minutes", "0.001", "--out", str(tmp_path)]) == 3
    for text in (capsys.readouterr().out, (tmp_path / "summary.md").read_text()):
        assert all(part in text for part in ("stopped at the end of the time budget", "0 of 1 finished", "SEED=7"))


def test_a_seed_that_hangs_times_out_within_the_default_budget():
    assert max(check.timeout_s for job in nightly.fresh_seed_jobs(1, Path("out")) for check in job) <= 30 * 60 / 3


@pytest.mark.long
@pytest.mark.parametrize(("exit_codes", "exit_code"), [((0,), 0), ((1, 0, 1), 1), ((), 3)])
def test_every_failure_has_a_replay_command(script, tmp_path, monkeypatch, capsys, exit_codes, exit_code):
    found = [script(f"check {n}", f"{n}; raise SystemExit({code})") for n, code in enumerate(exit_codes)]
    monkeypatch.setattr(nightly, "IN_EVERY_RUN", ())
    monkeypatch.setattr(nightly, "groups", lambda seed, folder: [Group("all", ([check] for check in found))])
    assert nightly.main(["--seed", "7", "--out", str(tmp_path)]) == exit_code
    output = capsys.readouterr()
    repeats = [line.removeprefix("  repeat: ") for line in output.out.splitlines() if line.startswith("  repeat: ")]
    assert repeats == [check.command for check, code in zip(found, exit_codes, strict=True) if code]
    assert "make nightly MINUTES=30 SEED=7" in output.err
    assert (tmp_path / "junit.xml").exists()


def test_the_gate_draws_no_seeds():
    gate = (ROOT / ".ci" / "run").read_text()
    assert "for target in test test-long verify;" in gate
    assert not any(source in gate for source in ("RANDOM", "shuf", "sha1sum"))
