"""``telegraft verify``: its output and exit codes, and one-line bugs in the Raft core that it has to find."""

import json
from dataclasses import replace
from xml.etree import ElementTree

import pytest
import typer
from typer.testing import CliRunner

from telegraft.dev.mutation.project_copy import ProjectCopy
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.cli import register
from telegraft.harness.tests.command_lines import mistake_in
from telegraft.harness.tests.installation import ROOT
from telegraft.harness.verify import checks
from telegraft.harness.verify.runner import run_check
from telegraft.model_checks.contracts.contract import find_contract
from telegraft.model_checks.profiles import PROFILES

app = typer.Typer(rich_markup_mode=None)
register(app)


@pytest.fixture
def verify(monkeypatch, tmp_path):
    """Runs the command; with ``stages``, on these instead of its own."""

    def run(*options, stages=None):
        if stages is not None:
            monkeypatch.setattr("telegraft.harness.cli.verify.stages", lambda **_: stages)
        return CliRunner().invoke(app, ["verify", "--out", str(tmp_path), *map(str, options)])

    return run


@pytest.mark.long
@pytest.mark.parametrize(
    ("exit_codes", "verdict", "exit_code"), [((0, 0), "valid", 0), ((0, 2), "unknown", 3), ((1, 3), "invalid", 1)]
)
def test_all_outputs_agree(verify, script, tmp_path, exit_codes, verdict, exit_code):
    stage = [script(f"check {n}", f"print('why'); raise SystemExit({code})") for n, code in enumerate(exit_codes)]
    junit, markdown = tmp_path / "junit.xml", tmp_path / "summary.md"
    result = verify("--json", "--junit", junit, "--markdown", markdown, stages=[list(stage)])
    record = json.loads(result.stdout)
    assert (result.exit_code, record["verdict"]) == (exit_code, verdict)
    assert [(each["name"], each["command"]) for each in record["checks"]] == [(c.name, c.command) for c in stage]
    assert [case.get("name") for case in ElementTree.parse(junit).iter("testcase")] == ["check 0", "check 1"]
    assert markdown.read_text().startswith(f"## telegraft verify: {verdict}")
    assert "check 1: started" in result.stderr
    assert f"{verdict.upper()}: " in result.stderr


@pytest.mark.long
def test_the_table_has_the_command_of_each_check_and_the_reason_of_a_failure(verify, script):
    good, bad = script("good", "pass"), script("bad", "raise SystemExit('two leaders')")
    header, first, second, *rest = verify(stages=[[good], [bad]]).stdout.splitlines()
    assert header.split() == ["check", "result", "time", "command"]
    assert (first.split()[:2], first.endswith(good.command)) == (["good", "valid"], True)
    assert (second.split()[:2], second.endswith(bad.command)) == (["bad", "invalid"], True)
    assert "bad is invalid: two leaders" in rest
    assert rest[-1].startswith("INVALID: 1 of 2 checks passed, 1 failed (bad); ")


@pytest.mark.long
def test_a_stage_starts_after_the_one_before(verify, script, tmp_path):
    path = str(tmp_path / "trace")
    first, second = script("a", f"import time; time.sleep(0.2); open({path!r}, 'w')"), script("b", f"open({path!r})")
    assert verify("--jobs", 2, stages=[[first], [second]]).exit_code == 0


@pytest.mark.long
def test_sigterm_leaves_the_remaining_checks_unknown(verify, script):
    killer = script("b", "import os, time; os.kill(os.getppid(), 15); time.sleep(60)")
    result = verify("--json", stages=[[script("a", "pass")], [killer], [script("c", "pass")]])
    assert result.exit_code == 130
    assert [each["verdict"] for each in json.loads(result.stdout)["checks"]] == ["valid", "unknown", "unknown"]


@pytest.mark.long
def test_a_failure_is_printed_before_the_next_check_starts(verify, script):
    bad = script("bad", "raise SystemExit('two leaders')")
    before, _ = verify(stages=[[bad], [script("next", "pass")]]).stderr.split("next: started")
    assert f"bad is invalid: two leaders\n  repeat: {bad.command}" in before


@pytest.mark.long
@pytest.mark.parametrize(("exit_code", "verdict"), [(1, "invalid"), (3, "unknown")])
def test_fail_fast_leaves_running_and_later_checks_unknown(verify, script, tmp_path, exit_code, verdict):
    stage = [script("slow", "import time; time.sleep(60)"), script("bad", f"raise SystemExit({exit_code})")]
    stages = [[script("good", "pass")], [*stage, script("queued", "pass")], [script("later", "pass")]]
    result = verify("--fail-fast", "--jobs", 2, "--json", "--junit", tmp_path / "junit.xml", stages=stages)
    record = json.loads(result.stdout)
    assert result.exit_code == exit_code
    assert [each["verdict"] for each in record["checks"]] == ["valid", "unknown", verdict, "unknown", "unknown"]
    assert record["notes"] == [*checks.NOT_COVERED, f"Stopped by --fail-fast, because bad is {verdict}."]

    errors = [error.get("message") for error in ElementTree.parse(tmp_path / "junit.xml").iter("error")]
    assert (errors.count("did not finish"), errors.count("did not start")) == (1, 2)


@pytest.mark.long
def test_only_names_the_omitted_checks_in_every_output(verify, script, tmp_path):
    junit, markdown = tmp_path / "junit.xml", tmp_path / "summary.md"
    stages = [[script("a", "pass"), script("b", "raise SystemExit(1)")], [script("c", "pass"), script("d", "pass")]]
    result = verify("--only", "a,c", "--only", "d", "--json", "--junit", junit, "--markdown", markdown, stages=stages)
    record = json.loads(result.stdout)
    assert result.exit_code == 0
    assert [each["name"] for each in record["checks"]] == ["a", "c", "d"]
    assert [case.get("name") for case in ElementTree.parse(junit).iter("testcase")] == ["a", "c", "d"]
    for text in (record["notes"][0], result.stderr, junit.read_text(), markdown.read_text()):
        assert "--only omitted 1 of 4 checks (b)." in text


@pytest.mark.parametrize(
    ("name", "selected"),
    [
        ("edge-cover", ["edge cover"]),
        ("chat", ["chat rules", "chat rules deep"]),
        ("lockstep 4", ["lockstep 4 nodes"]),
        ("trace", ["fault run chat", "trace validation chat"]),
    ],
)
def test_only_matches_leading_words_and_adds_what_a_check_needs(tmp_path, name, selected):
    plan = checks.select(checks.stages(full=True, seed=1, folder=tmp_path), [name])
    assert [check.name for stage in plan for check in stage] == selected


@pytest.mark.parametrize("names", ["pro", "", "proof,typo"])
def test_only_with_an_unknown_name_is_a_usage_error_and_leaves_no_valid_report(verify, tmp_path, names):
    markdown = tmp_path / "summary.md"
    markdown.write_text("## telegraft verify: valid")
    result = verify("--only", names, "--markdown", markdown)
    assert result.exit_code == 2
    assert "edge cover" in result.stderr
    assert ": valid" not in markdown.read_text()


def test_the_fault_run_is_secured_and_runs_alone_after_the_cheap_checks(tmp_path):
    cheap, (run,), _ = checks.stages(full=False, seed=1, folder=tmp_path)
    assert "--secured" in run.command.split()
    assert checks.lockstep(3, 1) in cheap


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--full"]])
def test_every_output_names_what_was_not_run(verify, script, tmp_path, options):
    junit, markdown = tmp_path / "junit.xml", tmp_path / "summary.md"
    result = verify(
        *options, "--json", "--junit", junit, "--markdown", markdown, stages=[[script("contracts", "pass")]]
    )
    for text in (result.stdout, result.stderr, junit.read_text(), markdown.read_text()):
        assert all(subject in text for subject in ("push delivery", "telegraft recover", "restores"))
        assert ("slow contracts" in text) == (not options)


@pytest.mark.parametrize("full", [False, True])
def test_only_the_full_run_has_the_slow_contracts(tmp_path, full):
    *_, (check,) = checks.select(checks.stages(full=full, seed=1, folder=tmp_path), ["contracts"])
    assert ("--quick" in check.command) != full


def test_a_report_that_cannot_be_written_is_a_usage_error(verify, script, tmp_path):
    (tmp_path / "file").touch()
    result = verify("--junit", tmp_path / "file" / "junit.xml", stages=[[script("a", "pass")]])
    assert result.exit_code == 2
    assert "junit.xml cannot be written" in result.stderr
    assert "started" not in result.stderr


@pytest.mark.long
def test_the_reports_of_an_earlier_run_are_replaced_before_a_check_starts(verify, script, tmp_path):
    markdown, copy = tmp_path / "summary.md", tmp_path / "copy.md"
    markdown.write_text("## telegraft verify: valid")
    check = script("a", f"import shutil; shutil.copy({str(markdown)!r}, {str(copy)!r})")
    assert verify("--markdown", markdown, stages=[[check]]).exit_code == 0
    assert copy.read_text().startswith("## telegraft verify: unknown")


def test_full_runs_all_profiles_and_every_command_exists(tmp_path):
    default, full = (
        [c for s in checks.stages(full=each, seed=1, folder=tmp_path) for c in s] for each in (False, True)
    )
    assert {check.command.removesuffix(" --quick") for check in default} < {check.command for check in full}
    assert {f"telegraft model check --profile {name}" for name in PROFILES} < {check.command for check in full}
    assert len({check.name for check in full}) == len(full)
    assert {mistake_in(check.command) for check in full if check.command.startswith("telegraft")} == {""}
    assert {"telegraft model chat", "telegraft model prove"} < {check.command for check in default}


BUGS = {
    "votes twice in a term": ("core.py", "free = self.voted_for in (NOBODY, message.source)", "free = True", "vote"),
    "commits entries of earlier terms": (
        "leader.py",
        "if index <= core.commit_index or self._log.term_at(index) != self.term:",
        "if index <= core.commit_index:",
        "leader_commit",
    ),
    "votes for a shorter log": (
        "log.py",
        "return (last_term, last_index) >= (self.last_term, self.last_index)",
        "return last_term >= self.last_term",
        "up_to_date",
    ),
}
"""File, line, replacement, and the contract that states the broken rule."""


@pytest.fixture(params=BUGS)
def broken_contract(request, tmp_path, monkeypatch):
    """Subprocesses import a copy of the project with one line changed. Returns the name of the broken contract."""
    file, line, replacement, contract = BUGS[request.param]
    copy = ProjectCopy(ROOT, tmp_path / "copy")
    source = (ROOT / "impl/raft" / file).read_text()
    assert source.count(line) == 1
    copy.write(f"impl/raft/{file}", source.replace(line, replacement).encode())
    monkeypatch.setenv("PYTHONPATH", copy.environment()["PYTHONPATH"])
    return contract


@pytest.mark.long
@sampled("shorter log")
async def test_a_bug_in_the_core_is_found_and_its_rule_is_named(broken_contract, tmp_path):
    contracts = checks.contracts()
    one_contract = replace(contracts, command=f"{contracts.command} --target {broken_contract}")
    result = await run_check(one_contract, tmp_path)
    assert (result.verdict, result.reason.partition(":")[0]) == ("invalid", f"contract {broken_contract} is violated")
    assert result.details.startswith(f"Counterexamples:\n{broken_contract}(")


@pytest.mark.long
@sampled("votes twice")
def test_the_whole_command_finds_a_bug_in_the_core(verify, broken_contract, monkeypatch):
    contracts = checks.contracts

    def chosen_contracts(*, quick):
        check = contracts(quick=quick)
        return replace(check, command=check.command + sized(f" --target {broken_contract}", ""))

    monkeypatch.setattr(checks, "contracts", chosen_contracts)
    result = verify("--json", *sized(["--only", "contracts,lockstep"], []))
    found = {check["name"]: check for check in json.loads(result.stdout)["checks"]}
    assert result.exit_code == 1
    is_named = f"contract {broken_contract} is violated" in found["contracts"]["reason"]
    assert is_named != find_contract(broken_contract).is_slow
    assert found["lockstep 3 nodes"]["reason"].startswith("refinement: ")
    assert "--runs" not in found["lockstep 3 nodes"]["command"]


@pytest.mark.long
@pytest.mark.parametrize("broken_contract", ["votes twice in a term"], indirect=True)
async def test_a_failure_names_the_command_for_just_the_seed_that_failed(broken_contract, tmp_path):
    campaign = await run_check(checks.invariants(3, 1), tmp_path)
    assert campaign.reason.startswith("one_vote_per_term: A member never changes or withdraws its vote")
    assert campaign.command == "python -m telegraft.model_checks.raft_cores 1 --nodes 3 --kind faults"
    assert "Traceback" not in campaign.details
