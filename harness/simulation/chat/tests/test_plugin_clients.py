"""A user's state machine in a simulation: a correct one passes, and a wrong one fails with the right property."""

import os

import pytest
from msgspec.structs import replace

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.chat.plugin_clients import COVERAGE, program_problem
from telegraft.harness.simulation.chat.simulation import ChatSimulation
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.runtime.processes.supervisor import children_of

pytestmark = pytest.mark.long

PLAN = Plan(seed=1, duration_s=2.0, rate_per_client=20.0, state_machine=str(KV))

RANDOM = "__import__('os').urandom(8).hex()"
PUT = "            state[key] = value\n            return True\n"


@pytest.fixture(autouse=True)
def _no_child_outlives_a_test():
    before = set(children_of(os.getpid()))
    yield
    assert set(children_of(os.getpid())) <= before


def changed(folder, right, wrong):
    assert right in KV.read_text()
    (folder / "kv.py").write_text(KV.read_text().replace(right, wrong, 1))
    return folder / "kv.py"


def test_the_example_passes_under_faults_through_all_routes_and_repeats(tmp_path):
    faults = (Fault("kill", 0.5, 0.2, load=5), Fault("power-loss", 1.5, 1.0), Fault("isolate", 3.0, 1.0))
    options = {"snapshot_entries": 12, "keep_entries": 0}
    plan = replace(PLAN, duration_s=5.1, rate_per_client=8.0, faults=faults, options=options)
    plan = replace(plan, audit_rate=1.0, subscribers=(Behavior(node=1),))  # like the load, these apply only to the chat
    simulation, sent = ChatSimulation(plan, tmp_path), bytearray()
    simulation.cluster.network.on_send.append(lambda _, data: sent.extend(data))
    simulation.run(tmp_path)
    assert simulation.journal.failure is None
    assert all(simulation.journal.coverage[event] for event in COVERAGE)
    assert all(b" /v1/state-machine/" + route in sent for route in (b"commands", b"queries", b"digests"))
    assert run_plan(plan).digest == simulation.journal.digest.hexdigest()


@pytest.mark.parametrize(
    ("right", "wrong", "voters", "name"),
    [
        (PUT, f"            state['noise'] = {RANDOM}\n{PUT}", 3, "not-deterministic"),
        (PUT, PUT.replace("True", RANDOM), 3, "not-deterministic"),
        ("if state.get(key) != expected:", "if False:", 1, "linearizability"),
    ],
    ids=["random row", "random reply", "compare-and-set that does not compare"],
)
def test_a_wrong_program_fails(right, wrong, voters, name, tmp_path):
    program = changed(tmp_path, right, wrong)
    assert program_problem(program) == ""
    failure = run_plan(replace(PLAN, voters=voters, clients=4, state_machine=str(program))).failure
    assert failure.property == name
    assert any(" cas " in event.text for event in failure.evidence) == (name == "linearizability")


def test_read_of_an_unwritten_value_is_shown_with_the_last_write(tmp_path):
    program = changed(tmp_path, "return state.get(key)\n", "return state.get(key) and 'other'\n")
    failure = run_plan(replace(PLAN, voters=1, clients=1, state_machine=str(program))).failure
    write, read = (event.text.split() for event in failure.evidence)
    assert (write[-1], read[1]) == ("true", "get")
    assert failure.detail.endswith(f"last completed write before that is operation {write[0].removeprefix('#')}")


@sampled("put that keeps")
@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("if state.get(key) != expected:", "if False:"),
        (PUT, PUT.replace("state[key] = value", "state[key] = state.get(key) or value")),
        (f"return False\n{PUT}", "return False\n            return True\n"),
    ],
    ids=["compare that always matches", "put that keeps an existing value", "compare that does not write"],
)
def test_drawn_plans_find_a_wrong_program_within_three_seeds(right, wrong, tmp_path):
    program = str(changed(tmp_path, right, wrong))
    failures = (run_plan(draw_plan(seed, state_machine=program)).failure for seed in (1, 2, 3))
    assert next((failure.property for failure in failures if failure), None) == "linearizability"


def test_a_program_that_cannot_be_simulated_is_named(tmp_path):
    assert "none cannot be simulated: its process cannot be run: No such file" in program_problem(tmp_path / "none")
    assert "its process exited with status 3" in program_problem(changed(tmp_path, "run(apply, query)", "exit(3)"))
    assert 'refuses {"get":"k"}' in program_problem(changed(tmp_path, '{"get":', '{"read":'))


def test_first_seed_aims_faults_at_the_moments_that_general_plans_seldom_reach():
    outcome = run_plan(draw_plan(1, state_machine=str(KV)))
    assert outcome.failure is None
    for moment in ("transfer", "vote", "forward", "backlog", "snapshot-write", "snapshot-install"):
        assert outcome.coverage[f"aimed: {moment}"]
