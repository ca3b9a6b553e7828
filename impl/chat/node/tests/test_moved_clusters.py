"""A cluster that was tried out on the loopback, and that others can reach one day."""

import re

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth.loopback_guard import PROXY_HEADERS
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import CreateChat, CreateUser, LogIn, Register, SetAdministrator
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask

pytestmark = pytest.mark.long

LOOPBACK = {"http": "127.0.0.1:8101", "trust_user_header": True}
WITHOUT_TRUST = {"trust_user_header": False}
OPEN_ADDRESS = {"http": "10.0.0.1:8101", **WITHOUT_TRUST}

BACKUP = "/v1/cluster/snapshot"


class Moving(ScriptedCluster):
    """Of nodes that get another address, or a proxy, between two starts."""

    place = LOOPBACK

    def config(self, node_id):
        return super().config(node_id).model_copy(update=LOOPBACK | self.place)

    async def move(self, place):
        """Start all nodes again, there."""
        self.place = place
        for node_id in list(self.nodes):
            await self.stop(node_id)
        for node_id in self.initial_members:
            await self.start(node_id)
        await self.settled()
        return await self.leader()


async def status_of(node, path="/v1/users/me", *, user=None, **headers):
    app = create_app(node, cluster=node)
    return (await call(app, "GET", path, user=None if user is None else str(user), headers=headers)).status


async def status_of_page(node, user, *headers):
    """The status of a read in a chat that does not exist."""
    named = {name.decode(): value.decode() for name, value in headers}
    return await status_of(node, "/v1/chats/1/messages", user=user, **named)


async def test_without_the_trust_a_user_needs_a_token_and_is_no_administrator(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        ann = (await ask(node, Register("t", "ann", "hash"))).user_id
        session = (await ask(node, LogIn(ann, "hash", digest_of("s" * 43), ""))).session_id
        token = f"Bearer {token_of(session, 's' * 43)}"
        assert await status_of(node, user=ann) == await status_of(node, BACKUP) == 200
        assert await status_of_page(node, ann) == 404

        node = await cluster.move(WITHOUT_TRUST)
        assert await status_of(node, user=ann) == await status_of(node, BACKUP) == 401
        assert await status_of_page(node, ann) == 401
        assert await status_of(node, Authorization=token) == await status_of(node, "/readyz") == 200
        assert await status_of(node, BACKUP, Authorization=token) == 403

        node = await cluster.move(LOOPBACK)
        assert await status_of(node, user=ann) == 200
        await ask(node, SetAdministrator(ann, ann, True))
        assert await status_of(node, user=ann) == 401
        node = await cluster.move(OPEN_ADDRESS)
        assert await status_of(node, BACKUP, Authorization=token) == 200


async def test_no_route_serves_the_user_header_without_the_trust(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        ann = (await ask(node, CreateUser("t", "ann"))).user_id
        chat = (await ask(node, CreateChat(ann, "t", "tea"))).chat_id
        node = await cluster.move(WITHOUT_TRUST)
        app = create_app(node, cluster=node)
        statuses = {}
        for operation in OPERATIONS:
            if not operation.is_public:
                path = re.sub(r"{.*?}", str(ann), operation.path.replace("{chat}", str(chat)))
                statuses[operation] = (await call(app, operation.method, path, user=str(ann))).status
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
        upgrade["Sec-WebSocket-Key"] = "A" * 22 + "=="
        assert await status_of(node, "/v1/socket?since=0", user=ann, **upgrade) == 401
        assert [operation for operation, status in statuses.items() if status < 400] == []
        assert list(statuses.values()).count(401) > 40  # the others lack their body


async def test_proxied_request_is_not_trusted(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        ann = (await ask(node, CreateUser("t", "ann"))).user_id
        for name in PROXY_HEADERS:
            assert await status_of(node, user=ann, **{name.decode(): "10.0.0.7"}) == 403
            assert await status_of_page(node, ann, (name, b"10.0.0.7")) == 403
        assert await status_of(node, user=ann) == 200


@pytest.fixture
def long_wait(monkeypatch):
    """Keep a request waiting until the node has joined, as happens if it arrives just before."""
    monkeypatch.setattr("telegraft.impl.node.requests.request_routing.JOIN_WAIT_S", 10.0)


@pytest.mark.parametrize("path", ["/v1/users/me", BACKUP])
async def test_a_request_that_arrives_before_a_node_has_joined_is_not_served(tmp_path, virtual_clock, long_wait, path):
    async with Moving(tmp_path, 1, seed=1).running() as cluster, trio.open_nursery() as nursery:
        ann = (await ask(await cluster.leader(), CreateUser("t", "ann"))).user_id
        cluster.place = OPEN_ADDRESS
        cluster.format(2)
        node = await cluster.start(2)
        nursery.start_soon(lambda: cluster.change(add=[2]))
        assert await status_of(node, path, user=ann) == (503 if path == BACKUP else 401)


@pytest.mark.parametrize("path", ["/v1/users/me", BACKUP])
async def test_node_that_lost_its_database_serves_no_user(tmp_path, virtual_clock, path):
    async with Moving(tmp_path, 3, seed=1).running() as cluster:
        ann = (await ask(await cluster.leader(), CreateUser("t", "ann"))).user_id
        await cluster.settled()
        await cluster.stop(2)
        cluster.machines[2].database.unlink()
        cluster.place = OPEN_ADDRESS
        node = await cluster.start(2)
        answers = []

        async def read_page():
            answers.append(await status_of_page(node, ann))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_page)
            assert await status_of(node, path, user=ann) == 401
        assert answers == [401]


async def test_a_token_does_not_get_the_state_from_a_node_that_is_joining(tmp_path, virtual_clock, long_wait):
    async with Moving(tmp_path, 1, seed=1).running() as cluster, trio.open_nursery() as nursery:
        leader = await cluster.leader()
        ann = (await ask(leader, Register("t", "ann", "hash"))).user_id
        session = (await ask(leader, LogIn(ann, "hash", digest_of("s" * 43), ""))).session_id
        cluster.place = OPEN_ADDRESS
        cluster.format(2)
        node = await cluster.start(2)
        nursery.start_soon(lambda: cluster.change(add=[2]))
        assert await status_of(node, BACKUP, Authorization=f"Bearer {token_of(session, 's' * 43)}") == 403


async def test_a_change_whose_body_arrives_after_the_node_has_joined_is_rejected(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, Register("t", "ann", "hash"))).user_id
        await ask(leader, SetAdministrator(ann, ann, True))
        cluster.format(2)
        node = await cluster.start(2)

        async def slow_body():
            await cluster.change(add=[2])
            await cluster.settled()
            await cluster.change(promote=[2])
            return {"type": "http.request", "body": b'{"target": 2}'}

        app, headers = create_app(node, cluster=node), {"Content-Type": "application/json"}
        answer = await call(app, "POST", "/v1/cluster/transfer", user=None, headers=headers, receive=slow_body)
        assert answer.json.get("reason") == "no-place"


# --- a node that is cut off --------------------------------------------------------------------------------------


async def test_partitioned_loopback_node_keeps_serving_stale_reads(tmp_path, virtual_clock):
    async with Moving(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, CreateUser("t", "ann"))).user_id
        await cluster.settled()
        away = next(node for node in cluster.nodes.values() if node is not leader)
        cluster.isolate(away.config.node_id)
        await trio.sleep(61)
        assert await status_of(away, "/v1/users/me?consistency=stale", user=ann) == await status_of(away, BACKUP) == 200
