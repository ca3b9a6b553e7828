"""The membership rules through the API of a cluster."""

import json

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import RULES_V6, CreateUser
from telegraft.impl.chat.node.tests.log_entries import entries_after
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long


class Api:
    """Sends requests through a follower."""

    def __init__(self, chat):
        self.chat = chat
        self._app = create_app(chat.cluster.nodes[chat.followers[0]])

    async def request(self, user, method, path, body=None, key=None):
        """Return the status, the body, and the schema versions of the entries that the request added."""
        begin, headers = self.chat.leader.status().last_index, {"Idempotency-Key": key} if key else {}
        content = b"" if body is None else json.dumps(body).encode()
        response = await call(self._app, method, "/v1" + path, content, user=str(user), headers=headers)
        return response.status, response.json, entries_after(self.chat.leader, begin)


async def test_private_chat_is_created_in_one_entry_and_a_retry_completes_an_open_one(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = Api(chat)
        create = (chat.user, "POST", "/chats", {"name": "tea", "private": True})
        _, unfinished, _ = await cluster.request(chat.user, "POST", "/chats", {"name": "tea"}, "unfinished")
        assert (await cluster.request(*create, "unfinished"))[:2] == (201, unfinished | {"as_of": 2})
        status, atomic, versions = await cluster.request(*create, "after")
        assert (status, atomic["as_of"], versions) == (201, 2, [RULES_V6])
        assert (await cluster.request(*create, "after"))[:2] == (201, atomic)
        for created in (unfinished, atomic):
            _, page, _ = await cluster.request(chat.user, "GET", f"/chats/{created['chat_id']}/messages")
            assert [item["kind"] for item in page["items"]] == ["create", "private"]


async def test_invitations_and_bans_work_in_a_cluster(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        request, ann = Api(chat).request, chat.user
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
