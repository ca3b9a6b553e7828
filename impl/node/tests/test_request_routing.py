"""Requests on their way between two nodes, message by message: what the leader is asked, what comes back, what is tried
again."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from impl.chat.commands import Posted, Rejected
from impl.chat.commands.replies import masks_stored_response
from impl.node.futures import LeaderChanged, Tokens
from impl.node.request_routing import LEADER_WAIT_S, RequestKind, RequestRouter
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft.messages import NOBODY
from impl.runtime.limits import DEFAULT_LIMITS
from impl.transport.framing import Forward, ForwardReply

FOLLOWER, LEADER, GROUP = 1, 2, 7
RETRY_PAUSE_S = DEFAULT_LIMITS.retry_pause_s


class Place:
    """One node: what it sends, and what it executes as the leader.

    ``answers`` are given one after the other, and the request in capitals once they are used up."""

    def __init__(self, node_id, leader_id=LEADER):
        self.sent, self.done, self.answers = [], [], []
        self.submitted = []
        self.is_connected = True
        core = SimpleNamespace(leader_id=leader_id, role="leader" if node_id == leader_id else "follower")
        self.driver = SimpleNamespace(core=core, leader_known=trio.Event())
        if leader_id != NOBODY:
            self.driver.leader_known.set()
        self.alone = RequestKind(
            4,
            self.carry_out,
            str.encode,
            self.decode,
            str.encode,
            bytes.decode,
            hides_outcome=lambda _, reply: masks_stored_response(reply),
        )
        self.asking = RequestKind(
            5, self.carry_out, str.encode, self.decode, str.encode, bytes.decode, has_effect=False
        )
        self.many = RequestKind(
            6,
            self.carry_out,
            str.encode,
            self.decode,
            str.encode,
            bytes.decode,
            submit=lambda *call: self.submitted.append(call),
        )
        kinds = self.alone, self.asking, self.many
        self.requests = RequestRouter(node_id, "run", self.driver, Tokens(), self.send, kinds, GROUP)

    @staticmethod
    def decode(body):
        if not body:
            raise ValueError("empty")
        return body.decode()

    def send(self, message):
        self.sent.append(message)
        return self.is_connected

    async def carry_out(self, request, deadline):
        self.done.append((trio.current_time(), request, deadline))
        outcome = self.answers.pop(0) if self.answers else request.upper()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


@pytest.fixture
def follower():
    return Place(FOLLOWER)


@pytest.fixture
def leader():
    return Place(LEADER)


async def ended(awaitable):
    try:
        return await awaitable
    except (NotDone, OutcomeUnknown) as error:
        return type(error), getattr(error, "reason", ""), error.detail


async def through(follower, leader, kind, timeout_s=0.25):
    """How a request ends that the follower sends on, with every message delivered at once."""
    outcomes = []

    async def ask():
        deadline = trio.current_time() + timeout_s
        outcomes.append(await ended(follower.requests.run_on_leader(getattr(follower, kind), "what", deadline)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        while not outcomes:
            await trio.testing.wait_all_tasks_blocked()
            while follower.sent:
                if (taken := leader.requests.take(follower.sent.pop(0))) is not None:
                    await leader.requests.serve(taken)
            while leader.sent:
                follower.requests.finish(leader.sent.pop(0))
            await trio.sleep(RETRY_PAUSE_S / 4)
    assert follower.requests.statistics().open == leader.requests.statistics().open == 0
    return outcomes[0]


async def test_a_forwarded_request_and_its_response_arrive_unchanged(follower, leader, autojump_clock):
    await trio.sleep(5.0)
    async with trio.open_nursery() as nursery:
        answers = []

        async def ask():
            answers.append(await follower.requests.run_on_leader(follower.alone, "what", 5.25))

        nursery.start_soon(ask)
        await trio.testing.wait_all_tasks_blocked()
        (asked,) = follower.sent
        assert asked == Forward(GROUP, FOLLOWER, LEADER, "run", asked.request, 4, b"what", 250)
        assert follower.requests.statistics().forwarded == 1
        await leader.requests.serve(leader.requests.take(asked))
        assert leader.done == [(5.0, "what", 5.25)]
        (answer,) = leader.sent
        assert answer == ForwardReply(GROUP, LEADER, FOLLOWER, "run", asked.request, "ok", b"WHAT")
        follower.requests.finish(answer)
    assert answers == ["WHAT"]


@pytest.mark.parametrize(
    ("kind", "answers", "outcome", "attempts"),
    [
        ("alone", [NotDone("overloaded", "too much")], (NotDone, "overloaded", "too much"), 1),
        ("alone", [NotDone("not-ready", "new")], "WHAT", 2),
        ("alone", [OutcomeUnknown("in the log")], (OutcomeUnknown, "", "in the log"), 1),
        ("asking", [OutcomeUnknown("in the log")], "WHAT", 2),
        ("alone", [LeaderChanged()], "WHAT", 2),
        ("asking", [LeaderChanged(), NotDone("overloaded", "too much")], (NotDone, "overloaded", "too much"), 2),
        (
            "alone",
            [LeaderChanged(), NotDone("not-ready", "new"), NotDone("overloaded", "too much")],
            (OutcomeUnknown, "", "an earlier attempt may have succeeded; the last: too much"),
            3,
        ),
    ],
)
async def test_each_outcome_of_a_forwarded_request_is_reported_exactly(
    kind, answers, outcome, attempts, follower, leader, autojump_clock
):
    """Whether the leader itself is asked or another node. What the next attempt may change is tried again."""
    leader.answers = list(answers)
    assert await ended(leader.requests.run_on_leader(getattr(leader, kind), "what", 0.25)) == outcome
    leader.answers = list(answers)
    assert await through(follower, leader, kind) == outcome
    assert len(leader.done) == 2 * attempts
    assert leader.done[attempts - 1][0] == pytest.approx((attempts - 1) * RETRY_PAUSE_S)
    counted = follower.requests.statistics()
    assert (counted.repeated, counted.failed) == (attempts - 1, outcome != "WHAT")


async def test_retries_of_a_refused_request_end_by_its_deadline(follower, leader, autojump_clock):
    leader.answers = [OutcomeUnknown("no answer")] * 100
    assert await through(follower, leader, "asking", 0.09) == (NotDone, "read-timeout", "no answer")
    assert len(leader.done) == 5
    assert trio.current_time() <= 0.09 + 1e-6


async def test_submitted_requests_keep_their_deadlines_and_are_answered_one_by_one(leader, autojump_clock):
    def asked(number):
        return Forward(GROUP, FOLLOWER, LEADER, "run", number, 6, b"%d" % number, 1000 * number)

    for number in (1, 2, 3, 4):
        leader.requests.submit(leader.requests.take(asked(number)))
    assert [call[:2] for call in leader.submitted] == [("1", 1.0), ("2", 2.0), ("3", 3.0), ("4", 4.0)]

    outcomes = ["one", NotDone("overloaded", "too much"), OutcomeUnknown("late"), LeaderChanged()]
    for answered, (_, _, respond) in enumerate(leader.submitted):
        assert (len(leader.sent), leader.requests.statistics().open) == (answered, 4 - answered)
        respond(outcomes[answered])
    assert leader.sent == [
        ForwardReply(GROUP, LEADER, FOLLOWER, "run", 1, "ok", b"one"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "run", 2, "not-done", reason="overloaded", detail="too much"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "run", 3, "unknown", detail="late"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "run", 4, "overtaken"),
    ]
    assert leader.requests.statistics().open == 0


@pytest.mark.parametrize(
    ("asked", "kind", "body", "reason", "words"),
    [
        (LEADER, 99, b"what", "bad-request", "unknown request kind 99; the sender may run another release"),
        (LEADER, 4, b"", "bad-request", "empty"),
        (FOLLOWER, 4, b"what", "not-leader", "is not the leader"),
    ],
)
async def test_a_request_that_cannot_be_executed_is_refused(asked, kind, body, reason, words):
    place = Place(asked)
    assert place.requests.take(Forward(GROUP, 3, asked, "run", 8, kind, body, 1000)) is None
    (answer,) = place.sent
    assert (answer.target, answer.request, answer.outcome, answer.reason) == (3, 8, "not-done", reason)
    assert words in answer.detail
    assert place.requests.statistics().open == 0


async def test_a_request_that_may_be_in_a_log_is_tried_again_however_many_are_open(leader, autojump_clock):
    leader.requests.max_open = 0
    assert (await ended(leader.requests.run_on_leader(leader.alone, "what", 1.0)))[:2] == (NotDone, "overloaded")
    assert await leader.requests.run_on_leader(leader.alone, "what", 1.0, failed=LeaderChanged()) == "WHAT"
    too_late = await ended(leader.requests.run_on_leader(leader.alone, "what", 0.0, failed=LeaderChanged()))
    assert too_late[0] is OutcomeUnknown
    assert leader.requests.statistics().open == 0


async def test_a_missing_connection_to_the_leader_is_reported_as_no_leader(follower, autojump_clock):
    follower.is_connected = False
    outcome = await ended(follower.requests.run_on_leader(follower.alone, "what", 0.1))
    assert outcome == (NotDone, "no-leader", "node 1 has no connection to the leader, node 2")
    assert len(follower.sent) == 5


async def test_a_lost_link_retries_only_the_requests_sent_to_that_peer(follower, autojump_clock):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follower.requests.run_on_leader, follower.alone, "what", 1.0)
        await trio.testing.wait_all_tasks_blocked()
        follower.requests.lost(3)
        await trio.sleep(2 * RETRY_PAUSE_S)
        assert len(follower.sent) == 1
        follower.requests.lost(LEADER)
        await trio.sleep(2 * RETRY_PAUSE_S)
        first, second = follower.sent
        assert first.request != second.request
        nursery.cancel_scope.cancel()
    assert follower.requests._asked == {}


async def test_the_wait_for_a_leader_ends_with_an_election_or_a_timeout(autojump_clock):
    place = Place(FOLLOWER, NOBODY)
    for deadline, waited_s in ((0.3, 0.3), (10.0, LEADER_WAIT_S)):
        started = trio.current_time()
        assert (await ended(place.requests.leader(started + deadline)))[:2] == (NotDone, "no-leader")
        assert trio.current_time() - started == pytest.approx(waited_s)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(place.requests.run_on_leader, place.alone, "what", trio.current_time() + 1.0)
        await trio.sleep(0.5)
        assert place.sent == []
        place.driver.core.leader_id = LEADER
        place.driver.leader_known.set()
        await trio.testing.wait_all_tasks_blocked()
        assert [message.target for message in place.sent] == [LEADER]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("shared", [False, True], ids=["alone", "together"])
async def test_a_refusal_after_an_interrupted_attempt_leaves_the_outcome_unknown(leader, shared, autojump_clock):
    """The session has ended since. The state machine refuses the caller before it looks for a stored response."""
    ended = Rejected("session-ended", 0)
    refusal = (Posted(1, 1, 1), ended) if shared else ended
    leader.answers = [refusal, LeaderChanged(), refusal]
    assert await leader.requests.run_on_leader(leader.alone, "a", 5.0) == refusal
    with pytest.raises(OutcomeUnknown, match="earlier attempt"):
        await leader.requests.run_on_leader(leader.alone, "a", 5.0)
