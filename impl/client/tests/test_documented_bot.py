"""The bot in docs/chat/subscriptions.md works as documented."""

import re
import sys
from pathlib import Path

import pytest
import trio

from telegraft import RequestRejected, SyncClient
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.client.tests.threaded import threaded_nodes

PAGE = (Path(__file__).resolve().parents[3] / "docs/chat/subscriptions.md").read_text(encoding="utf-8")
BOTS = [code for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if "bot.position" in code]


async def test_restarted_bot_resumes_at_its_position_and_answers_each_ping_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TELEGRAFT_TOKEN", raising=False)
    code = BOTS[0]
    program, _, begins = code.partition("\nwith suppress(KeyboardInterrupt):\n")
    assert begins.strip() == "asyncio.run(main(int(sys.argv[1])))"
    names = {}
    exec(program, names)

    async with serving(2) as nodes:
        names["NODES"] = nodes.urls
        service = nodes.service

        async def runs_until(kind, count):
            with trio.fail_after(20):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(names["main"], service.chat)
                    while len([one for one in await service.log() if one.kind == kind]) < count:
                        await trio.sleep(0.01)
                    nursery.cancel_scope.cancel()

        await runs_until("join", 2)
        await service.say("ping", txn_id="1")
        await runs_until("reply", 1)  # it may be stopped before it has stored its position
        await service.say("ping", txn_id="2")
        await runs_until("reply", 2)
        (skipped,) = await service.say("ping", txn_id="3")
        Path("bot.position").write_text(str(skipped))
        await service.say("ping", txn_id="4")
        await runs_until("reply", 3)
        log = await service.log()
        pings = [one.seq for one in log if one.text == "ping"]
        assert [one.about for one in log if one.remark == "pong"] == [pings[0], pings[1], pings[3]]


@pytest.mark.parametrize("code", BOTS, ids=["asyncio", "blocking"])
def test_the_bot_answers_with_the_web_uis_default_token_if_login_is_required(code, tmp_path, monkeypatch):
    def interrupt_after_ping(temporary, _target):
        if int(temporary.read_text()) == ping.message_id:
            raise KeyboardInterrupt

    with threaded_nodes() as nodes, SyncClient(nodes.urls, user_id=nodes.service.ann) as ann:
        token = ann.as_user(nodes.service.bob).make_token("bot", scope="post", chat_id=nodes.chat)
        ping = ann.send(nodes.chat, "ping")
        ann.set_password("", "correct horse")
        ann.set_administrator(nodes.service.ann)

        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("TELEGRAFT_TOKEN", token)
        monkeypatch.setattr(sys, "argv", ["bot.py", str(nodes.chat)])
        monkeypatch.setattr(Path, "replace", interrupt_after_ping)
        exec(re.sub(r"NODES = .*", f"NODES = {nodes.urls}", code), {})

        bot = ann.in_session(token)
        assert [(one.text, one.about) for one in bot.read(nodes.chat, after=ping.seq).items] == [("pong", ping.seq)]
        with pytest.raises(RequestRejected, match=r"events\(chat_id="):
            next(bot.events())
