"""An embedded node in an asyncio program."""

import asyncio
import threading
from contextlib import AsyncExitStack

import pytest
from structlog.testing import capture_logs

from telegraft.embedded import ConfigError, NotDone, OutcomeUnknown, Refused, StateMachineError
from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long


def test_calls_waits_and_errors_reach_the_asyncio_task(tmp_path):
    threads = set()

    class Watched(Journal):
        def apply(self, command):
            threads.add(threading.current_thread())
            return super().apply(command)

    async def main():
        async with alone(tmp_path / "data", Watched()) as node:
            await node.wait_for_status(lambda status: status.role == "leader", timeout_s=PATIENCE_S)
            waiter = asyncio.create_task(node.wait_for(lambda items: len(items) == 5))
            assert sorted(await asyncio.gather(*map(node.execute, "abcde"))) == [1, 2, 3, 4, 5]
            assert sorted(await waiter) == list("abcde")
            with pytest.raises(Refused):
                await node.execute("refuse")
            for wait in (node.wait_for, node.wait_for_status):
                with pytest.raises(TypeError, match="synchronous"):
                    await wait(lambda _: asyncio.sleep(0, result=False))
            assert (await node.members()).members[0].peer == node.status().peer
            with pytest.raises(TimeoutError, match=r"within 0\.01 s"):
                await node.wait_for(lambda items: not items, timeout_s=0.01)
            assert (await node.backup(tmp_path / "backup")).index == node.status().applied_index
            assert not node._inner._calls  # the timeout has cancelled the wait in the node's loop too

        assert node.status().node_id == 1
        with pytest.raises(NotDone, match="has stopped"):
            await node.query()

    asyncio.run(main())
    assert threading.current_thread() not in threads


def test_failure_of_the_node_interrupts_the_block_and_leaves_the_task_uncancelled(tmp_path):
    async def crash():
        async with alone(tmp_path) as node:
            await asyncio.gather(node.execute("crash"), asyncio.sleep(PATIENCE_S), return_exceptions=True)
            pytest.fail("the block was not interrupted")

    async def main():
        with pytest.raises(ConfigError, match="holds no node"):
            async with alone(tmp_path, bootstrap=False):
                pass
        with pytest.raises(StateMachineError, match="Its command is 'crash'"):
            await crash()
        assert not asyncio.current_task().cancelling()

    asyncio.run(main())


def test_repeated_cancellation_releases_the_node_and_ends_its_calls(tmp_path):
    peers = {node_id: f"127.0.0.1:{free_port()}" for node_id in (1, 2)}

    async def serve(opened):
        async with alone(tmp_path, peers=peers) as node:
            opened.put_nowait(node)
            await asyncio.sleep(PATIENCE_S)

    async def cancel(task):
        while task.cancel():
            await asyncio.sleep(0.002)
        assert task.cancelled()

    async def main():
        opened = asyncio.Queue()
        starting = asyncio.create_task(serve(opened))
        await asyncio.sleep(0)
        await cancel(starting)

        serving = asyncio.create_task(serve(opened))  # needs the same port and directory
        node = await asyncio.wait_for(opened.get(), PATIENCE_S)
        call = asyncio.create_task(node.execute(1, timeout_s=PATIENCE_S))
        while not node._inner._calls:
            await asyncio.sleep(0.002)
        await cancel(serving)
        with pytest.raises(OutcomeUnknown, match="stopped"):
            await call

    asyncio.run(main())


def test_failure_is_logged_if_the_task_that_opened_the_node_has_ended(tmp_path):
    async def main():
        stack = AsyncExitStack()
        node = await asyncio.create_task(stack.enter_async_context(alone(tmp_path)))
        with pytest.raises(OutcomeUnknown):
            await node.execute("crash", timeout_s=PATIENCE_S)
        async with asyncio.timeout(PATIENCE_S):
            while not any("Its command is 'crash'" in line.get("error", "") for line in lines):
                await asyncio.sleep(0.002)
        with pytest.raises(StateMachineError):
            await stack.aclose()

    with capture_logs() as lines:
        asyncio.run(main())
