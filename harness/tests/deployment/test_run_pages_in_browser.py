"""The links and the controls in the pages of runs, campaigns, histories and counterexamples."""

import shlex
from pathlib import Path
from zlib import crc32

import pytest
from typer.testing import CliRunner
lazy from playwright.sync_api import expect

from linearizability.report.tests.fixtures import STALE_LOG, history, page_of
from telegraft.dev.browser.user import WAIT_MS
from telegraft.dev.sizes import sized
from telegraft.harness.campaign.real import report as campaign_report
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import everything
from telegraft.harness.report.tests.test_true_pages import run_with_image
from telegraft.harness.tests.command_process import telegraft
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.impl.cli.app import build
from telegraft.model_checks.cli.tests.page_command import command_of
from telegraft.model_checks.cli.tests.test_model_file import TANK

pytestmark = pytest.mark.external

DBM = shlex.quote(str(Path(__file__).resolve().parents[3] / "docs/examples/stores/dbm.toml"))

AFTER_PAINTING = "new Promise((painted) => requestAnimationFrame(() => requestAnimationFrame(painted)))"


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        expect.set_options(timeout=WAIT_MS)
        yield started


@pytest.fixture(params=sized([1400], [390, 1400]))
def page(browser, request):
    errors = []
    with browser.new_context(viewport={"width": request.param, "height": 900}) as context:
        context.grant_permissions(["clipboard-read", "clipboard-write"])
        context.set_default_timeout(WAIT_MS)
        opened = context.new_page()
        opened.on("pageerror", lambda error: errors.append(error))
        opened.on("console", lambda line: line.type == "error" and errors.append(line.text))
        yield opened
        assert opened.evaluate("document.documentElement.scrollWidth") <= request.param
    assert not errors


def picture_of_lanes(page):
    page.evaluate(AFTER_PAINTING)
    return crc32(page.locator("#lanes").evaluate("(canvas) => canvas.toDataURL()").encode())


def use_timeline(page, query, index):
    """Use each control of the timeline. The query must match only the operation with this index."""
    whole = picture_of_lanes(page)
    picture = whole
    for button in ("#zoom-in", "#zoom-out", "#zoom-in", "#to-core", "#zoom-in", "#zoom-all"):
        page.click(button)
        before, picture = picture, picture_of_lanes(page)
        assert picture != before, button
    assert picture == whole

    for select in ("#axis", "#filter-lane"):
        page.select_option(select, index=1)
        assert picture_of_lanes(page) != whole, select
        page.select_option(select, index=0)
        assert picture_of_lanes(page) == whole, select

    page.fill("#search", query)
    page.press("#search", "Enter")
    expect(page.locator("#matches")).to_have_text("1 of 1 found")
    expect(page.locator("#pinned .head")).to_contain_text(f"#{index} ·")
    page.keyboard.press("Escape")
    expect(page.locator("#pinned")).to_be_hidden()

    page.locator("[data-filter=outcome] label").first.click()
    expect(page.locator("#matches")).to_have_text("0 found")


def copied_text(page, element_id):
    page.click(f"[data-copies={element_id}]")
    page.get_by_role("button", name="copied").wait_for()
    return page.evaluate("navigator.clipboard.readText()")


@pytest.mark.external(in_gate=True)
def test_the_controls_of_the_report_of_a_run_work(page, tmp_path):
    page.goto(write_report(everything(tmp_path, "invalid")).as_uri())
    use_timeline(page, "more", index=8)
    assert copied_text(page, "replay") == "hello"


@pytest.mark.external(in_gate=True)
def test_the_controls_of_the_report_of_a_history_work(page, tmp_path):
    file = tmp_path / "report.html"
    file.write_text(page_of("log", history(STALE_LOG)), "utf-8")
    page.goto(file.as_uri())
    use_timeline(page, "read", index=4)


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


@pytest.mark.external(in_gate=True)
def test_the_controls_of_a_counterexample_work(page, tmp_path):
    (tmp_path / "tank.py").write_text(TANK)
    file = tmp_path / "page.html"
    options = ["--constants", "Size(3)", "--jobs", "1", "--html", str(file)]
    CliRunner().invoke(build(), ["model", "check", str(tmp_path / "tank.py"), *options])

    page.goto(file.as_uri())
    shown = page.locator("article.step:visible")
    for control, step in (("#first", 0), ("#next", 1), ("#last", 2), ("#back", 1)):
        page.click(control)
        expect(page.locator("#position")).to_have_text(f"step {step} of 2")
        expect(shown).to_have_id(f"step-{step}")
    page.keyboard.press("ArrowLeft")
    expect(shown).to_have_id("step-0")

    page.check("#all")
    expect(shown).to_have_count(3)
    assert copied_text(page, "command") == command_of(file).removeprefix("\n")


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
