"""Fixtures of the tests of real campaigns."""

import pytest
from typer.testing import CliRunner

from telegraft.harness.campaign.real import shrink
from telegraft.harness.cli import harness_app, run
from telegraft.harness.faults.schedule import draw_schedule


@pytest.fixture(autouse=True)
def _schedules_drawn_once(monkeypatch):
    """The shrinker asks for a plan's faults several times per run, which takes longer than a fake run."""
    drawn = {}

    def draw(params):
        if id(params) not in drawn:
            drawn[id(params)] = (draw_schedule(params), params)  # the reference keeps the id in use
        return drawn[id(params)][0]

    monkeypatch.setattr(shrink, "draw_schedule", draw)


@pytest.fixture
def campaign_of(monkeypatch):
    """Return a function that parses options of ``harness run``, and returns their campaign without running it."""
    campaigns = []
    monkeypatch.setattr(run, "execute_campaign", lambda campaign, **_: campaigns.append(campaign) or 0)

    def parse(*options):
        result = CliRunner().invoke(harness_app, ["run", *options])
        assert result.exit_code == 0, result.output
        return campaigns.pop()

    return parse
