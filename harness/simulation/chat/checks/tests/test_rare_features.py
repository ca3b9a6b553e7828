"""The out-of-process state machine, traces, the bootstrap and the operator's tools, with and without injected bugs."""

import pytest

from telegraft.harness.simulation.chat.plugin_clients import KILLED
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.chat import recovery
from telegraft.impl.chat.node.claims import Claims
from telegraft.impl.chat.out_of_process.proxy import StateMachineProxy
from telegraft.impl.node.replication.tracing import Trace
from telegraft.impl.storage.repair import quarantine
from telegraft.model_checks.mutants import Bug, injected, wrap

pytestmark = pytest.mark.long

TRACED = {"trace_bytes": (2**30,), "faults": (Fault("kill", 0.2, 0.01, 1),)}
BOOTSTRAPPED = {"auth": "required", "options": {"proxies": ["127.0.3.1"]}}


def outcome_with(*replacements, seed=1, **fields):
    with injected(Bug("test", "a bug of this test", replacements)):
        return run_plan(Plan(seed=seed, duration_s=0.5, voters=1, rate_per_client=30.0, **fields))


def skipped(owner, name, result=None):
    return wrap(owner, name, lambda *_, **__: result)


def test_a_correct_node_passes_with_all_features():
    outcome = outcome_with(out_of_process=True, **TRACED, **BOOTSTRAPPED)
    assert outcome.failure is None
    assert outcome.coverage[KILLED]
    assert outcome.coverage["route: POST /v1/administrators"]


def test_a_proxy_that_does_not_resend_entries_is_found():
    def forget(original, self, opened):
        original(self, opened)
        self._applied = self._replied

    assert outcome_with(wrap(StateMachineProxy, "_resume", forget), out_of_process=True).failure


def test_a_trace_may_end_at_its_limit():
    assert outcome_with(**TRACED | {"trace_bytes": (4096,)}).failure is None


def test_a_trace_without_steps_is_found():
    assert outcome_with(skipped(Trace, "step"), **TRACED).failure.property == "wrong-trace"


def test_a_secret_that_is_not_stored_is_found():
    failure = outcome_with(skipped(Claims, "_write"), **BOOTSTRAPPED).failure
    assert "the nodes [1] have no claim secret" in failure.detail


@pytest.mark.parametrize(("seed", "problems"), [(1, []), (2, ["a difference"])])
def test_a_wrong_verification_is_found(seed, problems):
    assert outcome_with(skipped(recovery, "_compare", problems), seed=seed).failure.property == "wrong-verification"


def test_a_repair_that_changes_a_file_is_found(monkeypatch):
    def overwrite(original, disk, directory):
        folder = original(disk, directory)
        disk.open_file(folder / "identity").write(0, b"overwritten")
        return folder

    # A node repairs most damage by itself, so it takes many trials until a directory is refused.
    monkeypatch.setattr("telegraft.harness.simulation.checks.recovery.TRIAL_RATE", 1)
    assert outcome_with(wrap(quarantine, "move_aside", overwrite)).failure.property == "wrong-repair"
