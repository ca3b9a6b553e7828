"""Concurrent sends share requests, and each keeps its own outcome, retries, timeout and cancellation."""

import json

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.chat.commands import Posted, Send
from telegraft.impl.client.attempts import coalescing
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.tests import scripted
from telegraft.impl.client.tests.batch_outcomes import DONE, MAYBE, NOT_YET, POSTED, REJECTED, outcomes
from telegraft.impl.client.tests.clients import ENDED, INVALID, client, connected
from telegraft.impl.client.tests.scripted import LOST, REFUSED, not_done, posted, silent
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES


def texts(seen):
    body = json.loads(seen.body)
    return [message["text"] for message in body.get("messages", [body])]


def by_text(**bodies):
    """Return a step that answers each message of a batch, or a single one, according to its text."""

    def step(request):
        body = json.loads(request.content)
        if "messages" in body:
            return outcomes(*(bodies[message["text"]] for message in body["messages"]))(request)
        return scripted.answers(bodies[body["text"]]["status"], bodies[body["text"]])(request)

    return step


async def at_once(caller, texts):
    """Send concurrently, and return what each call returned or raised."""
    results = {}

    async def send(number, text):
        try:
            results[number] = await caller.send(9, text, txn_id=f'"{number}/')
        except Exception as error:
            results[number] = error

    async with trio.open_nursery() as nursery:
        for number, text in enumerate(texts):
            nursery.start_soon(send, number, text)
    return [results[number] for number in range(len(texts))]


async def test_a_lone_send_is_an_ordinary_request_without_delay(autojump_clock):
    caller, network = client(posted())
    for text in "ab":
        await caller.send(9, text)
    assert [(seen.method, seen.at_s) for seen in network.seen] == [("PUT", 0), ("PUT", 0)]


async def test_each_send_has_its_own_outcome_and_retries(autojump_clock):
    caller, network = client(by_text(a=DONE, b=REJECTED, c=NOT_YET, d=MAYBE), timeout_s=1.0)
    results = await at_once(caller, "abcd")
    assert [type(one) for one in results] == [Posted, RequestRejected, NotDone, OutcomeUnknown]
    assert sorted(texts(network.seen[0])) == [*"abcd"]
    assert {text for seen in network.seen[1:] for text in texts(seen)} == {"c", "d"}
    statistics = caller.statistics()
    assert (statistics.open, statistics.answered, statistics.not_done, statistics.unknown) == (0, 2, 1, 1)


@pytest.mark.parametrize(("first", "kind"), [(LOST, OutcomeUnknown), (REFUSED, NotDone), (not_done(), NotDone)])
async def test_a_failed_request_counts_for_every_send_in_it(first, kind, autojump_clock):
    caller, _ = client(first, not_done(), timeout_s=1.0)
    assert [type(one) for one in await at_once(caller, "abc")] == [kind] * 3


RATE_LIMITED = scripted.problem(429, "too-many-writes")


def with_retry_after(request):
    response = RATE_LIMITED(request)
    response.headers["Retry-After"] = "5"
    return response


@pytest.mark.parametrize("refusal", [INVALID, ENDED, with_retry_after, scripted.problem(404, "not-found")])
async def test_the_sends_of_a_refused_batch_are_made_singly(refusal, autojump_clock):
    """Release 0.1.0 has no batches, and responds with 404."""
    caller, network = client(refusal, posted())
    assert await at_once(caller, "abc") == [POSTED] * 3
    assert [(seen.method, seen.at_s) for seen in network.seen] == [("POST", 0), *[("PUT", 0)] * 3]


async def test_an_invalid_message_fails_alone():
    service = FakeService(lambda command: POSTED)
    async with connected(service) as caller:
        results = await at_once(caller, ["a", "", "x" * 200_000, "\ud800", "b"])
    assert [type(one) for one in results] == [Posted, RequestInvalid, RequestInvalid, RequestInvalid, Posted]
    assert sorted(send.text for send in service.commands) == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize(("text", "count", "requests"), [("a", BATCH_MAX_MESSAGES + 2, 2), ("\xe9" * 4000, 11, 3)])
async def test_batches_stay_within_the_limits(text, count, requests, autojump_clock):
    caller, network = client(by_text(**{text: DONE}))
    assert await at_once(caller, [text] * count) == [POSTED] * count
    assert len(network.seen) == requests


async def test_users_and_sessions_do_not_share_requests(autojump_clock):
    caller, network = client(posted())
    async with trio.open_nursery() as nursery:
        for one in (caller, caller.as_user(8), caller.in_session("t1", 7), caller.in_session("t2", 7)):
            nursery.start_soon(one.send, 9, "a")
    assert [seen.method for seen in network.seen] == ["PUT"] * 4


async def started(nursery, caller, text):
    """Start a send, and return its cancel scope once it waits."""
    scope = trio.CancelScope()

    async def send():
        with scope:
            await caller.send(9, text)

    nursery.start_soon(send)
    await wait_all_tasks_blocked()
    return scope


@pytest.mark.parametrize("cancelled", "bc")
async def test_a_send_that_is_cancelled_while_it_waits_is_never_sent(cancelled, autojump_clock):
    caller, network = client(silent(), by_text(b=DONE, c=DONE, d=DONE))
    async with trio.open_nursery() as nursery:
        scopes = {text: await started(nursery, caller, text) for text in "abcd"}
        scopes[cancelled].cancel()
        await trio.sleep(2 * coalescing.MAX_WAIT_S)  # a stuck request holds up no other for longer
        assert caller.statistics().answered == 2
        scopes["a"].cancel()
    assert sorted(text for seen in network.seen for text in texts(seen)) == sorted({*"abcd"} - {cancelled})


@pytest.mark.parametrize(("then", "kind"), [(posted(), Posted), (not_done(), OutcomeUnknown)])
async def test_cancelling_the_send_that_makes_the_request_leaves_the_others_to_retry(then, kind, autojump_clock):
    caller, network = client(silent(), silent(), then)
    async with trio.open_nursery() as nursery:
        first, carrier = [await started(nursery, caller, text) for text in "ab"]

        @nursery.start_soon
        async def cancel():
            await trio.sleep(0.5)
            first.cancel()
            carrier.cancel()

        assert [type(one) for one in await at_once(caller, "c")] == [kind]
        nursery.cancel_scope.cancel()
    assert [texts(seen) for seen in network.seen[:3]] == [["a"], ["b", "c"], ["c"]]


async def test_a_send_ends_at_its_own_deadline(autojump_clock):
    caller, network = client(silent())
    async with trio.open_nursery() as nursery:
        for text in "ab":
            await started(nursery, caller, text)
        with pytest.raises(OutcomeUnknown):
            await caller.execute(Send(7, 9, "t", "c"), timeout_s=0.5)
        assert (trio.current_time(), texts(network.seen[1])) == (pytest.approx(0.5), ["b", "c"])
        nursery.cancel_scope.cancel()
