"""Fixtures of the tests of real campaigns."""

import pytest
from typer.testing import CliRunner

from telegraft.harness.campaign.real import execution as campaign_cli
from telegraft.harness.cli import harness_app


@pytest.fixture
def campaign_of(monkeypatch):
    """Return a function that parses options of ``harness run``, and returns their campaign without running it."""
    campaigns = []
    monkeypatch.setattr(campaign_cli, "execute_campaign", lambda campaign, **_: campaigns.append(campaign) or 0)

    def parse(*options):
        result = CliRunner().invoke(harness_app, ["run", *options])
        assert result.exit_code == 0, result.output
        return campaigns.pop()

    return parse
