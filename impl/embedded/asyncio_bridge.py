"""Runs an embedded node for an asyncio program.

The node has a trio loop on a thread of its own, so a blocked asyncio loop delays no heartbeat. Each call becomes a trio
task, and its cancellation is passed on. If the node fails, the task that opened it is cancelled, and the ``async with``
block raises the failure instead. However the block ends, it waits until the node has released its port and its files.
"""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import TypeVar

import outcome
import structlog
import trio

from impl.embedded.node import Node, has_stopped, timed_out
from impl.node.service import NodeStatus

T = TypeVar("T")
log = structlog.get_logger()


def _resolve(future: asyncio.Future[T], value: T) -> None:
    """Give a future its result from any thread, unless it was cancelled or its loop is closed."""

    def resolve() -> None:
        if not future.done():
            future.set_result(value)

    with suppress(RuntimeError):
        future.get_loop().call_soon_threadsafe(resolve)


@asynccontextmanager
async def _raising_timeout(timeout_s: float | None) -> AsyncIterator[None]:
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            yield
    except TimeoutError:
        if limit.expired():
            raise timed_out(timeout_s) from None
        raise


class _BridgedNode(Node):
    """Passes calls from asyncio to a node in a trio loop. It is created in that loop."""

    def __init__(self, inner: Node, calls: trio.Nursery) -> None:
        super().__init__(inner._member, inner._keep_responses)
        self._inner = inner
        self._nursery = calls
        self._token = trio.lowlevel.current_trio_token()

    def status(self) -> NodeStatus:
        with suppress(trio.RunFinishedError):
            return trio.from_thread.run_sync(self._inner.status, trio_token=self._token)
        return self._inner.status()

    def _time_limit(self, timeout_s: float | None) -> AbstractAsyncContextManager[object]:
        return _raising_timeout(timeout_s)

    async def _call(self, call: Callable[[], Awaitable[T]], *, has_effect: bool = False) -> T:
        done: asyncio.Future[outcome.Outcome[T]] = asyncio.get_running_loop().create_future()
        scope = trio.CancelScope()

        async def run() -> None:
            with scope:
                try:
                    _resolve(done, outcome.Value(await self._inner._call(call, has_effect=has_effect)))
                except Exception as error:
                    _resolve(done, outcome.Error(error))

        def start() -> None:
            if self._inner._final_status is None:
                self._nursery.start_soon(run)
            else:
                _resolve(done, outcome.Error(has_stopped()))

        if not self._run_soon(start):
            raise has_stopped()
        try:
            return (await done).unwrap()
        except asyncio.CancelledError:
            self._run_soon(scope.cancel)
            raise

    def _run_soon(self, function: Callable[[], None]) -> bool:
        """Schedule a function in the node's loop. Return False if that has ended."""
        try:
            self._token.run_sync_soon(function)
        except trio.RunFinishedError:
            return False
        return True


class _NodeThread:
    """The thread of one node."""

    def __init__(self, opening: AbstractAsyncContextManager[Node]) -> None:
        loop = asyncio.get_running_loop()
        self.started: asyncio.Future[_BridgedNode | None] = loop.create_future()  # None if it could not start
        self.ended: asyncio.Future[None] = loop.create_future()
        self.failure: BaseException | None = None
        self._opening = opening
        self._must_stop = trio.Event()
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(self._run,), name="telegraft node", daemon=True).start()

    def _run(self) -> None:
        try:
            trio.run(self._serve)
        except BaseException as error:  # raised by the block
            self.failure = error
        _resolve(self.started, None)
        _resolve(self.ended, None)

    async def _serve(self) -> None:
        async with trio.open_nursery() as calls:  # outlives the node, so that each call reports how it has ended
            try:
                async with self._opening as node:
                    _resolve(self.started, _BridgedNode(node, calls))
                    await self._must_stop.wait()
            except BaseException as error:  # nothing cancels this task
                self.failure = error

    async def stop(self) -> None:
        """Stop the node and wait for that. A cancellation takes effect afterward."""
        cancellation = None
        while not self.ended.done():
            try:
                node = await asyncio.shield(self.started)
                if node is not None:
                    node._run_soon(self._must_stop.set)
                await asyncio.shield(self.ended)
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation is not None and self.failure is None:
            raise cancellation


@asynccontextmanager
async def in_asyncio(opening: AbstractAsyncContextManager[Node]) -> AsyncIterator[Node]:
    """Enter a trio node's context on a new thread, for the duration of a block in asyncio."""
    host = asyncio.current_task()
    assert host is not None
    thread = _NodeThread(opening)
    is_in_block = False
    has_cancelled = False

    def interrupt(_: object) -> None:
        nonlocal has_cancelled
        if is_in_block:
            has_cancelled = host.cancel()
            if not has_cancelled:  # a framework's startup hook has entered the block, and another task will leave it
                log.error("the node has stopped", error=str(thread.failure))

    try:
        node = await asyncio.shield(thread.started)
        if node is not None:
            is_in_block = True
            thread.ended.add_done_callback(interrupt)
            yield node
    finally:
        is_in_block = False
        if has_cancelled:
            host.uncancel()
        await thread.stop()
        if thread.failure is not None:
            raise thread.failure
