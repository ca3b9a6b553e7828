"""Complete nodes under random faults, and the bugs that such runs find; a failure's notes name the line that replays
it."""

from __future__ import annotations

import re
from collections import Counter
from contextlib import nullcontext

import pytest
import trio

from harness.simulation.campaigns.full_nodes import Violation, run
from harness.simulation.core.seed_search import first_found, seeds_from
from impl.node.tests.chatting import chatting
from impl.raft.messages import RequestVote, RequestVoteResponse
from model_checks.mutants import injected
from model_checks.mutants.node import BUGS
from model_checks.mutants.storage import NEVER_SYNCED

SEEN = ("send ok", "send info", "send fail", "read ok", "read fail", "power_cut", "power_cut_of_all", "change done")
"""What must happen in every few runs, or they show nothing."""

SENDS = 50
"""Messages that must succeed in the average run. Single runs have from under ten to some hundred."""

CAUGHT = (
    (BUGS["stale-read"], 0, "not linearizable"),
    (BUGS["early-ack"], 1, "not linearizable|unknown-chat"),  # the chat itself may be what was lost
    (BUGS["no-dedupe"], 0, "not linearizable"),
    (BUGS["definite-failure-of-a-write-in-the-log"], 0, "not linearizable"),
    (NEVER_SYNCED, 0, "a node ended: (EntriesLost|LogDamaged)|forgotten term|not linearizable"),
)
"""Planted bugs, a seed that finds them, and what gives them away."""

MORE = 8
"""Seeds that are added, one by one, until everything has happened that has to."""


def run_all(seeds):
    campaigns, seen = [], Counter()
    for seed in range(seeds.start, seeds.stop + MORE):
        if seed >= seeds.stop and all(seen[event] for event in SEEN) and seen["send ok"] > SENDS * len(campaigns):
            break
        campaigns.append(run(seed))
        seen += campaigns[-1].events
    assert [event for event in SEEN if not seen[event]] == []
    assert seen["send ok"] > SENDS * len(campaigns)
    return campaigns


@pytest.mark.long
def test_some_seeds_of_which_one_gives_the_same_run_again():
    """Every message, byte by byte and to the instant, and the state that comes of them."""
    (first, *_), again = run_all(range(4, 7)), run(4)
    assert (first.trace, first.journal, first.events) == (again.trace, again.journal, again.events)
    assert first.digest == again.digest != ""


@pytest.mark.slow
@pytest.mark.parametrize("first", range(1000, 1200, 50))
def test_many_seeds(first):
    run_all(range(first, first + 50))


@pytest.mark.long
@pytest.mark.parametrize(("bug", "known", "words"), CAUGHT, ids=[bug.name for bug, *_ in CAUGHT])
def test_a_planted_bug_is_found(bug, known, words):
    def given_away(seed):
        try:
            run(seed)
        except Violation as violation:
            return violation if re.search(words, str(violation)) else None
        return None

    with injected(bug):
        replay, actions = first_found(seeds_from(known), given_away).__notes__
    assert replay.startswith("replay: .venv/bin/python -m harness.simulation.campaigns.full_nodes ")
    assert actions.count("\n") >= 1


@pytest.mark.parametrize(
    ("bug", "times"), [(nullcontext(), 1), (injected(BUGS["lost-vote"]), 2)], ids=["real", "lost-vote"]
)
async def test_a_node_votes_once_in_a_term_unless_it_forgets_its_vote_at_a_restart(
    bug, times, tmp_path, autojump_clock
):
    """Random runs seldom restart a node between the requests of two candidates of one term."""
    votes = []

    def watch(source, message, _):
        if isinstance(message, RequestVoteResponse) and message.granted and not message.pre_vote:
            votes.append((source, message.target))

    with bug:
        async with chatting(tmp_path) as chat:
            cluster, (voter, other) = chat.cluster, chat.followers
            cluster.observe_send = watch
            cluster.isolate(voter)
            for candidate in (chat.leader_id, other):
                await trio.sleep(0.5)  # it hears of no leader any more
                await cluster.nodes[voter].raft.deliver(RequestVote(0, candidate, voter, 50, 1000, 50))
                await trio.sleep(0.05)
                await cluster.crash(voter)
                await cluster.start(voter)
    assert votes == [(voter, chat.leader_id), (voter, other)][:times]
