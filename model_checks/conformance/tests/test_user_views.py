"""The state machine against ``spec.chat.user_views``, in lockstep over random programs, and injected bugs that this
catches."""

from __future__ import annotations

from functools import partial

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.chat.commands import ListMentions, ListOwnChats, MoveMarker, ReadAround, ReadMessages
from impl.chat.rules import chats, dispatch
from impl.chat.state_machine import ChatStateMachine
from model_checks.conformance.chat_lockstep import Divergence
from model_checks.conformance.tests.lockstep_program import STRANGER
from model_checks.conformance.tests.user_programs import QUICK, Program
from spec import chat as spec
from spec.chat import user_views

pytestmark = pytest.mark.long


WHAT = (
    "profile",
    "who",
    "mentions",
    "dan",
    "text",
    "reply",
    "edit",
    "delete",
    "react",
    "join",
    "leave",
    "role",
    "read",
    "read",
    "look",
    "replica",
)
small = st.integers(0, 3)
steps = st.lists(st.tuples(st.sampled_from(WHAT), small, st.integers(0, 2), small), min_size=5, max_size=40)


OUTCOMES = {
    "MoveMarker: MarkerMoved",
    "MoveMarker: unknown-user",
    "MoveMarker: unknown-chat",
    "MoveMarker: not-a-member",
    "MoveMarker: no-such-message",
    "ListOwnChats: OwnChats",
    "ListOwnChats: unknown-user",
    "ListRoles: Roles",
    "ListRoles: unknown-user",
    "ListRoles: unknown-chat",
    "ListRoles: not-a-member",
    "ReadAround: Messages",
    "ReadAround: unknown-user",
    "ReadAround: unknown-chat",
    "ReadAround: not-a-member",
    "ListMentions: FoundMessages",
    "ListMentions: unknown-user",
    "SetProfile: Granted",
    "SetProfile: unknown-user",
    "LookUpUsers: Users",
    "FindUser: Users",
}


def a_long_chat(both: Program) -> None:
    """More messages than are counted, of others and of one's own."""
    ann, bob, tea = both.user(0), both.user(1), both.chat(0)
    page = spec.Page(0, 9)
    both.write(user_views.MoveMarker(bob, tea, 1))
    both.write(user_views.SetProfile(STRANGER, "", ""))
    strange = (
        user_views.ListOwnChats(STRANGER, page),
        user_views.ListMentions(STRANGER, 9, 9),
        user_views.ListRoles(STRANGER, tea),
        user_views.ReadAround(STRANGER, tea, 1, 1),
    )
    for query in strange:
        both.ask(query)
    both.write(spec.Join(bob, tea, both.txn_id()))
    both.lockstep.apply([spec.Send(ann, tea, both.txn_id(), "hello") for _ in range(user_views.UNREAD_WINDOW)])
    for read in (0, 3, 2, user_views.UNREAD_WINDOW - 1):
        both.write(user_views.MoveMarker(bob, tea, read))
        both.ask(user_views.ListOwnChats(bob, page))
        both.ask(user_views.ListOwnChats(ann, page))
    both.write(spec.SendAbout(ann, tea, both.txn_id(), "edit", 3, "hi"))
    both.write(spec.Leave(bob, tea, both.txn_id()))
    both.write(spec.Send(ann, tea, both.txn_id(), "gone?"))
    both.write(user_views.MoveMarker(bob, tea, 4))  # not told how long the chat is now
    both.write(spec.Join(bob, tea, both.txn_id()))
    both.move_to_another_replica()
    both.ask(user_views.ListOwnChats(bob, page))
    both.write(user_views.MoveMarker(bob, tea, spec.chat_of(both.lockstep.state.chat, tea).as_of + 1))


def many_mentions(both: Program) -> None:
    """More than one page looks at, in a chat that the user has left, and some in another."""
    ann, bob, tea, milk = both.user(0), both.user(1), both.chat(0), both.chat(1)
    both.write(spec.Send(ann, milk, both.txn_id(), "@dan, @bob: " + " ".join(f"@u{n}" for n in range(50))))
    both.write(spec.Send(ann, milk, both.txn_id(), " ".join(f"@u{n}" for n in range(50)) + " @bob"))
    both.write(spec.CreateUser(both.txn_id(), "dan"))
    both.write(spec.Join(bob, milk, both.txn_id()))
    both.write(spec.Join(bob, tea, both.txn_id()))
    both.lockstep.apply([spec.Send(ann, tea, both.txn_id(), "@bob") for _ in range(user_views.MENTION_SCAN_LIMIT)])
    both.write(spec.Send(bob, tea, both.txn_id(), "@bob"))
    for _ in range(2):
        before = 2**64
        while before:
            reply = both.lockstep.ask(user_views.ListMentions(bob, before, user_views.MENTION_SCAN_LIMIT - 1))
            before = reply.next
        both.ask(user_views.ListOwnChats(bob, spec.Page(0, 9)))
        both.ask(user_views.ListMentions(both.user(3), 2**64, 9))
        both.write(spec.Leave(bob, tea, both.txn_id()))
        both.move_to_another_replica()


def old_messages(both: Program) -> None:
    """Texts and replies that were edited and deleted later, read around each message, in pages of each length."""
    ann, tea = both.user(0), both.chat(0)
    for text in ("one", "two words", "3 \N{GRINNING FACE}\0 x"):
        both.write(spec.Send(ann, tea, both.txn_id(), text))
    changes = (
        ("reply", 2, "so be it"),
        ("edit", 2, "1"),
        ("edit", 2, "2 \0 3"),
        ("edit", 5, "not so"),
        ("edit", 3, "b"),
    )
    for kind, seq, remark in (*changes, ("delete", 3, ""), ("react", 2, "+")):
        both.write(spec.SendAbout(ann, tea, both.txn_id(), kind, seq, remark))
    length = spec.chat_of(both.lockstep.state.chat, tea).as_of
    for seq in (-1, *range(length + 3), 2**64 - 1):
        for limit in (-1, 0, 1, 2, 3, 4, length, length + 1, 2**64 - 1):
            both.ask(user_views.ReadAround(ann, tea, seq, limit))


def test_the_state_machine_matches_the_specification():
    Program.reached.clear()
    for story in (a_long_chat, many_mentions, old_messages):
        run_scenario(story, ChatStateMachine)

    @QUICK
    @given(steps)
    def agrees(program):
        Program.run(program)

    agrees()
    missed = sorted(OUTCOMES - Program.reached)
    assert not missed, missed


def goes_back(right, state, command, membership):
    state.database.conn.execute("DELETE FROM markers WHERE chat_id = ?", (command.chat_id,))
    return right(state, command, membership)


def reads_ahead(right, state, command, membership):
    return right(state, command, type(membership)(True, membership.as_of + 1, True))


def counts_own_messages(right, state, query):
    reply = right(state, query)
    items = tuple(msgspec.structs.replace(item, unread=item.as_of) for item in getattr(reply, "items", ()))
    return type(reply)(items, reply.as_of) if items else reply


def shows_chats_that_were_left(right, state, query):
    state.database.conn.execute(
        "INSERT OR IGNORE INTO members (chat_id, user_id) SELECT chat_id, ? FROM chats", (query.actor,)
    )
    return right(state, query)


def forgets_edits(right, state, query, membership):
    reply = right(state, query, membership)
    first = reply.items[0].seq if reply.items else 1
    return chats.read_messages(state, ReadMessages(query.actor, query.chat_id, first - 1, query.limit), membership)


def run_scenario(story, machine_type):
    both = Program(machine_type)
    try:
        story(both)
    finally:
        both.end()


@pytest.mark.parametrize(
    ("command", "wrong", "story"),
    [
        (MoveMarker, goes_back, a_long_chat),
        (MoveMarker, reads_ahead, a_long_chat),
        (ListOwnChats, counts_own_messages, a_long_chat),
        (ListMentions, shows_chats_that_were_left, many_mentions),
        (ReadAround, forgets_edits, old_messages),
    ],
)
def test_an_injected_bug_is_caught(command, wrong, story, monkeypatch):
    monkeypatch.setitem(dispatch.HANDLERS, command, partial(wrong, dispatch.HANDLERS[command]))
    with pytest.raises(Divergence):
        run_scenario(story, ChatStateMachine)
