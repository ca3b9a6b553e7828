"""The links, the timeline and the copy buttons in the pages of runs, campaigns and counterexamples."""

import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.harness.campaign.real import report as campaign_report
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.test_true_pages import run_with_image
from telegraft.harness.tests.command_process import telegraft
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.impl.cli.app import build
from telegraft.model_checks.cli.tests.page_command import command_of
from telegraft.model_checks.cli.tests.test_model_file import TANK

pytestmark = pytest.mark.external

DBM = shlex.quote(str(Path(__file__).resolve().parents[3] / "docs/examples/stores/dbm.toml"))


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture(params=[390, 1400])
def page(browser, request):
    errors = []
    with browser.new_context(viewport={"width": request.param, "height": 900}) as context:
        context.grant_permissions(["clipboard-read", "clipboard-write"])
        opened = context.new_page()
        opened.on("pageerror", lambda error: errors.append(error))
        yield opened
        assert opened.evaluate("document.documentElement.scrollWidth") <= request.param
    assert not errors


def test_a_failed_seed_of_a_moved_campaign_leads_to_the_timeline_of_its_crash(page, tmp_path):
    system = FakeSystem(lambda plan, rng: ("lost-write", 0) if plan.params.seed == 2 else "valid")
    summary = system.campaign(tmp_path, range(1, 3), shrink_s=900, keep_going=True)
    write_report(run_with_image(Path(summary.folders[2])))
    moved = Path(summary.run_dir).move(tmp_path / "sent to me")

    page.goto(campaign_report.write_report(moved).as_uri())
    assert "seed 2: ✗ failed (lost-write)" in page.inner_text("#runs")
    page.click("#failures a")
    page.click("#to-core")
    assert "the run until the crash" in page.inner_text("#timeline")


def test_the_button_of_a_counterexample_copies_its_command(page, tmp_path):
    (tmp_path / "tank.py").write_text(TANK)
    file = tmp_path / "page.html"
    options = ["--constants", "Size(3)", "--jobs", "1", "--html", str(file)]
    CliRunner().invoke(build(), ["model", "check", str(tmp_path / "tank.py"), *options])

    page.goto(file.as_uri())
    page.click("[data-copies=command]")
    page.get_by_role("button", name="copied").wait_for()
    assert page.evaluate("navigator.clipboard.readText()") == command_of(file).removeprefix("\n")


@pytest.mark.parametrize(
    "command",
    [
        "simulate --seeds 43..43 --bug definite-failure-of-a-write-in-the-log --theme mixed",
        f"run --seeds 1..1 --system {DBM} --faults crash-images --duration 3 --fail-fast",
    ],
    ids=["simulation", "campaign"],
)
def test_the_replay_command_of_a_moved_folder_shows_the_violation_again(command, browser, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert telegraft("harness", *shlex.split(command), "--no-shrink").returncode == 1
    moved = Path("runs/latest").resolve().move(tmp_path / "sent to me")
    telegraft("harness", "report", str(moved))

    with browser.new_page() as page:
        page.goto((moved / "report.html").as_uri())
        _, *words = shlex.split(page.text_content("#replay"))
    assert words[-1].startswith("sent to me")
    assert telegraft(*words).returncode == 1
