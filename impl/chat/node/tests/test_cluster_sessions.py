"""Sessions and administrators at nodes that are behind: a token counts from its beginning to its end."""

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import EndSession, LogIn, Register, SetAdministrator, WriteInSession
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask

pytestmark = pytest.mark.long

SECRET = "s" * 43


async def log_in(node, user):
    """The id of a new session, and its token."""
    session = (await ask(node, LogIn(user, "hash", digest_of(SECRET), ""))).session_id
    return session, token_of(session, SECRET)


async def status_of(app, method, path, token="", body=b""):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return (await call(app, method, path, body, user=None, headers=headers)).status


async def test_a_node_that_is_behind_takes_a_new_token_and_refuses_one_that_has_ended(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, Register("t", "ann", "hash"))).user_id
        old, ended = await log_in(leader, ann)
        await cluster.settled()
        slow = next(node_id for node_id in cluster.nodes if node_id != leader.config.node_id)
        app = create_app(cluster.nodes[slow], cluster=cluster.nodes[slow])
        assert await status_of(app, "GET", "/v1/users/me", ended) == 200  # the node remembers whose it is

        cluster.machines[slow].disk_delay_s = 0.3  # for each write of its log, and each batch that it applies
        assert await ask(leader, WriteInSession(old, EndSession(ann, old)))
        _, new = await log_in(leader, ann)
        assert cluster.nodes[slow].status().applied_index < leader.status().applied_index
        for path in ("/v1/users/me?consistency=stale", "/v1/users/me?consistency=lease", "/v1/sessions"):
            assert await status_of(app, "GET", path, ended) == 401
        assert await status_of(app, "GET", "/v1/users/me?consistency=stale", new) == 200


async def test_lagging_node_refuses_cluster_changes_without_an_administrator(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, Register("t", "ann", "hash"))).user_id
        await cluster.settled()
        slow = next(node for node in cluster.nodes.values() if node is not leader)
        app = create_app(slow, cluster=slow)
        assert await status_of(app, "GET", "/v1/cluster") == 200

        cluster.machines[slow.config.node_id].disk_delay_s = 0.3
        await ask(leader, SetAdministrator(ann, ann, True))
        assert not slow.status().needs_sessions
        transfer = b'{"target":%d}' % slow.config.node_id
        assert await status_of(app, "POST", "/v1/cluster/transfer", body=transfer) == 401
        assert leader.status().role == "leader"
