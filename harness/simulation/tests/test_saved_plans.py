"""Every plan that once exposed a bug passes."""

from pathlib import Path

import pytest

from harness.simulation.cluster.run import run_plan
from harness.simulation.search.replay import load_plan

PLANS = sorted(Path(__file__).with_name("plans").glob("*.json"))


def test_the_plans_are_found():
    assert PLANS


@pytest.mark.long
@pytest.mark.parametrize("file", PLANS, ids=lambda file: file.stem)
def test_a_saved_plan_passes(file):
    assert run_plan(load_plan(file)).failure is None
