"""Which messages the terminal shows, and which it marks read."""

import re

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.ui.terminal import chat_state, controller
from telegraft.impl.ui.terminal.tests.people import bob_in_two_chats, shows_tabs
from telegraft.impl.ui.terminal.timeline_window import SPARE_ROWS

pytestmark = pytest.mark.long

SKIPPED = "unread above: /unread or /read"


@pytest.fixture(autouse=True)
def short_delays_without_polling(monkeypatch):
    monkeypatch.setattr(chat_state, "POLL_INTERVAL_S", 86400.0)
    monkeypatch.setattr(chat_state, "REFRESH_DELAY_S", 0.0)
    monkeypatch.setattr(chat_state, "RETRY_DELAY_S", 0.01)


async def send_lines(client, chat, count):
    await client.send_many((chat, f"line {number}.") for number in range(count))


def numbers_on(screen):
    return [int(number) for number in re.findall(r"line (\d+)\.", screen)]


async def unread_at_node(person, chat):
    return (await person.service.do(commands.FindOwnChat(person.service.bob, chat))).unread


async def scroll(person, key):
    """Press a key until the screen has moved, and return the numbers on it."""
    before = numbers_on(person.screen())

    def has_moved(screen):
        assert numbers_on(screen) == before, "loading a page moved the screen"
        person.presses(key)
        return numbers_on(person.screen()) != before

    await person.waits_until(has_moved)
    return numbers_on(person.screen())


@pytest.mark.parametrize("edits", [120, 2100])
async def test_a_chat_that_ends_in_edits_opens_with_its_messages(edits):
    async with bob_in_two_chats() as (ann, bob, _, milk):
        seq = (await ann.send(milk, "build: 0")).seq
        for step in range(1, edits + 1):
            await bob.service.do(commands.SendAbout(ann.user_id, milk, f"e{step}", "edit", seq, f"build: {step}"))
        await shows_tabs(bob, "1 tea 2 milk (1)")
        bob.presses("tab")
        await bob.sees(f"build: {edits} (edited)")
        await shows_tabs(bob, "1 tea 2 milk")


async def test_a_chat_that_is_opened_during_an_outage_stays_unread_until_it_loads():
    async with bob_in_two_chats() as (ann, bob, _, milk):
        await ann.send(milk, "before the outage")
        await shows_tabs(bob, "1 tea 2 milk (1)")
        bob.nodes.stop(0)
        await bob.sees("reconnecting")
        bob.presses("tab")
        await shows_tabs(bob, "loading messages 1 tea 2 milk (1)")
        await bob.nodes.restart(0)
        await bob.sees("before the outage")
        await shows_tabs(bob, "1 tea 2 milk")


async def test_a_refused_page_is_reported_and_requested_again(monkeypatch):
    timeline = Client.timeline
    async with bob_in_two_chats() as (ann, bob, tea, _):
        monkeypatch.setattr(Client, "timeline", lambda client, chat, **_: timeline(client, chat, limit=10**6))
        await ann.send(tea, "hello")
        await bob.sees("cannot load messages")
        assert await unread_at_node(bob, tea) == 1
        monkeypatch.setattr(Client, "timeline", timeline)
        await bob.sees("hello")
        await shows_tabs(bob, "1 tea 2 milk")


async def test_a_mention_below_the_screen_stays_unread_until_it_is_shown():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await send_lines(ann.as_user(bob.service.bob), tea, 40)
        await bob.sees("line 39.")
        await scroll(bob, "page-up")
        await ann.send(tea, "@bob the database is down")
        await shows_tabs(bob, "11 lines below, Page Down 1 tea (1) @ 2 milk")
        # That count may precede the redraw. Later ones follow any move of the marker that the redraw has caused.
        for unread in (2, 3):
            await ann.send(tea, "hello?")
            await bob.sees(f"tea ({unread}) @")
        assert await unread_at_node(bob, tea) == 3
        bob.types("")
        await shows_tabs(bob, "1 tea 2 milk")
        assert await unread_at_node(bob, tea) == 0


async def test_a_burst_stays_unread_until_it_is_shown_or_dismissed():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await send_lines(ann, tea, 90)
        await shows_tabs(bob, f"{SKIPPED} 1 tea (90) 2 milk")
        bob.types("/unread")
        await bob.sees("tea (69)")
        assert numbers_on(bob.screen()) == list(range(21))

        bob.types("/reply to the last on screen")
        await bob.sees("[ann: line 20.] to the last on screen")
        assert await unread_at_node(bob, tea) == 69
        bob.types("/read")
        await shows_tabs(bob, "1 tea 2 milk")
        assert await unread_at_node(bob, tea) == 0


async def test_the_end_of_a_direct_chat_reads_a_burst_and_a_message_taller_than_the_screen():
    async with bob_in_two_chats() as (ann, bob, _, _):
        direct = (await ann.open_direct(bob.service.bob)).chat_id
        bob.types(f"/join {direct}")
        await bob.sees("started a direct chat")
        await send_lines(ann, direct, 90)
        await ann.send(direct, "tall\n" * 30 + "the end")
        await bob.sees("the end")
        await shows_tabs(bob, "1 tea 2 milk 3 ann")
        assert await unread_at_node(bob, direct) == 0


async def test_a_message_taller_than_the_screen_stays_unread_until_its_start_is_shown():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await ann.send(tea, "\n".join(f"line {number}." for number in range(25)))
        await shows_tabs(bob, f"{SKIPPED} 1 tea (1) 2 milk")
        await scroll(bob, "page-up")
        await bob.waits_until(lambda screen: "tea (1)" not in screen)
        assert await unread_at_node(bob, tea) == 0


@pytest.mark.parametrize("height", [8, 60])
async def test_scrolling_from_the_first_unread_message_skips_nothing_and_holds_one_page(height):
    async with bob_in_two_chats() as (ann, bob, _, milk):
        bob.height = height
        await ann.as_user(bob.service.bob).mark_read(milk, 2)
        await send_lines(ann, milk, 200)
        await bob.controller.chats.update()
        bob.presses("tab")
        await bob.sees("line 0.")

        for key, last in (("page-down", 199), ("page-up", 0)):
            shown = set(numbers_on(bob.screen()))
            while last not in shown:
                shown.update(await scroll(bob, key))
                assert len(bob.controller.view().rows) <= 2 * height + SPARE_ROWS
            assert shown == set(range(200))
        await bob.waits_until(lambda screen: "milk (" not in screen)
        assert await unread_at_node(bob, milk) == 0


async def test_an_old_message_keeps_its_edit_and_reactions_in_quotes_and_search_results():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        old = (await ann.send(tea, "we meet at three")).seq
        await send_lines(ann, tea, 150)
        await ann.reply(tea, old, "still true?")
        await bob.sees("[ann: we meet at three] still true?")
        await ann.edit(tea, old, "we meet at five")
        await ann.react(tea, old, "🐙")
        await bob.sees("[ann: we meet at five] still true?")
        bob.types("/find five")
        await bob.sees("we meet at five (edited)  🐙 1")
        await ann.delete(tea, old)
        await bob.sees("[ann: (deleted)] still true?")


async def test_delete_right_after_a_message_deletes_that_message():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await ann.as_user(bob.service.bob).send(tea, "keep this")
        await bob.sees("keep this")
        bob.types("wrong chat")
        bob.types("/delete")
        await bob.sees("(deleted)")
        assert [item.text for item in (await ann.timeline(tea, limit=2)).items] == ["keep this", ""]


async def test_delete_after_an_unsent_message_is_refused(monkeypatch):
    monkeypatch.setattr(controller, "PENDING_TIMEOUT_S", 0.0)
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await ann.as_user(bob.service.bob).send(tea, "keep this")
        await bob.sees("keep this")
        bob.nodes.stop(0)
        await bob.sees("reconnecting")
        bob.types("wrong chat")
        bob.types("/delete")
        await bob.sees("not sent yet")
        assert bob.controller.unsent() == ["wrong chat"]


async def test_edit_finds_an_own_message_before_the_loaded_page():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        seq = (await ann.as_user(bob.service.bob).send(tea, "at three")).seq
        await send_lines(ann, tea, 90)
        await ann.reply(tea, seq, "really?")
        await bob.sees("[bob: at three] really?")
        bob.types("/edit at five")
        await bob.sees("[bob: at five] really?")


async def test_a_failed_load_and_an_overlong_text_are_reported_while_scrolled_up(monkeypatch):
    timeline = Client.timeline
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await send_lines(ann, tea, 40)
        await bob.sees("line 39.")
        await scroll(bob, "page-up")
        monkeypatch.setattr(Client, "timeline", lambda client, chat, **_: timeline(client, chat, limit=10**6))
        await ann.send(tea, "hello")
        await bob.sees("cannot load messages")
        bob.types("x" * 4002)
        assert "2 characters too many" in bob.screen()


@pytest.mark.parametrize(("count", "line"), [(100, "hello"), (100, ""), (30, "/unread"), (30, "/1")])
async def test_rows_that_are_drawn_on_the_way_to_a_jumps_target_are_not_seen(count, line):
    async with bob_in_two_chats() as (ann, bob, _, milk):
        bob.height = 12
        await ann.as_user(bob.service.bob).mark_read(milk, 2)
        await send_lines(ann, milk, count)
        await bob.controller.chats.update()
        bob.presses("tab")
        await bob.sees(f"milk ({count - 9})")
        chat = bob.controller.chats.open
        end_of_page = chat.window.items[-1].seq

        bob.types(line)
        await bob.sees({"/unread": "line 9.", "/1": "bob joined"}.get(line, "line 99."))
        assert end_of_page > chat.read
        assert end_of_page not in chat.seen


async def test_commands_while_scrolled_up_leave_messages_off_screen_alone():
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await send_lines(ann.as_user(bob.service.bob), tea, 40)
        last = await ann.send(tea, "the end")
        await bob.sees("the end")
        for line, notice in (("/delete", "Nothing was changed"), ("/reply yes", "Nothing was sent")):
            await scroll(bob, "page-up")
            bob.types(line)
            await bob.sees(notice)
        assert not bob.controller.unsent()
        assert (await ann.chat(tea)).as_of == last.seq
