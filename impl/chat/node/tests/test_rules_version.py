"""The membership rules through the API of a cluster, during and after an upgrade from schema version 5 or 6."""

from __future__ import annotations

import json

import msgspec
import pytest
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import RULES_V6, RULES_V7, RULES_V10, SCHEMA_VERSION, STEPS_SINCE, CreateUser
from telegraft.impl.chat.node.tests.log_entries import entries_after
from telegraft.impl.node.node import Node
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long


class Upgrading:
    """A cluster in which one follower can pose as an earlier release. Requests go through the other follower."""

    def __init__(self, chat, earlier):
        self.chat, self._earlier = chat, earlier
        self._old, other = chat.followers
        self._app = create_app(chat.cluster.nodes[other])

    async def restart(self, *, upgraded, schema=STEPS_SINCE):
        self._earlier[self._old] = SCHEMA_VERSION if upgraded else schema
        await self.chat.cluster.stop(self._old)
        await self.chat.cluster.start(self._old)
        await self.chat.cluster.settled()

    async def request(self, user, method, path, body=None, key=None):
        """Return the status, the body, and the schema versions of the entries that the request added."""
        begin, headers = self.chat.leader.status().last_index, {"Idempotency-Key": key} if key else {}
        content = b"" if body is None else json.dumps(body).encode()
        response = await call(self._app, method, "/v1" + path, content, user=str(user), headers=headers)
        return response.status, response.json, entries_after(self.chat.leader, begin)


@pytest.fixture
def earlier(monkeypatch):
    """The schema of each node. The others keep the cluster from adopting ``RULES_V10``, which has no way back."""
    introduce = Node.introduce
    schemas = {}

    def as_before(node, peer):
        hello = introduce(node, peer)
        return msgspec.structs.replace(hello, schema=schemas.get(node.config.node_id, RULES_V10 - 1))

    monkeypatch.setattr(Node, "introduce", as_before)
    return schemas


async def test_private_chat_is_created_in_one_entry_or_not_at_all(tmp_path, virtual_clock, earlier):
    async with chatting(tmp_path) as chat:
        cluster, create = Upgrading(chat, earlier), (chat.user, "POST", "/chats", {"name": "tea", "private": True})
        await cluster.restart(upgraded=False)
        for request in ((*create, "before"), (chat.user, "GET", "/directory/chats")):
            status, refusal, versions = await cluster.request(*request)
            assert (status, refusal["reason"], versions) == (503, "earlier-release", [])
        _, unfinished, _ = await cluster.request(chat.user, "POST", "/chats", {"name": "tea"}, "unfinished")

        await cluster.restart(upgraded=True)
        _, first, _ = await cluster.request(*create, "before")
        assert (await cluster.request(*create, "unfinished"))[:2] == (201, unfinished | {"as_of": 2})
        status, atomic, versions = await cluster.request(*create, "after")
        assert (status, atomic["as_of"], versions) == (201, 2, [RULES_V6])
        assert (await cluster.request(*create, "after"))[:2] == (201, atomic)
        for created in (first, unfinished, atomic):
            _, page, _ = await cluster.request(chat.user, "GET", f"/chats/{created['chat_id']}/messages")
            assert [item["kind"] for item in page["items"]] == ["create", "private"]


async def test_the_new_rules_begin_when_all_members_know_them(tmp_path, virtual_clock, earlier):
    async with chatting(tmp_path) as chat:
        cluster, ann = Upgrading(chat, earlier), chat.user
        bob = (await ask(chat.leader, CreateUser("t", "another"))).user_id
        await cluster.restart(upgraded=False)
        _, created, _ = await cluster.request(ann, "POST", "/chats", {"name": "tea"})
        path = f"/chats/{created['chat_id']}"
        await cluster.request(ann, "PUT", f"{path}/private")
        await cluster.request(ann, "PUT", f"{path}/invitations/{bob}")
        for method in ("PUT", "DELETE"):
            assert (await cluster.request(bob, method, f"{path}/members/me"))[::2] == (200, [1])
        removal = ann, "DELETE", f"{path}/members/{bob}", None
        _, ignored, versions = await cluster.request(*removal, "before")
        assert (ignored["changed"], versions) == (False, [2])
        status, refusal, versions = await cluster.request(ann, "PUT", f"{path}/bans/{bob}")
        assert (status, refusal["reason"], versions) == (503, "earlier-release", [])

        await cluster.restart(upgraded=True)
        assert (await cluster.request(*removal, "before"))[1] == ignored  # the stored response
        _, removed, versions = await cluster.request(*removal, "after")
        assert (removed["changed"], versions) == (True, [RULES_V6])
        assert (await cluster.request(bob, "PUT", f"{path}/members/me"))[1]["reason"] == "not-invited"
        await chat.cluster.settled()
        assert len(set(chat.cluster.digests().values())) == 1


async def test_withdrawal_and_narrow_scopes_wait_for_the_last_member(tmp_path, virtual_clock, earlier):
    async with chatting(tmp_path) as chat:
        cluster = Upgrading(chat, earlier)
        ann = chat.user
        bob, cat = [(await ask(chat.leader, CreateUser("t", name))).user_id for name in ("second", "third")]
        await cluster.restart(upgraded=False, schema=RULES_V6)
        _, created, _ = await cluster.request(ann, "POST", "/chats", {"name": "tea", "private": True})
        path = f"/chats/{created['chat_id']}"
        await cluster.request(ann, "PUT", f"{path}/invitations/{bob}")
        await cluster.request(bob, "PUT", f"{path}/members/me")
        await cluster.request(bob, "PUT", f"{path}/invitations/{cat}")
        ban = ann, "PUT", f"{path}/bans/{bob}"
        token = ann, "POST", "/tokens", {"label": "bot", "scope": "post"}
        with capture_logs() as logs:
            assert (await cluster.request(*ban))[::2] == (200, [RULES_V6])
            assert (await cluster.request(ann, "DELETE", f"/administrators/{cat}"))[::2] == (200, [2])
        assert [line["user"] for line in logs if "grants stay valid" in line["event"]] == [bob, cat]
        assert (await cluster.request(ann, "GET", f"{path}/invitations"))[1]["items"] == [str(cat)]
        assert (await cluster.request(*token))[::2] == (503, [])

        await cluster.restart(upgraded=True)
        assert (await cluster.request(*token))[::2] == (201, [RULES_V7])
        assert [(await cluster.request(*ban))[1]["changed"] for _ in range(2)] == [True, False]
        assert (await cluster.request(cat, "PUT", f"{path}/members/me"))[1]["reason"] == "not-invited"


async def test_invitations_and_bans_work_in_a_cluster(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        request, ann = Upgrading(chat, {}).request, chat.user
        bob = (await ask(chat.leader, CreateUser("t", "another"))).user_id
        wanted = []
        for private in (False, True):
            chat_id = (await request(ann, "POST", "/chats", {"name": "tea", "private": private}))[1]["chat_id"]
            await request(ann, "PUT", f"/chats/{chat_id}/invitations/{bob}")
            invite = (await request(ann, "GET", f"/chats/{chat_id}"))[1]["last_activity"]
            wanted.append(
                {"chat_id": chat_id, "name": "tea", "private": private, "invited_by": str(ann), "notification": invite}
            )
        _, first, _ = await request(bob, "GET", "/users/me/invitations?limit=1")
        _, second, _ = await request(bob, "GET", f"/users/me/invitations?after={first['next']}")
        assert (first["items"] + second["items"], second["next"]) == (wanted, None)

        open_chat, private_chat = (f"/chats/{item['chat_id']}" for item in wanted)
        assert (await request(bob, "DELETE", f"/users/me/invitations/{chat_id}"))[1]["changed"]
        assert (await request(bob, "PUT", f"{private_chat}/members/me"))[1]["reason"] == "not-invited"
        await request(bob, "PUT", f"{open_chat}/members/me")
        assert (await request(bob, "GET", "/users/me/invitations"))[1]["items"] == []

        await request(ann, "PUT", f"{open_chat}/bans/{bob}")
        assert (await request(ann, "GET", f"{open_chat}/bans"))[1]["items"] == [str(bob)]
        assert (await request(bob, "GET", f"{open_chat}/messages"))[0] == 403
        for user, path in ((bob, "members/me"), (ann, f"invitations/{bob}")):
            status, refusal, _ = await request(user, "PUT", f"{open_chat}/{path}")
            assert (status, refusal["reason"]) == (403, "banned")
        _, events, _ = await request(bob, "GET", "/sync?since=0")
        assert [event["kind"] for event in events["items"]] == ["remove"]  # which released clients understand
        await request(ann, "DELETE", f"{open_chat}/bans/{bob}")
        assert (await request(bob, "PUT", f"{open_chat}/members/me"))[0] == 200
