"""Files in the terminal client."""

import os
from pathlib import Path

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.client.client import Client
from telegraft.impl.ui.terminal.tests.people import bob_in_two_chats
from telegraft.impl.ui.terminal.transfers import parse_path

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_path_may_be_typed_or_quoted():
    assert {*map(parse_path, ["it's a", '"it\'s a"', r"it\'s\ a"])} == {Path("it's a")}
    assert parse_path("~/a") == Path.home() / "a"


async def test_files_are_shown_with_their_sizes_and_saved(tmp_path):
    async with bob_in_two_chats() as (ann, bob, tea, _):
        await ann.send(tea, "look", files=[("[red]a", b"1" * 2048)])
        await ann.send(tea, files=[(".profile", b"2")])
        await bob.sees("[file 4] .profile (1 B)")
        assert "[file 3] [red]a (2.0 KiB)" in bob.screen()
        assert (bob.screen().count("look"), bob.screen().count(".profile")) == (1, 1)

        for line in ("/save", "/save 3 my logs", "/save 2", "/save 3 _.profile"):
            bob.types(line)
        await bob.sees("[red]a was not saved")
        assert "No files were found" in bob.screen()
    assert (tmp_path / "_.profile").read_bytes() == b"2"
    assert (tmp_path / "my logs/[red]a").read_bytes() == b"1" * 2048


async def test_upload_shows_progress_while_commands_run_and_the_file_changes(tmp_path, monkeypatch):
    may_continue = trio.Event()
    send = Client.send

    async def send_with_pause(client, chat, *, on_progress, **options):
        async def pause(*progress):
            on_progress(*progress)
            await may_continue.wait()

        return await send(client, chat, on_progress=pause, **options)

    monkeypatch.setattr(Client, "send", send_with_pause)
    (tmp_path / "a.log").write_bytes(bytes(2**17))
    async with bob_in_two_chats() as (_, bob, _, _):
        bob.types("/attach a.log")
        await bob.sees("sending a.log 50%")
        (tmp_path / "a.log").write_text("rotated")
        bob.types("/people")
        await bob.sees("Members:")
        may_continue.set()
        await bob.waits_until(lambda screen: "a.log (128.0 KiB)" in screen and "sending" not in screen)


async def test_unusable_path_is_reported_and_holds_up_nothing():
    os.mkfifo("pipe")
    async with bob_in_two_chats() as (_, bob, _, _):
        for line in ("/attach missing", "/attach .", "/attach pipe", "hello"):
            bob.types(line)
        await bob.waits_until(lambda screen: screen.count("was not sent") == 3 and not bob.controller.unsent())
        assert (await bob.service.log())[-1].text == "hello"
        assert "was not sent: No such file" in bob.screen()


async def test_overlong_text_is_sent_as_a_file_on_request():
    text = "é\n" * 2000 + "end"
    async with bob_in_two_chats() as (ann, bob, tea, _):
        bob.pastes(text)
        bob.presses("enter")
        await bob.sees("Ctrl-F sends it as a file")
        bob.presses("ctrl-f")
        await bob.sees("[file 3] message.txt")
        (file,) = (await ann.timeline(tea)).items[-1].files
        assert [piece async for piece in ann.download(tea, file)] == [text.encode()]


@pytest.mark.parametrize("line", ["/attach a", "x" * 4001], ids=["file", "text"])
async def test_refusal_says_in_plain_words_that_files_are_off(tmp_path, monkeypatch, line):
    monkeypatch.setitem(create_app.__kwdefaults__, "file_quota_mib", 0)
    (tmp_path / "a").write_text("1")
    async with bob_in_two_chats() as (_, bob, _, _):
        bob.service.file_quota_bytes = 0
        bob.controller.enter(line)
        await bob.sees("was rejected")
        assert "rejected: Files are turned off" in " ".join(bob.screen().split())
