"""API tokens with the scope ``backup``, through the API of a cluster: what they allow, who gets one, and their end."""

import json
from contextlib import asynccontextmanager

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import WEBHOOK_TOKEN
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.chat.commands import LogIn, Register
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.tests.browsers import HOSTS, SERVER_KEY, Browser
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node.tests.chatting import SESSION_SECRET, chatting

pytestmark = pytest.mark.long

BACKUP = "GET /v1/cluster/snapshot?fresh=true"
NEW_TOKEN = "POST /v1/tokens"


class Team:
    """Sends requests through the leader. ``ann`` is the token of the chat's owner."""

    def __init__(self, chat):
        self.chat = chat
        self.ann = token_of(chat.session, SESSION_SECRET)
        chat.leader.push_settings = PushSettings(SERVER_KEY, HOSTS)
        self._app = create_app(chat.leader, cluster=chat.leader)

    async def send(self, token, method, target, content, headers=None):
        headers = {"Authorization": f"Bearer {token}", **(headers or {})}
        return await call(self._app, method, target, content, user=None, headers=headers)

    async def ask(self, token, route, **body):
        return await self.send(token, *route.split(), json.dumps(body).encode() if body else b"")

    async def outcome(self, token, route, **body):
        return outcome_of(await self.ask(token, route, **body))

    async def new_token(self, login, **options):
        return (await self.ask(login, NEW_TOKEN, label="nightly", **options)).json["token"]

    async def new_user(self):
        """Return the id of a second user, and the token of its login."""
        user = (await self.chat.cluster.commit(self.chat.signed(Register("t", "bob", "hash")))).user_id
        opened = await self.chat.cluster.commit(LogIn(user, "hash", digest_of("b" * 43), ""))
        return user, token_of(opened.session_id, "b" * 43)

    async def appoint(self, user):
        assert await self.outcome(self.ann, f"PUT /v1/administrators/{user}") == "ok"


def outcome_of(answer):
    if answer.status < 300:
        return "ok"
    return answer.json.get("reason", answer.status)


@asynccontextmanager
async def administered(folder, count=1, **options):
    async with chatting(folder, count, logs_in=True, **options) as chat:
        team = Team(chat)
        await team.appoint(chat.user)
        yield team


async def test_backup_token_is_refused_by_every_other_route_that_needs_a_token(tmp_path, virtual_clock):
    async with administered(tmp_path, state_machine=KV) as team:
        token = await team.new_token(team.ann, scope="backup")
        outcomes = {}
        for operation in OPERATIONS:
            if operation.is_public:
                continue
            target, content, headers = minimal_request(operation, team.chat.user, team.chat.chat)
            if operation.endpoint == "subscribe_push":
                content = json.dumps(Browser(1).to_json()).encode()
            answer = await team.send(token, operation.method, target.replace(WEBHOOK_TOKEN, token), content, headers)
            outcomes[operation.endpoint] = outcome_of(answer)
            if operation.is_batch:  # each message has its own outcome
                (item,) = answer.json["outcomes"]
                outcomes[operation.endpoint] = item.get("reason")

        others = {endpoint: outcome for endpoint, outcome in outcomes.items() if outcome != "out-of-scope"}
        assert others == {"download_snapshot": "ok", "post_to_webhook": 401}


async def test_no_other_token_of_an_administrator_takes_a_backup(tmp_path, virtual_clock):
    async with administered(tmp_path) as team:
        webhook = {"scope": "webhook", "chat_id": str(team.chat.chat)}
        for options in ({}, {"scope": "read"}, {"scope": "post"}, {"scope": "write"}, webhook):
            refusal = await team.ask(await team.new_token(team.ann, **options), BACKUP)
            assert outcome_of(refusal) == "out-of-scope"
            assert "--backup" in refusal.json["detail"]
        assert await team.outcome(team.ann, BACKUP) == "ok"


async def test_only_the_login_of_an_administrator_grants_the_scope(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, logs_in=True) as chat:
        team = Team(chat)
        body = {"label": "nightly", "scope": "backup"}
        assert await team.outcome(team.ann, NEW_TOKEN, **body) == "not-an-administrator"  # login is not required yet

        await team.appoint(chat.user)
        _, bob = await team.new_user()
        assert await team.outcome(bob, NEW_TOKEN, **body) == "not-an-administrator"
        assert await team.outcome(await team.new_token(team.ann, scope="write"), NEW_TOKEN, **body) == "out-of-scope"
        assert await team.outcome(team.ann, NEW_TOKEN, **body, chat_id=str(chat.chat)) == 422
        assert await team.outcome(team.ann, NEW_TOKEN, **body) == "ok"


async def test_backup_token_ends_with_the_role_and_does_not_return_with_it(tmp_path, virtual_clock):
    async with administered(tmp_path) as team:
        user, bob = await team.new_user()
        await team.appoint(user)
        of_ann = await team.new_token(team.ann, scope="backup")
        of_bob = await team.new_token(bob, scope="backup")
        await team.new_token(bob, scope="post")
        assert await team.outcome(of_bob, BACKUP) == "ok"  # so the node has cached the token

        for method in ("DELETE", "PUT"):
            assert await team.outcome(team.ann, f"{method} /v1/administrators/{user}") == "ok"
            assert await team.outcome(of_bob, BACKUP) == "session-ended"
        assert [item["scope"] for item in (await team.ask(bob, "GET /v1/sessions")).json["items"]] == ["all", "post"]
        assert await team.outcome(of_ann, BACKUP) == "ok"
