"""The API applies the rules of ``telegraft.impl.chat.text`` to requests, and to what earlier releases stored."""

import json
import unicodedata
from dataclasses import replace

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.costs import batch_cost, text_cost
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat import commands
from telegraft.impl.node.environment import Environment

COST = (1, 8)
PASSWORD = "gr\u00fcne M\u00f6we am K\u00e4fig"
DECOMPOSED = unicodedata.normalize("NFD", PASSWORD)
DISGUISED = "Ma\u200bria\u202e\x9b"


class Ann:
    """A user with a chat, in which message 2 is a text."""

    def __init__(self):
        self.service = InMemoryService()
        self.app = create_app(self.service, environment=replace(Environment(), password_cost=COST))

    async def start(self):
        self.id = (await self.store(commands.CreateUser("t", "ann"))).user_id
        self.chat_id = (await self.store(commands.CreateChat(self.id, "t", DISGUISED))).chat_id
        self.chat = f"/v1/chats/{self.chat_id}"
        await self.store(commands.Send(self.id, self.chat_id, "t", DISGUISED))
        return self

    async def store(self, command):
        """Bypass the API's rules, as an earlier release would."""
        return await self.service.execute(command, timeout_s=1)

    async def ask(self, method, path, **body):
        return await call(self.app, method, path, json.dumps(body).encode() if body else b"", user=str(self.id))

    async def texts(self):
        return [item["text"] for item in (await self.ask("GET", f"{self.chat}/messages")).json["items"]]


@pytest.fixture
async def ann():
    return await Ann().start()


async def test_names_are_cleaned_before_they_reach_the_log(ann):
    await ann.ask("PUT", "/v1/users/me/profile", name=DISGUISED, about=DISGUISED)
    await ann.ask("PUT", f"{ann.chat}/name", name=f"{DISGUISED}\nb")
    await ann.ask("PUT", f"{ann.chat}/topic", topic=f"{DISGUISED}\nb")
    await ann.ask("POST", "/v1/chats", name=DISGUISED)
    await ann.ask("POST", "/v1/tokens", label=DISGUISED)
    (user,) = (await ann.store(commands.FindUser("ann"))).items
    first, second = (await ann.store(commands.ListChats(ann.id))).items
    (token,) = (await ann.store(commands.ListSessions(ann.id))).items
    assert (first.name, first.topic) == ("Maria b", "Maria\nb")
    assert {user.name, user.about, second.name, token.label} == {"Maria"}


async def test_stored_names_are_cleaned_in_responses(ann):
    await ann.store(commands.SetProfile(ann.id, DISGUISED, DISGUISED))
    await ann.store(commands.Describe(ann.id, ann.chat_id, "u", "topic", DISGUISED))
    await ann.store(commands.SendAbout(ann.id, ann.chat_id, "v", "react", 2, DISGUISED))
    await ann.store(commands.MakeToken(ann.id, "secret", DISGUISED, False, 0, 0))
    for path in ("/v1/users/me", "/v1/users?username=ann", "/v1/users/me/chats", ann.chat, "/v1/sessions"):
        body = (await ann.ask("GET", path)).body.decode()
        assert ('"Maria"' in body, "\u202e" in body) == (True, False), path
    assert await ann.texts() == ["Maria", DISGUISED, "Maria", "Maria"]


@pytest.mark.parametrize(
    ("request_line", "body", "error"),
    [
        ("POST /v1/users", {"username": "bob", "password": "\uff50\uff41\uff53\uff53word12"}, "easy to guess"),
        ("PUT {}/messages/r", {"kind": "react", "about": 2, "text": "x" * 33}, "at most 32 characters, this has 33"),
    ],
)
async def test_invalid_texts_are_refused(ann, request_line, body, error):
    answer = await ann.ask(*request_line.format(ann.chat).split(), **body)
    assert (answer.status, error in answer.body.decode()) == (422, True), answer


async def test_texts_that_earlier_releases_accepted_stay_valid(ann):
    assert (await ann.ask("POST", "/v1/users", username="ann-")).status == 201
    await ann.ask("PUT", f"{ann.chat}/name", name="\u200b\u202e")
    await ann.ask("PUT", f"{ann.chat}/messages/r", kind="react", about=2, text=" \u200d")
    assert (await ann.texts())[2:] == ["\ufffd", "\ufffd"]


async def test_an_overlong_reaction_of_an_earlier_release_can_be_deleted(ann):
    await ann.store(commands.SendAbout(ann.id, ann.chat_id, "u", "react", 2, "x" * 4000))
    await ann.ask("PUT", f"{ann.chat}/messages/r", kind="react", about=2, text="ole\u0301 ")
    assert (await ann.ask("DELETE", f"{ann.chat}/messages-by-seq/3")).status == 200
    assert (await ann.texts())[2:] == ["", "ol\u00e9", ""]


@pytest.mark.parametrize("chosen", [PASSWORD, DECOMPOSED])
async def test_a_password_is_accepted_in_any_form(ann, chosen):
    ann.app = create_app(ann.service, environment=replace(Environment(), password_cost=COST))
    await ann.ask("POST", "/v1/users", username="bob", password=chosen)
    hashed = (await ann.store(commands.FindAccount("bob"))).password
    assert passwords._hasher(COST).verify(hashed, PASSWORD)
    for typed, status in ((PASSWORD, 201), (DECOMPOSED, 201), ("grune Mowe am Kafig", 401)):
        assert (await ann.ask("POST", "/v1/sessions", username="bob", password=typed)).status == status


def test_a_password_that_an_earlier_release_hashed_as_typed_is_still_accepted():
    assert passwords._verify(PASSWORD, passwords._hasher(COST).hash(DECOMPOSED), COST)


@pytest.mark.parametrize(("start", "units"), [("", 4), ("@a ", 20), ("@a ` `` ``` x````", 44)])
def test_scanning_a_text_for_mentions_is_charged(start, units):
    text = (start + "a\n" * 2000)[:4000]
    assert text_cost(text) == batch_cost([text]) == units
