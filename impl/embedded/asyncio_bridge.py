"""Runs an embedded node for an asyncio program.

The node has a trio loop on a thread of its own, so a blocked asyncio loop delays no heartbeat. Each call becomes a trio
task, and its cancellation is passed on. If the node fails, the task that opened it is cancelled, and the ``async with``
block raises the failure instead. However the block ends, it waits until the node has released its port and its files.
"""

import asyncio
import contextvars
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any

import outcome
import structlog
import trio

from telegraft.impl.embedded.node import Node, has_stopped, stopped_during_call, timed_out
from telegraft.impl.node.service import NodeStatus

log = structlog.get_logger()


def _resolve[T](future: asyncio.Future[T], value: T) -> None:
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
        self._thread = threading.current_thread()
        self._last_status = inner.status()  # a loop that fails leaves no final status
        self._loop_ended: Future[Any] = Future()
        self._pending: dict[asyncio.Future[Any], bool] = {}  # whether each call has an effect

    def status(self) -> NodeStatus:
        if threading.current_thread() is self._thread:  # as in a condition, which would wait for itself
            return self._inner.status()

        status: Future[outcome.Outcome[NodeStatus]] = Future()
        if self._run_soon(lambda: status.set_result(outcome.capture(self._inner.status))):
            wait([status, self._loop_ended], return_when=FIRST_COMPLETED)
        if status.done():
            self._last_status = status.result().unwrap()
        return self._inner._final_status or self._last_status

    def _time_limit(self, timeout_s: float | None) -> AbstractAsyncContextManager[object]:
        return _raising_timeout(timeout_s)

    async def _call[T](self, call: Callable[[], Awaitable[T]], *, has_effect: bool = False) -> T:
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

        self._pending[done] = has_effect
        try:
            if not self._run_soon(start):
                raise has_stopped()
            return (await done).unwrap()
        except asyncio.CancelledError:
            self._run_soon(scope.cancel)
            raise
        finally:
            del self._pending[done]

    def _end_calls(self) -> None:
        """Fail the calls that the node's loop has left unanswered, as it does if its own code fails."""
        self._loop_ended.set_result(None)
        for done, has_effect in self._pending.copy().items():
            _resolve(done, outcome.Error(stopped_during_call(has_effect=has_effect)))

    def _run_soon(self, function: Callable[[], None]) -> bool:
        """Schedule a function in the node's loop. Return False if that has ended."""
        if self._loop_ended.done():  # the token of a failed loop may still accept functions
            return False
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
        self._node: _BridgedNode | None = None
        self._must_stop = trio.Event()
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(self._run,), name="telegraft node", daemon=True).start()

    def _run(self) -> None:
        try:
            trio.run(self._serve)
        except BaseException as error:  # raised by the block
            self.failure = error
        if self._node is not None:
            self._node._end_calls()
        _resolve(self.started, None)
        _resolve(self.ended, None)

    async def _serve(self) -> None:
        async with trio.open_nursery() as calls:  # outlives the node, so that each call reports how it has ended
            try:
                async with self._opening as node:
                    self._node = _BridgedNode(node, calls)
                    _resolve(self.started, self._node)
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
