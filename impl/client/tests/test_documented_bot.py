"""The bot in docs/subscriptions.md works as documented."""

import re
from pathlib import Path

import trio

from impl.client.tests.nodes import serving

PAGE = (Path(__file__).parents[3] / "docs" / "subscriptions.md").read_text(encoding="utf-8")


async def test_the_bot_answers_each_ping_once_and_goes_on_at_its_position(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    code = next(code for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if "bot.position" in code)
    assert 15 <= len([line for line in code.splitlines() if line.strip()]) <= 25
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
