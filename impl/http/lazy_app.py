"""The application of a node, which a thread imports and builds while the node already serves.

Starlette, the models' schemas and the library for metrics are a fifth of what a node has to import, and sending and
reading messages takes none of them (``impl.api.fast_path``). A request that comes early and needs the application waits
for it; the event loop does not.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send


class LateApplication:
    """An ASGI application that answers once ``build`` has returned."""

    def __init__(self, make: Callable[[], ASGIApp]) -> None:
        self._make = make
        self._app: ASGIApp | None = None
        self._is_built = trio.Event()

    async def build(self) -> None:
        """Make the application. Raises the exceptions of the function that makes it."""
        self._app = await trio.to_thread.run_sync(self._make)
        self._is_built.set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._is_built.wait()
        assert self._app is not None
        await self._app(scope, receive, send)
