"""The checks of the HTTP layer and of the dispatcher, each against an injected bug."""

import inspect
import textwrap
from functools import partial

import pytest
from msgspec.structs import replace

from harness.simulation.cluster.plan import Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.workloads import WORKLOADS
from harness.simulation.workloads.api import frames, logins, markdown, pressure, routes, streams, variants, webhooks
from harness.simulation.workloads.api.caller import event_of, run_actions
from impl.api import costs, cross_site, error_mapping
from impl.api.auth import password_strength
from impl.api.auth.sessions import Authenticator, SessionService
from impl.api.dispatcher import RequestDispatcher
from impl.api.endpoints.accounts import AccountEndpoints
from impl.api.endpoints.chats import ChatEndpoints
from impl.api.endpoints.exports import ExportEndpoints
from impl.api.quotas import Quota, Turn
from impl.api.rate_limiter import RateLimiter
from impl.api.slack import mrkdwn
from impl.api.websocket import WebSocket
from impl.chat import emphasis
from impl.chat.node.node import ChatNode
from impl.chat.subscriptions.dispatcher import Dispatcher
from impl.chat.subscriptions.presence import Presence
from impl.chat.subscriptions.subscriber import Subscriber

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
        exec("from __future__ import annotations\n" + source.replace(correct, wrong), namespace)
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
    "quota: lost wake-up": (pressure.write_too_much, Quota.leave, ".wake(True)", ""),
    "quota: no debt": (pressure.read_too_much, RateLimiter.take, "on_credit or ", ""),
    "http-refusal: early Retry-After": (pressure.write_too_much, RateLimiter.problem, "math.ceil", "math.floor"),
    "http-refusal: abandoned read": (pressure.read_too_much, Turn.enter, "self.has_ended()", "False"),
    "http-refusal: other reason": (pressure.fail_at_each_step, error_mapping.problem_of, ": error.reason}", ": 'a'}"),
    "request-cost: free mentions": (pressure.write_too_much, costs.text_cost, " + mentions // 2", ""),
    "service-call: stale token": (routes.use_tokens, SessionService.execute, '== "stale"', "is None"),
    "service-call: open at first": (routes.read_lists, ChatEndpoints.create_chat, "private=private", ""),
    "service-call: private twice": (routes.read_lists, ChatEndpoints.create_chat, "as_of == 1", "True"),
    "service-call: cursor": (routes.change_chat, AccountEndpoints.forget_own_messages, "actor, 0", "actor, 1"),
    "token-cache: no expiry": (pressure.read_too_much, Authenticator.cached, "current_time()", "0"),
    "login-throttle: no reset": (logins.guess_at_account, RateLimiter.reset, ".pop(", ".get("),
    "invalid-request: username in a reset": (
        logins.choose_passwords,
        AccountEndpoints.reset_password,
        "in users",
        "in ()",
    ),
    "invalid-request: long username": (
        logins.choose_passwords,
        password_strength.guessable_pieces,
        "- longest",
        "- 20",
    ),
    "invalid-request: DNS rebinding": (variants.call_from_browsers, cross_site._check_origin, "not is_safe", "False"),
    "equal-responses: header": (
        routes.vary_frequent_requests,
        RequestDispatcher.respond,
        "verdict.cors_lines",
        "b'a: b\\r\\n' * summary.has_request_id",
    ),
    "export: no retry": (pressure.interrupt_exports, ExportEndpoints._page, "= PAGE_RETRIES", "= 0"),
    "websocket: no pong": (frames.send_frames, WebSocket._take_frame, "Opcode.PING", "None"),
    "markdown: within a word": (markdown.parse_markdown, emphasis._opens, "starts_word and ", ""),
    "webhook: entities": (webhooks.post_to_webhooks, mrkdwn.from_mrkdwn, "decode_entities", ""),
}


@pytest.mark.parametrize("name", HTTP_BUGS)
def test_a_bug_of_the_http_layer_violates_its_property(name, inject, run_action):
    action, *bug = HTTP_BUGS[name]
    inject(*bug)
    assert run_action(action).failure.property == name.partition(":")[0]


def test_a_correct_node_drops_abandoned_reads_and_paces_the_others(run_action):
    outcome = run_action(pressure.read_too_much)
    assert outcome.failure is None
    assert outcome.coverage[event_of(pressure.read_too_much)]
    assert outcome.coverage["quota: read was paced"]


def test_a_request_in_a_counterexample_shows_the_detail_of_its_response(inject, run_action):
    action, *bug = HTTP_BUGS["http-refusal: other reason"]
    inject(*bug)
    assert "The simulation refuses this call." in run_action(action).failure.evidence[-1].text


STREAMS = replace(ONE_NODE, workloads={"streams": 300})

# A part of the failure's detail: the function, and its correct and its wrong text.
SUBSCRIPTION_BUGS = {
    "no longer in the one chat": (Dispatcher._leave, "if subscriber.only_chat:", "if False:"),
    "a subscriber of user": (Dispatcher.follow, "missed.index < self._dispatched_index", "False"),
    "has read everything": (Subscriber.read_all_now, "_pop(count)", "_pop(1)"),
    "as its followed chats": (Dispatcher._forget, "if subscriber.chats:", "if False:"),
    "its invitations have changed": (Dispatcher._dispatch_change, "change.invited", "()"),
}


@pytest.mark.parametrize("detail", SUBSCRIPTION_BUGS)
def test_a_bug_of_the_dispatcher_is_described(detail, inject):
    inject(*SUBSCRIPTION_BUGS[detail])
    assert detail in run_plan(STREAMS).failure.detail


def test_subscribers_that_miss_the_contents_of_a_snapshot_are_found(inject):
    inject(ChatNode._on_restored, "resync", "applied")
    plan = replace(ONE_NODE, voters=3, options={"tick_ms": 50, "keep_entries": 0}, workloads={"streams": 1})
    assert run_plan(plan).failure.property == "dispatcher"


def test_a_busy_stream_must_end_when_its_token_expires(inject, run_action):
    outcome = run_action(streams.outlive_token)
    assert outcome.failure is None
    assert outcome.coverage["dispatcher: session expired"]

    inject(Dispatcher.keep_alive, "subscriber.session_id and", "subscriber.needs_keep_alive and")
    assert "after its session has expired" in run_action(streams.outlive_token).failure.detail


def test_typing_that_never_expires_is_found(inject):
    inject(Presence.set_typing, "TYPING_S", "60")
    plan = replace(ONE_NODE, duration_s=13.0, rate_per_client=0.5, workloads={"presence": 13})
    assert run_plan(plan).failure.property == "wrong-presence"
