"""An exception is blamed on the nodes only if their code has raised it."""

import json
import socket
from functools import partial

import pytest
from msgspec.structs import replace

from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.simulation.campaign.campaign import Campaign, run_campaign
from telegraft.harness.simulation.campaign.processes import Sandbox, run_plans
from telegraft.harness.simulation.chat.clients import Clients
from telegraft.harness.simulation.checks.node_logs import NodeLogs
from telegraft.harness.simulation.checks.raft import RaftInvariants
from telegraft.harness.simulation.cluster.blame import is_simulator_error
from telegraft.harness.simulation.cluster.internal_events import UnloggedSteps
from telegraft.harness.simulation.cluster.machines import Machine
from telegraft.harness.simulation.cluster.outcome import CHECK_FAILED
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.runtime.socket_options import SocketOptions, UnsupportedOption
from telegraft.harness.simulation.service.loading import BUILT_IN
from telegraft.impl.node.requests.writes import Writes

pytestmark = pytest.mark.long

PLAN = Plan(seed=1, duration_s=0.2, voters=1, clients=1, faults=(Fault("failed-write", 0.0, 0.2),))

PLACES = {
    "observer of a step": (UnloggedSteps, "_on_write"),
    "observer of the log": (NodeLogs, "_is_unexpected"),
    "check at rest": (RaftInvariants, "check_final_states"),
    "check after the run": (Clients, "check_history"),
    "simulated machine": (Machine, "_disk_latency_s"),
    "callback of the clock": (Supervisor, "start"),
}


def run_with_broken(owner, name, plan, **keywords):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, None)  # its caller raises TypeError
        return run_plan(plan, **keywords)


def run_with_broken_check(plan, scratch):
    return run_with_broken(*PLACES["observer of a step"], plan, scratch=scratch)


@pytest.mark.parametrize("place", PLACES)
def test_error_in_the_simulator_fails_the_check_and_leaves_its_traceback(place):
    failure = run_with_broken(*PLACES[place], PLAN).failure
    assert failure.property == CHECK_FAILED
    assert "TypeError" in failure.traceback


@pytest.mark.parametrize("call", [partial(json.loads, ""), partial(open, "missing/file")])
def test_error_of_a_library_in_a_check_fails_the_check(call, monkeypatch):
    monkeypatch.setattr(RaftInvariants, "check_final_states", staticmethod(call))
    assert run_plan(PLAN).failure.property == CHECK_FAILED


def test_socket_option_that_is_not_simulated_is_no_fault_of_the_node():
    with pytest.raises(UnsupportedOption) as raised:
        SocketOptions().set(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    assert is_simulator_error(raised.value)


def test_campaign_with_a_failed_check_is_unknown_and_says_so(tmp_path):
    runner = partial(run_plans, jobs=1, sandbox=Sandbox(run=run_with_broken_check))
    summary = run_campaign(Campaign(range(1, 2), plan=PLAN), runner, new_folder(tmp_path, "replay", 1))
    assert (summary.verdict, summary.failures) == ("unknown", [])
    assert "a check failed with TypeError at internal_events.py" in summary.reason
    assert "_on_write" in summary.without_result[0].traceback


@pytest.mark.parametrize("service", ["", BUILT_IN])
def test_broken_invariant_stops_the_node_even_if_the_plan_does_not_ask_for_checks(service, monkeypatch):
    def broken(self):
        raise AssertionError("a write is in one place")

    monkeypatch.setattr(Writes, "check_invariants", broken)
    failure = run_plan(replace(PLAN, service=service)).failure
    assert failure.property == "assertion"
    assert "a write is in one place" in failure.detail
