"""Lets ``SyncClient`` use an async ``transport``, such as ``httpx2.ASGITransport``, by running it on a trio thread."""

import queue
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Self

import httpx2
import outcome
import trio

from telegraft.impl.client.http.async_exchange import AsyncHttp
from telegraft.impl.client.http.exchange import HttpRequest, HttpResponse, StreamedBody

_Results = queue.SimpleQueue[outcome.Outcome[Any]]


class TransportThread:
    """An ``Http`` whose coroutines block. Only the transport runs on the thread; retries and callbacks do not."""

    def __init__(self, transport: httpx2.AsyncBaseTransport) -> None:
        self._http = AsyncHttp(transport, None)
        self._closing = trio.Event()
        self._failure: BaseException | None = None  # what ended the thread's event loop
        started = _Results()
        self._waiting = {started}
        self._thread = threading.Thread(target=self._run, args=(started,), name="telegraft client", daemon=True)
        self._thread.start()
        self._token: trio.lowlevel.TrioToken = started.get().unwrap()
        self._waiting.remove(started)

    def _run(self, started: _Results) -> None:
        try:
            trio.run(self._serve, started)
        except BaseException as error:  # re-raised in the callers
            self._failure = error
            waiting = self._waiting.copy()
            if not waiting:
                raise
            for results in waiting:
                results.put(outcome.Error(error))

    async def _serve(self, started: _Results) -> None:
        started.put(outcome.Value(trio.lowlevel.current_trio_token()))
        await self._closing.wait()
        await self._http.aclose()

    def start_soon(self, function: Callable[[], Awaitable[object]], on_refusal: Callable[[], object]) -> None:
        """Start a task on the thread, or call ``on_refusal`` if the thread is ending."""

        def spawn() -> None:
            if self._closing.is_set():
                on_refusal()
            else:
                trio.lowlevel.spawn_system_task(outcome.acapture, function)

        try:
            self._token.run_sync_soon(spawn)
        except trio.RunFinishedError:
            on_refusal()

    def call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Run a function on the thread and wait for it. An interrupt cancels it."""
        results = _Results()
        scope = trio.CancelScope()

        def refuse() -> None:
            results.put(outcome.Error(httpx2.ReadError("the client was closed")))

        async def run() -> None:
            with scope:
                result = await outcome.acapture(function)
            if isinstance(result, outcome.Error) and isinstance(result.error, trio.Cancelled):
                refuse()
            else:
                results.put(result)

        try:
            self._waiting.add(results)  # before the check, so that no failure is missed
            if self._failure is not None:
                raise self._failure
            self.start_soon(run, refuse)
            result = results.get()
        except BaseException:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(scope.cancel)
            raise
        finally:
            self._waiting.discard(results)
        value: T = result.unwrap()
        return value

    async def send(self, request: HttpRequest) -> HttpResponse:
        response = self.call(lambda: self._http.send(request))
        if response.stream is None:
            return response
        return response._replace(stream=_Body(self, response.stream))

    async def aclose(self) -> None:
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._closing.set)
        if not sys.is_finalizing():  # from then on, no other thread runs
            self._thread.join()


class _Body:
    def __init__(self, thread: TransportThread, body: StreamedBody) -> None:
        self._thread = thread
        self._body = body
        self._pieces = body.aiter_bytes()

    def aiter_bytes(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        return self._thread.call(self._pieces.__anext__)

    async def aclose(self) -> None:
        # This does not wait, because the garbage collector may call it on any thread.
        self._thread.start_soon(self._body.aclose, lambda: None)
