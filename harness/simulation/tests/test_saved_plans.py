"""Every plan that once exposed a bug passes, and fails again when that bug is put back."""

import inspect
import textwrap
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.campaign.replay import load_plan
from telegraft.harness.simulation.chat import nemesis, probes
from telegraft.harness.simulation.chat.checks import calm, client_conclusions
from telegraft.harness.simulation.chat.checks.subscriptions import SubscriptionChecks
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.retired import RETIRED_WORKLOADS
from telegraft.impl.api import costs
from telegraft.impl.api.auth import sessions
from telegraft.impl.api.endpoints import subscriptions
from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.node import logins
from telegraft.impl.chat.node.tests import test_logins as successor
from telegraft.impl.client import retry_loop
from telegraft.impl.node.disk.fatal_errors import FatalErrors
from telegraft.impl.node.membership import address_book
from telegraft.impl.node.snapshots import taker
from telegraft.impl.transport import tcp

pytestmark = pytest.mark.long

PLANS = Path(__file__).with_name("plans")

# The name of a plan: the function that had the bug, its correct and its wrong text, and the property that then fails.
BUGS = {
    "checker_blamed_node_that_had_not_learned_of_its_addition": (
        SubscriptionChecks._check_end,
        "watch.was_joining",
        "False",
        "calm-request-failed",
    ),
    "checker_blamed_websocket_that_ended_with_its_session": (
        calm._ended_with_session,
        'record["type"] == "info"',
        "False",
        "calm-request-failed",
    ),
    "checker_confused_two_copies_of_a_message": (
        client_conclusions._conclusions,
        "send in answered",
        "False",
        "client-conclusion",
    ),
    "checker_demanded_exit_after_failed_read_for_verification": (
        Supervisor.expect_failed_read,
        " or process.warned_s >= failed_s",
        "",
        "survived-disk-error",
    ),
    "eraser_compacted_with_snapshot_ahead_of_state": (
        taker.Snapshotter.cover,
        "self.snapshots.newest_index <= reached",
        "self.snapshots.newest_index",
        "unexpected-exit",
    ),
    "joiner_led_without_address_of_stale_member": (
        address_book.AddressBook.ask,
        "self._requests.broadcast(",
        "(",
        "liveness",
    ),
    "node_survived_failed_write_of_backup": (
        FatalErrors.run,
        "raise self._failure",
        "pass",
        "survived-disk-error",
    ),
    "operator_reused_broken_connections": (
        nemesis.ChatNemesis._enroll_all,
        "await self._operator.responses.aclose()",
        "pass",
        "liveness",
    ),
    "overflowing_peer_queue_multiplied_appends": (
        tcp._Link.queue,
        " + OVERFLOW_REPORT_INTERVAL_S",
        "",
        "message-storm",
    ),
    "probe_rejected_legitimate_rate_limit": (probes._earlier_refusals, "statuses.add(429)", "pass", "invalid-request"),
    "read_reported_unknown_outcome_of_session_use": (
        sessions.Authenticator._authenticate,
        "suppress(NotDone, OutcomeUnknown)",
        "suppress()",
        "declared-response",
    ),
    "retry_without_transaction_id_rejected_by_own_effect": (
        replies.hides_outcome,
        "not has_txn_id",
        "False",
        "client-conclusion",
    ),
    "small_catch_up_steps_starved_subscriber": (costs.catch_up_cost, " * size", "", "liveness"),
    "subscriber_of_refused_websocket_leaked": (
        subscriptions._or_close,
        "subscriber.close()",
        "pass",
        "leaked-subscriber",
    ),
    "unanswered_batch_reported_as_not_done": (
        retry_loop.RetryingClient._send_batch_once,
        "not attempt.follows_unknown",
        "True",
        "client-conclusion",
    ),
}

RETIRED_PLAN = "restarted_node_trusted_user_ids_again"
"""It names a retired workload, so a test exposes its bug."""


def put_back(monkeypatch, function, correct, wrong):
    source, namespace = textwrap.dedent(inspect.getsource(function)), dict(function.__globals__)
    assert source.count(correct) == 1
    exec(source.replace(correct, wrong), namespace)
    monkeypatch.setattr(function, "__code__", namespace[function.__name__].__code__)  # for every importer


def test_every_plan_has_its_bug():
    assert {file.stem for file in PLANS.glob("*.json")} == {*BUGS, RETIRED_PLAN}


@pytest.mark.parametrize("name", BUGS)
def test_a_saved_plan_passes(name):
    assert run_plan(load_plan(PLANS / f"{name}.json")).failure is None


@sampled("websocket_that_ended", "two_copies", "write_of_backup", "reported", "retry_without", "rate_limit")
@pytest.mark.parametrize("name", BUGS)
def test_a_saved_plan_still_exposes_its_bug(name, monkeypatch):
    """If this fails, a change has shifted the plan's timing: try other values of `timing_seed`."""
    function, correct, wrong, violated = BUGS[name]
    put_back(monkeypatch, function, correct, wrong)
    failure = run_plan(load_plan(PLANS / f"{name}.json")).failure
    assert (failure and failure.property) == violated


async def test_the_successor_of_a_retired_workload_exposes_the_bug_of_its_plan(tmp_path, virtual_clock, monkeypatch):
    (workload,) = load_plan(PLANS / f"{RETIRED_PLAN}.json").workloads
    assert workload in RETIRED_WORKLOADS

    correct = "isinstance(request, MAKE_LOGIN_MANDATORY)"
    put_back(monkeypatch, logins._may_require_login, correct, "False")
    test = successor.test_a_rolled_back_database_does_not_make_a_node_trust_user_ids_again
    with pytest.RaisesGroup(pytest.RaisesExc(AssertionError, match="trusts a user id")):
        await test(False, tmp_path, virtual_clock)
