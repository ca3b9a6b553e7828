"""Large deletions through the API of a cluster: across a change of leader, and beside a node of an earlier release."""

from dataclasses import replace

import pytest
import trio

from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import CreateChat, ListChats, Rejected
from telegraft.impl.chat.node.tests.log_entries import entries_after
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask

pytestmark = pytest.mark.long

LIMITS = replace(SIMULATED_LIMITS, step_units=1)
COUNT = 12


@pytest.mark.parametrize("job", ["texts", "account"])
async def test_a_deletion_continues_after_its_leader_crashes(tmp_path, virtual_clock, job):
    async with chatting(tmp_path, limits=LIMITS) as chat:
        for number in range(COUNT):
            await ask(chat.leader, CreateChat(chat.user, f"t{number}", "chat"))
            await chat.send(chat.leader, f"text {number}")
        follower, begin = chat.cluster.nodes[chat.followers[0]], chat.leader.status().last_index

        async def crash_midway():
            while chat.leader.status().last_index < begin + COUNT // 2:
                await trio.sleep(0.0001)
            assert chat.leader.status().last_index < begin + COUNT
            await chat.cluster.crash(chat.leader_id)

        request = ("DELETE", "/v1/users/me/messages") if job == "texts" else ("PUT", "/v1/users/me/closed", b"{}")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(crash_midway)
            assert (await call(create_app(follower), *request, user=str(chat.user))).status == 200
        if job == "texts":
            assert await chat.texts(follower) == [""] * COUNT
        else:
            assert await ask(follower, ListChats(chat.user)) == Rejected("unknown-user", 0)
        await chat.cluster.settled()
        assert len(set(chat.cluster.digests().values())) == 1


async def test_each_step_of_a_deletion_is_an_entry(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=LIMITS) as chat:
        await chat.send_many(chat.leader, "text ", 3)
        begin = chat.leader.status().last_index
        response = await call(create_app(chat.leader), "DELETE", "/v1/users/me/messages", user=str(chat.user))
        assert response.status == 200
        assert entries_after(chat.leader, begin) == [6] * 3
        assert set(await chat.texts(chat.leader)) == {""}
