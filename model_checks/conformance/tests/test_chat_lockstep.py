"""The translation and comparison of the two sides of the chat's lockstep."""

import pytest

from telegraft.impl.chat import commands, snowflake
from telegraft.impl.chat.commands import Send
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.tests.cleanup import closed_after_test
from telegraft.model_checks.conformance.chat_lockstep import Lockstep, same, to_impl, to_spec
from telegraft.spec import chat as spec
from telegraft.spec.chat import user_views
from telegraft.spec.chat.account_types import CloseAccount


def test_a_text_that_was_read_before_is_gone_with_its_deletion() -> None:
    lockstep = Lockstep(closed_after_test(ChatStateMachine.open(":memory:")))
    lockstep.apply([spec.CreateUser("t", "ann", 1), spec.CreateChat(1, "t", "tea", 2), spec.Send(1, 2, "s", "one", 3)])
    lockstep.apply([spec.SendAbout(1, 2, "e", "edit", 2, "two", 4)])
    texts = []
    for _ in range(2):
        read = lockstep.ask(spec.ReadMessages(1, 2, 0, 3))
        assert isinstance(read, spec.Messages)
        texts.append([message.text for message in read.items])
        lockstep.apply([spec.SendAbout(1, 2, "d", "delete", 2, "", 5)])
    lockstep.compare_states()
    assert texts == [["tea", "one", "2 two"], ["tea", "", "2 "]]


@pytest.mark.parametrize("rules_version", [0, spec.RULES_V7])
def test_new_kind_of_message_appoints_a_successor_on_both_sides(rules_version, monkeypatch) -> None:
    version = spec.RULES_V7 + 1
    declared = commands.DECLARATIONS[commands.SendAbout]
    monkeypatch.setattr(commands, "SCHEMA_VERSION", version)
    monkeypatch.setitem(declared.values["kind"].since, "example", version)
    monkeypatch.setitem(declared.rules_by_kind, "example", commands.RULES_VERSIONS)

    # Under the oldest rules, a closed account remains the owner of a chat that it has left.
    ann, bob, tea = 1, 2, 3
    lockstep = Lockstep(closed_after_test(ChatStateMachine.open(":memory:")))
    lockstep.rules_version = 0
    lockstep.apply([spec.CreateUser("t", "ann"), spec.CreateUser("t", "bob"), spec.CreateChat(ann, "t", "tea")])
    lockstep.apply([spec.Leave(ann, tea, "l"), CloseAccount(ann, ann, ""), spec.Join(bob, tea, "j")])
    assert spec.chat_of(lockstep.state.chat, tea).owner == ann

    lockstep.rules_version = rules_version
    lockstep.apply([spec.SendAbout(bob, tea, "e", "example", 1, "")])
    lockstep.compare_states()
    assert spec.chat_of(lockstep.state.chat, tea).owner == bob


def test_both_sides_read_the_same_time_from_a_stamp() -> None:
    assert spec.TIME_SHIFT == snowflake.TIME_SHIFT


def test_equal_fields_in_another_type_are_not_the_same() -> None:
    members: object = spec.Members((), 1)
    assert members == spec.Chats((), 1)  # the trap
    assert not same(members, spec.Chats((), 1))
    assert same(members, spec.Members((), 1))


@pytest.mark.parametrize(
    "reply",
    [
        spec.UserCreated(5, 1),
        spec.ChatCreated(5, 1),
        spec.ChatFound(5, 2),
        spec.Posted(2, 7, 2),
        spec.Unchanged(3),
        spec.Messages((spec.Message(1, 5, "create", 4, "t", "name"),), 1),
        spec.Members((4, 5), 3),
        spec.Chats((spec.ChatSummary(5, "name", 3, "topic"),), 2),
        user_views.Users((user_views.User(5, "ann", "Ann", "", False),), 2),
        spec.Rejected("unknown-chat", 0),
    ],
)
def test_every_kind_of_reply_survives_the_translation(reply: spec.Reply) -> None:
    struct = getattr(commands, type(reply).__name__)
    encoded = commands.encode_reply(struct(*reply))
    assert same(to_spec(commands.decode_reply(encoded)), reply)


def test_commands_are_translated_by_position() -> None:
    assert to_impl(spec.Send(1, 2, "t", "text", 3)) == Send(1, 2, "t", "text", 3)
