"""Build the ASGI application in a thread while the node already serves.

Starlette, the schemas and the metrics library are a fifth of a node's imports, and ``impl.api.fast_path`` needs none of
them. Early requests that need the application wait for it without blocking the event loop.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send


class LateApplication:
    """An ASGI application that holds requests until ``build`` has returned."""

    def __init__(self, make: Callable[[], ASGIApp]) -> None:
        self._make = make
        self._app: ASGIApp | None = None
        self._is_built = trio.Event()

    async def build(self) -> None:
        """Call ``make`` in a worker thread, propagating its exceptions."""
        self._app = await trio.to_thread.run_sync(self._make)
        self._is_built.set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._is_built.wait()
        assert self._app is not None
        await self._app(scope, receive, send)
