"""``telegraft model mutants``: each injected bug violates its property; the table, trace and HTML page."""

import json
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from telegraft.dev.sizes import sampled
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.mutants import check_mutant
from telegraft.model_checks.cli.tests.page_command import command_of
from telegraft.model_checks.mutants.specification import SPECIFICATION_BUGS
from telegraft.model_checks.profiles import PROFILES
from telegraft.spec import raft
from telegraft.spec.language import Sometimes, SometimesStep


@pytest.mark.long
@sampled("votes twice in a term", "a follower takes requests", "the joint configuration is never left")
@pytest.mark.parametrize("bug", SPECIFICATION_BUGS, ids=lambda bug: bug.name)
def test_an_injected_bug_breaks_its_property(bug):
    result = check_mutant(bug)
    assert result.violated == bug.violates
    assert result.path is not None


def test_every_property_is_broken_by_an_injected_bug():
    known = {
        one.name
        for profile in PROFILES.values()
        if profile.specification is raft
        for one in raft.properties(profile.ci)
        if not isinstance(one, Sometimes | SometimesStep)
    }
    assert known == {bug.violates for bug in SPECIFICATION_BUGS}


def run(*arguments: str) -> Result:
    return CliRunner().invoke(model_app, ["mutants", *arguments])


def test_the_trace_is_built_with_the_bug_injected(tmp_path: Path) -> None:
    page = tmp_path / "page.html"
    result = run("--name", "half of", "--trace", "--html", str(page), "--json")
    assert result.exit_code == 0
    (row,) = json.loads(result.stdout)["mutants"]
    assert (row["violated"], row["steps"], row["caught"]) == ("election safety", 4, True)
    assert "Violated: election safety (paper figure 3), at step 4." in result.stderr
    assert "election (injected bug: half of the voters are a majority) with " in result.stderr
    written = page.read_text("utf-8")
    assert "violates election safety" in written
    assert "model replay" not in written  # the rules as they are have no such behavior
    assert "Violated: election safety" in run(*shlex.split(command_of(page))[3:]).stdout


def test_invalid_options_exit_with_2() -> None:
    for arguments, explanation in (
        (("--name", "no such bug"), "no injected bug has no such bug in its name"),
        (("--name", "vote", "--html", "page.html"), "--html is for one injected bug"),
        (("--name", "half of", "--html", "/no/such/folder/page.html"), "/no/such/folder/page.html cannot be written"),
    ):
        result = run(*arguments)
        assert result.exit_code == 2
        assert explanation in result.stderr
