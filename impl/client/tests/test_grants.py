"""What tokens, reset codes and invitations allow, and when they end: from the client to the state machine."""

import json

import pytest

from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed
from telegraft.impl.api.tests.subscription_server import message, subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.client.errors import RequestInvalid, RequestRejected
from telegraft.impl.client.tests.team import NEW, OLD, get, team
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.http.tests.memory_net import request_bytes

pytestmark = pytest.mark.long


async def assert_rejected(reason, *calls):
    for call in calls:
        with pytest.raises(RequestRejected, match=reason):
            await call


async def new_user(nobody, name):
    await nobody.create_user(name, password=OLD)
    return await nobody.log_in(name, OLD)


async def test_post_token_of_an_owner_and_administrator_only_reads_and_posts():
    async with team() as (service, _, ann, _bob):
        chat = service.chat
        bot = ann.in_session(await ann.make_token("bot", scope="post"), service.ann)
        seq = (await bot.send(chat, "hello")).seq
        await bot.reply(chat, seq, "again")
        await bot.react(chat, seq, "+")
        await bot.mark_read(chat, seq)
        await assert_rejected(
            "out-of-scope",
            *(act(chat, service.bob) for act in (bot.invite, bot.uninvite, bot.remove, bot.ban, bot.unban)),
            *(act(chat) for act in (bot.join, bot.leave, bot.decline, bot.make_private, bot.set_muted)),
            bot.edit(chat, seq, "changed"),
            bot.delete(chat, seq),
            bot.give_role(chat, service.bob, "owner"),
            bot.rename(chat, "mine"),
            bot.delete_chat(chat),
            bot.create_chat("another"),
            bot.open_direct(service.bob),
            bot.issue_reset_code(service.bob),
            bot.make_token("wider", scope="write"),
        )
        assert [item.kind for item in (await bot.read(chat)).items][2:] == ["text", "reply", "react"]

        released = ann.in_session(await ann.make_token("bot", scope="write"), service.ann)
        await released.ban(chat, service.bob)
        assert (await bot.bans(chat)).user_ids == (service.bob,)


async def test_webhook_posts_to_one_chat_and_reads_nothing_until_revoked():
    async with team() as (service, _, ann, _bob):
        chat = service.chat
        other_chat = (await ann.create_chat("other")).chat_id
        webhook = await ann.make_webhook(chat, "alerts")
        hook = ann.in_session(webhook.url.removeprefix("http://node/v1/webhooks/"), service.ann)
        assert hook.token not in repr(webhook)
        listed = (await ann.sessions())[-1]
        assert (listed.session_id, listed.scope, listed.chat_id) == (webhook.session_id, "webhook", chat)

        seq = (await hook.send(chat, "alert")).seq
        await assert_rejected(
            "out-of-scope", hook.send(other_chat, "x"), hook.reply(chat, seq, "x"), hook.say_typing(chat)
        )
        paths = [f"chats/{chat}{rest}" for rest in ("", "/messages", "/members", "/export")]
        paths += ["users/me", "users?username=bob", "search?text=alert", f"sync?chat={chat}", f"events?chat={chat}"]
        for path in paths:
            assert (await get(service, hook, f"/v1/{path}")).json["reason"] == "out-of-scope"

        await ann.end_session(webhook.session_id)
        await assert_rejected("session-ended", hook.send(chat, "late"))
        with pytest.raises(RequestInvalid, match="chat_id"):
            await ann.make_token("everywhere", scope="webhook")


async def test_webhook_scope_holds_on_a_websocket_and_in_requests(virtual_clock):
    async with subscription_server() as (service, connect):
        other_chat = (await service.do(commands.CreateChat(service.ann, "c", "other"))).chat_id
        secret = "s" * 43
        command = commands.MakeToken(service.ann, digest_of(secret), "", False, service.chat, 0, scope="webhook")
        token = token_of((await service.do(command)).session_id, secret)

        socket = Socket(connect())
        await socket.open(service.ann, f"/v1/socket?since=0&chat={service.chat}&people=true", token=token)
        await socket.send_json({"messages": [message(service.chat, "a"), message(other_chat, "b")]})
        assert [outcome["status"] for outcome in json.loads(await socket.receive_text())["outcomes"]] == [201, 403]
        await socket.send_json({"credits": 10})
        with pytest.raises(SocketClosed, match="out-of-scope"):
            await socket.receive_text()

        for _ in ("new token", "cached token"):
            stream = connect()
            await stream.send_all(
                request_bytes("GET", f"/v1/chats/{service.chat}/messages", Authorization=f"Bearer {token}")
            )
            assert (await stream.receive_some(100)).startswith(b"HTTP/1.1 403")


@pytest.mark.parametrize("ending", ["demoted", "resigns", "reappointed", "closed", "closes"])
async def test_reset_code_ends_with_its_issuers_role(ending):
    async with team() as (service, nobody, ann, bob):
        cat = await new_user(nobody, "cat")
        await ann.set_administrator(service.bob)
        ended = await bob.issue_reset_code(service.ann)
        kept = await ann.issue_reset_code(cat.user_id)
        if ending == "closed":
            await ann.close_account_of(service.bob)
        elif ending == "closes":
            await bob.close_account(OLD)
        else:
            await (bob if ending == "resigns" else ann).set_administrator(service.bob, False)
        if ending == "reappointed":
            await ann.set_administrator(service.bob)
            kept = await bob.issue_reset_code(cat.user_id)

        await assert_rejected("wrong-reset-code", nobody.redeem_reset_code("ann", ended.code, NEW))
        await nobody.redeem_reset_code("cat", kept.code, NEW)
        assert (await nobody.log_in("cat", NEW)).user_id == cat.user_id


@pytest.mark.parametrize("has_left", [False, True])
async def test_ban_withdraws_only_what_the_banned_member_granted(has_left):
    async with team() as (service, nobody, ann, bob):
        chat = service.chat
        friend, shared, former = [await new_user(nobody, name) for name in ("friend", "shared", "former")]
        await former.join(chat)
        await ann.make_private(chat)
        await former.leave(chat)
        await ann.invite(chat, shared.user_id)
        for invitee in (friend, shared, former):
            await bob.invite(chat, invitee.user_id)
        if has_left:
            await bob.leave(chat)

        service.step_limit = 1
        await ann.ban(chat, service.bob)
        await ann.unban(chat, service.bob)
        assert (await ann.invited(chat)).user_ids == (shared.user_id,)
        assert (await friend.invitations()).items == ()
        assert [item.invited_by for item in (await shared.invitations()).items] == [service.ann]
        await assert_rejected("not-invited", friend.join(chat))
        await shared.join(chat)
        await assert_rejected("not-invited", former.join(chat))
        assert [item.kind for item in (await ann.read(chat)).items].count("ban") == 1
