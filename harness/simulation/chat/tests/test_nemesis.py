"""Tests that faults take effect, and that each check of exits, operators and liveness fails on an injected bug."""

import json
from contextlib import suppress

import pytest
import trio

from telegraft.harness.simulation.chat.checks.calm import CalmChecks
from telegraft.harness.simulation.chat.dense_actions import ALL_ACTIONS
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.checks import recovery
from telegraft.harness.simulation.cluster.machines import MAX_MACHINES
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.simulation.themes.general import draw_mixed
from telegraft.impl.chat.store.snapshots import StateSnapshot
from telegraft.impl.node.backups.online_backup import OnlineBackups
from telegraft.impl.node.disk.group_commit import LogWriter
from telegraft.impl.node.membership import changes
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone
from telegraft.impl.raft import Core
from telegraft.impl.storage.errors import StorageFailed
from telegraft.model_checks.mutants import Bug, injected, wrap

SLOW_TICKS = {"tick_ms": 50, "heartbeat_ticks": 2, "election_ticks": 7}


def plan_of(*faults, **fields):
    defaults = {"seed": 1, "duration_s": 1.0, "clients": 1, "rate_per_client": 8.0, "options": SLOW_TICKS}
    return Plan(faults=faults, **defaults | fields)


async def _crash(original, self, timeout_s):
    raise RuntimeError("injected")


async def _hang(original, self, timeout_s):
    await trio.sleep_forever()


async def _do_nothing(original, *arguments, **options):
    return 0


async def _refuse(original, *arguments, **options):
    raise NotDone("transfer-failed", "injected")


async def _refuse_afterwards(original, *arguments, **options):
    await original(*arguments, **options)
    raise NotDone("bad-change", "injected")


def _ignore_failure(original, *arguments):
    with suppress(StorageFailed):
        return original(*arguments)
    return 0.0, 0


def _stand_only_once(original, core):
    if core.term == 0:
        original(core)


def _lose_messages(original, snapshot, table):
    return iter(()) if table.name == "messages" else original(snapshot, table)


TERMINATE, TRANSFER, DEMOTE = Fault("terminate", 0.1), Fault("transfer", 0.1), Fault("change-role", 0.1, node=2)
FRESH_BACKUPS = Fault("backup", 0.0, node=1, seed=1), Fault("backup", 0.9, node=1, seed=3)

CASES = {
    "error at shutdown": (wrap(Node, "hand_over", _crash), plan_of(TERMINATE, voters=1), "unexpected-exit", "injected"),
    "endless shutdown": (wrap(Node, "hand_over", _hang), plan_of(TERMINATE, voters=1), "slow-shutdown", "SIGTERM"),
    "ignored sync error": (
        wrap(LogWriter, "_write", _ignore_failure),
        plan_of(Fault("failed-sync", 0.0, seed=1), voters=1),
        "survived-disk-error",
        "failed sync",
    ),
    "change not made": (wrap(Node, "reconfigure", _do_nothing), plan_of(DEMOTE), "operator-response", "not committed"),
    "refused change": (wrap(Node, "reconfigure", _refuse_afterwards), plan_of(DEMOTE), "operator-response", "refused"),
    "transfer not made": (wrap(Node, "transfer", _do_nothing), plan_of(TRANSFER), "operator-response", "new term"),
    "no quorum check": (
        wrap(changes, "check_quorum", _do_nothing),
        plan_of(Fault("mistakes", 0.1), mode="calm", duration_s=0.2),
        "missing-refusal",
        "no running quorum",
    ),
    "wrong role": (
        wrap(changes, "role_in", lambda *_: "leaving"),
        plan_of(Fault("inspect", 0.1), voters=1),
        "operator-response",
        "never true",
    ),
    "old backup": (
        wrap(OnlineBackups, "verified", lambda original, self, fresh: original(self, fresh=False)),
        plan_of(*FRESH_BACKUPS, voters=1),
        "operator-response",
        "outside of",
    ),
    "incomplete backup": (
        wrap(StateSnapshot, "_row_blocks", _lose_messages),
        plan_of(*FRESH_BACKUPS, voters=1),
        "operator-response",
        "differs",
    ),
    "no second election": (
        wrap(Core, "_become_pre_candidate", _stand_only_once),
        plan_of(Fault("kill", 0.9), voters=1),
        "liveness",
        "no leader",
    ),
    "no election by the majority": (
        wrap(Core, "_become_pre_candidate", _stand_only_once),
        plan_of(Fault("kill", 0.9), mode="majority"),
        "majority-liveness",
        "serves no write",
    ),
    "no handover": (
        wrap(Node, "hand_over", _do_nothing),
        plan_of(Fault("restart", 0.1), mode="calm"),
        "needless-election",
        "no operation asked for",
    ),
    "failed transfer": (
        wrap(Node, "transfer", _refuse),
        plan_of(TRANSFER, mode="calm"),
        "calm-request-failed",
        "njected",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("case", CASES)
def test_a_check_fails_on_its_bug(case, monkeypatch):
    monkeypatch.setattr(recovery, "TRIAL_RATE", 0)  # a trial recovery would report some of these bugs first
    replacement, plan, name, words = CASES[case]
    with injected(Bug(case, case, (replacement,))):
        failure = run_plan(plan).failure
    assert failure is not None
    assert (failure.property, words in failure.detail) == (name, True), failure


@pytest.mark.parametrize("outcome", ["fail", "info"])
def test_a_calm_run_fails_if_a_client_operation_does(outcome, tmp_path):
    clock = VirtualClock()
    journal = Journal(clock)
    checks = CalmChecks(ChatCluster(clock, tmp_path, 1), journal)
    checks.check_history(b'{"type":"ok","f":"send","value":{}}\n', ())
    assert journal.failure is None
    checks.check_history(
        b'{"type":"%b","f":"send","value":{"error":"timeout","detail":"late"}}\n' % outcome.encode(), ()
    )
    assert journal.failure.property == "calm-request-failed"


@pytest.mark.parametrize(("outcome", "error"), [("info", "unknown"), ("fail", "session-ended")])
def test_calm_run_allows_an_unanswered_or_rejected_send_only_if_its_session_has_ended(tmp_path, outcome, error):
    value = {"error": error, "detail": "closed", "request": {"txn_id": "a"}}
    history = json.dumps({"type": outcome, "f": "send", "value": value}).encode()
    clock = VirtualClock()
    journal = Journal(clock)
    checks = CalmChecks(ChatCluster(clock, tmp_path, 1), journal)

    checks.check_history(history, revoked_transactions={"a"})
    assert journal.failure is None
    checks.check_history(history, revoked_transactions={"b"})
    assert journal.failure.property == "calm-request-failed"


@pytest.mark.long
def test_a_crash_in_recovery_is_not_counted_before_the_node_recovers():
    outcome = run_plan(plan_of(Fault("crash-in-recovery", 0.0, 60.0, 1)))
    assert outcome.failure is None
    assert outcome.faults == {"crash-in-write": 1}


@pytest.mark.long
def test_an_aimed_fault_strikes_at_its_moment():
    outcome = run_plan(plan_of(Fault("power-loss", 0.0, 0.1, trigger="vote"), TRANSFER))
    assert outcome.failure is None
    struck, elected = [event for event in outcome.events if event.kind in ("fault", "leader")][1:3]
    assert struck.text.endswith(f"loses power as node {struck.nodes[0]} has just voted")
    assert 0 < elected.time_s - struck.time_s < 0.01


@pytest.mark.long
def test_plans_use_every_kind_moment_mode_and_cluster_size():
    plans = [draw_plan(seed) for seed in (*range(72), *range(100, 148))]  # later seeds have further kinds
    plans += [draw_mixed(seed, seed) for seed in range(200)]  # about 1 in 40 has six machines
    faults = [fault for plan in plans if not plan.service for fault in plan.faults]
    assert {fault.kind for fault in faults} == {*FAULT_KINDS, *ALL_ACTIONS}
    assert {fault.trigger for fault in faults} == {"", *MOMENTS}
    assert {plan.mode for plan in plans} == {"faults", "majority", "calm"}
    assert {plan.voters + plan.learners for plan in plans} == {*range(1, MAX_MACHINES + 1)}


@pytest.mark.long
def test_operator_actions_count_as_faults_only_if_they_send_a_signal():
    outcome = run_plan(plan_of(Fault("inspect", 0.0), Fault("restart", 0.1), voters=1))
    assert outcome.faults == {"terminate": 1}
    assert outcome.coverage["operator: inspect"] == outcome.coverage["operator: restart"] == 1
