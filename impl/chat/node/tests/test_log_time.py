"""Log time in a cluster in which nobody writes."""

import pytest
import trio

from telegraft.impl.chat.commands import FindSession, LogIn, Register
from telegraft.impl.chat.rules import accounts
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.runtime.limits import Limits

pytestmark = pytest.mark.long

STEP_MS = 50 * 60 * 1000

STEPS = 10
"""In which a session expires here."""


@pytest.mark.usefixtures("everywhere")
async def test_session_expires_in_an_idle_cluster(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(accounts, "IDLE_MS", STEPS * STEP_MS)
    async with ScriptedCluster(tmp_path, 1, seed=1, limits=Limits(log_time_check_s=0.1)).running() as cluster:
        node = await cluster.leader()

        async def pass_time(steps, step_ms=STEP_MS):
            """Let the clock go on, faster than the node. Returns the number of new entries."""
            before = node.status().last_index
            for _ in range(steps):
                cluster.machines[1].suspended_ms += step_ms
                await trio.sleep(0.11)
            return node.status().last_index - before

        ann = (await ask(node, Register("t", "ann", "hash"))).user_id
        assert await pass_time(3) == 0  # there is no session whose time could be up
        session = (await ask(node, LogIn(ann, "hash", "secret", ""))).session_id
        assert await pass_time(3, STEP_MS // 5) == 0
        assert await pass_time(1, STEP_MS * 2 // 5) == 1
        assert await pass_time(STEPS - 2) == STEPS - 2
        assert (await ask(node, FindSession(session))).items
        await pass_time(2)
        assert not (await ask(node, FindSession(session))).items
