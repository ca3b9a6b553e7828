"""A cluster that was tried out on the loopback, and that others can reach one day."""

import pytest
import trio
from structlog.testing import capture_logs

from harness.simulation.cluster import machines
from impl.api.app import create_app
from impl.api.auth.loopback_guard import PROXY_HEADERS
from impl.api.tests.asgi import call
from impl.chat.commands import CreateUser, LogIn, Register, SetAdministrator
from impl.chat.node.auth_bootstrap import EXPOSED_REMEDY
from impl.chat.secrets import digest_of
from impl.http.header_formats import token_of
from impl.node.tests.scripted_cluster import ScriptedCluster, ask
from impl.storage.identity import read_identity_file
from impl.storage.initialization import format_directory

pytestmark = pytest.mark.long

LOOPBACK = {"http": "127.0.0.1:8101", "proxies": ()}
OPEN_ADDRESS = {"http": "10.0.0.1:8101"}
BEHIND_A_PROXY = {"proxies": ("127.0.0.1",)}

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


@pytest.fixture
def without_accounts(monkeypatch):
    """Format data directories as a release without accounts did."""

    def format_as_before(*arguments, **options):
        return format_directory(*arguments, **options | {"has_accounts": False})

    monkeypatch.setattr(machines, "format_directory", format_as_before)


async def status_of(node, path="/v1/users/me", *, user=None, **headers):
    app = create_app(node, cluster=node)
    return (await call(app, "GET", path, user=None if user is None else str(user), headers=headers)).status


async def status_of_page(node, user, *headers):
    """The status of a read in a chat that does not exist."""
    named = {name.decode(): value.decode() for name, value in headers}
    return await status_of(node, "/v1/chats/1/messages", user=user, **named)


@pytest.mark.parametrize("place", [OPEN_ADDRESS, BEHIND_A_PROXY])
async def test_reachable_cluster_serves_no_user_without_login(tmp_path, virtual_clock, place):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        ann = (await ask(node, Register("t", "ann", "hash"))).user_id
        session = (await ask(node, LogIn(ann, "hash", digest_of("s" * 43), ""))).session_id
        token = f"Bearer {token_of(session, 's' * 43)}"
        assert await status_of(node, user=ann) == await status_of(node, BACKUP) == 200
        assert await status_of_page(node, ann) == 404

        with capture_logs() as logs:
            node = await cluster.move(place)
            await trio.sleep(1)
        assert [line["log_level"] for line in logs if line.get("do") == EXPOSED_REMEDY] == ["error"]
        assert node.status().refuses_users == "reachable"
        assert await status_of(node, user=ann) == await status_of(node, BACKUP) == 403
        assert await status_of(node, Authorization=token) == 403  # any user could make itself an administrator
        assert await status_of_page(node, ann) == 403
        assert await status_of(node, "/v1/status") == 200
        assert await status_of(node, "/readyz") == 503

        node = await cluster.move(LOOPBACK)
        assert await status_of(node, user=ann) == 200
        await ask(node, SetAdministrator(ann, ann, True))
        node = await cluster.move(place)
        assert node.status().refuses_users == ""
        assert await status_of(node, user=ann) == 401
        assert await status_of(node, Authorization=token) == await status_of(node, "/readyz") == 200


async def test_proxied_request_is_not_trusted(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        ann = (await ask(node, CreateUser("t", "ann"))).user_id
        for name in PROXY_HEADERS:
            assert await status_of(node, user=ann, **{name.decode(): "10.0.0.7"}) == 403
            assert await status_of_page(node, ann, (name, b"10.0.0.7")) == 403
        assert await status_of(node, user=ann) == 200


async def test_older_cluster_keeps_serving_on_any_address(tmp_path, virtual_clock, without_accounts):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        ann = (await ask(await cluster.leader(), CreateUser("t", "ann"))).user_id
        node = await cluster.move(OPEN_ADDRESS)
        assert (await status_of(node, user=ann), await status_of_page(node, ann, (b"via", b"1.1 a"))) == (200, 404)


async def test_a_node_that_joins_learns_that_its_cluster_has_accounts(tmp_path, virtual_clock):
    async with Moving(tmp_path, 1, seed=1).running() as cluster:
        await ask(await cluster.leader(), CreateUser("t", "ann"))
        cluster.place = OPEN_ADDRESS
        node = await cluster.join(2)
        assert node.status().refuses_users == "reachable"
        await cluster.crash(2)
        assert read_identity_file(cluster.machines[2].disk, node.config.data_dir).has_accounts


@pytest.fixture
def long_wait(monkeypatch):
    """Keep a request waiting until the node has joined, as happens if it arrives just before."""
    monkeypatch.setattr("impl.node.requests.request_routing.JOIN_WAIT_S", 10.0)


@pytest.mark.parametrize("path", ["/v1/users/me", BACKUP])
async def test_a_request_that_arrives_before_a_node_has_joined_is_not_served(tmp_path, virtual_clock, long_wait, path):
    async with Moving(tmp_path, 1, seed=1).running() as cluster, trio.open_nursery() as nursery:
        ann = (await ask(await cluster.leader(), CreateUser("t", "ann"))).user_id
        cluster.place = OPEN_ADDRESS
        cluster.format(2)
        node = await cluster.start(2)
        nursery.start_soon(lambda: cluster.change(add=[2]))
        assert await status_of(node, path, user=ann) == (503 if path == BACKUP else 403)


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
            assert await status_of(node, path, user=ann) == 403
        assert answers == [403]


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


async def test_a_node_that_is_cut_off_trusts_callers_for_a_minute_at_most(tmp_path, virtual_clock, without_accounts):
    async with Moving(tmp_path, 3, seed=1).running() as cluster:
        ann = (await ask(await cluster.leader(), Register("t", "ann", "hash"))).user_id
        leader = await cluster.move(OPEN_ADDRESS)
        away = next(node for node in cluster.nodes.values() if node is not leader)
        stale = "/v1/users/me?consistency=stale"
        assert await status_of(away, stale, user=ann) == 200
        cluster.isolate(away.config.node_id)
        await ask(leader, SetAdministrator(ann, ann, True))
        assert await status_of(away, stale, user=ann) == 200
        await trio.sleep(61)
        assert await status_of(away, stale, user=ann) == await status_of(away, BACKUP) == 503
        cluster.heal()
        await cluster.settled()
        assert await status_of(away, stale, user=ann) == await status_of(away, BACKUP) == 401


async def test_partitioned_loopback_node_keeps_serving_stale_reads(tmp_path, virtual_clock):
    async with Moving(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, CreateUser("t", "ann"))).user_id
        await cluster.settled()
        away = next(node for node in cluster.nodes.values() if node is not leader)
        cluster.isolate(away.config.node_id)
        await trio.sleep(61)
        assert await status_of(away, "/v1/users/me?consistency=stale", user=ann) == await status_of(away, BACKUP) == 200
