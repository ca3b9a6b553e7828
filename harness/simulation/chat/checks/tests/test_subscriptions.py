"""The checks of subscriptions, on correct nodes and on nodes with an injected bug."""

import msgspec
import pytest
import trio

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.api import schemas
from telegraft.impl.chat.commands import ReadMessages, in_session
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.presence import Presence
from telegraft.impl.chat.subscriptions.subscriber import Ended, Subscriber
from telegraft.impl.node.service import NotDone
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.model_checks.mutants.node import SUBSCRIPTION_BUGS

pytestmark = pytest.mark.long

STREAM = Behavior(transport="events", connection_s=8.0)
PRESENCE = Behavior(transport="events", connection_s=8.0, presence=True)


def outcome_with(behaviors, replacements=(), **fields):
    plan = Plan(**{"seed": 1, "duration_s": 2.0, "voters": 1, "subscribers": tuple(behaviors)} | fields)
    with injected(Bug("test", "a bug of this test", tuple(replacements))):
        return run_plan(plan)


def nothing(*_):
    pass


async def with_other_texts(original, self, limit):
    events = await original(self, limit)
    for event in events:
        event.message = msgspec.structs.replace(event.message, text="other")
    return events


def with_a_future_position(original, items, position, has_more):
    return original(items, position + 2**40, has_more)


async def refusing(original, self, limit):
    raise Ended("session-ended")


def ending(reason):
    async def keep_alive(original, self, has_leader):
        while True:
            await trio.sleep(0.5)
            self.end_all(reason)

    return keep_alive


def showing_a_stranger(original, self, subscriber, chat_id):
    subscriber.presence_updates[chat_id] = ChatPresence(chat_id, (1, subscriber.user_id), ())


@pytest.mark.parametrize(
    ("behavior", "replacements", "name", "detail"),
    [
        (Behavior(transport="sync"), SUBSCRIPTION_BUGS["lost-at-reconnect"].replaces, "wrong-delivery", ""),
        (Behavior(transport="socket"), SUBSCRIPTION_BUGS["credits-ignored"].replaces, "wrong-delivery", "credits"),
        (STREAM, [wrap(Subscriber, "_catch_up", with_other_texts)], "wrong-delivery", "with the text 'other'"),
        (
            Behavior(transport="sync"),
            [wrap(schemas, "event_page", with_a_future_position)],
            "wrong-delivery",
            "is left",
        ),
        (STREAM, [wrap(Subscriber, "_catch_up", refusing)], "wrong-refusal", "session-ended"),
        (STREAM, [wrap(Dispatcher, "keep_alive", ending("no-leader"))], "wrong-refusal", "no-leader"),
        (STREAM, [wrap(Dispatcher, "keep_alive", ending("stopping"))], "wrong-refusal", "stopping"),
        (STREAM, [wrap(Dispatcher, "dispatch", lambda original, self: [*original(self)][:0])], "late-delivery", "has"),
        (STREAM, [wrap(Dispatcher, "remove", nothing)], "leaked-subscriber", "node 1"),
        (PRESENCE, [wrap(Presence, "on_follow", showing_a_stranger)], "wrong-presence", "contradicts the members"),
        (PRESENCE, [wrap(Presence, "set_typing", nothing)], "wrong-presence", "online and typing"),
    ],
    ids=[
        "lost",
        "credits",
        "text",
        "position",
        "refusal",
        "no leader",
        "stopping",
        "wakeup",
        "leak",
        "stranger",
        "typing",
    ],
)
def test_subscription_bug_violates_the_expected_property(behavior, replacements, name, detail):
    failure = outcome_with([behavior], replacements, rate_per_client=30.0).failure
    assert failure.property == name
    assert detail in failure.detail


def test_a_stream_that_outlives_its_session_is_found():
    behaviors = [Behavior(transport="events", token=True, connection_s=0.3)] * 3
    failure = outcome_with(behaviors, SUBSCRIPTION_BUGS["heard-after-log-out"].replaces).failure
    assert "session" in failure.detail
    assert "subscribes to /v1/events" in failure.evidence[0].text


def test_an_idle_stream_without_keep_alives_is_found():
    quiet = {"rate_per_client": 0.1, "limits": {"stream_keep_alive_s": 0.5}, "duration_s": 5.0}

    async def idle(*_):
        pass

    assert "keep-alive" in outcome_with([STREAM] * 3, [wrap(Dispatcher, "keep_alive", idle)], **quiet).failure.detail


def test_a_stream_that_stays_on_a_node_without_a_leader_is_found():
    cut = {"voters": 2, "faults": (Fault("isolate", 0.2, 4.0),), "limits": {"leaderless_s": 0.5}, "duration_s": 4.5}
    assert "no leader" in outcome_with([STREAM] * 3, [wrap(Dispatcher, "end_all", nothing)], **cut).failure.detail


def test_a_stream_may_end_without_a_leader_but_not_early():
    cut = {"voters": 2, "faults": (Fault("isolate", 0.2, 2.5),), "duration_s": 3.0}
    outcome = outcome_with([STREAM] * 3, limits={"leaderless_s": 0.5}, **cut)
    assert (outcome.failure, outcome.coverage["subscription ended: no-leader"] > 0) == (None, True)

    async def impatient(original, self, has_leader):
        await trio.sleep(2.0)
        while has_leader():
            await trio.sleep(0.05)
        self.end_all("no-leader")

    cut = {"voters": 2, "faults": (Fault("isolate", 2.0, 2.5),), "duration_s": 4.5}
    assert (
        outcome_with([STREAM] * 3, [wrap(Dispatcher, "keep_alive", impatient)], **cut).failure.property
        == "wrong-refusal"
    )


def test_a_calm_run_fails_if_a_stream_or_a_visitors_call_does():
    failure = outcome_with([STREAM], [wrap(Dispatcher, "keep_alive", ending("overloaded"))], mode="calm").failure
    assert (failure.property, "overloaded" in failure.detail) == ("calm-request-failed", True)

    def refusing_to_type(original, node, command, **options):
        if isinstance(in_session(command)[1], ReadMessages) and not in_session(command)[1].limit:
            raise NotDone("no-leader", "injected")
        return original(node, command, **options)

    bugs = [wrap(ChatNode, "execute", refusing_to_type)]
    failure = outcome_with([], bugs, mode="calm", voters=2, visits={"say_typing": 1}, visit_rate=10.0).failure
    assert (failure.property, "say_typing" in failure.detail) == ("calm-request-failed", True)
