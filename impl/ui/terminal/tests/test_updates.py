"""What the terminal shows after changes that others make, and what it sends of pasted text."""

import pytest
import trio

from telegraft.impl.chat import commands
from telegraft.impl.ui.terminal import chat_state
from telegraft.impl.ui.terminal.tests.people import bob_in_two_chats, shows_tabs


@pytest.fixture(autouse=True)
def no_polling(monkeypatch):
    monkeypatch.setattr(chat_state, "POLL_INTERVAL_S", 86400.0, raising=False)


@pytest.fixture
def polling(no_polling, monkeypatch):
    monkeypatch.setattr(chat_state, "POLL_INTERVAL_S", 0.05, raising=False)


@pytest.mark.long
async def test_a_deleted_message_loses_its_badge_and_its_mention():
    async with bob_in_two_chats() as (ann, bob, _, milk):
        first, second = [(await ann.send(milk, text)).seq for text in ("hello", "tea, @Bob?")]
        await ann.edit(milk, first, "hi")
        await shows_tabs(bob, "1 tea 2 milk (2) @")
        await ann.delete(milk, second)
        await shows_tabs(bob, "1 tea 2 milk (1)")
        await ann.delete(milk, second)
        await ann.send(milk, "@bobby")
        await shows_tabs(bob, "1 tea 2 milk (2)")


@pytest.mark.long
async def test_names_topics_and_removals_show_at_once():
    async with bob_in_two_chats() as (ann, bob, tea, milk):
        await ann.rename(tea, "mate")
        await ann.rename(milk, "cream")
        await shows_tabs(bob, "1 mate 2 cream")
        await ann.set_topic(tea, "bitter")
        await bob.sees(" · bitter")
        await ann.set_topic(tea, "")
        await bob.sees("ann removed the topic")
        await bob.waits_until(lambda screen: "bitter" not in screen.splitlines()[0])  # another request updates it
        await ann.set_profile(name="Ann Lee")
        bob.types("/people")
        await bob.sees("ann [Ann Lee] (owner)")
        await ann.remove(milk, bob.service.bob)
        await bob.sees("You are no longer a member of cream.")
        await shows_tabs(bob, "1 mate")


@pytest.mark.long
@pytest.mark.usefixtures("polling")
async def test_changes_without_an_event_are_found():
    async with bob_in_two_chats() as (ann, bob, tea, milk):
        service = bob.service
        read = await ann.send(milk, "read elsewhere")
        await ann.send(milk, "@bob")
        await ann.send(tea, "a secret")
        await bob.sees("a secret")
        await service.do(commands.MoveMarker(service.bob, milk, read.seq))
        await shows_tabs(bob, "1 tea 2 milk (1) @")
        await ann.forget_messages()
        await shows_tabs(bob, "1 tea 2 milk")
        await bob.sees("(deleted)")
        await ann.open_direct(service.bob)
        await shows_tabs(bob, "1 tea 2 milk 3 ann")
        await service.do(commands.CloseAccount(service.ann, service.ann, ""))
        await shows_tabs(bob, "1 tea 2 milk 3 (closed account)")
        await bob.sees("(closed account) created this chat")


@pytest.mark.long
async def test_an_invitation_is_announced_once_and_can_be_declined():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        chats = [(await ann.create_chat(name)).chat_id for name in ("plans", "games")]
        for chat in chats:
            await ann.invite(chat, bob.service.bob)
            await bob.sees(f"/join {chat}")
        assert bob.screen().count("ann invited you to plans") == 1
        bob.types(f"/decline {chats[0]}")
        await bob.sees("You declined the invitation.")
        bob.types(f"/decline {tea}")
        await bob.sees("You have no invitation to that chat")
        bob.types("/invitations")
        bob.types(f"/join {chats[1]}")
        bob.types("/invitations")
        await bob.sees("You have no invitations.")


async def test_bans_and_declined_invitations_are_described():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        cid = (await bob.service.do(commands.CreateUser("t", "cid"))).user_id
        await ann.invite(tea, cid)
        await ann.as_user(cid).decline(tea)
        await ann.ban(tea, cid)
        await ann.unban(tea, cid)
        for text in ("cid declined the invitation", "ann banned cid", "ann lifted the ban on cid"):
            await bob.sees(text)


@pytest.mark.long
async def test_pasted_code_is_sent_as_it_is_and_overlong_text_is_kept():
    texts = ["/* one */\n\ttwo()", "// one\n// two", "// one", "    one\n    two"]
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await ann.send(tea, "which code?")
        await bob.sees("which code?")
        for text in (*texts, "//help", f"/reply {texts[-1]}", "x" * 4002):
            bob.pastes(text)
            assert ("2 lines" in bob.screen()) == ("\n" in text)
            bob.presses("enter")
        await bob.sees("Not sent: 2 characters too many.")
        assert bob.controller.line.text == "x" * 4002
        for key in ("backspace", "backspace", "enter"):
            bob.presses(key)
        while bob.controller.unsent():
            bob.changed = trio.Event()
            await bob.changed.wait()
        assert [one.remark for one in await bob.service.log()][3:] == [*texts, "/help", texts[-1], "x" * 4000]
