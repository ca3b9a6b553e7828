import json

import pytest

from telegraft.impl.chat.commands import Activity, File, Message, OwnChat, User
from telegraft.impl.chat.push.payload import Notification, encode_payload
from telegraft.impl.chat.push.tests.browsers import SERVER_KEY, Browser


def payload_of(text, kind="text", name="Ann", files=(), bot="", chat=""):
    message = Message(9, 2**62, kind, 1, "t", text, files=files, bot=bot)
    summary = OwnChat(3, chat or name, 9, 0, 1)
    return encode_payload(Notification(2, summary, Activity(9, 2**62), User(1, "ann", name), message))


@pytest.mark.parametrize("character", ["a", '"', "\x01", "\u8336", "\N{TEAPOT}"])
def test_long_text_and_names_are_cut_to_what_every_service_accepts(character):
    browser = Browser(1)
    payload = payload_of(character * 16_000, name=character * 1000)
    assert 2040 < len(SERVER_KEY.encrypt(payload, browser.p256dh, browser.auth)) <= 2048
    assert json.loads(payload)["body"].endswith(character + "\N{HORIZONTAL ELLIPSIS}")


def test_reply_loses_its_markup_and_keeps_its_lines():
    payload = payload_of("4 **down** <b>\n- [one](https://example.org)\n- `two`", "reply")
    assert json.loads(payload)["body"] == "down <b>\none\ntwo"


def test_message_without_text_names_its_files():
    files = (File(1, "a.png", 1), File(2, "b.txt", 1))
    assert json.loads(payload_of("", files=files))["body"] == "a.png, b.txt"


@pytest.mark.parametrize(
    ("name", "bot", "author"),
    [
        ("", "", "ann"),
        ("Ann", "", "Ann"),
        ("\u3164", "", "ann"),
        ("bob", "", "bob (@ann)"),
        ("alerts (bot)", "", "alerts bot (@ann)"),
        ("Bob \uff08@bob\uff09\u202e", "", "Bob @bob (@ann)"),
        ("bob" + "\u2003" * 40 + ".", "", "bob . (@ann)"),
        ("Ann", "Bob (@bob)", "Bob @bob (bot)"),
        ("Ann", "()", "webhook (bot)"),
    ],
)
def test_title_identifies_the_author_whatever_the_name(name, bot, author):
    assert json.loads(payload_of("hi", name=name, bot=bot, chat="tea (2)"))["title"] == f"{author} in tea (2)"
