"""An HTTPS server and its certificates, for tests of the client."""

from contextlib import asynccontextmanager
from functools import partial

import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.http.server import serve


@asynccontextmanager
async def serving(https):
    async with trio.open_nursery() as nursery:
        yield await nursery.start(partial(serve, create_app(FakeService()), "127.0.0.1:0", https=https))
        nursery.cancel_scope.cancel()
