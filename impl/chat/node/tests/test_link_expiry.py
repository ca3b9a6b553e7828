"""Join links expire by the clock, also in a cluster that is idle or switched off."""

import pytest
import trio

from telegraft.impl.chat import commands
from telegraft.impl.chat.node.maintenance import HOUR_MS
from telegraft.impl.chat.rules.join_links import INVALID
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long

DAY_MS = 24 * HOUR_MS


async def create_links(node, **lifetimes_ms):
    """Create links whose secrets and labels are the keywords, and return the query that lists them."""
    root = (await ask(node, commands.Register("t", "root", "hash"))).user_id
    session = (await ask(node, commands.LogIn(root, "hash", "digest", ""))).session_id
    await ask(node, commands.SetAdministrator(root, root, True))
    for name, lasts_ms in lifetimes_ms.items():
        await ask(node, commands.WriteInSession(session, commands.CreateJoinLink(root, name, name, (), lasts_ms)))
    return commands.QueryInSession(session, commands.ListJoinLinks(root))


async def register(node, secret):
    return await ask(node, commands.RegisterByLink("t", "zoe", "hash", secret))


async def test_idle_follower_neither_offers_nor_lists_an_expired_link(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        (follower,) = [node for node in chat.cluster.nodes.values() if node is not chat.leader]
        listing = await create_links(chat.leader, first=1000, second=2000, kept=DAY_MS)
        last_index = chat.leader.status().last_index
        _, _, kept = (await ask(follower, listing)).items

        await trio.sleep(1.1)
        for _ in range(3):
            assert await ask(follower, commands.FindJoinLink("first")) == INVALID
        await trio.sleep(1.1)
        assert (await ask(follower, listing)).items == (kept,)
        assert chat.leader.status().last_index == last_index + 2


@pytest.mark.parametrize("earlier_error_ms", [0, 365 * DAY_MS])
@pytest.mark.parametrize("restarts", [False, True])
async def test_week_of_downtime_or_sleep_ends_a_link_for_good(earlier_error_ms, restarts, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        cluster = chat.cluster
        await cluster.set_clocks(earlier_error_ms)
        listing = await create_links(chat.leader, week=7 * DAY_MS, month=30 * DAY_MS)
        await cluster.set_clocks(0)
        await register(chat.leader, "wrong")  # a write waits for the correction
        _, month = (await ask(chat.leader, listing)).items

        if restarts:
            await cluster.crash(1)
        await cluster.set_clocks(8 * DAY_MS)
        if restarts:
            await cluster.start(1)
        leader = await cluster.leader()
        assert await register(leader, "week") == INVALID
        assert (await ask(leader, listing)).items == (month,)

        await cluster.set_clocks(0)
        assert await register(leader, "week") == INVALID
        assert isinstance(await register(leader, "month"), commands.UserCreated)
