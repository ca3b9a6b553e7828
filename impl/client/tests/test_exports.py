"""Exports, from the client's call to the state machine: their records, their bounds, and how they are cut off."""

import json
from contextlib import asynccontextmanager
from io import BytesIO

import httpx2
import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.endpoints import base, exports
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, RequestRejected
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node import service as node_service
from telegraft.impl.runtime.limits import Limits

SECRET = "s" * 43


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(exports, "PAGE_ITEMS", 3)
    monkeypatch.setattr(base, "RETRY_AFTER_S", 0)


@asynccontextmanager
async def as_bob():
    """Yield a service whose chat has ten texts by Ann, and a client that is logged in as Bob."""
    async with serving() as nodes:
        service = nodes.service
        await service.say(*(f"text {number}" for number in range(10)))
        await service.do(commands.SetPassword(service.bob, "", "hash"))
        opened = await service.do(commands.LogIn(service.bob, "hash", digest_of(SECRET), "laptop"))
        async with Client(nodes.urls, user_id=service.bob, token=token_of(opened.session_id, SECRET)) as client:
            yield service, client


def before_second_page(service, action):
    """Await ``action`` whenever the second page of messages is about to be read."""
    execute = service.execute

    async def intercept(command, **options):
        query = commands.in_session(command)[1]
        if isinstance(query, commands.ReadMessages) and query.after == exports.PAGE_ITEMS:
            await action()
        return await execute(command, **options)

    service.execute = intercept


def records_in(file, kind=None):
    records = [json.loads(line) for line in file.getvalue().splitlines()]
    return [record for record in records if kind in (None, record["type"])]


@pytest.mark.long
async def test_a_chat_is_exported_up_to_its_length_at_the_start_and_without_deleted_text():
    async with as_bob() as (service, bob):
        chat, file = service.chat, BytesIO()
        regretted = await bob.send(chat, "regretted")
        await bob.edit(chat, regretted.seq, "still regretted")
        await bob.delete(chat, regretted.seq)
        last = await bob.reply(chat, 3, "two\nlines \u2028 \U0001f375")
        before_second_page(service, lambda: service.say("too late"))
        count = await bob.export_chat(chat, file)
    first, *_, end = records_in(file)
    assert (first["type"], first["name"], first["as_of"]) == ("chat", "tea", last.seq)
    assert end == {"type": "end", "records": count}
    assert count == len(records_in(file)) - 1
    assert [user["username"] for user in records_in(file, "user")] == ["ann", "bob"]
    messages = records_in(file, "message")
    assert [message["seq"] for message in messages] == [*range(1, last.seq + 1)]
    assert (messages[-1]["about"], messages[-1]["text"]) == (3, "two\nlines \u2028 \U0001f375")
    assert b"regretted" not in file.getvalue()


@pytest.mark.long
async def test_an_account_export_has_only_the_users_own_data():
    async with as_bob() as (service, bob):
        await bob.set_profile(name="Bob")
        for number in range(4):
            await bob.send(service.chat, f"mine {number}")
            await bob.set_muted((await bob.create_chat(f"own {number}")).chat_id)
            other = await service.do(commands.CreateChat(service.ann, f"c{number}", "other"))
            await service.do(commands.Invite(service.ann, other.chat_id, "i", service.bob))
        await bob.delete(service.chat, (await bob.send(service.chat, "regretted")).seq)
        await bob.react(service.chat, 3, "+")
        await bob.leave(service.chat)
        await bob.export_account(file := BytesIO())
    assert [user["name"] for user in records_in(file, "user")] == ["Bob"]
    assert [(one["label"], one["is_this"]) for one in records_in(file, "session")] == [("laptop", True)]
    assert len(records_in(file, "invitation")) == 4
    assert [(chat["name"], chat["muted"]) for chat in records_in(file, "chat")] == [
        (f"own {n}", True) for n in range(4)
    ]
    assert [message["text"] for message in records_in(file, "message")] == [*(f"mine {n}" for n in range(4)), "+"]
    assert digest_of(SECRET).encode() not in file.getvalue()


@pytest.mark.long
async def test_a_token_exports_its_own_chat_and_nothing_else():
    async with as_bob() as (service, bob):
        other = await bob.create_chat("other")
        bot = bob.in_session(await bob.make_token("bot", chat_id=service.chat), service.bob)
        assert await bot.export_chat(service.chat, BytesIO()) == 15
        unrestricted = bob.in_session(await bob.make_token("bot"), service.bob)
        for export in (bot.export_chat(other.chat_id, BytesIO()), unrestricted.export_account(BytesIO())):
            with pytest.raises(RequestRejected, match="out-of-scope"):
                await export


@pytest.mark.parametrize("reason", ["not-a-member", "session-ended"])
async def test_an_export_stops_at_the_page_after_access_ends(reason):
    async with as_bob() as (service, bob):
        removal = commands.Manage(service.ann, service.chat, "r", "remove", service.bob)
        revocation = removal if reason == "not-a-member" else commands.EndOtherSessions(service.bob)
        before_second_page(service, lambda: service.do(revocation))
        with pytest.raises(RequestRejected, match=reason):
            await bob.export_chat(service.chat, file := BytesIO())
        assert (len(records_in(file, "message")), records_in(file)[-1]["type"]) == (3, "error")
        with pytest.raises(RequestRejected, match=reason):
            await bob.export_chat(service.chat, file := BytesIO())
        assert file.getvalue() == b""


@pytest.mark.long
async def test_an_export_outlasts_an_election_and_any_http_client_sees_a_longer_failure():
    async with as_bob() as (service, bob):
        failures = exports.PAGE_RETRIES

        async def fail():
            nonlocal failures
            if failures:
                failures -= 1
                raise node_service.NotDone("no-leader", "no leader is known")

        before_second_page(service, fail)
        assert await bob.export_chat(service.chat, BytesIO()) == 15
        failures = 100
        with pytest.raises(NotDone, match=r"incomplete \(No leader is known"):
            await bob.export_chat(service.chat, BytesIO())
        url, headers = f"{bob._nodes.urls[0]}/v1/chats/{service.chat}/export", {"Authorization": f"Bearer {bob.token}"}
        async with httpx2.AsyncClient(trust_env=False) as http:
            assert (await http.head(url, headers=headers)).status_code == 200
            with pytest.raises(httpx2.RequestError):
                await http.get(url, headers=headers)


@pytest.mark.parametrize("tail", [b"", b'{"type":"end","rec'])
async def test_the_client_detects_a_cut_that_a_proxy_hides(tail):
    transport = httpx2.MockTransport(lambda _: httpx2.Response(200, content=b'{"type":"chat"}\n' + tail))
    async with Client(["http://node"], user_id=1, transport=transport) as client:
        with pytest.raises(NotDone, match="incomplete"):
            await client.export_chat(2, file := BytesIO())
    assert file.getvalue() == b'{"type":"chat"}\n'


@pytest.mark.long
async def test_an_export_is_paced_by_the_read_quota(virtual_clock):
    service = SubscribableService()
    await service.begin()
    for number in range(90):
        await service.say("!" * 4000, txn_id=str(number))
    app = create_app(service, quotas=Quotas(2000, Limits(read_cost_per_s=100)))
    began_s = trio.current_time()
    answer = await call(app, "GET", f"/v1/chats/{service.chat}/export", user=str(service.bob))
    assert answer.body.endswith(b'{"type":"end","records":95}\n')
    assert trio.current_time() - began_s > 7  # 30 pages of 44 units, of which a burst covers 512
