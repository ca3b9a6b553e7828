"""Several servers of one chat service that stand in for nodes in subscription tests."""

from contextlib import asynccontextmanager
from functools import partial

import trio

from impl.api.app import create_app
from impl.api.tests.subscription_server import SubscribableService
from impl.http.server import serve


class Nodes:
    """Servers that can be stopped, and started again at the same address."""

    def __init__(self, nursery):
        self.service = SubscribableService()
        self.urls = []
        self._nursery = nursery
        self._ends = {}

    async def start(self, address="127.0.0.1:0"):
        end, address = await self._nursery.start(self._serve, address)
        self._ends[address] = end
        if f"http://{address}" not in self.urls:
            self.urls.append(f"http://{address}")

    async def _serve(self, address, task_status):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(partial(serve, create_app(self.service), address))
            task_status.started((nursery.cancel_scope, address))

    async def restart(self, number):
        await self.start(self.urls[number].removeprefix("http://"))

    def stop(self, number):
        self._ends[self.urls[number].removeprefix("http://")].cancel()


@asynccontextmanager
async def serving(count=1):
    """Some nodes, with a chat of ann and bob."""
    async with trio.open_nursery() as nursery:
        nodes = Nodes(nursery)
        await nodes.service.begin()
        nursery.start_soon(nodes.service.subscriptions.run)
        nursery.start_soon(nodes.service.subscriptions.presence.run)
        for _ in range(count):
            await nodes.start()
        yield nodes
        nursery.cancel_scope.cancel()
