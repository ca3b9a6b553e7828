"""The HTTP API of join links: retries, the cost of a wrong link, and rate limits."""

import pytest

from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.in_memory_api import PASSWORD, InMemoryApi, problem_of
from telegraft.impl.http.limits import JOIN_LINK_DEFAULT_S, LOGIN_LIMIT_PER_ADDRESS


class Team(InMemoryApi):
    """A cluster with closed registration, and a link to a private chat of its administrator."""

    async def create(self):
        user_id, self.ann = await self.register("ann")
        await self.ask(self.ann, "PUT", f"/v1/administrators/{user_id}")
        await self.ask(self.ann, "PUT", "/v1/registration/closed")
        self.chat = (await self.ask(self.ann, "POST", "/v1/chats", {"name": "tea", "private": True})).json["chat_id"]
        self.link = (await self.create_link(chat_ids=[self.chat])).json
        return self

    async def create_link(self, **body):
        return await self.ask(self.ann, "POST", "/v1/join-links", body)

    async def offer(self, secret):
        return await self.ask("", "POST", "/v1/join-offers", {"secret": secret})

    async def join(self, username, secret, password=PASSWORD):
        body = {"username": username, "password": password, "join_secret": secret}
        return await self.ask("", "POST", "/v1/users", body, {"Idempotency-Key": "t"})

    async def log_in(self, username):
        return await self.ask("", "POST", "/v1/sessions", {"username": username, "password": PASSWORD})


@pytest.fixture
async def team(mock_clock):
    return await Team().create()


@pytest.mark.long
async def test_ten_colleagues_at_one_address_join_at_once_despite_reloads_and_mistakes(team):
    secret = team.link["secret"]
    for number in range(10):
        for _ in range(3):
            offer = (await team.offer(secret)).json
            assert offer == {"invited_by": "ann", "chats": [{"chat_id": team.chat, "name": "tea"}]}
        assert (await team.join(f"user{number}", secret, "password123")).status == 422
        assert problem_of(await team.join("ann", secret)) == "username-taken"
        assert (await team.join(f"user{number}", secret)).status == 201

        token = (await team.log_in(f"user{number}")).json["token"]
        assert (await team.ask(token, "GET", f"/v1/chats/{team.chat}")).status == 200


@pytest.mark.long
async def test_wrong_links_cost_no_hash_and_share_a_rate_limit(team, monkeypatch):
    monkeypatch.delattr(passwords, "_hash")
    burst, _ = LOGIN_LIMIT_PER_ADDRESS
    problems = []
    for _ in range(burst // 2):  # Ann has used two attempts
        problems += [problem_of(await team.join("bob", "wrong")), problem_of(await team.offer("wrong"))]
    assert problems == ["invalid-join-link"] * (burst - 2) + ["too-many-attempts"] * 2


@pytest.mark.long
async def test_only_messages_after_the_join_are_unread_for_a_newcomer(team):
    await team.ask(team.ann, "PUT", f"/v1/chats/{team.chat}/messages/old", {"text": "@all before"})
    await team.join("bob", team.link["secret"])
    await team.ask(team.ann, "PUT", f"/v1/chats/{team.chat}/messages/new", {"text": "@all after"})

    token = (await team.log_in("bob")).json["token"]
    summary = (await team.ask(token, "GET", f"/v1/chats/{team.chat}")).json
    assert (summary["unread"], summary["notifications"]) == (1, 1)


async def test_revoked_link_answers_only_a_retry_and_keeps_its_password(team):
    secret = team.link["secret"]
    first = await team.join("bob", secret)
    await team.ask(team.ann, "DELETE", f"/v1/join-links/{team.link['link_id']}")

    assert (await team.join("bob", secret)).json == first.json
    assert (await team.log_in("bob")).status == 201
    assert (await team.join("cid", secret)).json == (await team.join("ann", "")).json == (await team.offer(secret)).json


@pytest.mark.parametrize(("method", "collection"), [("DELETE", "members"), ("PUT", "bans")])
async def test_excluded_member_cannot_return_to_a_private_chat_with_a_new_account(team, method, collection):
    secret = team.link["secret"]
    bob = (await team.join("bob", secret)).json["user_id"]
    await team.ask(team.ann, method, f"/v1/chats/{team.chat}/{collection}/{bob}")

    assert (await team.offer(secret)).json["chats"] == []
    await team.join("bob2", secret)
    token = (await team.log_in("bob2")).json["token"]
    assert problem_of(await team.ask(token, "GET", f"/v1/chats/{team.chat}/messages")) == "not-a-member"


async def test_expired_link_registers_nobody(team):
    link = (await team.create_link(chat_ids=[], lasts_s=60)).json
    team.service.now_ms += 60_001
    assert problem_of(await team.join("bob", link["secret"])) == "invalid-join-link"


async def test_link_is_listed_with_the_expiry_that_its_creation_reported(team):
    team.service.now_ms += JOIN_LINK_DEFAULT_S * 500
    await team.join("bob", team.link["secret"])
    (listed,) = (await team.ask(team.ann, "GET", "/v1/join-links")).json["items"]
    assert listed["expires_at"] == team.link["expires_at"]


async def test_invalid_requests_are_refused_with_their_cause(team):
    assert "password" in (await team.join("bob", team.link["secret"], None)).json["detail"]
    bodies = {
        "twice": {"chat_ids": [team.chat] * 2},
        "its issuer is a member": {"chat_ids": ["7"]},
        "too large": {"chat_ids": ["9" * 19]},
        "20": {"chat_ids": ["7"] * 21},
        "lasts_s": {"chat_ids": [], "lasts_s": 5 * JOIN_LINK_DEFAULT_S},
    }
    for cause, body in bodies.items():
        assert cause in (await team.create_link(**body)).json["detail"]
