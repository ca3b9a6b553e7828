"""Runs of small services that this file defines: the checks of results, models, usage errors and campaigns."""

import asyncio
import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from telegraft.embedded import NotDone, Refused
from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.saved_runs.user_code import CodeFinder
from telegraft.harness.simulation.campaign.campaign import Campaign, run_campaign
from telegraft.harness.simulation.campaign.replay import load_campaign
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.plans.validation import check_plan
from telegraft.harness.simulation.service.coverage import REBUILT
from telegraft.harness.simulation.service.diagnosis import ServiceUnusable
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.responses import StoredResponses
from telegraft.impl.node.comparison.tally import Tally
from telegraft.simulation import Service, assert_valid_in_simulation

pytestmark = pytest.mark.long


class Register:
    value = None

    def apply(self, command):
        _, self.value = command

    def query(self, _):
        return self.value

    def snapshot(self):
        return json.dumps(self.value).encode()

    def restore(self, snapshot):
        self.value = json.loads(snapshot)

    def state_digest(self):
        return self.value


class KeepsMaximum(Register):
    def apply(self, command):
        self.value = max(self.value or 0, command[1])


class IteratesOverSet(Register):
    def apply(self, command):
        return list(set("abcdefghijklmnop"))


class RefusesAll(Register):
    def apply(self, command):
        raise Refused("unknown command")


class RestoresNothing(Register):
    def restore(self, snapshot):
        pass


async def write_and_read(client):
    await client.execute(("write", client.random.randrange(1000)))
    await client.query(("read", None))


async def only_write(client):
    await client.execute(("write", client.random.randrange(1000)))


async def misspelled(client):
    await client.exeute(1)


async def asserts_coroutine(client):
    assert client.query()


async def keeps_coroutine(client):
    answer = client.query()
    assert answer is not None


async def sleeps_in_asyncio(client):
    await asyncio.sleep(1)


CORRECT = Service(Register, write_and_read, model="register")
WRONG = Service(KeepsMaximum, write_and_read, model="register")
HASHED = Service(IteratesOverSet, write_and_read)
REFUSING = Service(RefusesAll, write_and_read)
FORGETFUL = Service(RestoresNothing, only_write)
MISSPELLED = Service(Register, misspelled)
NO_METHODS = Service(dict, write_and_read)
NO_DIGEST = Service(type("Plain", (Register,), {"state_digest": None}), write_and_read)
UNKNOWN_MODEL = Service(Register, write_and_read, model="registr")
UNFIT_MODEL = Service(Register, write_and_read, model="queue")
BROKEN_INVARIANT = Service(Register, write_and_read, invariants=[lambda machine: machine.valeu])
WITHOUT_ALL = Service(Register, write_and_read, invariants=[lambda machine: (value < 0 for value in [machine.value])])
WITH_MESSAGE = Service(Register, write_and_read, invariants=[lambda machine: (machine.value < 0, "too large")])
PYTEST_FAILS = Service(Register, write_and_read, invariants=[lambda _: pytest.fail("wrong")])
ASSERTS_COROUTINE = Service(Register, asserts_coroutine)
KEEPS_COROUTINE = Service(Register, keeps_coroutine)
ASYNCIO = Service(Register, sleeps_in_asyncio)


@pytest.fixture(autouse=True)
def _restore_import_path(monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parent)


def plan_for(name, **fields):
    plan = Plan(seed=1, duration_s=0.1, voters=1, rate_per_client=50.0, service=f"{__file__}:{name}")
    return replace(plan, **fields)


def campaign_of(plan, folder):
    campaign = Campaign(range(1, 2), plan=plan, service=plan.service)
    return run_campaign(campaign, lambda plans: ((each, run_plan(each)) for each in plans), new_folder(folder, "x", 1))


def test_model_accepts_correct_service_and_rejects_wrong_one():
    assert run_plan(plan_for("CORRECT", hash_seed=1)).failure is None
    assert run_plan(plan_for("WRONG")).failure.property == "linearizability"


def test_invariant_that_fails_through_pytest_is_a_violation():
    assert run_plan(plan_for("PYTEST_FAILS")).failure.property == "invariant"


def test_order_of_set_is_found_although_nodes_share_a_hash_seed():
    failure = run_plan(plan_for("HASHED", hash_seed=4711)).failure
    assert failure.property == "not-deterministic"
    assert "in a process with PYTHONHASHSEED=4711 it returns" in failure.detail


def test_loss_that_each_next_command_hides_is_blamed_on_the_service_when_a_node_restores():
    plan = plan_for("FORGETFUL", duration_s=2.0, options={"snapshot_entries": 4}, faults=(Fault("kill", 1.0, 0.2, 1),))
    failure = run_plan(plan).failure
    assert failure.property == "incomplete-snapshot"
    assert "after restore(), node 1 has another state_digest()" in failure.detail


def test_node_that_applies_a_retry_again_fails_without_a_model(monkeypatch):
    monkeypatch.setattr(StoredResponses, "answer", lambda *_: None)
    assert run_plan(plan_for("HASHED", duration_s=5.0)).failure.property == "exactly-once"


def test_node_that_reads_its_local_state_fails_without_a_model(monkeypatch):
    query = EmbeddedMember.query
    monkeypatch.setattr(EmbeddedMember, "query", lambda self, asked, _, limit_s: query(self, asked, "stale", limit_s))
    plan = plan_for("HASHED", voters=3, duration_s=4.0, attempt_timeout_s=0.1, faults=(Fault("isolate", 0, 4, 2),))
    assert run_plan(plan).failure.property == "stale-read"


@pytest.mark.parametrize("name", ["false-not-done", "wrong-result"])
def test_node_that_misreports_a_command_fails_without_a_model(monkeypatch, name):
    execute = EmbeddedMember.execute

    async def misreport(*arguments):
        response = await execute(*arguments)
        if name == "false-not-done":
            raise NotDone("overloaded", "try again")
        return replace(response, value=b"\x07")

    monkeypatch.setattr(EmbeddedMember, "execute", misreport)
    failure = run_plan(plan_for("HASHED")).failure
    assert failure.property == name
    assert failure.evidence[-1].end_s == failure.time_s


def test_damaged_replica_that_is_not_rebuilt_fails(monkeypatch):
    plan = plan_for("", service="built-in", voters=3)
    assert run_plan(plan).coverage[REBUILT] == 1
    monkeypatch.setattr(Tally, "result", lambda *_: "unconfirmed")
    assert run_plan(plan).failure.property == "unnoticed-damage"


def test_run_whose_commands_are_all_refused_is_unknown(tmp_path):
    summary = campaign_of(plan_for("REFUSING"), tmp_path)
    assert summary.verdict == "unknown"
    assert "a command succeeded" in summary.reason


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("MISSPELLED", "the operations raise AttributeError at test_simulation.py:"),
        ("NO_METHODS", "dict needs a synchronous method apply()"),
        ("NO_DIGEST", "Plain needs a synchronous method state_digest()"),
        ("UNKNOWN_MODEL", "unknown model 'registr'"),
        ("UNFIT_MODEL", "the model fails"),
        ("BROKEN_INVARIANT", "no attribute 'valeu'"),
        ("WITHOUT_ALL", "returns <generator"),
        ("WITH_MESSAGE", "returns (False, 'too large'), but must"),
        ("ASSERTS_COROUTINE", "an `await` is missing at test_simulation.py:"),
        ("KEEPS_COROUTINE", "an `await` is missing"),
        ("ASYNCIO", "wait with client.sleep"),
        ("ABSENT", "NAME is one of CORRECT, WRONG"),
    ],
)
def test_mistake_in_description_is_a_usage_error(tmp_path, name, message):
    with pytest.raises(ServiceUnusable, match=re.escape(message)):
        campaign_of(plan_for(name), tmp_path)


def test_plan_with_a_fault_of_the_chat_is_rejected():
    with pytest.raises(ValueError, match="a service has no fault kind 'lost-database'"):
        check_plan(plan_for("CORRECT", faults=(Fault("lost-database", 0),)))


def test_service_that_a_test_creates_fails_with_its_diagnosis_and_a_saved_plan(tmp_path):
    with pytest.raises(AssertionError, match=r"(?s)incomplete-snapshot.*self\.value"):
        assert_valid_in_simulation(Service(RestoresNothing, write_and_read), seeds=1, shrink=False, out=tmp_path)
    assert "self.value" in (tmp_path / "latest" / "report.html").read_text()
    finder = CodeFinder(tmp_path / "latest", out=tmp_path)
    assert Path(load_campaign(tmp_path / "latest", finder).service).is_file()


def test_service_with_a_local_function_is_rejected_with_advice(tmp_path):
    with pytest.raises(ValueError, match="at the top level of a module"):
        assert_valid_in_simulation(Service(Register, write_and_read, invariants=[lambda _: True]), out=tmp_path)
