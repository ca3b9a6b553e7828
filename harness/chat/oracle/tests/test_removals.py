"""Histories in which removals revoke invitations, and users decline or are banned."""

import random
from dataclasses import replace

import pytest

from linearizability import Verdict
from telegraft.dev.sizes import sized
from telegraft.harness.chat.oracle.tests.chat_brute_force import is_linearizable
from telegraft.harness.chat.oracle.tests.chat_histories import PRIVATE, Simulator, changed, perturbed, simulate
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.harness.chat.oracle.tests.sequential_histories import ANN, BEN, TEA, sequential_history
from telegraft.spec import chat as spec

WEIGHTS = (("make_private", 1), ("invite", 4), ("manage", 4), ("decline", 3), ("join", 2), ("leave", 2), ("read", 1))
SEEDS = sized(16, 50)
ADMISSION = replace(PRIVATE, users=2, operations=14, weights=WEIGHTS)
BANS = replace(ADMISSION, weights=(*WEIGHTS, ("join", 5), ("list_chats", 2)), manage=("ban", "ban", "unban"))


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


BANNED_MEMBER = (spec.Invite, 0, 1), (spec.Join, 1), (spec.Manage, 0, "ban", 1)
RACE = (spec.Invite, 0, 1), (spec.Join, 1), (spec.Leave, 1), (spec.Manage, 0, "remove", 1)


@pytest.mark.long
@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("reads", [True, False])
@pytest.mark.parametrize(
    "steps",
    [
        (*RACE, (spec.Join, 1)),
        (*BANNED_MEMBER, (spec.Join, 1), (spec.Leave, 1), (spec.Manage, 0, "unban", 1), *BANNED_MEMBER),
        (*BANNED_MEMBER[:2], (spec.Manage, 0, "owner", 1), (spec.Manage, 1, "ban", 0)),
        ((spec.Invite, 0, 1), (spec.Decline, 1), (spec.Decline, 1), (spec.Decline, 0), (spec.Join, 1)),
        ((spec.Manage, 0, "ban", 1), (spec.Invite, 0, 1), (spec.Manage, 0, "unban", 1), (spec.Invite, 0, 1)),
    ],
)
def test_correct_histories_are_valid(steps, reads, fast):
    assert judged(scripted(*steps, reads=reads), fast=fast).verdict is Verdict.VALID


def test_a_removal_that_leaves_the_right_to_rejoin_is_invalid():
    *before, removal = scripted((spec.Decline, 1), *RACE, reads=False)  # the decline rules out the first rules
    ignored = changed(removal, type="unchanged", as_of=removal.output["seq"] - 1)
    assert judged([*before, ignored]).verdict is Verdict.INVALID


@pytest.mark.parametrize("fast", [True, False])
def test_banned_member_who_still_sends_is_invalid(fast):
    *before, ban, send = scripted(*BANNED_MEMBER, (spec.Send, 1, "hello"), reads=False)
    seq = ban.output["seq"] + 1
    posted = changed(send, type="posted", seq=seq, as_of=seq, message_id=str(int(ban.output["message_id"]) + 1))
    assert judged([*before, ban, posted], fast=fast).verdict is Verdict.INVALID


def test_ban_of_a_member_without_its_removal_is_invalid():
    *before, ban = scripted(*BANNED_MEMBER, reads=False)
    seq = ban.output["seq"] - 1
    assert judged([*before, changed(ban, seq=seq, as_of=seq)]).verdict is Verdict.INVALID


@pytest.mark.parametrize("reusing", [spec.Leave, spec.Decline, spec.MakePrivate])
def test_transaction_id_of_a_join_reused_by_another_command_is_valid(reusing):
    simulator = Simulator(0, replace(PRIVATE, operations=0))
    now = simulator.run()[-1].ret + 1
    for kind in (spec.Join, reusing):
        now = simulator._alone(now, kind(simulator.world.users[1], simulator.world.chats[0], "same"))
    assert simulator.operations[-1].output["reason"] == "transaction-reused"
    assert judged(simulator.operations, fast=False).verdict is Verdict.VALID


@pytest.mark.long
@pytest.mark.parametrize("hides_lengths", [True, False])
@pytest.mark.parametrize("last_reads", [True, False])
@pytest.mark.parametrize("mix", [ADMISSION, BANS], ids=["removals", "bans"])
def test_generated_histories_are_valid(mix, hides_lengths, last_reads):
    for seed in range(SEEDS):
        history = simulate(seed, replace(mix, hides_lengths=hides_lengths, last_reads=last_reads))
        assert judged(history, fast=bool(seed % 2)).verdict is Verdict.VALID, seed


@pytest.mark.long
@pytest.mark.parametrize("mix", [ADMISSION, BANS], ids=["removals", "bans"])
def test_falsified_histories_get_the_verdict_of_the_definition(mix):
    for seed in range(SEEDS):
        history = perturbed(simulate(seed, replace(mix, operations=6)), random.Random(seed))
        assert (judged(history).verdict is Verdict.VALID) == is_linearizable(history), seed


@pytest.mark.parametrize("fast", [True, False])
def test_a_ban_does_not_take_the_id_of_the_write_before_it(fast):
    *before, leave, ban = sequential_history(
        (spec.Leave(BEN, TEA, "l"), spec.Posted(3, TEA + 2, 3)),
        (spec.Manage(ANN, TEA, "b", "ban", BEN), spec.Posted(4, TEA + 3, 4)),
    )
    assert judged([*before, leave, replace(ban, call=leave.call - 1)], fast=fast).verdict is Verdict.VALID
