"""Batch sends: the outcome of each message, including after retries."""

import json

import pytest

from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.chat.commands import Posted, Rejected, Send
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected, Unsendable
from telegraft.impl.client.requests import requests_of_many
from telegraft.impl.client.tests.batch_outcomes import DONE, MAYBE, NOT_YET, POSTED, REJECTED, outcomes, problem
from telegraft.impl.client.tests.clients import ENDED, INVALID, A, B, C, client, connected
from telegraft.impl.client.tests.scripted import LOST, not_done
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES
from telegraft.impl.node.service import NotDone as ServiceNotDone
from telegraft.impl.node.service import OutcomeUnknown as ServiceOutcomeUnknown

LOGGED_OUT = problem(401, "unauthenticated", reason="session-ended", as_of=0)


def texts_of(seen):
    return [message["text"] for message in json.loads(seen.body)["messages"]]


async def kinds(caller, count, **how):
    sent = await caller.send_many([(9, f"m{n}") for n in range(count)], **how)
    return [type(one) for one in sent]


async def test_messages_that_were_not_done_are_sent_again_under_their_ids(autojump_clock):
    caller, network = client(outcomes(DONE, NOT_YET, REJECTED, MAYBE), LOST, outcomes(DONE, DONE))
    assert await kinds(caller, 4) == [Posted, Posted, RequestRejected, Posted]
    assert [texts_of(seen) for seen in network.seen] == [["m0", "m1", "m2", "m3"], ["m1", "m3"], ["m1", "m3"]]
    first, _, last = (json.loads(seen.body)["messages"] for seen in network.seen)
    assert [first[1], first[3]] == last


async def test_messages_that_one_node_cannot_do_are_sent_to_another(autojump_clock):
    caller, network = client(outcomes(NOT_YET), outcomes(MAYBE), outcomes(DONE))
    assert await kinds(caller, 1) == [Posted]
    assert [seen.node for seen in network.seen] == [A, B, C]


@pytest.mark.parametrize(
    ("steps", "ends"),
    [
        ([outcomes(MAYBE, NOT_YET)], [OutcomeUnknown, NotDone]),
        ([outcomes(MAYBE, NOT_YET), outcomes(NOT_YET, NOT_YET)], [OutcomeUnknown, NotDone]),
        ([outcomes(MAYBE, NOT_YET), not_done()], [OutcomeUnknown, NotDone]),
        ([outcomes(DONE, NOT_YET), LOST], [Posted, OutcomeUnknown]),
        ([outcomes(DONE, NOT_YET), INVALID], [Posted, RequestInvalid]),
        ([INVALID], [RequestInvalid, RequestInvalid]),
        ([outcomes(DONE)], [OutcomeUnknown, OutcomeUnknown]),  # one is missing
        ([ENDED], [RequestRejected, RequestRejected]),
        ([LOST, outcomes(DONE, NOT_YET), outcomes(NOT_YET)], [Posted, OutcomeUnknown]),
        ([LOST, outcomes(LOGGED_OUT, LOGGED_OUT)], [OutcomeUnknown, OutcomeUnknown]),
        ([LOST, ENDED], [OutcomeUnknown, OutcomeUnknown]),
        ([outcomes(MAYBE, NOT_YET), ENDED], [OutcomeUnknown, RequestRejected]),
    ],
)
async def test_unresolved_messages_get_errors_at_the_deadline(steps, ends, autojump_clock):
    caller, _ = client(*steps, timeout_s=3.0)
    assert await kinds(caller, 2) == ends


async def test_more_messages_than_one_request_may_have_take_several():
    service = FakeService(lambda command: POSTED)
    long = "\N{GRINNING FACE}" * 4000  # 48,000 bytes of JSON
    sends = [(n + 1, "a") for n in range(BATCH_MAX_MESSAGES + 1)] + [(n + 1, long) for n in range(6)]
    async with connected(service) as caller:
        assert await caller.send_many(sends, txn_ids=map(str, range(len(sends)))) == [POSTED] * len(sends)
        assert caller.statistics().attempts == 4
    assert BATCH_MAX_BYTES < 3 * 48_000
    wanted = [Send(7, chat, str(at), text) for at, (chat, text) in enumerate(sends)]
    assert sorted(service.commands, key=lambda send: int(send.txn_id)) == wanted


def test_no_request_has_a_larger_body_than_the_server_takes():
    long = [Send(7, 9, "t", "x" * 4000)] * 32

    def sizes(last):
        return [len(request.body) for _, request in requests_of_many([*long, Send(7, 9, "t", "x" * last)])]

    room = BATCH_MAX_BYTES - sizes(0)[0]
    found = [sizes(last) for last in range(room - 20, room + 20)]
    assert (len(found[0]), len(found[-1])) == (1, 2)
    assert max(map(max, found)) <= BATCH_MAX_BYTES


@pytest.mark.long
async def test_each_outcome_crosses_as_that_of_one_message_does(autojump_clock):
    def answer(command):
        match command.text:
            case "rejected":
                return Rejected("unknown-chat", 0)
            case "not done":
                raise ServiceNotDone("overloaded", "too much")
            case "unknown":
                raise ServiceOutcomeUnknown("too late")
        return POSTED

    async with connected(FakeService(answer)) as caller:
        sent = await caller.send_many((9, text) for text in ("done", "rejected", "not done", "unknown"))
    assert sent[0] == POSTED
    assert (sent[1].reply, sent[2].reason) == (Rejected("unknown-chat", 0), "overloaded")
    assert [type(one) for one in sent[1:]] == [RequestRejected, NotDone, OutcomeUnknown]


async def test_invalid_transaction_id_prevents_the_whole_batch():
    caller, network = client(outcomes(DONE))
    with pytest.raises(Unsendable):
        await caller.send_many([(9, "a"), (9, "b")], txn_ids=["t", "a b"])
    with pytest.raises(ValueError, match="shorter"):
        await caller.send_many([(9, "a"), (9, "b")], txn_ids=["t"])
    assert await caller.send_many([]) == []
    assert network.seen == []
