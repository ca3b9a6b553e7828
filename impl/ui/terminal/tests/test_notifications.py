"""The terminal's marks for notifications, its display of bots, and links to messages."""

import pytest

from telegraft.impl.ui.terminal.tests.people import bob_in_two_chats, shows_tabs

pytestmark = pytest.mark.long


async def test_tab_is_marked_for_what_notifies_at_the_chosen_level():
    async with bob_in_two_chats() as (ann, bob, tea, milk):
        await ann.send(milk, "`@all`")
        await shows_tabs(bob, "1 tea 2 milk (1)")
        await ann.send(milk, "@all")
        await shows_tabs(bob, "1 tea 2 milk (2) !")

        bob.types("/notify loud")
        await bob.sees("tea: addressed. Usage")
        bob.types("/notify all")
        bob.types("/2")
        await shows_tabs(bob, "1 tea 2 milk")
        await ann.send(tea, "hello")
        await shows_tabs(bob, "1 tea (1) ! 2 milk")


async def test_message_of_the_users_webhook_is_marked_and_is_not_the_users_own():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        as_bob = ann.as_user(bob.service.bob)
        webhook = ann.in_session(await as_bob.make_token("ann", scope="webhook", chat_id=tea))
        await as_bob.send(tea, "mine")
        await webhook.send(tea, "disk full")
        await bob.sees("[bot] ann  disk full")
        assert (await ann.read(tea)).items[-1].bot == "ann"

        bob.types("/edit still mine")
        await bob.sees("bob        still mine (edited)")
        bob.types("/reply on it")
        await bob.sees("[[bot] ann: disk full] on it")


async def test_joining_by_the_link_of_a_message_shows_that_message():
    async with bob_in_two_chats() as (ann, bob, _, _):
        chat = (await ann.create_chat("plans")).chat_id
        posted = await ann.send(chat, "the plan")
        await ann.send_many([(chat, "later")] * 120)
        bob.types(f"/join https://chat.test/#{chat}/{posted.seq}")
        await bob.sees("the plan")

        direct = (await ann.open_direct(bob.service.bob)).chat_id
        bob.types(f"/join {direct}/999")
        await bob.sees("started a direct chat")
