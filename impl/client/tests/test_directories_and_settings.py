"""Directories, muting, the administrator role and password reset codes, from the client to the state machine."""

import json
from datetime import timedelta

import pytest

from telegraft.impl.api.tests.asgi import call
from telegraft.impl.client.errors import RequestInvalid, RequestRejected
from telegraft.impl.client.tests.team import NEW, NOW, OLD, get, team
from telegraft.impl.http.limits import LOGIN_LIMIT_PER_ACCOUNT

pytestmark = pytest.mark.long


async def test_summaries_show_whether_a_chat_is_private_or_muted():
    async with team() as (service, _, ann, bob):
        await bob.create_chat("secret", is_private=True)
        await bob.set_muted(service.chat)
        assert [(one.private, one.muted) for one in (await bob.own_chats()).items] == [(False, True), (True, False)]
        assert not (await ann.chat(service.chat)).muted
        bot = bob.in_session(await bob.make_token("bot", chat_id=service.chat), service.bob)
        assert (await bot.chat(service.chat)).muted
        for forbidden in (bot.set_muted(service.chat, False), bot.chat_directory(), bot.user_directory()):
            with pytest.raises(RequestRejected, match="out-of-scope"):
                await forbidden
        await bob.set_muted(service.chat, False)
        assert not (await bob.chat(service.chat)).muted


async def test_users_learn_who_administers_and_whether_registration_is_open():
    async with team() as (service, nobody, ann, bob):
        assert [(await get(service, one, "/v1/users/me")).json["is_administrator"] for one in (ann, bob)] == [
            True,
            False,
        ]
        assert await ann.me() == await bob.user(service.ann)
        assert (await bob.administrators()).user_ids == (service.ann,)
        assert await nobody.is_registration_open()
        await ann.set_registration(False)
        assert not await nobody.is_registration_open()


async def test_the_directories_are_paged():
    async with team() as (service, nobody, ann, bob):
        for name in ("bz", "bo", "c"):
            await nobody.create_user(name, password=OLD)
        assert [user.username for user in (await bob.user_directory("B")).items] == ["bo", "bob", "bz"]
        assert [user.username for user in (await bob.user_directory("b", after="bo", limit=1)).items] == ["bob"]
        for text in ("%", "_", "\u00e9", "\0", "b&limit=1"):
            assert (await bob.user_directory(text)).items == ()
        with pytest.raises(RequestInvalid, match="at most 64 characters"):
            await bob.user_directory("b" * 65)
        pages = [(await get(service, bob, f"/v1/directory/users?prefix=b&limit={n}")).json for n in (2, 3)]
        assert [page["next"] for page in pages] == ["bob", None]

        other = (await ann.create_chat("other")).chat_id
        await ann.set_topic(other, "a topic")
        first = (await get(service, bob, "/v1/directory/chats?limit=1")).json
        assert first["items"] == [{"chat_id": first["next"], "name": "tea", "topic": "", "is_member": True}]
        (last,) = (await bob.chat_directory(after=service.chat)).items
        assert (last.chat_id, last.topic, last.is_member) == (other, "a topic", False)


async def test_a_reset_code_sets_a_password_once_and_ends_all_sessions():
    async with team() as (service, nobody, ann, bob):
        bots = [one.in_session(await one.make_token("bot", scope="write"), one.user_id) for one in (ann, bob)]
        for client, reason in ((bob, "not-an-administrator"), (bots[0], "out-of-scope")):
            with pytest.raises(RequestRejected, match=reason):
                await client.issue_reset_code(service.ann)
        issued = await ann.issue_reset_code(service.bob)
        assert issued.expires_at == NOW + timedelta(days=1)
        with service.machine.open_snapshot() as snapshot:
            assert issued.code.encode() not in b"".join(snapshot.blocks())
        with pytest.raises(RequestInvalid, match="easy to guess"):
            await nobody.redeem_reset_code("bob", issued.code, "password123")
        await bob.me()
        await nobody.redeem_reset_code("bob", f" {issued.code}\n", NEW)
        for client in (bob, bots[1]):
            with pytest.raises(RequestRejected, match="session-ended"):
                await client.me()
        with pytest.raises(RequestRejected, match="wrong-reset-code"):
            await bob.redeem_reset_code("bob", issued.code, NEW)  # an ended session is no obstacle
        await nobody.log_in("bob", NEW)


@pytest.mark.parametrize("username", ["bob", "nobody"])
async def test_guessing_reset_codes_is_rate_limited_and_reveals_no_username(username):
    async with team() as (service, *_):
        body, burst = json.dumps({"username": username, "code": "guess", "password": NEW}), LOGIN_LIMIT_PER_ACCOUNT[0]
        answers = [await call(service.app, "POST", "/v1/password-resets", body.encode()) for _ in range(burst + 1)]
        assert [answer.status for answer in answers] == [403] * burst + [429]
