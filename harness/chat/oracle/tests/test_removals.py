"""Histories in which removals revoke invitations, and users decline or are banned."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from harness.chat.oracle.tests.chat_brute_force import is_linearizable
from harness.chat.oracle.tests.chat_histories import PRIVATE, Simulator, changed, logged, perturbed, simulate
from harness.chat.oracle.tests.chat_script import judged
from linearizability import HistoryError, Verdict
from spec import chat as spec

WEIGHTS = (("make_private", 1), ("invite", 4), ("manage", 4), ("decline", 3), ("join", 2), ("leave", 2), ("read", 1))
SEEDS = 50
ADMISSION = replace(PRIVATE, users=2, operations=14, weights=WEIGHTS)


def scripted(*steps, reads=True):
    """Ann and Bob act one after the other in Ann's private chat. A step is a command type, its actor, and more."""
    simulator = Simulator(0, replace(PRIVATE, users=2, chats=1, operations=0, last_reads=False, hides_lengths=True))
    now = simulator.run()[-1].ret + 1
    users, (chat,) = simulator.world.users, simulator.world.chats
    for number, (kind, actor, *more) in enumerate([(spec.MakePrivate, 0), *steps]):
        more = [users[one] if type(one) is int else one for one in more]
        now = simulator._alone(now, kind(users[actor], chat, f"s{number}", *more))
    if reads:
        simulator._alone(now, spec.ReadMessages(users[0], chat, 0, 100))
    return simulator.operations


RACE = (spec.Invite, 0, 1), (spec.Join, 1), (spec.Leave, 1), (spec.Manage, 0, "remove", 1)


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("reads", [True, False])
@pytest.mark.parametrize(
    "steps",
    [
        (*RACE, (spec.Join, 1)),
        ((spec.Invite, 0, 1), (spec.Decline, 1), (spec.Decline, 1), (spec.Decline, 0), (spec.Join, 1)),
        ((spec.Manage, 0, "ban", 1), (spec.Invite, 0, 1), (spec.Manage, 0, "unban", 1), (spec.Invite, 0, 1)),
    ],
)
def test_correct_histories_are_valid(steps, reads, fast):
    assert judged(scripted(*steps, reads=reads), fast=fast).verdict is Verdict.VALID


def test_a_removal_that_leaves_the_right_to_rejoin_is_invalid():
    *before, removal = scripted(*RACE, reads=False)
    ignored = changed(removal, type="unchanged", as_of=removal.output["seq"] - 1)
    assert judged([*before, ignored]).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    "steps",
    [[(spec.Manage, 0, "ban", 1)], [(spec.Manage, 0, "owner", 1), (spec.Manage, 1, "ban", 0)]],
    ids=["joined", "creator"],
)
def test_the_ban_of_a_member_is_refused_rather_than_misjudged(steps):
    with pytest.raises(HistoryError, match="bans a user who also joins"):
        judged(scripted((spec.Invite, 0, 1), (spec.Join, 1), *steps))


@pytest.mark.parametrize("hides_lengths", [True, False])
@pytest.mark.parametrize("last_reads", [True, False])
def test_generated_histories_are_valid(hides_lengths, last_reads):
    for seed in range(SEEDS):
        history = simulate(seed, replace(ADMISSION, hides_lengths=hides_lengths, last_reads=last_reads))
        assert judged(history, fast=bool(seed % 2)).verdict is Verdict.VALID, seed


def test_falsified_histories_get_the_verdict_of_the_definition():
    for seed in range(SEEDS):
        history = logged(perturbed(simulate(seed, replace(ADMISSION, operations=6)), random.Random(seed)))
        assert (judged(history).verdict is Verdict.VALID) == is_linearizable(history), seed
