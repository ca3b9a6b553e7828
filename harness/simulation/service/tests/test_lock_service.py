"""The documented lock service survives a replacement, an upgrade and a restore. Bugs in it are found and shrunk."""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from telegraft.harness.simulation.campaign.shrink import Shrinker
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.service import coverage

pytestmark = pytest.mark.long

EXAMPLES = Path(__file__).resolve().parents[4] / "docs" / "examples"
FAULTS = (Fault("power-loss", 0.05, 0.01), Fault("pause", 0.1, 0.1))
PLAN = Plan(seed=1, duration_s=1.0, voters=1, clients=4, rate_per_client=25.0, faults=FAULTS)


@pytest.fixture
def edited(tmp_path, monkeypatch):
    """Yield a function that copies the example with some text replaced, and returns the path of its service."""

    def edit(old="", new=""):
        texts = {file.name: file.read_text() for file in EXAMPLES.glob("lock*.py")}
        assert any(old in text for text in texts.values())
        for name, text in texts.items():
            (tmp_path / name).write_text(text.replace(old, new))
        return str(tmp_path / "lock_simulation.py")

    def forget_modules():
        sys.modules.pop("lock", None)
        sys.modules.pop("lock_v2", None)

    monkeypatch.syspath_prepend(tmp_path)
    forget_modules()
    yield edit
    forget_modules()


def test_lock_service_survives_replacement_upgrade_and_restore(edited):
    faults = (*FAULTS, Fault("replace-node", 0.2), Fault("upgrade", 0.3))
    outcome = run_plan(replace(PLAN, service=edited(), voters=3, clients=2, faults=faults, restored_voters=2))
    assert outcome.failure is None
    assert all(outcome.coverage[event] for event in (*coverage.COVERAGE, coverage.UPGRADED))


@pytest.mark.parametrize(
    ("old", "new", "name", "clue"),
    [
        ('"last_token": self.last_token', '"last_token": 0', "incomplete-snapshot", "self.last_token is 1 before"),
        ("context.version >= 2", "True", "incompatible-upgrade", "a lease lasts at most"),
        ("if self.is_held(name, context)", "if self.is_held(owner, context)", "assertion", "one owner at a time"),
    ],
)
def test_bug_in_lock_service_is_found_and_shrunk(edited, old, new, name, clue):
    plan = replace(PLAN, service=edited(old, new), restored_voters=1)
    shrinker = Shrinker(plan, run_plan(plan), lambda plans: ((each, run_plan(each)) for each in plans))
    shrinker.run(budget_s=600)

    failure = shrinker.outcome.failure
    assert failure.property == name
    assert clue in failure.detail
    assert shrinker.plan.faults == ()
    assert shrinker.plan.restored_voters == 0
    assert run_plan(shrinker.plan).digest == shrinker.outcome.digest


def test_guide_shows_the_simulated_file():
    guide = (EXAMPLES.parent / "embedding" / "simulation.md").read_text(encoding="utf-8")
    assert (EXAMPLES / "lock_simulation.py").read_text() in guide
