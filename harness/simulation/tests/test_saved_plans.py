"""Every plan that once exposed a bug passes, and the checks do not share the code that had the bug."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from harness.simulation.cluster.run import run_plan
from harness.simulation.search.replay import load_plan
from impl.api.auth import sessions
from impl.chat.commands.replies import hides_outcome

PLANS = sorted(Path(__file__).with_name("plans").glob("*.json"))


def test_the_plans_are_found():
    assert PLANS


@pytest.mark.long
@pytest.mark.parametrize("file", PLANS, ids=lambda file: file.stem)
def test_a_saved_plan_passes(file):
    assert run_plan(load_plan(file)).failure is None


@pytest.mark.long
def test_a_client_that_trusts_the_rejection_of_a_retry_is_found(monkeypatch):
    monkeypatch.setattr(hides_outcome, "__code__", (lambda reply, *, has_txn_id: False).__code__)  # for every importer
    (file,) = (file for file in PLANS if file.stem == "retry_without_transaction_id_rejected_by_own_effect")
    assert run_plan(load_plan(file)).failure.property == "client-conclusion"


@pytest.mark.long
def test_a_read_that_fails_with_the_write_of_its_session_is_found(monkeypatch):
    monkeypatch.setattr(sessions, "suppress", lambda *_: nullcontext())
    (file,) = (file for file in PLANS if file.stem == "read_reported_unknown_outcome_of_session_use")
    assert run_plan(load_plan(file)).failure.property == "declared-response"
