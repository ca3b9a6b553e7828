"""Calls over a scripted transport, in virtual time: retries, deadlines, outcomes and leader discovery."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.chat import commands
from telegraft.impl.chat import service as chat_service
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.retry_loop import BACKOFF_MAX_S, Answer, ClientStatistics
from telegraft.impl.client.tests.clients import ENDED, IDS, INVALID, REJECTED, A, B, C, client
from telegraft.impl.client.tests.scripted import (
    LOST,
    REFUSED,
    ScriptedTransport,
    answers,
    not_done,
    posted,
    problem,
    silent,
    unknown,
)
from telegraft.impl.client.timeouts import ATTEMPT_TIMEOUT_S

SEND = commands.Send(7, 9, "txn-1", "hello")
READ = commands.ReadMessages(7, 9, 0, 10)


def limited(wait_s):
    def answer(request):
        response = problem(429, "too-many-writes")(request)
        response.headers["Retry-After"] = str(wait_s)
        return response

    return answer


# --- how calls end -----------------------------------------------------------------------------------------------

OK, NOT_DONE, UNKNOWN, REFUSAL = "ok", "not done", "unknown", "invalid"

CALLS = [
    # what, the attempts, command, how it ends, after how many attempts (None: at the deadline)
    ("at once", [posted()], SEND, OK, 1),
    ("rejected", [REJECTED], SEND, OK, 1),
    ("invalid", [INVALID], SEND, REFUSAL, 1),
    ("not done, then done", [not_done(), posted()], SEND, OK, 2),
    ("refused, lost, unknown, then done", [REFUSED, LOST, unknown(), posted()], SEND, OK, 4),
    ("lost, then rejected", [LOST, REJECTED], SEND, OK, 2),
    ("silent, then done", [silent(), posted()], SEND, OK, 2),
    ("never done", [not_done()], SEND, NOT_DONE, None),
    ("never reached", [REFUSED], SEND, NOT_DONE, None),
    ("never done or reached", [not_done(), REFUSED], SEND, NOT_DONE, None),
    ("lost for ever", [LOST], SEND, UNKNOWN, None),
    ("silent for ever", [silent()], SEND, UNKNOWN, 4),
    ("once unknown, then not done", [not_done(), unknown(), not_done()], SEND, UNKNOWN, None),
    ("once lost, then refused", [LOST, REFUSED], SEND, UNKNOWN, None),
    ("once silent, then not done", [silent(), not_done()], SEND, UNKNOWN, None),
    ("lost, then invalid", [LOST, INVALID], SEND, UNKNOWN, 2),
    ("without a session", [ENDED], SEND, OK, 1),
    ("lost, then without a session", [LOST, ENDED], SEND, UNKNOWN, 2),
    ("rejected without a transaction id", [not_done(), REJECTED], commands.DeleteChat(7, 9), OK, 2),
    ("lost, then rejected without a transaction id", [LOST, REJECTED], commands.DeleteChat(7, 9), UNKNOWN, 2),
    ("not done, then invalid", [not_done(), INVALID], SEND, REFUSAL, 2),
    ("an answer that does not parse", [answers(201, b"{")], SEND, UNKNOWN, None),
    ("query at once", [answers(200, {"items": [], "as_of": 5})], READ, OK, 1),
    ("query never done", [not_done()], READ, NOT_DONE, None),
    ("query lost", [LOST], READ, NOT_DONE, None),
    ("query silent", [silent()], READ, NOT_DONE, 4),
    ("query unknown", [unknown()], READ, NOT_DONE, None),
    ("query lost, then invalid", [LOST, INVALID], READ, REFUSAL, 2),
]


@pytest.mark.long
@pytest.mark.parametrize(("steps", "command", "ends", "attempts"), [c[1:] for c in CALLS], ids=[c[0] for c in CALLS])
async def test_call_outcome_follows_from_its_attempts(steps, command, ends, attempts, autojump_clock):
    caller, network = client(*steps, timeout_s=10.0)
    try:
        answer = await caller.call(command)
        ended, told = OK, answer.attempts
    except NotDone as error:
        ended, told = NOT_DONE, error.attempts
    except OutcomeUnknown as error:
        ended, told = UNKNOWN, error.attempts
    except RequestInvalid as error:
        ended, told = REFUSAL, error.attempts
    assert ended == ends
    assert told == len(network.seen)
    counts = {OK: 0, NOT_DONE: 0, UNKNOWN: 0, REFUSAL: 0} | {ends: 1}
    assert caller.as_user(8).statistics() == ClientStatistics(0, told, *counts.values())
    if attempts is None:
        assert 9.0 < trio.current_time() <= 10.0
        assert told >= 5
    else:
        assert told == attempts


@pytest.mark.parametrize("steps", [[not_done(), LOST, unknown(), silent(), REFUSED, posted()]])
async def test_every_attempt_is_the_same_request_with_the_same_transaction(steps, autojump_clock):
    caller, network = client(*steps)
    await caller.execute(SEND)
    assert len(network.seen) == 6
    assert {(seen.method, seen.target, seen.body) for seen in network.seen} == {
        ("PUT", "/v1/chats/9/messages/txn-1", b'{"text": "hello"}')
    }


@pytest.mark.parametrize(
    "command", [commands.CreateUser("t", "ann"), commands.CreateChat(7, "t", "c"), commands.Join(7, 9, "t")]
)
async def test_transactions_outside_the_path_are_kept_too(command, autojump_clock):
    caller, network = client(LOST, REFUSED, not_done(), timeout_s=3.0)
    with pytest.raises(OutcomeUnknown):
        await caller.execute(command)
    assert {seen.headers["idempotency-key"] for seen in network.seen} == {"t"}


async def test_a_made_transaction_is_kept_within_a_call_and_new_for_the_next(autojump_clock):
    caller, network = client(LOST, posted(), LOST, posted())
    await caller.send(9, "hello")
    await caller.send(9, "hello")
    targets = [seen.target for seen in network.seen]
    assert targets[0] == targets[1] != targets[2] == targets[3]


async def test_an_attempt_has_its_own_timeout(autojump_clock):
    caller, network = client(silent(), posted(), timeout_s=10.0)
    await caller.execute(SEND)
    first, second = network.seen
    assert ATTEMPT_TIMEOUT_S <= second.at_s - first.at_s <= ATTEMPT_TIMEOUT_S + BACKOFF_MAX_S
    assert second.node != first.node


async def test_a_deadline_shorter_than_an_attempt_holds(autojump_clock):
    caller, network = client(silent())
    with pytest.raises(OutcomeUnknown):
        await caller.execute(SEND, timeout_s=0.5)
    assert trio.current_time() == pytest.approx(0.5)
    assert len(network.seen) == 1


@pytest.mark.parametrize("refusal", [not_done(), limited(3)], ids=["not-done", "too-many"])
async def test_a_process_held_up_in_a_pause_ends_the_call(refusal, mock_clock):
    """The clock has passed the deadline by the time the pause ends, as after SIGSTOP or on a busy machine."""
    caller, network = client(refusal, timeout_s=10.0)
    async with trio.open_nursery() as nursery:

        async def call():
            with pytest.raises(NotDone):
                await caller.execute(SEND)

        nursery.start_soon(call)
        await wait_all_tasks_blocked()
        assert len(network.seen) == 1
        mock_clock.jump(60.0)
    assert len(network.seen) == 1


async def test_a_call_without_any_time_ends_at_once(autojump_clock):
    caller, _ = client(posted())
    with pytest.raises(OutcomeUnknown):
        await caller.execute(SEND, timeout_s=-0.001)


@pytest.mark.long
async def test_pauses_grow_and_stay_bounded(autojump_clock):
    caller, network = client(not_done(), timeout_s=60.0)
    with pytest.raises(NotDone):
        await caller.execute(SEND)
    pauses = [b.at_s - a.at_s for a, b in zip(network.seen, network.seen[1:], strict=False)]
    assert max(pauses[:3]) < 0.1
    assert max(pauses) <= BACKOFF_MAX_S
    assert sum(pauses[10:]) / len(pauses[10:]) == pytest.approx(BACKOFF_MAX_S / 2, rel=0.3)


async def test_errors_name_the_node_and_the_cause(autojump_clock):
    caller, _ = client(not_done(reason="lost-leadership"), timeout_s=1.0)
    with pytest.raises(NotDone, match="about not-done") as caught:
        await caller.execute(SEND)
    assert isinstance(caught.value, chat_service.NotDone)
    assert (caught.value.reason, caught.value.node in IDS) == ("lost-leadership", True)

    caller, _ = client(LOST, REFUSED, timeout_s=1.0)
    with pytest.raises(OutcomeUnknown, match="attempts in 1 s; last error: ConnectError") as caught_unknown:
        await caller.execute(SEND)
    assert isinstance(caught_unknown.value, chat_service.OutcomeUnknown)

    caller, _ = client(INVALID)
    with pytest.raises(RequestInvalid, match="about invalid-request") as caught_invalid:
        await caller.execute(SEND)
    assert (caught_invalid.value.status, caught_invalid.value.problem["status"]) == (422, 422)


async def test_cancelling_a_call_ends_it(autojump_clock):
    caller, _ = client(silent())
    with trio.move_on_after(1.0) as scope:
        await caller.execute(SEND)
    assert scope.cancelled_caught
    assert trio.current_time() == pytest.approx(1.0)


# --- rejections --------------------------------------------------------------------------------------------------


async def test_execute_returns_a_rejection_and_operations_raise_it(autojump_clock):
    caller, _ = client(REJECTED)
    rejected = commands.Rejected("not-a-member", 4)
    assert await caller.execute(SEND) == rejected
    assert await caller.call(SEND) == Answer(rejected, 1, 1)  # node 1 by the mapping, whatever the header says
    with pytest.raises(RequestRejected, match="not-a-member") as caught:
        await caller.send(9, "hello")
    assert (caught.value.reply, caught.value.attempts) == (rejected, 1)
    assert str(caught.value) == "not-a-member (as of 4): about not-a-member"


# --- limits ------------------------------------------------------------------------------------------------------


async def test_a_client_comes_back_to_a_rate_limiting_node_after_retry_after(autojump_clock):
    caller, network = client(limited(3), posted(), timeout_s=10.0)
    await caller.send(9, "hello")
    assert [(seen.node, seen.at_s) for seen in network.seen] == [(A, 0.0), (A, pytest.approx(3.0))]


async def test_a_client_that_cannot_wait_so_long_reports_it_at_once(autojump_clock):
    caller, network = client(limited(20), timeout_s=10.0)
    with pytest.raises(NotDone, match="about too-many-writes") as caught:
        await caller.send(9, "hello")
    assert (caught.value.wait_s, caught.value.attempts, trio.current_time()) == (20, 1, 0.0)
    (sent,) = await caller.send_many([(9, "a")])
    assert (type(sent), len(network.seen)) == (NotDone, 2)


# --- the way to the leader ---------------------------------------------------------------------------------------


def asked(network):
    return [seen.node for seen in network.seen]


async def test_the_leader_is_asked_next_and_remembered(autojump_clock):
    caller, network = client(not_done(node=1, leader=3), posted(node=3, leader=3))
    assert await caller.call(SEND) == Answer(commands.Posted(5, 55, 5), 2, 3)
    await caller.execute(SEND)
    assert asked(network) == [A, C, C]


async def test_a_follower_that_answers_names_the_leader_for_the_next_call(autojump_clock):
    caller, network = client(posted(node=1, leader=2))
    await caller.execute(SEND)
    await caller.execute(SEND)
    assert asked(network) == [A, B]


async def test_the_leader_is_known_by_id_under_another_address(autojump_clock):
    """The nodes advertise addresses that this client cannot, and must not, use."""
    caller, network = client(posted(node=1, leader=2, url="http://10.0.0.2:8102"))
    await caller.execute(SEND)
    await caller.execute(SEND)
    assert asked(network) == [A, B]


async def test_ids_are_learned_from_answers(autojump_clock):
    steps = [not_done(node=3), posted(node=1, leader=3, url="http://elsewhere:9"), posted(node=3)]
    caller, network = client(*steps, nodes=[A, B])
    await caller.execute(SEND)
    assert (await caller.call(SEND)).node == 3
    assert asked(network) == [A, B, A]


async def test_an_advertised_address_counts_if_it_was_given(autojump_clock):
    caller, network = client(posted(leader=3, url=C), nodes=[A, B, C + "/"])
    await caller.execute(SEND)
    await caller.execute(SEND)
    assert asked(network) == [A, C]


@pytest.mark.parametrize("url", ["http://evil:1", "", "nonsense"])
async def test_no_other_address_is_ever_asked(url, autojump_clock):
    caller, network = client(not_done(leader=9, url=url), nodes=[A, B, C], timeout_s=5.0)
    with pytest.raises(NotDone):
        await caller.execute(SEND)
    assert asked(network)[:6] == [A, B, C, A, B, C]


async def test_a_leader_that_failed_is_not_asked_again_at_once(autojump_clock):
    """Followers go on naming a dead leader until they elect another: the call must not bounce to it."""
    steps = [REFUSED, not_done(node=2, leader=1), not_done(node=3, leader=1), posted(node=1)]
    caller, network = client(*steps)
    await caller.execute(SEND)
    assert asked(network)[:3] == [A, B, C]


async def test_without_following_the_client_stays_where_it_is(autojump_clock):
    caller, network = client(posted(node=1, leader=2), follow_leader=False)
    await caller.execute(SEND)
    await caller.execute(SEND)
    assert asked(network) == [A, A]


async def test_derived_client_shares_the_known_leader(autojump_clock):
    caller, network = client(posted(node=1, leader=2))
    await caller.send(9, "hello")
    await caller.as_user(8).send(9, "hello")
    assert asked(network) == [A, B]
    assert [seen.headers["telegraft-user"] for seen in network.seen] == ["7", "8"]


# --- status ------------------------------------------------------------------------------------------------------

STATUS = {
    "cluster": "test",
    "node_id": 2,
    "run_id": "first",
    "incarnation": "1",
    "membership": "voter",
    "role": "leader",
    "term": 7,
    "leader_id": 2,
    "leader_url": B,
    "commit_index": 3,
    "applied_index": 2,
    "last_index": 4,
    "configuration_index": 0,
    "peer": "127.0.0.1:9102",
    "url": B,
    "peers": {"1": A, "2": B},
}


async def test_status_can_target_one_node(autojump_clock):
    caller, network = client(not_done(node=2, leader=1), answers(200, STATUS, node=2, leader=1))
    status = await caller.status(2)
    assert (status.node_id, status.peers) == (2, {1: A, 2: B})
    assert asked(network) == [B, B]  # neither another node nor the leader
    await caller.status()
    assert asked(network) == [B, B, A]  # and it changed nothing for other calls
    with pytest.raises(ValueError, match="node 9"):
        await caller.status(9)


# --- what cannot be sent -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("txn_id", ["", " ", "a b", "\n", "\xe9", "x" * 129, ".", ".."])
async def test_a_transaction_id_that_no_request_can_carry_is_refused_before_sending(txn_id):
    caller, network = client(posted())
    for command in (commands.Send(7, 9, txn_id, "a"), commands.Join(7, 9, txn_id), commands.CreateUser(txn_id, "a")):
        with pytest.raises(ValueError, match="transaction id"):
            await caller.execute(command)
    assert network.seen == []


async def test_a_client_without_a_user_reports_it():
    caller = Client([A], transport=ScriptedTransport([posted()]))
    with pytest.raises(ValueError, match="as_user"):
        await caller.send(9, "hello")


@pytest.mark.parametrize("nodes", [[], {}, "http://a:1"])
def test_a_client_without_nodes_reports_it(nodes):
    with pytest.raises(ValueError, match="URL"):
        Client(nodes)
