"""A full disk rolls back the transaction in which logins become required. Complete nodes in virtual time."""

import pytest
import trio

from telegraft.impl.chat.commands import (
    LogIn,
    MayOperate,
    QueryInSession,
    Register,
    SetAdministrator,
    SetProfile,
    WriteInSession,
)
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long


@pytest.mark.parametrize("chat_process", ["none", "separate"])
async def test_a_follower_that_is_queried_on_a_full_disk_ends_with_the_same_state(
    chat_process, tmp_path, virtual_clock
):
    async with chatting(tmp_path, chat_process=chat_process) as chat:
        cluster = chat.cluster
        user = (await ask(chat.leader, Register("r", "bob", "hash"))).user_id
        session = (await ask(chat.leader, LogIn(user, "hash", "secret", ""))).session_id
        await trio.sleep(1)
        follower_id = chat.followers[0]
        follower = cluster.nodes[follower_id]

        cluster.drop_messages_of(follower_id)  # so that it gets all of these as one batch
        await chat.send(chat.leader, "without a login")
        await ask(chat.leader, SetAdministrator(user, user, True))
        for number in range(30):
            await ask(chat.leader, WriteInSession(session, SetProfile(user, f"p{number}", "Bob", "")))
        cluster.machines[follower_id].is_database_full = True
        cluster.heal()

        for _ in range(20):
            await trio.sleep(0.25)
            await follower.execute(QueryInSession(session, MayOperate(user)), timeout_s=1, consistency="stale")
        assert follower.status().refuses_reads == "disk-full"
        cluster.machines[follower_id].is_database_full = False
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1
