"""The checks of the HTTP layer and of the dispatcher, each against an injected bug."""

import inspect
import textwrap
from functools import partial

import pytest
from msgspec.structs import replace

from telegraft.harness.simulation.chat.workloads.api import pressure, routes, streams
from telegraft.harness.simulation.chat.workloads.api.caller import run_actions
from telegraft.harness.simulation.chat.workloads.catalog import WORKLOADS
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.api import error_mapping
from telegraft.impl.api.auth.sessions import Authenticator, SessionService
from telegraft.impl.api.endpoints.accounts import AccountEndpoints
from telegraft.impl.api.endpoints.chats import ChatEndpoints
from telegraft.impl.api.endpoints.exports import ExportEndpoints
from telegraft.impl.api.quotas import Quota, Turn
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.presence import Presence
from telegraft.impl.chat.subscriptions.subscriber import Subscriber

pytestmark = pytest.mark.long

ONE_NODE = Plan(seed=1, duration_s=0.1, voters=1, clients=1, options={"tick_ms": 250, "election_ticks": 7})
SMALL_QUOTAS = replace(
    ONE_NODE,
    options=ONE_NODE.options | {"user_writes_per_s": 20},
    limits={"max_cost_in_flight": 6, "max_entry_cost": 3, "read_cost_per_s": 600, "token_cache_ttl_s": 0.3},
)


@pytest.fixture
def inject(monkeypatch):
    def rewrite(function, correct, wrong):
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(correct) == 1
        namespace = dict(function.__globals__)
        exec(source.replace(correct, wrong), namespace)
        monkeypatch.setattr(function, "__code__", namespace[function.__name__].__code__)

    return rewrite


@pytest.fixture
def run_action(monkeypatch):
    def run(action):
        monkeypatch.setitem(WORKLOADS, "test", partial(run_actions, "test", [action]))
        plan = SMALL_QUOTAS if action.__module__ == pressure.__name__ else ONE_NODE
        return run_plan(replace(plan, workloads={"test": 2}, limits=plan.limits | {"session_recheck_s": 1.5}))

    return run


# The violated property and the bug: the action that finds it, the function, and its correct and its wrong text.
HTTP_BUGS = {
    "assertion: lost wake-up": (pressure.write_too_much, Quota.leave, ".wake(True)", ""),
    "http-refusal: no wait": (pressure.write_too_much, Turn.enter, "self._quotas.wait_s", "0.01"),
    "http-refusal: other reason": (pressure.fail_at_each_step, error_mapping.problem_of, ": error.reason}", ": 'a'}"),
    "service-call: stale token": (routes.use_tokens, SessionService.execute, '== "stale"', "is None"),
    "service-call: open at first": (routes.read_lists, ChatEndpoints.create_chat, "private=body.private", ""),
    "service-call: private twice": (routes.read_lists, ChatEndpoints.create_chat, "as_of == 1", "True"),
    "service-call: cursor": (routes.change_chat, AccountEndpoints.forget_own_messages, "actor, 0", "actor, 1"),
    "service-call: no bot": (pressure.alert_through_webhook, Authenticator._authenticate, '== "webhook"', "is None"),
    "token-cache: no expiry": (pressure.read_too_much, Authenticator.cached, "current_time()", "0"),
    "export: no retry": (pressure.interrupt_exports, ExportEndpoints._page, "PAGE_RETRIES", "0"),
}


@pytest.mark.parametrize("name", HTTP_BUGS)
def test_a_bug_of_the_http_layer_violates_its_property(name, inject, run_action):
    action, *bug = HTTP_BUGS[name]
    inject(*bug)
    assert run_action(action).failure.property == name.partition(":")[0]


def test_a_request_in_a_counterexample_shows_the_detail_of_its_response(inject, run_action):
    action, *bug = HTTP_BUGS["http-refusal: other reason"]
    inject(*bug)
    assert "The simulation refuses this call." in run_action(action).failure.evidence[-1].text


STREAMS = replace(ONE_NODE, workloads={"streams": 300})

SUBSCRIPTION_BUGS = {
    "assertion: follows no chat": (Dispatcher._leave, "if subscriber.only_chat:", "if False:"),
    "assertion: stays in the index": (Dispatcher._forget, "if subscriber.chats:", "if False:"),
    "wrong-delivery: overtaken": (Dispatcher.follow, "missed.index < self._dispatched_index", "False"),
    "late-delivery: partial read": (Subscriber.read_all_now, "_pop(count)", "_pop(1)"),
    "late-delivery: invitations": (Dispatcher._dispatch_change, "change.invited", "()"),
}


@pytest.mark.parametrize("name", SUBSCRIPTION_BUGS)
def test_a_bug_of_the_dispatcher_violates_its_property(name, inject):
    inject(*SUBSCRIPTION_BUGS[name])
    assert run_plan(STREAMS).failure.property == name.partition(":")[0]


def test_subscribers_that_miss_the_contents_of_a_snapshot_are_found(inject):
    inject(ChatNode._on_restored, "resync", "applied")
    plan = replace(ONE_NODE, voters=3, options={"tick_ms": 50, "keep_entries": 0}, workloads={"streams": 1})
    assert run_plan(plan).failure.property == "wrong-delivery"


def test_a_busy_stream_must_end_when_its_token_expires(inject, run_action):
    outcome = run_action(streams.outlive_token)
    assert outcome.failure is None
    assert outcome.coverage["subscription ended: session-ended"]

    inject(Dispatcher.keep_alive, "subscriber.session_id and", "subscriber.needs_keep_alive and")
    assert "after its session has expired" in run_action(streams.outlive_token).failure.detail


def test_typing_that_never_expires_is_found(inject):
    inject(Presence.set_typing, "TYPING_S", "60")
    plan = replace(ONE_NODE, duration_s=13.0, rate_per_client=0.5, workloads={"presence": 13})
    assert run_plan(plan).failure.property == "wrong-presence"
