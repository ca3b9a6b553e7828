"""The GitHub workflows cannot pass by skipping tests."""

import os
import re
import shutil
import subprocess
import sys
from xml.etree import ElementTree

import pytest
import yaml

from telegraft.dev import sizes
from telegraft.dev.sizes import sampled
from telegraft.harness.tests import skips
from telegraft.harness.tests.installation import ROOT

SKIPPED = {
    "marker": "@pytest.mark.skipif(True, reason='absent')\ndef test(): pass",
    "call": "def test(): pytest.skip('absent')",
    "fixture": "@pytest.fixture(scope='module')\ndef server(): pytest.skip('absent')\ndef test(server): pass",
    "import": "def test(): pytest.importorskip('absent')",
    "module": "pytest.skip('absent', allow_module_level=True)",
    "module_import": "pytest.importorskip('absent')",
    "expected_failure": "@pytest.mark.xfail(run=False, reason='absent')\ndef test(): pass",
}


def run_pytest(folder, sources, *options, **variables):
    """Run these test files with the project's conftest.py. Return the exit code and the JUnit element of the suite."""
    shutil.copy(ROOT / "conftest.py", folder)
    for path, source in sources.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(f"import pytest\n{source}\n")

    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", skips.VARIABLE))}
    command = [sys.executable, "-P", "-m", "pytest", "-p", "no:schemathesis", "--junitxml=junit.xml", *options]
    done = subprocess.run(command, cwd=folder, env=inherited | variables, timeout=240, check=False)
    return done.returncode, ElementTree.parse(folder / "junit.xml").find("testsuite")


@pytest.mark.long
@sampled("serial")
@pytest.mark.parametrize("workers", ["-n0", "-n2"], ids=["serial", "parallel"])
def test_every_kind_of_skip_fails_with_its_reason_unless_it_is_allowed(workers, tmp_path):
    sources = {f"test_{kind}.py": source for kind, source in SKIPPED.items()}
    path, name = min(skips.ALLOWED).split("::")
    sources[path] = f"def {name}(): pytest.skip('allowed')"

    code, suite = run_pytest(tmp_path, sources, workers, "--continue-on-collection-errors", FAIL_ON_SKIP="1")

    assert code == 1
    failures = [*suite.iter("failure"), *suite.iter("error")]
    assert ["absent" in failure.text for failure in failures] == [True] * len(SKIPPED)
    assert [skip.get("message") for skip in suite.iter("skipped")] == ["allowed"]


@pytest.mark.long
@sampled("module_import")
@pytest.mark.parametrize("kind", ["call", "module_import", "expected_failure"])
def test_one_skip_in_a_worker_fails_the_run(kind, tmp_path):
    sources = {"test_skipped.py": SKIPPED[kind], "test_passed.py": "def test(): pass"}
    code, _ = run_pytest(tmp_path, sources, "-n1", FAIL_ON_SKIP="1")
    assert code == 1


@pytest.mark.long
def test_skips_are_only_reported_in_other_ci_systems(tmp_path):
    sources = {f"test_{kind}.py": source for kind, source in SKIPPED.items()}
    code, suite = run_pytest(tmp_path, sources, CI="true", GITHUB_ACTIONS="true")
    assert (code, int(suite.get("skipped"))) == (0, len(SKIPPED))


def test_allowed_skips_name_existing_tests():
    for test in skips.ALLOWED:
        path, name = test.split("::")
        assert f"def {name}(" in (ROOT / path).read_text("utf-8")


@pytest.mark.parametrize("file", sorted(ROOT.glob(".github/workflows/*.y*ml")), ids=lambda file: file.name)
def test_workflow_fails_on_skips_in_all_of_its_jobs(file):
    text = file.read_text("utf-8")
    assert yaml.safe_load(text)["env"][skips.VARIABLE] == "1"
    assert text.count(skips.VARIABLE) == 1, "a job or a step overrides it"


def jobs_of(workflow):
    return yaml.safe_load((ROOT / ".github/workflows" / workflow).read_text("utf-8"))["jobs"]


def test_each_night_runs_every_tier_at_full_size():
    tiers = set(re.findall(r"^(test[a-z-]*):", (ROOT / "Makefile").read_text("utf-8"), re.MULTILINE)) - {"test-changed"}
    job = jobs_of("nightly.yml")["tests"]
    assert set(job["strategy"]["matrix"]["target"]) == tiers
    assert job["env"][sizes.VARIABLE] == "full"


def test_pull_requests_run_the_targets_of_the_gate():
    targets = re.search(r"for target in (.*); do", (ROOT / ".ci/run").read_text("utf-8"))[1].split()
    jobs = jobs_of("pull-request.yml")
    assert [*jobs["gate"]["strategy"]["matrix"]["target"], "verify"] == targets
    assert {"run": "make verify"} in jobs["verify"]["steps"]
