"""Requests between the routers of two nodes: what the leader is asked, what comes back, and what is tried again."""

from itertools import pairwise, product
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from telegraft.impl.chat.commands import Posted, Rejected
from telegraft.impl.chat.commands.replies import masks_stored_response
from telegraft.impl.node.replication.futures import LeaderChanged, Tokens
from telegraft.impl.node.requests.request_routing import (
    JOIN_WAIT_S,
    LEADER_WAIT_S,
    RequestKind,
    RequestRouter,
    RequestRouterStatistics,
)
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.steps import outcome_of, settle, summary
from telegraft.impl.raft.messages import NOBODY
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.transport.framing import Forward, ForwardReply

FOLLOWER, LEADER, GROUP = 1, 2, 7
RETRY_PAUSE_S = DEFAULT_LIMITS.retry_pause_s
TRANSIENT = ("no-leader", "not-leader", "lost-leadership", "transferring", "read-timeout", "not-ready")


def decode(body):
    if not body:
        raise ValueError("empty")
    return body.decode()


class Router:
    """One node's router. As the leader, it gives its ``answers`` in turn, and then the request in capitals."""

    def __init__(self, nursery, node_id, leader_id=LEADER, **options):
        self.sent = []
        self.done = []
        self.answers = []
        self.peer = None  # receives what is sent
        self.is_connected = True
        self.is_member = True
        self.nursery = nursery
        self.core = SimpleNamespace(leader_id=leader_id, role="leader" if node_id == leader_id else "follower")
        self.leader_known = trio.Event()
        if leader_id != NOBODY:
            self.leader_known.set()

        tokens = Tokens()
        nursery.start_soon(tokens.deadlines.run)
        self.kind = RequestKind(4, self.execute, str.encode, decode, str.encode, bytes.decode, **options)
        self.requests = RequestRouter(
            node_id, "run", self, tokens, self.send, [self.kind], GROUP, is_member=lambda: self.is_member
        )

    def send(self, message):
        self.sent.append(message)
        if self.peer and type(message) is ForwardReply:
            self.peer.requests.finish(message)
        elif self.peer and (forwarded := self.peer.requests.take(message)):
            self.nursery.start_soon(self.peer.requests.serve, forwarded)
        return self.is_connected

    async def execute(self, request, deadline):
        self.done.append((trio.current_time(), request, deadline))
        outcome = self.answers.pop(0) if self.answers else request.upper()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def run(self, timeout_s=1.0, failed=None):
        return await outcome_of(self.requests.run_on_leader(self.kind, "what", trio.current_time() + timeout_s, failed))


@pytest.fixture
def router(nursery):
    return lambda *ids, **options: Router(nursery, *ids, **options)


def connected(router, **options):
    follower = router(FOLLOWER, **options)
    leader = router(LEADER, **options)
    follower.peer = leader
    leader.peer = follower
    return follower, leader


async def test_a_forwarded_request_and_its_response_arrive_unchanged(router, autojump_clock):
    follower, leader = connected(router)
    await trio.sleep(5.0)
    assert await follower.run(2.25) == "WHAT"
    (asked,) = follower.sent
    assert asked == Forward(GROUP, FOLLOWER, LEADER, "run", asked.request, 4, b"what", 2250)
    assert leader.done == [(5.0, "what", 7.25)]
    assert leader.sent == [ForwardReply(GROUP, LEADER, FOLLOWER, "run", asked.request, "ok", b"WHAT")]


QUERY = {"has_effect": False}
ONCE = {"may_repeat": lambda request: request != "what"}
HIDING = {"hides_outcome": lambda *exchange: exchange == ("what", "WHAT")}
ERRORS = {"interrupted": LeaderChanged, "unknown": lambda: OutcomeUnknown("the cause")}


@pytest.mark.parametrize(
    ("options", "failures", "expected", "attempts"),
    [
        ({}, TRANSIENT, "WHAT", len(TRANSIENT) + 1),
        ({}, ["overloaded"], "overloaded", 1),
        ({}, ["not-ready", "disk-full"], "disk-full", 2),
        ({}, ["unknown"], OutcomeUnknown, 1),
        ({}, ["interrupted"], "WHAT", 2),
        ({}, ["interrupted", "not-ready", "overloaded"], OutcomeUnknown, 3),
        (QUERY, ["unknown"], "WHAT", 2),
        (QUERY, ["interrupted", "overloaded"], "overloaded", 2),
        (ONCE, ["not-leader"], "WHAT", 2),
        (ONCE, ["interrupted"], OutcomeUnknown, 1),
        (HIDING, ["not-leader"], "WHAT", 2),
        (HIDING, ["interrupted", "not-leader"], OutcomeUnknown, 3),
        (HIDING | QUERY, ["interrupted"], "WHAT", 2),
        ({"hides_outcome": lambda *_: False, "may_repeat": lambda _: True}, ["interrupted"], "WHAT", 2),
    ],
)
async def test_a_request_is_retried_while_that_is_safe_and_ends_truthfully(
    router, options, failures, expected, attempts, autojump_clock
):
    for is_forwarded, count in product((False, True), (None, len)):
        follower, leader = connected(router, count=count, **options)
        leader.answers = [ERRORS[name]() if name in ERRORS else NotDone(name, "the cause") for name in failures]
        asked = follower if is_forwarded else leader
        outcome = await asked.run(60.0)
        assert (summary(outcome), len(leader.done)) == (expected, attempts)
        if attempts == len(failures) and failures[-1] != "interrupted":
            assert "the cause" in outcome.detail

        times_s = [time_s for time_s, *_ in leader.done]
        assert trio.current_time() == times_s[-1]
        assert all(0.99 < (later - earlier) / RETRY_PAUSE_S < 4.01 for earlier, later in pairwise(times_s))

        size = len("what") if count else 1
        assert leader.requests.open == 0
        assert asked.requests.statistics() == RequestRouterStatistics(
            failed=0 if expected == "WHAT" else size,
            repeated=size * (attempts - 1),
            forwarded=attempts if is_forwarded else 0,
        )


@pytest.mark.parametrize(("failure", "reason"), [("unknown", "read-timeout"), ("interrupted", "lost-leadership")])
async def test_retries_of_a_query_end_just_before_its_deadline(router, failure, reason, autojump_clock):
    follower, leader = connected(router, **QUERY)
    leader.answers = [ERRORS[failure]() for _ in range(100)]
    assert summary(await follower.run(1.01)) == reason
    assert 1.01 - RETRY_PAUSE_S <= trio.current_time() <= 1.01

    attempts = len(leader.done)
    await follower.run(RETRY_PAUSE_S)
    assert len(leader.done) == attempts + 1, "an attempt at the deadline would have no time"


async def test_retry_by_default_counts_one_request_and_repeats_it_after_an_interruption(router, autojump_clock):
    leader = router(LEADER)
    leader.answers = [LeaderChanged()]
    assert await leader.requests.retry(lambda: leader.execute("what", 1.0), 1.0, has_effect=True) == "WHAT"
    assert leader.requests.statistics() == RequestRouterStatistics(repeated=1)


@pytest.mark.parametrize(("timeout_s", "timeout_ms"), [(0.5, 500), (0.0, 1)])
async def test_an_unanswered_request_is_unknown_at_its_deadline(router, timeout_s, timeout_ms, autojump_clock):
    follower = router(FOLLOWER)
    assert summary(await follower.run(timeout_s)) is OutcomeUnknown
    assert (trio.current_time(), follower.sent[0].timeout_ms) == (timeout_s, timeout_ms)


async def test_submitted_requests_keep_their_deadlines_and_are_answered_one_by_one(router, autojump_clock):
    submitted = []
    leader = router(LEADER, submit=lambda *call: submitted.append(call))
    for number in (1, 2, 3, 4):
        asked = Forward(GROUP, FOLLOWER, LEADER, "other", number, 4, b"%d" % number, 1000 * number)
        leader.requests.submit(leader.requests.take(asked))
    assert [call[:2] for call in submitted] == [("1", 1.0), ("2", 2.0), ("3", 3.0), ("4", 4.0)]

    outcomes = ["one", NotDone("overloaded", "too much"), OutcomeUnknown("late"), LeaderChanged()]
    for answered, (_, _, respond) in enumerate(submitted):
        assert (len(leader.sent), leader.requests.statistics().open) == (answered, 4 - answered)
        respond(outcomes[answered])
    assert leader.sent == [
        ForwardReply(GROUP, LEADER, FOLLOWER, "other", 1, "ok", b"one"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "other", 2, "not-done", reason="overloaded", detail="too much"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "other", 3, "unknown", detail="late"),
        ForwardReply(GROUP, LEADER, FOLLOWER, "other", 4, "overtaken"),
    ]
    assert leader.requests.statistics().open == 0


@pytest.mark.parametrize(
    ("node_id", "kind", "body", "reason"),
    [(LEADER, 99, b"what", "bad-request"), (LEADER, 4, b"", "bad-request"), (FOLLOWER, 4, b"what", "not-leader")],
)
async def test_a_request_that_cannot_be_executed_is_refused(router, node_id, kind, body, reason, autojump_clock):
    node = router(node_id)
    assert node.requests.take(Forward(GROUP, 3, node_id, "run", 8, kind, body, 1000)) is None
    (answer,) = node.sent
    assert (answer.target, answer.request, answer.outcome, answer.reason) == (3, 8, "not-done", reason)
    assert answer.detail
    assert node.requests.statistics().open == 0


@pytest.mark.parametrize(("room", "refusal"), [(4, None), (3, "overloaded")])
async def test_a_batch_is_admitted_only_if_all_of_it_fits_beside_the_open_requests(
    router, room, refusal, autojump_clock
):
    follower, leader = connected(router, count=len)
    leader.requests.open = DEFAULT_LIMITS.max_open_requests - room
    assert summary(leader.requests.overload(4)) == refusal
    assert summary(await leader.run()) == summary(await follower.run()) == (refusal or "WHAT")
    assert leader.requests.statistics().failed == (8 if refusal else 0)
    assert leader.requests.open == DEFAULT_LIMITS.max_open_requests - room


async def test_a_request_that_may_be_in_a_log_is_tried_again_however_many_are_open(router, autojump_clock):
    leader = router(LEADER)
    leader.requests.max_open = 0
    assert await leader.run(failed=LeaderChanged()) == "WHAT"
    assert summary(await leader.run(0.0, failed=LeaderChanged())) is OutcomeUnknown
    assert leader.requests.statistics().open == 0


async def test_a_missing_connection_to_the_leader_is_retried_and_reported_as_no_leader(router, autojump_clock):
    follower = router(FOLLOWER)
    follower.is_connected = False
    assert summary(await follower.run(0.1)) == "no-leader"
    assert len(follower.sent) > 1


async def test_a_forwarded_request_is_retried_only_if_its_link_or_its_leader_is_lost(router, autojump_clock):
    follower = router(FOLLOWER)
    requests = follower.requests
    async with trio.open_nursery() as callers:
        callers.start_soon(follower.run)
        await settle()
        overtaken = ForwardReply(GROUP, LEADER, FOLLOWER, "run", follower.sent[0].request, "overtaken")
        for disturb, attempts in (
            (lambda: requests.lost(3), 1),
            (lambda: requests.finish(replace(overtaken, run_id="earlier")), 1),
            (lambda: requests.lost(LEADER), 2),
            (lambda: requests.finish(overtaken), 2),
            (requests.leader_changed, 3),
        ):
            disturb()
            await settle(5 * RETRY_PAUSE_S)
            requests.check_invariants()
            assert (len(follower.sent), requests.statistics().awaited_replies) == (attempts, 1)
        callers.cancel_scope.cancel()
    assert requests.statistics() == RequestRouterStatistics(repeated=2, forwarded=3)


@pytest.mark.parametrize(("deadline", "waited_s"), [(0.3, 0.3), (10.0, LEADER_WAIT_S)])
async def test_the_wait_for_a_leader_is_bounded(router, deadline, waited_s, autojump_clock):
    assert summary(await outcome_of(router(FOLLOWER, NOBODY).requests.leader(deadline))) == "no-leader"
    assert trio.current_time() == waited_s


@pytest.mark.parametrize("winner", [LEADER, FOLLOWER])
async def test_a_waiting_request_goes_to_the_winner_of_the_election_at_once(router, nursery, winner, autojump_clock):
    async def elect():
        await trio.sleep(0.5)
        node.core.leader_id = winner
        node.leader_known.set()

    node, other = connected(router)
    node.core.leader_id = NOBODY
    node.leader_known = trio.Event()
    nursery.start_soon(elect)
    assert await node.run() == "WHAT"
    assert (node if winner == FOLLOWER else other).done == [(0.5, "what", 1.0)]


@pytest.mark.parametrize(("leader_id", "target"), [(LEADER, LEADER), (NOBODY, 3)])
async def test_a_suggested_leader_is_asked_only_if_none_is_known(router, leader_id, target, autojump_clock):
    node = router(FOLLOWER, leader_id)
    await outcome_of(node.requests.ask(node.kind, "what", 1.0, 3))
    assert [message.target for message in node.sent] == [target]


@pytest.mark.parametrize(("leader_id", "patience_s"), [(NOBODY, JOIN_WAIT_S), (LEADER, 1.0)])
async def test_a_node_that_is_not_a_member_gives_up_early_unless_it_knows_a_leader(
    router, leader_id, patience_s, autojump_clock
):
    node = router(FOLLOWER, leader_id)
    node.is_member = False
    node.is_connected = False
    assert summary(await node.run(1.0)) == "no-leader"
    assert trio.current_time() == pytest.approx(patience_s, abs=1.01 * RETRY_PAUSE_S)


@pytest.mark.parametrize("shared", [False, True], ids=["alone", "together"])
async def test_a_refusal_after_an_interrupted_attempt_leaves_the_outcome_unknown(router, shared, autojump_clock):
    """The session has ended since. The state machine refuses the caller before it looks for a stored response."""
    leader = router(LEADER, hides_outcome=lambda _, reply: masks_stored_response(reply))
    ended = Rejected("session-ended", 0)
    refusal = (Posted(1, 1, 1), ended) if shared else ended
    leader.answers = [refusal, LeaderChanged(), refusal]
    assert await leader.run() == refusal
    assert summary(await leader.run()) is OutcomeUnknown


async def test_observers_see_the_start_and_the_outcome_of_each_request(router, autojump_clock):
    leader = router(LEADER)
    seen = []
    leader.requests.on_request.append(lambda request: seen.append((request.has_ended, summary(request.outcome))))
    leader.answers = [NotDone("overloaded", "too much"), LeaderChanged()]
    assert [summary(await leader.run()), await leader.run()] == ["overloaded", "WHAT"]
    assert seen == [(False, None), (True, "overloaded"), (False, None), (True, "WHAT")]
