"""The bots in docs/chat/subscriptions.md answer every ping once while the leader of a real cluster is killed."""

import random
import re
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from telegraft import Client
from telegraft.harness.bench.failover import LeaderWatch
from telegraft.harness.chat.cluster import SEGMENT_BYTES, prepare_direct
from telegraft.impl.client.http.connections import open_http

PAGE = (Path(__file__).resolve().parents[3] / "docs/chat/subscriptions.md").read_text(encoding="utf-8")
ASYNC_BOT, BLOCKING_BOT = (code for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if "pong" in code)
TRIO_BOT = ASYNC_BOT.replace("asyncio.run(main(int(sys.argv[1])))", "trio.run(main, int(sys.argv[1]))")

BOTS = {"asyncio": ASYNC_BOT, "trio": TRIO_BOT.replace("import asyncio", "import trio"), "blocking": BLOCKING_BOT}

PINGS = 5
TIMEOUT_S = 120


def run_bot(name, urls, folder):
    """Run a bot as its own user, until the folder of its position is gone."""
    code = re.sub(r"NODES = .*", f"NODES = {urls}", BOTS[name])
    code = code.replace('"bot"', repr(name)).replace('"bot.position', f'"{folder}/{name}')
    with pytest.raises(FileNotFoundError):
        exec(code, {})


@pytest.mark.long
async def test_bots_answer_every_ping_once_across_a_leader_kill(tmp_path, monkeypatch):
    async def ping():
        for _ in range(PINGS):
            pings.append((await ann.send(chat, "ping")).seq)

    async def pongs():
        return sorted([(one.about, one.author) async for one in ann.iter_messages(chat) if one.text == "pong"])

    async def wait_for_pongs():
        while len(await pongs()) < len(pings) * len(BOTS):
            await trio.sleep(0.1)

    monkeypatch.delenv("TELEGRAFT_TOKEN", raising=False)
    pings = []
    positions = tmp_path / "positions"
    positions.mkdir()
    cluster = prepare_direct(tmp_path, nodes=3, name="bots")
    for node in cluster.nodes.values():
        node.segment_bytes = SEGMENT_BYTES  # formats the directory without another process
    try:
        await cluster.start()
        async with Client(cluster.client_urls(), timeout_s=TIMEOUT_S) as client, open_http(TIMEOUT_S) as http:
            ann = client.as_user((await client.create_user("ann")).user_id)
            chat = (await ann.create_chat("tea")).chat_id
            watch = LeaderWatch(cluster, http)
            leader, _ = await watch.wait_until_healthy()

            # The bots subscribe at the leader, so that they lose their streams too.
            urls = [cluster.direct_url(node) for node in sorted(cluster.nodes, key=lambda node: node != leader)]
            monkeypatch.setattr(random.SystemRandom, "shuffle", lambda *_: None)
            monkeypatch.setattr(sys, "argv", ["bot.py", str(chat)])
            async with trio.open_nursery() as nursery:
                for name in BOTS:
                    in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)
                    nursery.start_soon(in_thread, run_bot, name, urls, positions)
                with trio.fail_after(TIMEOUT_S):
                    while len(members := (await ann.members(chat)).user_ids) <= len(BOTS):
                        await trio.sleep(0.1)
                    await ping()
                    await wait_for_pongs()

                    leader, _ = await watch.wait_until_healthy()
                    await ping()
                    await cluster.nodes[leader].kill()  # while the bots are answering
                    await ping()
                    await wait_for_pongs()
                positions.rename(tmp_path / "gone")
                await ann.send(chat, "goodbye")

            assert await pongs() == [(seq, bot) for seq in pings for bot in members if bot != ann.user_id]
    finally:
        await cluster.stop()
        cluster.kill_now()
