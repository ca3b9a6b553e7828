"""Serves the state browser on loopback, until it is interrupted."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from impl.http.server import AddressInUse, serve
from impl.runtime.ports import holder
from model_checks.cli.state_browser.app import create_app
from model_checks.cli.state_browser.walk import StateBrowser

HOST = "127.0.0.1"


class PortInUse(Exception):
    """Another process, or a connection, has the port."""


async def serve_browser(
    browser: StateBrowser, port: int, *, started: Callable[[str], None], shutdown: trio.Event | None = None
) -> None:
    """Serve until ``shutdown`` is set, or for ever. ``started`` is called with "http://127.0.0.1:port" once the page
    can be opened; port 0 chooses a free port. Raises ``PortInUse``."""
    stop = trio.Event() if shutdown is None else shutdown
    try:
        async with trio.open_nursery() as nursery:
            begin = partial(serve, create_app(browser), f"{HOST}:{port}", shutdown=stop)
            started(f"http://{await nursery.start(begin)}")
    except* AddressInUse:
        raise PortInUse(f"{HOST}:{port} is {holder(port)}, or choose another with --port") from None
