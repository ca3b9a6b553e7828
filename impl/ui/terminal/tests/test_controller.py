"""Two people in their terminals, on real servers of one chat service."""

import re

import pytest
import trio

from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.tests.addresses import refusing_address
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.client.timeouts import CALL_TIMEOUT_S
from telegraft.impl.ui.terminal.tests.people import Person

TIME = re.compile(r"\d\d:\d\d")


@pytest.mark.long
async def test_two_users_exchange_messages():
    async with serving(2) as nodes:
        service = nodes.service
        async with Client(nodes.urls) as client, trio.open_nursery() as people:
            ann, bob = Person(client.as_user(service.ann), "ann"), Person(client.as_user(service.bob), "bob")
            for person in (ann, bob):
                people.start_soon(person.controller.run, None)
            await ann.sees("bob joined")
            await bob.sees("bob joined")

            await bob.sees("tea · bob with ann")
            ann.controller.line.feed(b"h")
            await bob.sees("ann is typing")
            ann.types("ello, bob")
            await bob.sees("hello, bob")
            nodes.stop(0)
            bob.types("/reply hello yourself")
            await ann.sees("[ann: hello, bob] hello yourself")
            bob.types("/edit hi")
            await ann.sees("hi (edited)")
            ann.types("/delete")
            await bob.sees("(deleted)")

            cid = (await service.do(commands.CreateUser("t", "cid"))).user_id
            ann.types("/new plans")
            await ann.sees("ann created this chat")
            ann.types("/invite cid")
            await ann.sees("cid can now use /join")
            third = Person(client.as_user(cid), "cid")
            people.start_soon(third.controller.run, None)
            await third.sees("You are in no chat yet")
            third.types(f"/join http://127.0.0.1:8101/#{max(chat.id for chat in ann.controller.chats)}/1")
            await ann.sees("cid joined")

            await ann.controller._client.open_direct(service.bob)
            await ann.sees("bob")
            ann.presses("tab")
            third.types("is anybody here?")
            await ann.sees("plans (1)")
            third.types("/nothing")
            await third.sees("Unknown command /nothing")
            for person in (ann, bob, third):
                person.presses("ctrl-d")


@pytest.mark.long
async def test_a_message_that_is_typed_before_the_chats_are_read_waits_for_them():
    async with serving(1) as nodes, Client(nodes.urls) as client, trio.open_nursery() as people:
        service = nodes.service
        ann = Person(client.as_user(service.ann), "ann")
        people.start_soon(ann.controller.run, service.chat)
        ann.types("here I am")
        assert not len(ann.controller.chats)
        while "here I am" not in [message.text for message in await service.log()]:
            await ann.changed.wait()
            ann.changed = trio.Event()
        ann.presses("ctrl-d")


@pytest.mark.long
@pytest.mark.parametrize("end", ["/quit", "ctrl-d"])
async def test_pending_messages_are_sent_before_exit(end):
    async with serving(1) as nodes, Client(nodes.urls) as client:
        service = nodes.service
        ann = Person(client.as_user(service.ann), "ann")
        async with trio.open_nursery() as people:
            people.start_soon(ann.controller.run, service.chat)
            await ann.sees("ann created this chat")
            ann.types("see you")
            ann.types("tomorrow")
            if end == "/quit":
                ann.types(end)
            else:
                ann.presses(end)
            ann.types("too late")
        assert [message.text for message in await service.log()][-2:] == ["see you", "tomorrow"]
        assert ann.controller.unsent() == []


async def test_unacknowledged_messages_are_reported_and_do_not_block_exit(autojump_clock):
    with refusing_address() as address:
        async with Client([f"http://{address}"]) as client:
            ann = Person(client.as_user(1), "ann")
            ann.types("is anybody there?")
            ann.presses("ctrl-d")
            await ann.controller.run(None)
            assert ann.controller.unsent() == ["is anybody there?"]


@pytest.mark.long
async def test_page_down_leaves_the_top_at_once_however_often_page_up_was_pressed():
    with refusing_address() as address:
        async with Client([f"http://{address}"]) as client:
            ann = Person(client.as_user(1), "ann")
            for number in range(10, 40):
                ann.controller.notify(f"line {number}")
            for _ in range(9):
                ann.presses("page-up")
                ann.screen()
            assert "line 10" in ann.screen()
            ann.presses("page-down")
            assert "line 10" not in ann.screen()
            assert "line 39" in ann.screen()


@pytest.mark.long
async def test_the_title_bar_reports_an_outage_before_a_call_fails(autojump_clock):
    with refusing_address() as address:
        async with Client([f"http://{address}"]) as client, trio.open_nursery() as people:
            ann = Person(client.as_user(1), "ann")
            people.start_soon(ann.controller.run, None)
            await trio.sleep(CALL_TIMEOUT_S / 2)
            assert "no node responds" in ann.screen()
            people.cancel_scope.cancel()


@pytest.mark.long
async def test_the_title_bar_reports_a_lost_subscription_until_it_resumes():
    async with serving(1) as nodes, Client(nodes.urls, timeout_s=0.3) as client, trio.open_nursery() as people:
        service = nodes.service
        ann = Person(client.as_user(service.ann), "ann")
        people.start_soon(ann.controller.run, None)
        await ann.sees("bob joined")
        service.subscriptions.close("stopping")
        await ann.sees(", reconnecting")
        await service.say("are you there?")
        assert "are you there?" not in ann.screen()
        service.subscriptions.close_reason = ""
        await ann.sees("are you there?")
        assert "reconnecting" not in ann.screen()
        ann.presses("ctrl-d")


@pytest.mark.long
async def test_the_title_bar_reports_a_disconnect_at_once():
    a_day = 86400.0  # no call ends before
    async with serving(1) as nodes, Client(nodes.urls, timeout_s=a_day) as client, trio.open_nursery() as people:
        ann = Person(client.as_user(nodes.service.ann), "ann")
        people.start_soon(ann.controller.run, None)
        await ann.sees("bob joined")
        nodes.stop(0)
        await ann.sees(", reconnecting since ")
        await nodes.restart(0)
        await nodes.service.say("are you there?")
        await ann.sees("are you there?")
        assert "reconnecting" not in ann.screen()
        people.cancel_scope.cancel()


@pytest.mark.long
async def test_the_client_keeps_running_during_an_outage():
    async with serving(2) as nodes:
        service = nodes.service
        ann = await service.do(commands.CreateChat(service.ann, "t", "older"))
        async with Client(nodes.urls, timeout_s=0.3) as client, trio.open_nursery() as people:
            ann, bob = Person(client.as_user(service.ann), "ann"), Person(client.as_user(service.bob), "bob")
            for person in (ann, bob):
                people.start_soon(person.controller.run, None)
            await ann.sees("bob joined")
            await bob.sees("bob joined")
            ann.types("one")
            await bob.sees("one")
            await ann.waits_until(lambda screen: "one" in screen and not ann.controller.unsent())

            nodes.stop(0)
            nodes.stop(1)
            await ann.sees("no node responds")
            ann.types("/edit two")
            ann.types("three")
            for key in ("tab", "page-up", "tab"):
                ann.presses(key)
            bob.types("/people")
            await bob.sees("/people failed")
            assert "one" in ann.screen()

            await nodes.restart(1)
            await bob.sees("two (edited)")
            await bob.sees("three")
            bob.types("four")
            await ann.sees("four")
            assert ann.screen().count("three") == bob.screen().count("three") == 1
            for person in (ann, bob):
                person.presses("ctrl-c")


@pytest.mark.long
async def test_a_chat_that_was_deleted_is_gone_from_the_list():
    async with serving() as nodes:
        service = nodes.service
        async with Client(nodes.urls) as client, trio.open_nursery() as people:
            ann, bob = Person(client.as_user(service.ann), "ann"), Person(client.as_user(service.bob), "bob")
            people.start_soon(ann.controller.run, None)
            await ann.sees("bob joined")
            ann.types("/people")
            await ann.sees("Members: ann (owner), bob")
            ann.types("/new plans")
            await ann.sees("plans · ann")
            people.start_soon(bob.controller.run, ann.controller.chats.open.id)
            await bob.sees("plans · bob")
            await ann.controller._client.delete_chat(ann.controller.chats.open.id)
            await bob.sees("plans was deleted.")
            assert len(bob.controller.chats) == 1
            await bob.sees("ann created this chat")
            bob.types("/leave")
            await bob.sees("You are no longer a member of")
            for person in (ann, bob):
                person.presses("ctrl-d")


@pytest.mark.long
async def test_search_results_are_shown_with_context():
    async with serving() as nodes, Client(nodes.urls) as client, trio.open_nursery() as people:
        service = nodes.service
        await service.say("which tea?", "green tea", "or black?")
        await service.say(*(f"line {number}" for number in range(300)))
        await service.do(commands.SendAbout(service.ann, service.chat, "e", "edit", 4, "green tea with mint"))
        ann = Person(client.as_user(service.ann), "ann")
        people.start_soon(ann.controller.run, None)
        await ann.sees("line 299")
        ann.types("/find")
        await ann.sees("Usage: /find")
        ann.types("/find Green TEA")
        await ann.sees("ann: or black?")
        lines = [TIME.sub("", line).strip(" *") for line in ann.screen().splitlines()[-8:-3]]
        assert lines[0].startswith("In tea, ")
        assert lines[1:] == ["bob joined", "ann: which tea?", ">  ann: green tea with mint (edited)", "ann: or black?"]
        ann.types("/find")
        await ann.sees("Nothing else was found.")
        ann.types("/find tea")
        await ann.sees("In tea, ")
        ann.types("/find")
        while ">  ann: which tea?" not in TIME.sub("", ann.screen()):
            await ann.changed.wait()
            ann.changed = trio.Event()
        ann.presses("ctrl-d")


@pytest.mark.long
async def test_after_a_restore_the_chat_is_reloaded_and_nothing_refers_to_a_lost_message():
    async with serving(1) as nodes, Client(nodes.urls) as client, trio.open_nursery() as people:
        await nodes.service.say("lost")
        ann = Person(client.as_user(nodes.service.ann), "ann")
        people.start_soon(ann.controller.run, None)
        await ann.sees("lost")
        nodes.stop(0)
        while ann.controller.chats.link.url:
            ann.changed = trio.Event()
            await ann.changed.wait()
        ann.types("/delete")
        ann.types("typed meanwhile")
        await nodes.restore()
        await nodes.service.say("new")  # with the sequence number of "lost"
        await nodes.restart(0)
        await ann.sees("new")
        ann.presses("ctrl-d")
    assert [message.text for message in await nodes.service.log()][2:] == ["new", "typed meanwhile"]
    assert ann.controller.chats.open.window.items[2].text == "new"
